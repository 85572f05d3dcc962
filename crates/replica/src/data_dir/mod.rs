//! The small files of a data directory: who the member is, how it was bootstrapped, and whom it has met.

pub(crate) mod bootstrap_record;
pub mod first_configuration;
pub mod history;
pub mod identity;
pub mod names;
pub mod peer_identities;
