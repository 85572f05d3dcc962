//! Authentication and authorization of gRPC calls.

mod caller;
mod ready;

pub(crate) use caller::{Credentials, identify, is_anybody};
