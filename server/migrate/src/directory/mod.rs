//! Reading etcd's data directories, taking them over in place, and exporting to them.

pub(crate) mod check;
pub(crate) mod export;
pub(crate) mod layout;
pub(crate) mod loss;
mod recent;
pub(crate) mod source;
pub(crate) mod take_over;
