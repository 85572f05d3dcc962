//! The key-value service behind etcd's v3 API. It runs [`tenure_kv::Kv`] on [`tenure_runtime`], as any embedder would, and adds
//! the client port, admission control, authentication and watches.
//!
//! What this crate does not know: how entries are replicated, what a command does, what a file contains.
#![forbid(unsafe_code)]
#![warn(missing_docs)]

mod admission;
mod auth;
mod backup;
mod config;
mod convert;
mod grpc;
mod http;
mod markers;
mod member;
mod metrics;
mod port;
mod serve;
mod services;
mod tasks;
mod version;
mod watch;

pub use auth::{JwtSettings, SignMethod};
pub use backup::restore::{RestoreError, RestoreOptions, restore};
pub use config::{Config, ConfigError};
pub use http::debugging::OnLogLevel;
pub use port::listeners::ListenError;
pub use serve::{ServeError, serve};
pub use tasks::auto_compaction::AutoCompaction;
pub use tasks::readiness::{OnPhase, Phase};
pub use tenure_net::tls::{TlsError, TlsProtocol, TlsSettings};
pub use tenure_net::{Url, UrlError};
pub use tenure_runtime::StopError;
pub use version::{API_VERSION, VERSION};
