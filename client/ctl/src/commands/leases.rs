//! The commands `lease grant`, `revoke`, `timetolive`, `list` and `keep-alive`.

use std::time::Duration;

use tenure_api::pb::etcdserverpb::lease_client::LeaseClient;
use tenure_api::pb::etcdserverpb::{
    LeaseGrantRequest, LeaseKeepAliveRequest, LeaseKeepAliveResponse, LeaseLeasesRequest,
    LeaseRevokeRequest, LeaseTimeToLiveRequest,
};
use tonic::Status;
use tonic::codegen::tokio_stream;

use crate::connection::{self, Connection, Kind};
use crate::options::{Format, Options};
use crate::output::LeasePrinter;
use crate::{Failure, exit, print};

/// Arguments of `lease grant`.
#[derive(Clone, Debug, clap::Args)]
#[command(override_usage = "tenure lease grant [OPTIONS] <SECONDS>")]
pub struct GrantArguments {
    /// The TTL of the lease, in seconds
    #[arg(value_name = "SECONDS")]
    ttl: Vec<String>,
}

/// Arguments of `lease revoke`.
#[derive(Clone, Debug, clap::Args)]
#[command(override_usage = "tenure lease revoke [OPTIONS] <ID>")]
pub struct LeaseArguments {
    /// The lease, in hexadecimal
    #[arg(value_name = "ID")]
    id: Vec<String>,
}

/// Arguments of `lease timetolive`.
#[derive(Clone, Debug, clap::Args)]
#[command(override_usage = "tenure lease timetolive [OPTIONS] <ID>")]
pub struct TimeToLiveArguments {
    #[command(flatten)]
    lease: LeaseArguments,
    /// Also list the keys attached to it
    #[arg(long)]
    keys: bool,
}

/// Arguments of `lease list`, which takes none.
#[derive(Clone, Debug, clap::Args)]
pub struct ListArguments {}

/// Arguments of `lease keep-alive`.
#[derive(Clone, Debug, clap::Args)]
#[command(override_usage = "tenure lease keep-alive [OPTIONS] <ID>")]
pub struct KeepAliveArguments {
    #[command(flatten)]
    lease: LeaseArguments,
    /// Renew it once
    #[arg(long)]
    once: bool,
}

impl LeaseArguments {
    fn id(&self, command: &str) -> Result<i64, Failure> {
        let [id] = &self.id[..] else {
            let message = format!("lease {command} command needs lease ID as argument");
            return Err(Failure::new(exit::BAD_ARGUMENTS, message));
        };
        i64::from_str_radix(id, 16).map_err(|_| {
            Failure::new(
                exit::BAD_ARGUMENTS,
                format!("invalid lease ID {id:?}: expected hexadecimal"),
            )
        })
    }
}

/// Runs `tenure lease grant`.
pub(crate) async fn grant(options: &Options, arguments: &GrantArguments) -> Result<(), Failure> {
    let [ttl] = &arguments.ttl[..] else {
        return Err(Failure::new(exit::BAD_ARGUMENTS, "lease grant command needs TTL argument"));
    };
    let ttl = ttl.parse().map_err(|_| {
        Failure::new(
            exit::BAD_ARGUMENTS,
            format!("invalid TTL {ttl:?}: expected a number of seconds"),
        )
    })?;
    let printer = LeasePrinter::new(options)?;
    let request = LeaseGrantRequest { ttl, id: 0 };
    let call = async |channel| LeaseClient::new(channel).lease_grant(request).await;
    let response = connection::request(options, Kind::Write, call).await;
    let response = response.map_err(|failure| failure.within("failed to grant lease"))?;
    print(&printer.granted(response.get_ref()))
}

/// Runs `tenure lease revoke`.
pub(crate) async fn revoke(options: &Options, arguments: &LeaseArguments) -> Result<(), Failure> {
    let id = arguments.id("revoke")?;
    let printer = LeasePrinter::new(options)?;
    let call =
        async |channel| LeaseClient::new(channel).lease_revoke(LeaseRevokeRequest { id }).await;
    let response = connection::request(options, Kind::Write, call).await;
    let response = response.map_err(|failure| failure.within("failed to revoke lease"))?;
    print(&printer.revoked(id, response.get_ref()))
}

/// Returns a client of the Lease service with the receive limit from `options`. A response that
/// lists keys or leases can exceed tonic's default limit of 4 MiB.
fn client(options: &Options, connection: Connection) -> LeaseClient<Connection> {
    LeaseClient::new(connection).max_decoding_message_size(options.receive_limit_bytes())
}

/// Runs `tenure lease timetolive`.
pub(crate) async fn time_to_live(
    options: &Options,
    arguments: &TimeToLiveArguments,
) -> Result<(), Failure> {
    let id = arguments.lease.id("timetolive")?;
    let keys = arguments.keys;
    let printer = LeasePrinter::new(options)?;
    let request = LeaseTimeToLiveRequest { id, keys };
    let call = async |channel| client(options, channel).lease_time_to_live(request).await;
    let response = connection::request(options, Kind::Read, call).await?;
    print(&printer.time_to_live(response.get_ref(), keys))
}

/// Runs `tenure lease list`.
pub(crate) async fn list(options: &Options) -> Result<(), Failure> {
    let printer = LeasePrinter::new(options)?;
    let call = async |channel| client(options, channel).lease_leases(LeaseLeasesRequest {}).await;
    let response = connection::request(options, Kind::Read, call).await?;
    print(&printer.leases(response.get_ref()))
}

/// Runs `tenure lease keep-alive`.
pub(crate) async fn keep_alive(
    options: &Options,
    arguments: &KeepAliveArguments,
) -> Result<(), Failure> {
    let id = arguments.lease.id("keep-alive")?;
    let printer = LeasePrinter::new(options)?;
    loop {
        // A renewal is idempotent, so it may be retried like a read.
        let renew = async |connection| renew(connection, id).await;
        let response = if arguments.once {
            connection::request(options, Kind::Read, renew).await?
        } else {
            // No lease expires without a leader, so an outage is no reason to give up.
            connection::retry_until_answered(options, renew).await?
        };
        if response.ttl <= 0 {
            break;
        }
        print(&printer.kept_alive(&response))?;
        if arguments.once {
            return Ok(());
        }
        tokio::time::sleep(renewal_interval(response.ttl)).await;
    }
    if arguments.once {
        return Err(Failure::new(exit::ERROR, "etcdserver: requested lease not found"));
    }
    if options.write_out == Format::Simple {
        print(format!("lease {id:016x} expired or revoked.\n").as_bytes())?;
    }
    Ok(())
}

/// Returns the interval between two renewals of a lease: a third of its TTL.
pub(crate) fn renewal_interval(ttl_s: i64) -> Duration {
    Duration::from_millis(u64::try_from(ttl_s).unwrap_or(0).saturating_mul(1000) / 3)
}

/// Renews a lease once. The TTL in the response is 0 if the lease has expired or was revoked.
pub(crate) async fn renew(
    connection: Connection,
    id: i64,
) -> Result<LeaseKeepAliveResponse, Status> {
    let request = tokio_stream::once(LeaseKeepAliveRequest { id });
    let mut responses = LeaseClient::new(connection).lease_keep_alive(request).await?.into_inner();
    responses.message().await?.ok_or_else(|| Status::unavailable("the stream has ended"))
}
