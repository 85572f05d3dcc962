//! ZooKeeper's wire format. A frame is a length and that many bytes; records are their fields in
//! order, big endian.

pub(crate) mod jute;
pub(crate) mod opcode;
pub(crate) mod request;
pub(crate) mod response;
#[cfg(test)]
mod tests;
