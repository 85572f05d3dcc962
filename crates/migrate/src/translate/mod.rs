//! etcd's entries as ours, and our proposals as etcd's.
//!
//! Members translate an entry on their own, and after the switch they replicate the results to each other. So a translation depends
//! only on the entry and on the members before it.

mod entries;
mod membership;
mod proposals;

pub use entries::{Meaning, TokenEvent, UnknownEntry, meaning, translate};
pub use membership::MemberEvent;
pub(crate) use proposals::alarm_member;
pub use proposals::{login, proposal, publication};
