//! Runs a user's command as a job: the command, and all processes that it starts.
//!
//! This process cannot end a job once it is killed or stopped itself. So a second process, the
//! [guard](run_guard), starts the command, and ends the job when it is told to, when its channel to
//! this process closes, or at a [`Deadline`].
//!
//! ```text
//! tenure ──── job-guard ──── command ──── worker
//! └ the caller's group       └ the job's process group
//!             └ a process group of its own
//! ```

mod channel;
mod foreground;
mod guard;
mod processes;

use std::ffi::{OsStr, OsString};
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::process::CommandExt;
use std::process::{Command, ExitStatus};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_current_process_group, kill_process_group};
use tokio::process::Child;
use tokio::time::{Instant, sleep};

use self::channel::{Channel, Order, Report, SharedDeadline};
pub use self::guard::run_guard;
use crate::stderr;

/// The process name of the guard. It lacks the word `tenure`, so that `pkill -9 tenure` leaves the
/// guard alive to end the job.
const GUARD_NAME: &str = "job-guard";
/// The first argument with which the binary must call [`run_guard`].
pub const GUARD_FLAG: &str = "--run-job";
/// The time between SIGTERM and SIGKILL, unless a [`Deadline`] comes first.
const GRACE: Duration = Duration::from_secs(10);
/// The interval at which a job that should end is checked for remaining processes.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The purpose of a job.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Role {
    /// The one job of this process. It lasts until its background processes have exited too, and
    /// gets the terminal at once if that is its standard input and output.
    Task,
    /// A reaction to one of many events. It may leave processes in the background, such as a
    /// service that it has restarted, and gets the terminal only if it uses it.
    Handler,
}

/// The times at which a job is ended, even if this process cannot run then.
#[derive(Clone, Copy, Debug)]
pub struct Deadline {
    /// The time at which the job gets SIGTERM.
    pub terminate_at: Instant,
    /// The time at which the job gets SIGKILL.
    pub kill_at: Instant,
}

/// The way in which a job has ended.
#[derive(Clone, Copy, Debug)]
pub struct Outcome {
    /// The exit status of the command. If the command had succeeded before the job was ended, this
    /// is the status of a process that SIGTERM has killed.
    pub status: ExitStatus,
    /// Whether the job has reached its [`Deadline`].
    pub is_overdue: bool,
}

/// A running job. If this value is dropped, the job is ended, but not waited for.
#[derive(Debug)]
pub struct Job {
    guard: Child,
    channel: Channel,
    /// The command's process group, from the guard's report of its start until that of the end.
    group: Option<Pid>,
    /// The guard's last report: the outcome, or the reason why the command has not started.
    result: Option<Result<Outcome, String>>,
}

impl Job {
    /// Starts `command`, a program and its arguments, with the standard streams of this process and
    /// with `variables` added to its environment. [`Job::wait`] reports a missing program.
    pub fn start(
        role: Role,
        command: &[impl AsRef<OsStr>],
        variables: Vec<(&str, OsString)>,
        deadline: Option<Deadline>,
    ) -> io::Result<Job> {
        let (channel, guards_end) = Channel::open()?;
        let mut guard = Command::new(tenure_launcher::own_program());
        guard.arg0(GUARD_NAME).arg(GUARD_FLAG).args(command).envs(variables);
        // In its own group, the guard survives a signal to the caller's group.
        guard.process_group(0).stdin(OwnedFd::from(guards_end));
        let guard = tokio::process::Command::from(guard).spawn()?;
        let job = Job { guard, channel, group: None, result: None };
        if let Some(deadline) = deadline {
            job.set_deadline(deadline);
        }
        job.channel.send(&Order::Start(role));
        Ok(job)
    }

    /// Replaces the job's deadline.
    pub fn set_deadline(&self, deadline: Deadline) {
        self.channel.send(&Order::Deadline(SharedDeadline::from(deadline)));
    }

    /// Begins to end the job: with SIGTERM, and with SIGKILL if it does not exit in time.
    pub fn terminate(&self) {
        self.channel.send(&Order::Terminate);
    }

    /// Waits until the job has ended. The call may be cancelled, and repeated.
    pub async fn wait(&mut self) -> io::Result<Outcome> {
        while let Some(report) = self.channel.receive().await {
            match report {
                Report::Started(group) => self.group = Some(group),
                Report::Suspended(signal) => self.suspend(signal),
                Report::Lingering => stderr::print_line(
                    "The command has exited; waiting for its background processes.",
                ),
                Report::Failed(why) => self.result = Some(Err(why)),
                Report::Ended(outcome) => {
                    self.group = None;
                    self.result = Some(Ok(outcome));
                }
            }
        }
        let status = self.guard.wait().await?;
        if let Some(group) = self.group {
            kill_unguarded(group).await;
            self.group = None;
        }
        let lost = || Err(format!("{GUARD_NAME} has ended ({status}), so the command was killed"));
        self.result.clone().unwrap_or_else(lost).map_err(io::Error::other)
    }

    /// Stops this process's group as the terminal has stopped the job's, because the user's shell
    /// sees only the former. Resumes the job once the shell has resumed this process.
    fn suspend(&self, signal: Signal) {
        let _ = kill_current_process_group(signal);
        // Without a shell, the kernel discards the signal, and the job may stop again at once.
        std::thread::sleep(POLL_INTERVAL);
        self.channel.send(&Order::Resume);
    }
}

/// Kills the process group of a job whose guard has died, and waits for it. The wait is limited,
/// because a container may have no process that reaps the dead ones.
async fn kill_unguarded(group: Pid) {
    let limit = Instant::now() + GRACE;
    while kill_process_group(group, Signal::KILL).is_ok() && Instant::now() < limit {
        sleep(POLL_INTERVAL).await;
    }
}
