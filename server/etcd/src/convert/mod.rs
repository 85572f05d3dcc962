//! Conversion between etcd's messages and Tenure's types. This is the only place that converts
//! client requests to store requests, store responses to client responses, and refusals and
//! failures to etcd's errors.
//!
//! The module knows nothing of sockets, tasks, leadership or the meaning of a request. It only
//! converts, and rejects input that it cannot convert.

pub(crate) mod chunked_encoder;
pub(crate) mod errors;
pub(crate) mod key_value;
pub(crate) mod request;
pub(crate) mod response;
mod result;

pub(crate) use chunked_encoder::{Chunks, EncodeError, ReadValue, TxnEncoder};
pub(crate) use errors::{
    NO_PASSWORD_USER, as_etcd, executed_status, lock_status, rejected, to_status, user_error,
};
pub(crate) use request::{IntoStore, check_range_stream};
pub(crate) use response::{Responder, key_value, permission};
pub(crate) use result::set_error;
