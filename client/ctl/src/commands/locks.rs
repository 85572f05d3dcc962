//! The commands `lock` and `elect`.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;

use bytes::Bytes;
use tenure_api::pb::etcdserverpb::{RangeRequest, RangeResponse};
use tenure_api::pb::mvccpb::KeyValue;
use tenure_api::pb::v3electionpb::election_client::ElectionClient;
use tenure_api::pb::v3electionpb::{CampaignRequest, LeaderRequest};
use tenure_api::pb::v3lockpb::LockRequest;
use tenure_api::pb::v3lockpb::lock_client::LockClient;
use tonic::Status;

use crate::commands::kv::client;
use crate::connection::{self, Kind};
use crate::job::{Job, Role};
use crate::options::Options;
use crate::output::KvPrinter;
use crate::session::Session;
use crate::{Failure, exit, print};

/// The default TTL of a lock's lease, in seconds, as in etcdctl. A lock lasts up to this long after
/// its holder has died.
const LOCK_TTL_S: i64 = 10;
/// The TTL of a candidate's lease, in seconds, as in etcdctl. A leader's key lasts up to this long
/// after the leader has died.
const ELECTION_TTL_S: i64 = 60;

/// Arguments of `lock`.
#[derive(Clone, Debug, clap::Args)]
#[command(override_usage = "tenure lock [OPTIONS] <NAME> [--] [COMMAND] [ARGUMENTS]")]
pub struct LockArguments {
    /// The lock, and the command to run while it is held; it finds the lock's key in ETCD_LOCK_KEY
    /// and its fencing token in ETCD_LOCK_REV. Put `--` before a command that has options. The lock
    /// is held until the command's background processes have exited too
    #[arg(value_name = "NAME COMMAND")]
    name_and_command: Vec<OsString>,
    /// The TTL of the lock's lease in seconds: how long the lock lasts after this process has died.
    /// Without a renewal, the command gets SIGTERM after 80% of this time, and SIGKILL after 90%
    #[arg(long, value_name = "SECONDS", default_value_t = LOCK_TTL_S)]
    ttl: i64,
}

/// Arguments of `elect`.
#[derive(Clone, Debug, clap::Args)]
#[command(override_usage = "tenure elect [OPTIONS] <ELECTION> <PROPOSAL>\n       \
                            tenure elect [OPTIONS] --listen <ELECTION>")]
pub struct ElectArguments {
    /// The name of the election, and the value to proclaim as its leader
    #[arg(value_name = "ELECTION PROPOSAL")]
    election_and_proposal: Vec<OsString>,
    /// Print the current leader and all later ones
    #[arg(long, short)]
    listen: bool,
}

fn bytes(word: OsString) -> Bytes {
    word.into_vec().into()
}

fn bad_arguments(message: &str) -> Failure {
    Failure::new(exit::BAD_ARGUMENTS, message)
}

/// Runs `tenure lock`.
pub(crate) async fn lock(options: &Options, arguments: LockArguments) -> Result<(), Failure> {
    let printer = KvPrinter::new(options)?;
    let mut words = arguments.name_and_command.into_iter();
    let name = words.next().ok_or_else(|| {
        bad_arguments("lock takes one lock name argument and an optional command to execute")
    })?;
    let name = bytes(name);
    let command: Vec<OsString> = words.collect();
    let session = Session::begin(options, arguments.ttl).await?;
    let lease = session.lease;
    let hold = async {
        let request = LockRequest { name, lease };
        let take = async |channel| LockClient::new(channel).lock(request.clone()).await;
        let key = connection::retry_while_unavailable(options, take).await?.into_inner().key;
        let (held, response) = get(options, key).await?;
        if command.is_empty() {
            print(&printer.get(&response))?;
            return Err(session.hold(&held).await);
        }
        Ok(held)
    };
    match session.during(hold).await? {
        Some(key) => run(&session, &command, &key).await,
        None => Ok(()),
    }
}

/// Runs the user's command, with the key and the fencing token of the held lock in its environment.
/// Releases the lock once all its processes have ended.
async fn run(session: &Session<'_>, command: &[OsString], held: &KeyValue) -> Result<(), Failure> {
    let variables = vec![
        ("ETCD_LOCK_KEY", OsString::from_vec(held.key.to_vec())),
        ("ETCD_LOCK_REV", held.create_revision.to_string().into()),
    ];
    let ended = match Job::start(Role::Task, command, variables, Some(session.deadline())) {
        Ok(job) => session.await_job(job, held).await?,
        Err(error) => Err(error),
    };
    let released = session.end().await;
    let cannot =
        |error| Failure::new(exit::ERROR, format!("cannot run {}: {error}", command[0].display()));
    let status = ended.map_err(cannot)?;
    if status.success() {
        return released;
    }
    // There is no exit code if a signal has killed the command.
    Err(match status.code().and_then(|code| u8::try_from(code).ok()) {
        Some(code) => Failure::new(code, format!("exit status {code}")),
        None => Failure::new(exit::ERROR, status.to_string()),
    })
}

/// Reads the key of a lock that was just acquired. Returns it, and the whole response.
async fn get(options: &Options, key: Bytes) -> Result<(KeyValue, RangeResponse), Failure> {
    let request = RangeRequest { key, ..RangeRequest::default() };
    let get = async |channel| client(options, channel).range(request.clone()).await;
    let response = connection::request(options, Kind::Read, get).await?.into_inner();
    let held =
        response.kvs.first().ok_or_else(|| Failure::new(exit::ERROR, "lock lost on init"))?;
    Ok((held.clone(), response))
}

/// Runs `tenure elect`.
pub(crate) async fn elect(options: &Options, arguments: ElectArguments) -> Result<(), Failure> {
    let printer = KvPrinter::new(options)?;
    let mut words = arguments.election_and_proposal.into_iter().map(bytes);
    match (words.next(), words.next(), words.next()) {
        (Some(name), None, None) if arguments.listen => listen(options, name, printer).await,
        (Some(name), Some(value), None) if !arguments.listen => {
            campaign(options, name, value, printer).await
        }
        _ if arguments.listen => {
            Err(bad_arguments("election name expected but got none or too much"))
        }
        _ => Err(bad_arguments(
            "elect takes one election name argument and an optional proposal argument",
        )),
    }
}

async fn campaign(
    options: &Options,
    name: Bytes,
    value: Bytes,
    printer: KvPrinter,
) -> Result<(), Failure> {
    let session = Session::begin(options, ELECTION_TTL_S).await?;
    let lease = session.lease;
    let lead = async {
        let request = CampaignRequest { name, lease, value };
        let win = async |channel| ElectionClient::new(channel).campaign(request.clone()).await;
        let won = connection::retry_while_unavailable(options, win).await?.into_inner();
        let key = won.leader.unwrap_or_default().key;
        let (held, response) = get(options, key).await?;
        print(&printer.get(&response))?;
        Err::<(), _>(session.hold(&held).await)
    };
    session.during(lead).await.map(drop)
}

async fn listen(options: &Options, name: Bytes, printer: KvPrinter) -> Result<(), Failure> {
    let request = LeaderRequest { name };
    let mut last_revision = 0;
    connection::retry_while_unavailable(options, async |channel| {
        let mut leaders = ElectionClient::new(channel).observe(request.clone()).await?.into_inner();
        while let Some(leader) = leaders.message().await? {
            // After a failover, the new endpoint first sends the leader that was already reported.
            let revision = leader.kv.as_ref().map_or(0, |pair| pair.mod_revision);
            if revision > last_revision {
                last_revision = revision;
                let kvs = leader.kv.into_iter().collect();
                let response = RangeResponse { header: leader.header, kvs, count: 1, more: false };
                print(&printer.get(&response))
                    .map_err(|failure| Status::unknown(failure.to_string()))?;
            }
        }
        Err(Status::unavailable("the stream has ended"))
    })
    .await
}
