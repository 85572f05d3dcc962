//! gRPC over HTTP/2, independent of the method: framing, limits, deadlines and metadata.

pub(crate) mod authority;
pub(crate) mod cancellation;
pub(crate) mod chunked_body;
pub(crate) mod compat;
pub(crate) mod framing;
pub(crate) mod once;
pub(crate) mod oversize;
pub(crate) mod request_body;
pub(crate) mod response_body;
pub(crate) mod unary;
pub(crate) mod undecoded;
pub(crate) mod write_coalescing;
