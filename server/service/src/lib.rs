//! The key-value service, independent of any client protocol. It runs [`tenure_kv::Kv`] on
//! [`tenure_runtime`] as any embedder would, and adds admission control, authentication, watches,
//! lease renewals and locks.
//!
//! [`Running`] starts the service. A front end makes requests through [`Service`], and translates
//! [`Error`] into the errors of its protocol.
//!
//! This crate knows nothing of gRPC, protobuf, HTTP, etcd's error texts, how entries are
//! replicated, or the formats of files.
#![forbid(unsafe_code)]
#![warn(missing_docs)]

pub mod activity;
pub mod admission;
mod auth;
mod context;
mod error;
mod member;
mod metrics;
mod predecessor;
mod requests;
mod running;
mod service;
mod tasks;
pub mod watch;

pub use auth::jwt::{Jwt, JwtSettings, SignMethod};
pub use auth::passwords::RootPassword;
pub use context::RequestContext;
pub use error::{AuthError, Error, Limit};
pub use member::fitness::{Draining, Fitness};
pub use member::key_space::KeyOptions;
pub use member::no_space_alarm::NoSpaceAlarm;
pub use member::tree_feed::TreeUpdate;
pub use member::value_reader::ValueReader;
pub use metrics::{ConnectionMetrics, Latencies, Metrics, WatchGauges, ZooKeeperMetrics};
pub use predecessor::{Forwarded, Predecessor};
pub use requests::clients::{Disconnected, HeldKey};
pub use requests::concurrency::HeldLock;
pub use requests::reads::MAX_INLINE_READ;
pub use requests::space::SpaceReport;
pub use running::{Options, Running};
pub use service::{AuthReadiness, CountWatches, Executed, Service, ZnodeProtection};
pub use tasks::auto_compaction::AutoCompaction;
pub use tasks::memory_budget::{MemoryProbe, max_unsaved_bytes};
pub use tasks::readiness::{OnPhase, Phase};
