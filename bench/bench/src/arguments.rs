//! The command-line arguments of the load commands.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};

use super::load::Load;
use super::target::Target;
use super::workload::{Distribution, Operation, Sizes};

/// How the result is printed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum OutputFormat {
    /// As text
    Table,
    /// As JSON
    Json,
}

/// The arguments of `bench put`.
#[derive(Debug, Args)]
pub struct PutArguments {
    /// Put every key once before the load begins
    #[arg(long)]
    pub(crate) fill: bool,
    #[command(flatten)]
    pub(crate) load: LoadArguments,
}

/// The arguments of `bench get`.
#[derive(Debug, Args)]
pub struct GetArguments {
    /// Let each member answer from its local state, which may be outdated
    #[arg(long)]
    pub(crate) serializable: bool,
    #[command(flatten)]
    pub(crate) load: LoadArguments,
}

/// The arguments of `bench range`.
#[derive(Debug, Args)]
pub struct RangeArguments {
    /// Number of keys that a request reads
    #[arg(
        long,
        value_name = "KEYS",
        default_value_t = 100,
        value_parser = clap::value_parser!(u32).range(1..)
    )]
    pub(crate) range_keys: u32,
    /// Let each member answer from its local state, which may be outdated
    #[arg(long)]
    pub(crate) serializable: bool,
    #[command(flatten)]
    pub(crate) load: LoadArguments,
}

/// The arguments of `bench mixed`.
#[derive(Debug, Args)]
pub struct MixedArguments {
    /// The percentage of requests that are puts
    #[arg(
        long,
        value_name = "PERCENT",
        default_value_t = 20,
        value_parser = clap::value_parser!(u32).range(..=100)
    )]
    pub(crate) puts: u32,
    #[command(flatten)]
    pub(crate) load: LoadArguments,
}

/// The arguments of `bench txn`.
#[derive(Debug, Args)]
pub struct TxnArguments {
    #[command(flatten)]
    pub(crate) load: LoadArguments,
}

/// The arguments of `bench watch`.
#[derive(Debug, Args)]
pub struct WatchArguments {
    /// Number of watches, each on one key; those of one connection share a stream
    #[arg(
        long,
        value_name = "N",
        default_value_t = 1000,
        value_parser = clap::value_parser!(u32).range(..=1_000_000)
    )]
    pub(crate) watches: u32,
    /// Number of distinct keys
    #[arg(
        long,
        value_name = "KEYS",
        default_value_t = 1,
        value_parser = clap::value_parser!(u32).range(1..)
    )]
    pub(crate) key_space: u32,
    /// The size of a value, at least 8
    #[arg(
        long,
        value_name = "BYTES",
        default_value_t = 256,
        value_parser = clap::value_parser!(u32).range(8..=1_000_000)
    )]
    pub(crate) value_bytes: u32,
    #[command(flatten)]
    pub(crate) rate: RateArguments,
    #[command(flatten)]
    pub(crate) common: CommonArguments,
}

/// The arguments of `bench lease`.
#[derive(Debug, Args)]
pub struct LeaseArguments {
    #[command(flatten)]
    pub(crate) rate: RateArguments,
    #[command(flatten)]
    pub(crate) common: CommonArguments,
}

/// The arguments of `bench lock`.
#[derive(Debug, Args)]
pub struct LockArguments {
    #[command(flatten)]
    pub(crate) common: CommonArguments,
}

/// The flag `--rate`, which selects an open-loop load instead of a closed-loop one.
#[derive(Debug, Args)]
pub(crate) struct RateArguments {
    /// Open loop: total requests per second. The latency counts from the moment when a request was
    /// due [default: a closed loop, in which each client waits for its response]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pub(crate) rate: Option<u32>,
}

/// The flags for the keys, the values and the request rate, which several benchmarks share.
#[derive(Debug, Args)]
pub(crate) struct LoadArguments {
    /// The size of a value, or the smallest and the largest: 64-4096
    #[arg(long, value_name = "BYTES", default_value = "256")]
    value_bytes: Sizes,
    /// Number of distinct keys
    #[arg(
        long,
        value_name = "KEYS",
        default_value_t = 10_000,
        value_parser = clap::value_parser!(u32).range(1..)
    )]
    key_space: u32,
    /// How the keys are chosen
    #[arg(long, value_name = "NAME", default_value = "uniform")]
    distribution: Distribution,
    #[command(flatten)]
    rate: RateArguments,
    /// Measure at a series of rates, and plot latency against rate in this SVG file
    #[arg(long, value_name = "FILE", conflicts_with = "rate")]
    pub(crate) svg: Option<PathBuf>,
    /// The rates to plot, separated by commas [default: 10 % to 110 % of the closed-loop
    /// throughput]
    #[arg(
        long,
        value_name = "RATES",
        value_delimiter = ',',
        requires = "svg",
        value_parser = clap::value_parser!(u32).range(1..=1_000_000)
    )]
    pub(crate) rates: Vec<u32>,
    #[command(flatten)]
    pub(crate) common: CommonArguments,
}

impl LoadArguments {
    pub(crate) fn load(&self, operation: Operation) -> Load {
        Load {
            operation,
            target: self.common.target(),
            clients: self.common.clients as usize,
            value_bytes: self.value_bytes,
            key_space: self.key_space,
            distribution: self.distribution,
            rate: self.rate.rate,
        }
    }
}

/// The flags that all load generators share, such as the endpoints and the number of clients.
#[derive(Debug, Args)]
pub(crate) struct CommonArguments {
    /// The servers, separated by commas; clients are spread over all of them
    #[arg(long, value_name = "ADDRESSES", value_delimiter = ',', default_value = "127.0.0.1:2379")]
    endpoints: Vec<String>,
    /// Number of clients, each with one request in flight
    #[arg(
        long,
        value_name = "N",
        default_value_t = 64,
        value_parser = clap::value_parser!(u32).range(1..=100_000)
    )]
    pub(crate) clients: u32,
    /// Number of connections that the clients share. Except in watch, lease and lock, fewer clients
    /// use them in turn [default: one for each endpoint]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=10_000))]
    connections: Option<u32>,
    /// How long to measure
    #[arg(
        long,
        value_name = "SECONDS",
        default_value_t = 10,
        value_parser = clap::value_parser!(u32).range(1..)
    )]
    seconds: u32,
    /// How long to run before that, as an uncounted warm-up
    #[arg(long, value_name = "SECONDS", default_value_t = 2)]
    warm_up_seconds: u32,
    /// Process ids of local servers, to measure their CPU time, memory and disk writes
    #[arg(long, value_name = "PIDS", value_delimiter = ',')]
    pids: Vec<u32>,
    /// How to print the result
    #[arg(long, short, value_name = "FORMAT", default_value = "table")]
    pub(crate) write_out: OutputFormat,
}

impl CommonArguments {
    pub(crate) fn target(&self) -> Target {
        let endpoints: Vec<String> =
            self.endpoints.iter().map(|endpoint| endpoint.trim().to_owned()).collect();
        Target {
            connections: self
                .connections
                .map_or(endpoints.len(), |connections| connections as usize),
            endpoints,
            pids: self.pids.clone(),
            warm_up: Duration::from_secs(self.warm_up_seconds.into()),
            duration: Duration::from_secs(self.seconds.into()),
        }
    }
}
