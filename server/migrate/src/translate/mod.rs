//! etcd's entries as ours, and our proposals as etcd's.
//!
//! Members translate an entry on their own, and after the switch they replicate the results to each
//! other. A translation depends on the entry, on the members before it, and on the same flags as in
//! etcd.

mod entries;
mod membership;
mod proposals;
mod txn;

pub use entries::{Meaning, Rules, TokenEvent, UnknownEntry, meaning, translate};
pub use membership::MemberEvent;
pub(crate) use proposals::{alarm_member, no_op};
pub use proposals::{login, proposal, publication};
pub(crate) use txn::is_undecidable;
