//! The commands that find and limit clients: `top`, `du`, `who`, `audit`, `kill` and `quota`.
//! `zk export` uses the same service.
//!
//! etcdctl has no counterpart. Only `du` also works with etcd.

pub(crate) mod audit;
pub(crate) mod clients;
pub(crate) mod du;
pub(crate) mod export;
mod members;
pub(crate) mod quota;
mod report;
pub(crate) mod top;
