//! The shell of a member: the only crate that reads a clock, opens sockets and starts threads.
//!
//! It runs the jobs that a [`Replica`](tenure_replica::Replica) emits and decides nothing: what a client
//! may be told about a write, when a read may be served, and to which member a request is forwarded is all
//! decided in the layers below, where it is simulated.
//!
//! ```text
//!  clients ── gRPC, HTTP ──▶ Handle ──▶ ┌──────┐ ──▶ log thread ────────── disk
//!                                       │ core │ ──▶ checkpoint thread ─── disk
//!  peers ◀── sender per peer and lane ◀─┤ task │
//!  peers ─── receiver per connection ──▶└──────┘
//! ```
//!
//! What this crate does not know: how entries are replicated, what a command does, what a file contains.
#![forbid(unsafe_code)]
#![warn(missing_docs)]

mod alarms;
mod answers;
mod authority;
mod auto_compaction;
mod backlog;
mod batches;
mod browsers;
mod cancellation;
mod claims;
mod client_port;
mod clients;
mod clock;
mod cluster;
mod compaction_hashes;
mod config;
mod core;
mod crowd;
mod damage;
mod debugging;
mod descriptors;
mod downgrade;
mod election;
mod etcd;
mod events;
mod folders;
mod founders;
mod framing;
mod gate;
mod gateway;
mod gathered;
mod grpc;
mod handle;
mod health;
mod heavy;
mod http;
mod input;
mod joining;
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
mod opening;
mod oversize;
mod paced;
mod peer;
mod pins;
mod range_chunks;
mod readiness;
mod requests;
mod restored_snapshot;
mod roster;
mod saved_snapshot;
mod serve;
mod services;
mod session;
mod shown_state;
mod silence;
mod survivor;
mod turns;
mod unary;
mod users;
mod version;
mod waiting;
mod watching;
mod workers;
mod writes;

pub use auto_compaction::AutoCompaction;
pub use config::{Config, ConfigError};
pub use debugging::OnLogLevel;
pub use founders::founder_id;
pub use listeners::ListenError;
pub use readiness::{OnPhase, Phase};
pub use restored_snapshot::{RestoreError, RestoreOptions, restore};
pub use serve::{ServeError, serve};
pub use tenure_net::tls::{TlsError, TlsProtocol, TlsSettings};
pub use tenure_net::{Url, UrlError};
pub use users::{JwtSettings, SignMethod};
pub use version::{API_VERSION, VERSION};
