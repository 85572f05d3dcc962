//! Starts, monitors and stops the members' processes.
//!
//! The standard input of each member is a pipe whose write end this process holds. When the pipe is
//! closed, deliberately or because this process has died, the member shuts down gracefully.

use std::fs::File;
use std::io::{Read, Seek, SeekFrom};
use std::path::Path;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use anyhow::Context;
use tenure_launcher::{member_flags, open_log, own_program};
use tokio::process::{ChildStdin, Command};
use tokio::task::JoinSet;

use super::plan::{MemberPlan, Plan};

/// Timeout for a graceful shutdown. A member that takes longer is killed, which loses no
/// acknowledged write.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// The number of bytes at the end of a log file that are searched for its last line.
const LOG_TAIL_BYTES: u64 = 4096;

/// The processes of all members.
pub(crate) struct Members<'a> {
    plan: &'a Plan,
    initial_cluster: String,
    /// For each member, the pipe to its standard input, or `None` if it is not running. Closing the
    /// pipe stops the member.
    lifelines: Vec<Option<ChildStdin>>,
    /// The tasks that wait for the processes to exit. They own the processes, which are therefore
    /// killed if this process panics.
    waiting: JoinSet<(usize, std::io::Result<ExitStatus>)>,
}

impl<'a> Members<'a> {
    /// Creates the members' directories, without starting any member.
    pub(crate) fn new(plan: &'a Plan) -> anyhow::Result<Members<'a>> {
        for member in &plan.members {
            member.create_directory()?;
        }
        let lifelines = plan.members.iter().map(|_| None).collect();
        Ok(Members {
            plan,
            initial_cluster: plan.initial_cluster(),
            lifelines,
            waiting: JoinSet::new(),
        })
    }

    /// Starts the members that are not running, and returns a line to print for each of them.
    pub(crate) fn start_missing(&mut self) -> anyhow::Result<Vec<String>> {
        let mut lines = Vec::new();
        for (position, member) in self.plan.members.iter().enumerate() {
            if self.lifelines[position].is_none() {
                let mut child = self.command(member)?.spawn().context("cannot start a member")?;
                let id = child.id().unwrap_or_default();
                lines.push(format!("  {}  pid {id:<7}  {}", member.name, member.client_url()));
                self.lifelines[position] = child.stdin.take();
                self.waiting.spawn(async move { (position, child.wait().await) });
            }
        }
        Ok(lines)
    }

    fn command(&self, member: &MemberPlan) -> anyhow::Result<Command> {
        let path = member.log_path();
        let log = open_log(&path).with_context(|| format!("cannot open {}", path.display()))?;
        let mut command = Command::from(tenure_launcher::command(own_program()));
        command
            .args(["serve", "--stop-with-stdin"])
            .args(member_flags(
                member.name,
                &member.directory,
                &member.client_url(),
                &member.peer_url(),
            ))
            .args([
                "--listen-zookeeper-urls",
                &format!("tcp://127.0.0.1:{}", member.zookeeper_port),
            ])
            .args(["--initial-cluster", &self.initial_cluster])
            .args(["--initial-cluster-token", "tenure-dev"])
            // A separate process group keeps the terminal's Ctrl-C from reaching the members, which
            // are stopped through their pipes.
            .process_group(0)
            .kill_on_drop(true)
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(log);
        Ok(command)
    }

    /// Waits until a member exits, and returns a message with its exit status and the last line of
    /// its log.
    pub(crate) async fn next_death(&mut self) -> String {
        let Some(ended) = self.waiting.join_next().await else {
            return std::future::pending().await;
        };
        let (position, status) = ended.expect("waiting for a process does not panic");
        self.lifelines[position] = None;
        let member = &self.plan.members[position];
        let path = member.log_path();
        let how = match status {
            Ok(status) => status.to_string(),
            Err(error) => error.to_string(),
        };
        let last_line = last_line(&path).map(|line| format!("\n  {line}")).unwrap_or_default();
        format!("{} died ({how}), its log is {}{last_line}", member.name, path.display())
    }

    /// Whether no member is running.
    pub(crate) fn are_all_dead(&self) -> bool {
        self.lifelines.iter().all(Option::is_none)
    }

    /// Stops all members and waits for them to exit. Fails if a member exits with an error or has
    /// to be killed.
    pub(crate) async fn stop(mut self) -> anyhow::Result<()> {
        self.lifelines.clear();
        let all = async {
            let mut failed = Vec::new();
            while let Some(ended) = self.waiting.join_next().await {
                let (position, status) = ended.expect("waiting for a process does not panic");
                if !status.is_ok_and(|status| status.success()) {
                    failed.push(self.plan.members[position].name);
                }
            }
            failed
        };
        let failed =
            tokio::time::timeout(STOP_TIMEOUT, all).await.context("a member had to be killed")?;
        anyhow::ensure!(
            failed.is_empty(),
            "{} did not shut down cleanly: see the log",
            failed.join(", ")
        );
        Ok(())
    }
}

/// The last line of a file, if it can be read.
fn last_line(path: &Path) -> Option<String> {
    let mut file = File::open(path).ok()?;
    let len_bytes = file.metadata().ok()?.len();
    file.seek(SeekFrom::Start(len_bytes.saturating_sub(LOG_TAIL_BYTES))).ok()?;
    let mut tail = Vec::new();
    file.read_to_end(&mut tail).ok()?;
    let tail = String::from_utf8_lossy(&tail);
    tail.lines().rfind(|line| !line.trim().is_empty()).map(str::to_owned)
}
