//! ZooKeeper's wire format. A frame is a length followed by that many bytes. A record is the
//! sequence of its fields, with big-endian integers.

pub(crate) mod jute;
pub(crate) mod opcode;
pub(crate) mod request;
pub(crate) mod response;
#[cfg(test)]
mod tests;
