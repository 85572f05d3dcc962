//! Authentication and authorization of gRPC calls.

mod caller;
mod ready;

pub(crate) use caller::{CommonName, Credentials, identify, is_anybody, note_user};
