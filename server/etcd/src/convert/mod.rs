//! Translation between etcd's messages and ours: the only place where a client's request becomes
//! one of the store, a response of the store one to a client, and a refusal or a failure one of
//! etcd's errors.
//!
//! Not known here: sockets, tasks, which member leads, what a request means. This module only
//! translates, and refuses what it cannot translate.

pub(crate) mod chunked_encoder;
pub(crate) mod errors;
pub(crate) mod key_value;
pub(crate) mod request;
pub(crate) mod response;

pub(crate) use chunked_encoder::{Chunks, EncodeError, ReadValue};
pub(crate) use errors::{
    NO_PASSWORD_USER, as_etcd, executed_status, lock_status, rejected, to_status, user_error,
};
pub(crate) use request::{IntoStore, check_range_stream};
pub(crate) use response::{Responder, key_value, permission};
