//! Transactions.

pub(crate) mod execute;
pub(crate) mod overlap;
pub(crate) mod response;
