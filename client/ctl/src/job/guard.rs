//! The guard process, which starts a job's command, and exits only after the job has ended.

use std::ffi::OsString;
use std::io::{self, IsTerminal};
use std::os::fd::OwnedFd;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Command, ExitCode, ExitStatus};
use std::time::Duration;
use std::{fs, iter};

use rustix::process::{Pid, Signal, WaitOptions, kill_process_group, wait};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::sleep;

use super::channel::{Channel, Order, Report, SharedDeadline, shared_clock};
use super::foreground::Terminal;
use super::processes::{Processes, adopt_orphans};
use super::{GRACE, GUARD_FLAG, GUARD_NAME, Outcome, POLL_INTERVAL, Role};
use crate::stderr;

/// The time after the command's exit at which the user is told why the job has not ended.
const LINGERING_TIME: Duration = Duration::from_secs(1);
/// The signals that must not end or stop the guard. It gets them along with other processes: from
/// a service manager, or from the terminal while it is in the foreground.
const SURVIVED_SIGNALS: [Signal; 5] =
    [Signal::HUP, Signal::INT, Signal::QUIT, Signal::TERM, Signal::TSTP];

/// Runs the guard of a [`Job`](super::Job). `command` has the arguments after [`GUARD_FLAG`].
pub fn run_guard(command: &[OsString]) -> ExitCode {
    // Only Linux has this file.
    let _ = fs::write("/proc/self/comm", GUARD_NAME);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    match runtime.and_then(|runtime| runtime.block_on(serve(command))) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            stderr::print_line(&format!("Error: {GUARD_FLAG} is only for internal use: {error}"));
            ExitCode::FAILURE
        }
    }
}

async fn serve(command: &[OsString]) -> io::Result<()> {
    let (mut channel, stdin) = Channel::accept()?;
    let mut deadline = None;
    let role = loop {
        match channel.receive().await {
            Some(Order::Deadline(first)) => deadline = Some(first),
            Some(Order::Start(role)) => break role,
            Some(Order::Terminate | Order::Resume) | None => return Ok(()),
        }
    };
    let report = match Guard::start(command, stdin, role, deadline) {
        Ok(guard) => Report::Ended(guard.run(&mut channel).await),
        Err(error) => Report::Failed(error.to_string()),
    };
    channel.send(&report);
    Ok(())
}

/// The state of a running job. All times are readings of [`shared_clock`].
struct Guard {
    role: Role,
    /// The command's process id, which is also the id of its group.
    command: Pid,
    processes: Processes,
    child_events: tokio::signal::unix::Signal,
    terminal: Option<Terminal>,
    /// Whether the job gets the terminal before it uses it. A job in a pipeline does not, because a
    /// pager beside it needs the terminal too.
    is_interactive: bool,
    deadline: Option<SharedDeadline>,
    is_overdue: bool,
    /// The time at which the job got SIGTERM.
    terminated_at: Option<Duration>,
    /// The command's exit status, once it has exited.
    status: Option<ExitStatus>,
    /// The time at which [`Report::Lingering`] is due.
    lingering_at: Option<Duration>,
}

impl Guard {
    fn start(
        command: &[OsString],
        stdin: OwnedFd,
        role: Role,
        deadline: Option<SharedDeadline>,
    ) -> io::Result<Guard> {
        let (program, arguments) = command.split_first().ok_or(io::ErrorKind::InvalidInput)?;
        let is_interactive =
            role == Role::Task && stdin.is_terminal() && io::stdout().is_terminal();
        let terminal = Terminal::open();
        let child_events = signal(SignalKind::child())?;
        adopt_orphans();
        if deadline.is_some_and(|deadline| deadline.terminate_at <= shared_clock()) {
            return Err(io::Error::other("its deadline has passed"));
        }
        let child = Command::new(program).args(arguments).stdin(stdin).process_group(0).spawn()?;
        let command = Pid::from_child(&child);
        // A handler outlives its stream. It is installed only now, so that the command inherits
        // the signals that the caller ignores, as under `nohup`.
        for survived in SURVIVED_SIGNALS {
            let _ = signal(SignalKind::from_raw(survived.as_raw()));
        }
        Ok(Guard {
            role,
            command,
            processes: Processes::new(command),
            child_events,
            terminal,
            is_interactive,
            deadline,
            is_overdue: false,
            terminated_at: None,
            status: None,
            lingering_at: None,
        })
    }

    async fn run(mut self, channel: &mut Channel) -> Outcome {
        self.offer_terminal();
        channel.send(&Report::Started(self.command));
        let mut has_caller = true;
        loop {
            if let Some(outcome) = self.outcome() {
                return outcome;
            }
            let pause = self.on_time(shared_clock(), channel);
            tokio::select! {
                order = channel.receive(), if has_caller => {
                    has_caller = order.is_some();
                    self.on_order(order.unwrap_or(Order::Terminate));
                }
                _ = self.child_events.recv() => self.on_child_event(channel),
                () = sleep(pause) => {}
            }
        }
    }

    /// Returns the outcome if the job has ended.
    fn outcome(&mut self) -> Option<Outcome> {
        let status = self.status?;
        let may_leave_processes = self.role == Role::Handler && self.terminated_at.is_none();
        (may_leave_processes || !self.processes.exist())
            .then_some(Outcome { status, is_overdue: self.is_overdue })
    }

    /// Does what is due, and returns the time until the next call.
    fn on_time(&mut self, now: Duration, channel: &Channel) -> Duration {
        if self.deadline.is_some_and(|deadline| deadline.terminate_at <= now) {
            self.is_overdue = true;
            self.terminate();
        }
        if let Some(terminated_at) = self.terminated_at {
            let limit = self.deadline.map_or(Duration::MAX, |deadline| deadline.kill_at);
            let left = limit.min(terminated_at + GRACE).saturating_sub(now);
            if left.is_zero() {
                self.processes.signal(&[Signal::KILL]);
                return POLL_INTERVAL;
            }
            return left.min(POLL_INTERVAL);
        }
        if self.lingering_at.take_if(|due| *due <= now).is_some() {
            channel.send(&Report::Lingering);
        }
        // No event tells that a background process has left the job by becoming a daemon.
        let pause = if self.status.is_some() { POLL_INTERVAL } else { Duration::MAX };
        self.deadline.map_or(pause, |deadline| pause.min(deadline.terminate_at.saturating_sub(now)))
    }

    fn on_order(&mut self, order: Order) {
        match order {
            Order::Deadline(deadline) => self.deadline = Some(deadline),
            Order::Terminate => self.terminate(),
            Order::Resume => {
                self.offer_terminal();
                self.resume();
            }
            Order::Start(_) => unreachable!("a job is started once"),
        }
    }

    /// Reaps the children that have exited, and handles an exit or a stop of the command.
    fn on_child_event(&mut self, channel: &Channel) {
        // The guard joins first, because it cannot join a group whose last process it has reaped.
        let foreground = self.terminal.as_ref().and_then(|terminal| {
            terminal.join(|group| group != terminal.caller && self.processes.contain(group))
        });
        let had_terminal = foreground.is_some();
        let events = iter::from_fn(|| wait(WaitOptions::NOHANG | WaitOptions::UNTRACED).ok()?);
        let is_command = |child: Pid| self.status.is_none() && child == self.command;
        let last = events.filter(|(child, _)| is_command(*child)).last();
        if let Some(foreground) = foreground.filter(|_| last.is_some()) {
            foreground.give_back();
        }
        let Some((_, event)) = last else { return };
        match event.stopping_signal().and_then(Signal::from_named_raw) {
            Some(signal) => self.on_stop(signal, had_terminal, channel),
            None => self.on_exit(ExitStatus::from_raw(event.as_raw()), had_terminal),
        }
    }

    fn on_stop(&mut self, signal: Signal, had_terminal: bool, channel: &Channel) {
        let Some(terminal) = &self.terminal else { return };
        let wants_terminal = [Signal::TTIN, Signal::TTOU].contains(&signal);
        if wants_terminal && terminal.lend(self.command) {
            self.resume();
        } else if (wants_terminal || had_terminal) && self.terminated_at.is_none() {
            channel.send(&Report::Suspended(if wants_terminal { signal } else { Signal::TSTP }));
        }
    }

    fn on_exit(&mut self, status: ExitStatus, had_terminal: bool) {
        self.status = Some(status);
        self.lingering_at = Some(shared_clock() + LINGERING_TIME);
        let Some(signal) = status.signal() else { return };
        // The command was interrupted, and will not end its workers itself.
        self.terminate();
        // Ctrl-C has reached only the job, but is also meant for a script that runs the caller.
        if let Some(terminal) = &self.terminal
            && had_terminal
            && signal == Signal::INT.as_raw()
        {
            let _ = kill_process_group(terminal.caller, Signal::INT);
        }
    }

    fn terminate(&mut self) {
        if self.terminated_at.is_none() {
            self.terminated_at = Some(shared_clock());
            // A job whose background processes are cut short has not succeeded.
            if self.status.is_some_and(|status| status.success()) {
                self.status = Some(ExitStatus::from_raw(Signal::TERM.as_raw()));
            }
            // A stopped process handles SIGTERM only once it continues.
            self.processes.signal(&[Signal::TERM, Signal::CONT]);
        }
    }

    fn offer_terminal(&self) {
        if let Some(terminal) = &self.terminal
            && self.is_interactive
            && self.status.is_none()
        {
            terminal.lend(self.command);
        }
    }

    fn resume(&self) {
        if self.status.is_none() {
            let _ = kill_process_group(self.command, Signal::CONT);
        }
    }
}
