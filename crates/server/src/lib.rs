//! The key-value service behind etcd's v3 API. It runs [`tenure_kv::Kv`] on [`tenure_runtime`], as any embedder would, and adds
//! the client port, admission control, authentication and watches.
//!
//! What this crate does not know: how entries are replicated, what a command does, what a file contains.
#![forbid(unsafe_code)]
#![warn(missing_docs)]

mod alarms;
mod answers;
mod authority;
mod auto_compaction;
mod backlog;
mod browsers;
mod cancellation;
mod claims;
mod client_port;
mod clients;
mod cluster;
mod compaction_hashes;
mod config;
mod crowd;
mod damage;
mod debugging;
mod descriptors;
mod downgrade;
mod election;
mod etcd;
mod framing;
mod gateway;
mod gathered;
mod grpc;
mod handle;
mod health;
mod heavy;
mod http;
mod kv;
mod large;
mod lease;
mod lease_ids;
mod listeners;
mod lists;
mod lock;
mod maintenance;
mod markers;
mod methods;
mod metrics;
mod no_space_alarm;
mod oversize;
mod paced;
mod publisher;
mod range_chunks;
mod readiness;
mod renewals;
mod requests;
mod restored_snapshot;
mod saved_snapshot;
mod serve;
mod services;
mod session;
mod shown_state;
mod turns;
mod unary;
mod users;
mod version;
mod watching;
mod writes;

pub use auto_compaction::AutoCompaction;
pub use config::{Config, ConfigError};
pub use debugging::OnLogLevel;
pub use listeners::ListenError;
pub use readiness::{OnPhase, Phase};
pub use restored_snapshot::{RestoreError, RestoreOptions, restore};
pub use serve::{ServeError, serve};
pub use tenure_net::tls::{TlsError, TlsProtocol, TlsSettings};
pub use tenure_net::{Url, UrlError};
pub use tenure_runtime::StopError;
pub use users::{JwtSettings, SignMethod};
pub use version::{API_VERSION, VERSION};
