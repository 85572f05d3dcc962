//! The etcd v3 front end of [`tenure_service`]: gRPC, the JSON gateway, the health endpoints,
//! etcd's metrics and its snapshot files.
//!
//! This crate does not know how a request is admitted, authenticated or executed, nor anything of
//! flags or the data directory.
#![forbid(unsafe_code)]
#![warn(missing_docs)]

mod auth;
mod backup;
mod convert;
mod grpc;
mod handle;
mod http;
mod methods;
mod metrics;
mod options;
mod port;
mod services;
mod version;

pub use backup::restore::{
    RestoreError, RestoreOptions, alarm_of, permission as permission_of, read_database,
    read_snapshot,
};
pub use backup::save::{write_database, write_snapshot};
pub use convert::request::IntoStore;
pub use convert::response::permission as permission_message;
pub use options::{OnLogLevel, Options, ReadValidity, WebOrigin};
pub use port::connections::serve;
pub use port::router::Scope;
pub use services::admin::usage_of;
pub use version::{API_VERSION, VERSION};
