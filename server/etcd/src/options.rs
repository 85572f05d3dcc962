//! The settings of the front end.

use std::sync::Arc;
use std::time::Duration;

use tenure_net::Url;
use tracing::Level;

/// Makes a level the lowest that is logged.
pub type OnLogLevel = Arc<dyn Fn(Level) + Send + Sync>;

/// The settings, as etcd's flags give them.
pub struct Options {
    /// Called when an operator changes the log level.
    pub on_log_level: OnLogLevel,
    /// How much the state may take; more puts are refused then. None for no limit.
    pub quota_bytes: Option<u64>,
    /// Whether a client that shows no token is the user with its certificate's common name.
    pub is_certificate_a_user: bool,
    /// The web pages that may read answers over HTTP (`--cors`); all if there are none.
    pub cors: Vec<Url>,
    /// The names by which a member without a certificate can be called over HTTP; all if there are
    /// none.
    pub host_whitelist: Vec<String>,
    /// Whether the port for clients also serves calls as JSON over HTTP.
    pub is_json_served: bool,
    /// How many requests a client may have in flight on one connection.
    pub max_concurrent_streams: u32,
    /// How long a client's connection is idle before the server sends a ping; 0 disables pings.
    pub grpc_keepalive_interval: Duration,
    /// How long the response to a ping may take; 0 disables pings.
    pub grpc_keepalive_timeout: Duration,
    /// Whether the metrics have a histogram of the durations of each call.
    pub are_calls_timed: bool,
    /// A request that takes longer is logged.
    pub slow_request: Duration,
    /// How long a follower waits for the leader, in milliseconds.
    pub election_timeout_ms: u64,
}
