//! `tenure bench proxy`: one proxy as a process of its own, for scripts that start the members
//! themselves.

use std::net::SocketAddr;
use std::time::Duration;

use clap::{Args, value_parser};
use tenure_proxy::{Dialer, Link, Network, Route};

/// The arguments of `bench proxy`.
#[derive(Debug, Args)]
pub struct ProxyArguments {
    /// The IP address and port to listen at
    listen: SocketAddr,
    /// The IP address and port to forward to
    target: SocketAddr,
    /// The delay in each direction
    #[arg(long, value_name = "MICROSECONDS", default_value_t = 0)]
    delay_us: u32,
    /// The bandwidth in each direction, which all connections share [default: unlimited]
    #[arg(long, value_name = "N", value_parser = value_parser!(u64).range(1..))]
    bytes_per_second: Option<u64>,
}

/// Forwards connections until the process is killed.
pub(crate) async fn run(arguments: &ProxyArguments) -> Result<(), String> {
    let ProxyArguments { listen, target, delay_us, bytes_per_second } = *arguments;
    let delay = Duration::from_micros(delay_us.into());
    let link = Link { bytes_per_s: bytes_per_second, ..Link::delayed(delay) };
    // All dialers count as one member, and the target as another.
    let route = Route { listen, target, to: 1, dialer: Dialer::Only(0), waits_for_target: false };
    let _network = Network::start(2, vec![route], link).map_err(|error| error.to_string())?;
    std::future::pending().await
}
