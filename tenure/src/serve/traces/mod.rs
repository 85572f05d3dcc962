//! Distributed tracing: etcd's flags, and the export of spans over OTLP.
//!
//! A request is sampled when it has ended, and its spans are made from its record
//! (`docs/internals/design/front-ends.md`). Every build has the flags, but only one with the
//! feature `otlp` has the exporter.

#[cfg(feature = "otlp")]
mod exporter;
#[cfg(feature = "otlp")]
mod sampler;
#[cfg(feature = "otlp")]
mod spans;

use tonic::transport::{Endpoint, Uri};

#[cfg(feature = "otlp")]
pub(super) use exporter::start;

/// The sampling rate at which every request is traced.
const FULL_RATE: i64 = 1_000_000;

/// The flags of distributed tracing.
#[derive(Clone, Debug, clap::Args)]
#[command(next_help_heading = "Traces")]
pub(super) struct TraceArguments {
    /// Send traces of requests to an OpenTelemetry collector
    #[arg(long)]
    enable_distributed_tracing: bool,
    /// The collector's address, for OTLP over gRPC without TLS
    #[arg(long = "distributed-tracing-address", value_name = "HOST:PORT")]
    #[arg(default_value = "localhost:4317")]
    collector_address: String,
    /// The attribute service.name; use the same on all members
    #[arg(long = "distributed-tracing-service-name", value_name = "NAME", default_value = "etcd")]
    service_name: String,
    /// The attribute service.instance.id [default: the member's name]
    #[arg(long = "distributed-tracing-instance-id", value_name = "ID")]
    instance_id: Option<String>,
    /// The number of requests in a million to trace, besides those that their clients trace
    #[arg(long = "distributed-tracing-sampling-rate", value_name = "COUNT", default_value_t = 0)]
    sampling_rate: i64,
}

impl TraceArguments {
    /// Returns the collector's endpoint if tracing is enabled. As in etcd, the other flags are
    /// checked only then. An error is a message for the user.
    pub(super) fn collector(&self) -> Result<Option<Endpoint>, String> {
        if !self.enable_distributed_tracing {
            return Ok(None);
        }
        if !cfg!(feature = "otlp") {
            return Err("--enable-distributed-tracing needs the Cargo feature `otlp`, which this \
                        build lacks: use a packaged binary, or `cargo build --release`"
                .to_owned());
        }
        if !(0..=FULL_RATE).contains(&self.sampling_rate) {
            return Err(format!("--distributed-tracing-sampling-rate must be 0 to {FULL_RATE}"));
        }
        let address = self.collector_address.as_str();
        match Uri::builder().scheme("http").authority(address).path_and_query("/").build() {
            Ok(uri) if uri.port().is_some() && uri.host() != Some("") => Ok(Some(uri.into())),
            _ => Err(format!("--distributed-tracing-address must be HOST:PORT, not {address:?}")),
        }
    }
}
