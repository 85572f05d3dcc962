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
    RestoreError, RestoreOptions, Restored, alarm_of, permission as permission_of, read_database,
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

/// Returns the path of each gRPC method and HTTP endpoint, with its paths below `/v3/` in the JSON
/// gateway. A test compares them with the table of routes in `docs/operate/security.md`.
#[doc(hidden)]
pub fn etcd_routes() -> Vec<(&'static str, &'static [&'static str])> {
    methods::paths().chain(http::endpoints::PATHS.map(|path| (path, &[][..]))).collect()
}
