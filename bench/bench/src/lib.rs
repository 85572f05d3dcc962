//! The load generator behind `tenure bench`. It has the loads `put`, `get`, `range`, `mixed`,
//! `txn`, `watch`, `lease` and `lock`, and the commands `failover` and `zones`, which start whole
//! clusters and compare them. The command `proxy` slows down a link for a script.
//!
//! The generator uses only the etcd v3 API, so it can measure any server of that API. It has two
//! modes (`pace.rs`). In a closed loop, each client sends its next request as soon as it has the
//! previous response, which measures the maximum throughput and the latency at that throughput. In
//! an open loop the rate is fixed, and the latency counts from the moment when a request was due.
//!
//! The generator shares the machine with the servers, so it must use little CPU time. It runs on
//! one thread, uses HTTP/2 without a gRPC library, and encodes requests directly into their frames.
//! It measures and reports its own CPU time.
//!
//! The loads support neither TLS nor authentication. `zones` has clients of its own, which speak
//! TLS and ZooKeeper's protocol too.

#![forbid(unsafe_code)]
#![warn(missing_docs)]

mod arguments;
mod chart;
mod cluster;
mod connection;
mod failover;
mod load;
mod locking;
mod pace;
mod progress;
mod proxy;
mod renewing;
mod report;
mod sweep;
mod tally;
mod target;
mod usage;
mod watching;
mod workload;
mod zones;

use std::process::ExitCode;

use clap::Subcommand;

use self::arguments::{
    CommonArguments, GetArguments, LeaseArguments, LoadArguments, LockArguments, MixedArguments,
    OutputFormat, PutArguments, RangeArguments, TxnArguments, WatchArguments,
};
use self::failover::FailoverArguments;
use self::locking::LockLoad;
use self::proxy::ProxyArguments;
use self::renewing::LeaseLoad;
use self::report::LoadResult;
use self::watching::WatchLoad;
use self::workload::Operation;
use self::zones::ZonesArguments;
use tenure_ctl::stdout::print_line;

/// The subcommands of `tenure bench`, one for each workload.
#[derive(Debug, Subcommand)]
pub enum BenchCommand {
    /// Put random keys of a key space
    Put(PutArguments),
    /// Get keys of a key space, after putting them all
    Get(GetArguments),
    /// Read a range of keys with each request, after putting them all
    Range(RangeArguments),
    /// Get and put keys, after putting them all
    Mixed(MixedArguments),
    /// Put keys in transactions that compare them first, after putting them all
    Txn(TxnArguments),
    /// Put random keys that are watched, and measure the latency of their events
    Watch(WatchArguments),
    /// Keep leases alive
    Lease(LeaseArguments),
    /// Contend for one lock
    Lock(LockArguments),
    /// Kill, pause and stop the leader of a cluster on this machine, and measure how long writes
    /// are unavailable; also for etcd
    Failover(FailoverArguments),
    /// Delay and cut the links of a cluster on this machine, slow its leader down, and measure
    /// latency and throughput; also for etcd and ZooKeeper (needs Linux)
    Zones(ZonesArguments),
    /// Forward TCP connections with a delay or a limited bandwidth, such as to a member's peer port
    Proxy(ProxyArguments),
}

/// Runs a `bench` command on its own single-threaded runtime, and returns the process's exit code.
pub fn main(command: BenchCommand) -> ExitCode {
    let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => return fail(&format!("cannot start: {error}")),
    };
    let done = tokio::task::LocalSet::new().block_on(&runtime, run(command));
    done.map_or_else(|message| fail(&message), |()| ExitCode::SUCCESS)
}

fn fail(message: &str) -> ExitCode {
    eprintln!("Error: {message}");
    ExitCode::FAILURE
}

async fn run(command: BenchCommand) -> Result<(), String> {
    match command {
        BenchCommand::Put(PutArguments { fill, load }) => {
            requests(Operation::Put, fill, &load).await
        }
        BenchCommand::Get(GetArguments { serializable, load }) => {
            requests(Operation::Get { serializable }, true, &load).await
        }
        BenchCommand::Range(RangeArguments { range_keys, serializable, load }) => {
            requests(Operation::Range { keys: range_keys, serializable }, true, &load).await
        }
        BenchCommand::Mixed(MixedArguments { puts, load }) => {
            requests(Operation::Mixed { puts }, true, &load).await
        }
        BenchCommand::Txn(TxnArguments { load }) => requests(Operation::Txn, true, &load).await,
        BenchCommand::Watch(WatchArguments { watches, key_space, value_bytes, rate, common }) => {
            let load = WatchLoad {
                target: common.target(),
                watches: watches as usize,
                key_space,
                value_bytes: value_bytes as usize,
                clients: common.clients as usize,
                rate: rate.rate,
            };
            print(&common, &watching::run(&load).await?)
        }
        BenchCommand::Lease(LeaseArguments { rate, common }) => {
            let load = LeaseLoad {
                target: common.target(),
                clients: common.clients as usize,
                rate: rate.rate,
            };
            print(&common, &[renewing::run(&load).await?])
        }
        BenchCommand::Lock(LockArguments { common }) => {
            let load = LockLoad { target: common.target(), clients: common.clients as usize };
            print(&common, &[locking::run(&load).await?])
        }
        BenchCommand::Failover(arguments) => failover::run(&arguments).await,
        BenchCommand::Zones(arguments) => zones::run(&arguments).await,
        BenchCommand::Proxy(arguments) => proxy::run(&arguments).await,
    }
}

/// Runs a load of unary requests and prints the result, first filling the key space if `fill` is
/// set. With `--svg`, runs the load at several rates.
async fn requests(
    operation: Operation,
    fill: bool,
    arguments: &LoadArguments,
) -> Result<(), String> {
    let load = arguments.load(operation);
    if fill {
        load::fill(&load, None).await?;
    }
    match &arguments.svg {
        Some(path) => print(&arguments.common, &sweep::run(&load, &arguments.rates, path).await?),
        None => print(&arguments.common, &[load::run(&load).await?]),
    }
}

fn print(arguments: &CommonArguments, results: &[LoadResult]) -> Result<(), String> {
    for reported in results {
        match arguments.write_out {
            OutputFormat::Table => print_line(report::text(reported).trim_end()),
            OutputFormat::Json => print_line(&report::json(reported).to_string()),
        }
    }
    let is_idle = results.iter().all(|reported| reported.measurement.done == 0);
    if is_idle { Err("no request was answered".to_owned()) } else { Ok(()) }
}
