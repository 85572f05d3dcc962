//! The settings of the front end.

use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use tenure_net::Url;
use tracing::Level;

/// A callback that sets the minimum level of logged messages.
pub type OnLogLevel = Arc<dyn Fn(Level) + Send + Sync>;

/// A callback that returns each use of certificates, such as `peer`, with the validity period of
/// its certificate that expires first, in seconds since 1970.
pub type ReadValidity = Arc<dyn Fn() -> Vec<(&'static str, RangeInclusive<i64>)> + Send + Sync>;

/// An entry of `--cors`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum WebOrigin {
    /// Every origin: `*`.
    Any,
    /// The origin with this scheme, host and port.
    At(Url),
}

impl WebOrigin {
    /// Returns the origins at `urls`, or [`WebOrigin::Any`] if there are no URLs.
    pub fn list_or_any(urls: &[Url]) -> Vec<WebOrigin> {
        if urls.is_empty() {
            return vec![WebOrigin::Any];
        }
        urls.iter().cloned().map(WebOrigin::At).collect()
    }
}

/// The settings of the etcd front end. Most correspond to flags of etcd.
pub struct Options {
    /// Called when an operator changes the log level.
    pub on_log_level: OnLogLevel,
    /// Called at each scrape, for the metrics of the certificates.
    pub read_validity: ReadValidity,
    /// The storage quota in bytes, or `None` for no limit. The front end only reports it, in the
    /// Status response.
    pub quota_bytes: Option<u64>,
    /// A directory on the volume of the checkpoints, whose free space the metrics report.
    pub data_dir: PathBuf,
    /// A directory on the volume of the log, whose free space the metrics report.
    pub log_dir: PathBuf,
    /// Whether a client without a token is authenticated by its TLS certificate, with the common
    /// name as the user name.
    pub client_cert_auth: bool,
    /// The origins of the web pages that may send requests (`--cors`).
    pub cors: Vec<WebOrigin>,
    /// The host names that HTTP requests without TLS may use (`--host-whitelist`). An empty list
    /// allows all names.
    pub host_whitelist: Vec<String>,
    /// Whether the client port serves the JSON gateway.
    pub enable_grpc_gateway: bool,
    /// Maximum number of concurrent HTTP/2 streams on one connection.
    pub max_concurrent_streams: u32,
    /// The idle time after which the server pings a client's connection; 0 disables pings.
    pub grpc_keepalive_interval: Duration,
    /// The timeout for the response to a ping; 0 disables pings.
    pub grpc_keepalive_timeout: Duration,
    /// Whether the metrics include a latency histogram for each gRPC method.
    pub extensive_metrics: bool,
    /// The Raft election timeout, in milliseconds. The timeout for a leadership transfer is derived
    /// from it.
    pub election_timeout_ms: u64,
}
