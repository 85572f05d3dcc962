//! etcd's data directories: reading one, taking it over in place, and writing one.

pub(crate) mod check;
pub(crate) mod export;
pub(crate) mod layout;
mod recent;
pub(crate) mod source;
pub(crate) mod take_over;
