//! The wiring of a Tenure server. From one configuration it starts a member of [`tenure_runtime`],
//! the [`tenure_service`] on top of that member, and the front ends [`tenure_etcd`] and
//! [`tenure_zookeeper`].
//!
//! This crate does not know about requests, file formats, flag parsing or the setup of logging.
#![forbid(unsafe_code)]
#![warn(missing_docs)]

mod backup;
mod backup_config;
mod certificates;
mod config;
mod directories;
mod error;
mod flag_names;
mod listeners;
mod memory;
mod offline;
mod protection;
mod restore;
mod salvage;
mod serve;

pub use backup::{ReplayedState, revision_target};
pub use backup_config::BackupConfig;
pub use config::{Config, ConfigError, imitates_next_release};
pub use error::ServeError;
pub use flag_names::FLAG_NAMES;
pub use listeners::ListenError;
pub use memory::available_memory_bytes;
pub use offline::{
    check_bootstrap, check_peers_stopped, force, initialize, listen_for_members, read_stopped,
};
pub use restore::{Keep, check_restorable, restore, restore_replayed};
pub use salvage::salvage;
pub use serve::{OnStart, serve, serve_with};
pub use tenure_etcd::{
    API_VERSION, OnLogLevel, RestoreError, RestoreOptions, VERSION, WebOrigin, etcd_routes,
    usage_of,
};
pub use tenure_kv::Salvaged;
pub use tenure_net::tls::{TlsError, TlsProtocol, TlsSettings};
pub use tenure_net::{Url, UrlError};
pub use tenure_runtime::{EarlyCommit, Host, IdentityFault, StartError, StopError};
pub use tenure_service::{
    AutoCompaction, Draining, JwtSettings, KeyOptions, MemoryProbe, OnPhase, Phase, RootPassword,
    SignMethod, activity,
};

#[cfg(doctest)]
#[doc = include_str!("../../../docs/start/embedding.md")]
struct EmbeddingTutorial;
