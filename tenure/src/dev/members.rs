//! Starts, monitors and stops the members' processes.
//!
//! The standard input of each member is a pipe whose write end this process holds. When the pipe is
//! closed, deliberately or because this process has died, the member shuts down gracefully.

use std::os::unix::process::CommandExt;
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use tenure_launcher::{Cluster, Member, Process, own_program};

use super::plan::Plan;

/// Timeout for a graceful shutdown. A member that takes longer is killed, which loses no
/// acknowledged write.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// Creates the cluster, without starting any member.
pub(crate) fn cluster(plan: &Plan) -> Cluster {
    let ports = plan.ports;
    let mut members = ports.members(&plan.data);
    for member in &mut members {
        member.log_path = member.data_dir.join("log");
    }
    Cluster::new(members, move |position| {
        let mut command = tenure_launcher::command(own_program());
        command.args(["serve", "--stop-with-stdin", "--initial-cluster-token", "tenure-dev"]);
        command.args(["--listen-zookeeper-urls", &format!("tcp://{}", ports.extra(position))]);
        // A separate process group keeps the terminal's Ctrl-C from reaching the members, which are
        // stopped through their pipes.
        command.process_group(0).stdin(Stdio::piped());
        command
    })
}

/// Starts the members that are not running, and returns a line to print for each of them.
pub(crate) fn start_missing(cluster: &mut Cluster) -> anyhow::Result<Vec<String>> {
    let started = cluster.launch_missing()?;
    let line = |member: &Member| {
        let id = member.process().map_or(0, Process::id);
        format!("  {}  pid {id:<7}  {}", member.name, member.client_url())
    };
    Ok(started.into_iter().map(|position| line(&cluster.members[position])).collect())
}

/// Waits until a member exits, and returns a message with its exit status and the last line of its
/// log.
pub(crate) async fn next_death(cluster: &mut Cluster) -> String {
    let (position, status) = cluster.next_exit().await;
    let member = &cluster.members[position];
    let tail = member.log_tail();
    let last_line = tail.lines().last().map(|line| format!("\n  {line}")).unwrap_or_default();
    format!("{} died ({status}), its log is {}{last_line}", member.name, member.log_path.display())
}

/// Stops all members and waits for them to exit. Fails if a member exits with an error or has to be
/// killed.
pub(crate) async fn stop(mut cluster: Cluster) -> anyhow::Result<()> {
    cluster.members.iter().filter_map(Member::process).for_each(Process::close_stdin);
    let began = Instant::now();
    let mut failed = Vec::new();
    for member in cluster.members.iter_mut().filter(|member| member.is_running()) {
        let status = member.wait_for_exit(STOP_TIMEOUT.saturating_sub(began.elapsed())).await;
        if !status.context("a member had to be killed")?.success() {
            failed.push(member.name.as_str());
        }
    }
    ensure!(failed.is_empty(), "{} did not shut down cleanly: see the log", failed.join(", "));
    Ok(())
}
