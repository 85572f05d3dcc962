//! Moves the controlling terminal between the caller's process group and the job's, as a shell
//! does. Only the group in the foreground may read the terminal, and gets the signals of its keys.

use std::fs::File;

use rustix::process::{Pid, getpgid, getppid, setpgid};
use rustix::termios::{tcgetpgrp, tcsetpgrp};

/// The guard's controlling terminal.
pub(super) struct Terminal {
    file: File,
    /// The process group of the guard's parent.
    pub(super) caller: Pid,
}

impl Terminal {
    /// Returns `None` if there is no controlling terminal, or if its process groups are outside
    /// this PID namespace.
    pub(super) fn open() -> Option<Terminal> {
        let file = File::open("/dev/tty").ok()?;
        tcgetpgrp(&file).ok()?;
        Some(Terminal { file, caller: getpgid(Some(getppid()?)).ok()? })
    }

    /// Moves the guard into the foreground group, if that group `is_wanted`.
    ///
    /// A background process that changes the foreground is stopped, unless it blocks SIGTTOU, for
    /// which neither the standard library nor rustix has a safe function.
    pub(super) fn join(&self, is_wanted: impl FnOnce(Pid) -> bool) -> Option<Foreground<'_>> {
        let group = tcgetpgrp(&self.file).ok().filter(|group| is_wanted(*group))?;
        setpgid(None, Some(group)).ok()?;
        Some(Foreground(self))
    }

    /// Gives the terminal to `job` if the caller has it. Returns whether it has done so.
    pub(super) fn lend(&self, job: Pid) -> bool {
        self.join(|group| group == self.caller).is_some_and(|foreground| foreground.pass_to(job))
    }
}

/// The guard's membership in the foreground group. On drop, the guard returns to its own group.
pub(super) struct Foreground<'a>(&'a Terminal);

impl Foreground<'_> {
    /// Returns the terminal to the caller.
    pub(super) fn give_back(self) {
        let caller = self.0.caller;
        self.pass_to(caller);
    }

    /// Returns false if `group` no longer exists.
    fn pass_to(self, group: Pid) -> bool {
        tcsetpgrp(&self.0.file, group).is_ok()
    }
}

impl Drop for Foreground<'_> {
    fn drop(&mut self) {
        setpgid(None, None).expect("a process that leads no session can lead a group");
    }
}
