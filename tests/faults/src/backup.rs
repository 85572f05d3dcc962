//! The check of the continuous backup: a restore to a revision gives the keys that a client has
//! read at that revision, whatever faults have followed.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use tenure_api::pb::etcdserverpb::RangeRequest;
use tenure_api::pb::mvccpb::KeyValue;
use tenure_launcher::{Ports, free_ports};
use tenure_workload::{Client, Report, Rule, TIMEOUT, get};
use tokio::time::{Instant, sleep, timeout};

use crate::cluster::{self, Cluster, Program};
use crate::{address, client};

/// Maximum time until the last write is in the backup, and until a restored member serves.
const BOUND: Duration = Duration::from_secs(30);
/// Maximum time of a restore, or of a replay of the whole backup.
const COMMAND_TIMEOUT: Duration = Duration::from_mins(10);
/// The messages with which `tenure backup` reports a gap. A leader that is restarted during a gap
/// begins a new timeline.
const GAP_MESSAGES: [&str; 3] =
    ["objects are missing from", "no restorable state matches the target", "Add --timeline"];

/// The result of a linearizable read of all keys.
pub(crate) struct State {
    revision: i64,
    /// The keys without a lease. A restored cluster ends the leases.
    pairs: Vec<KeyValue>,
}

impl State {
    pub(crate) async fn read(client: Client) -> Option<State> {
        let request = RangeRequest { range_end: "\0".into(), ..get("\0") };
        let mut response = client.with_timeout(client.kv().range(request)).await.ok()?;
        response.kvs.retain(|pair| pair.lease == 0);
        Some(State { revision: response.header?.revision, pairs: response.kvs })
    }
}

/// Restores each of `states`, and replays the whole backup. Only a full disk may cause a gap.
pub(crate) async fn check(
    cluster: &Cluster,
    states: &[State],
    has_filled_a_disk: bool,
    directory: &Path,
    report: &Report,
) {
    let excuse = |error: &str| {
        (has_filled_a_disk && reports_only_gaps(error)).then_some("a full disk has caused a gap")
    };
    let deadline = Instant::now() + BOUND;
    for State { revision, pairs } in states {
        let directory = directory.join(format!("restored-{revision}"));
        match restore(cluster, *revision, &directory, deadline).await {
            Ok(restored) => {
                let what = || format!("a restore to the revision {revision} has other keys");
                report.require(restored.pairs == *pairs, Rule::RestoreEqualsHistory, what);
            }
            Err(why) => report.require_unless(excuse(&why), false, Rule::RestoreIsComplete, || why),
        }
    }
    match run(backup_command(cluster, "verify")).await {
        Ok(()) => report.pass(Rule::NoGapBelowTheCap),
        Err(why) => report.require_unless(excuse(&why), false, Rule::NoGapBelowTheCap, || why),
    }
}

/// Whether the output of a failed command reports a gap, and no damage besides it.
fn reports_only_gaps(output: &str) -> bool {
    let is_gap = |text: &str| GAP_MESSAGES.iter().any(|message| text.contains(message));
    is_gap(output) && output.lines().filter(|line| line.contains("FAILED")).all(is_gap)
}

/// Restores a cluster of one member to `revision`, and reads its keys. Until `deadline`, the
/// revision may still have to be uploaded.
async fn restore(
    cluster: &Cluster,
    revision: i64,
    directory: &Path,
    deadline: Instant,
) -> Result<State, String> {
    let ports = Ports { host: address::own(), first: free_ports(Ports::PER_MEMBER), members: 1 };
    let binary = cluster.binary.clone();
    let mut restored = tenure_launcher::Cluster::new(ports.members(directory), move |_| {
        let mut command = cluster::command(&binary);
        command.arg("serve");
        command
    });
    loop {
        let member = &restored.members[0];
        let mut command = backup_command(cluster, "restore");
        command.args(["--to", &revision.to_string(), "--name", &member.name]);
        command.arg("--data-dir").arg(&member.data_dir);
        command.args(["--initial-cluster", &restored.initial_cluster()]);
        command.args(["--initial-advertise-peer-urls", &member.peer_url()]);
        match run(command).await {
            Ok(()) => break,
            Err(why) if Instant::now() > deadline => return Err(why),
            Err(_) => sleep(Duration::from_millis(500)).await,
        }
    }
    restored.launch_missing()?;
    let member = &restored.members[0];
    cluster::serves(Program::Server, member, BOUND).await?;
    let client = client::connect(member.client_port, 5 * TIMEOUT).await;
    State::read(client.ok_or("it does not listen")?).await.ok_or("its keys cannot be read".into())
}

fn backup_command(cluster: &Cluster, action: &str) -> Command {
    let mut command = cluster::command(&cluster.binary);
    command.args(["backup", action]).args(&cluster.backup_flags()[..2]);
    command
}

async fn run(command: Command) -> Result<(), String> {
    let text = format!("{command:?}");
    let mut command = tokio::process::Command::from(command);
    let output = timeout(COMMAND_TIMEOUT, command.kill_on_drop(true).output()).await;
    let output = output.map_err(|_| format!("{text} has not ended"))?;
    let output = output.map_err(|error| format!("{text}: {error}"))?;
    if output.status.success() {
        return Ok(());
    }
    let printed = [output.stdout, output.stderr].concat();
    Err(format!("{text}: {}", String::from_utf8_lossy(&printed)))
}

#[cfg(test)]
mod tests {
    use super::reports_only_gaps;

    #[test]
    fn a_gap_does_not_excuse_damage() {
        let gap = "FAILED  1: objects are missing from 5 to 9\n";
        let damage = "FAILED  12: cannot use the object log-12: it is damaged\n";
        assert!(reports_only_gaps(gap));
        assert!(!reports_only_gaps(damage));
        assert!(!reports_only_gaps(&format!("{gap}{damage}")));
    }
}
