//! Translates etcd's entries into Tenure's, and Tenure's proposals into etcd's requests.
//!
//! Each member translates entries independently, and after the switch to Tenure's protocol the
//! members replicate the results to each other. So a translation depends only on the entry, on the
//! membership before it, and on the flags that also affect the entry in etcd. The one exception is
//! safe: a member that cannot prove what an entry does stores a placeholder, which nobody applies.

mod authorization;
mod entries;
mod membership;
mod proposals;
mod txn;

pub use authorization::TxnChecks;
pub(crate) use authorization::{Unapplied, command_of};
pub use entries::{Meaning, Rules, TokenEvent, UnknownEntry, meaning, translate};
pub use membership::MemberEvent;
pub(crate) use proposals::{alarm_member, no_op};
pub use proposals::{login, proposal, publication};
