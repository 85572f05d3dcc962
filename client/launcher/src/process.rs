//! Child processes, and the commands that start them.

use std::ffi::OsStr;
use std::fs::OpenOptions;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::{env, io};

use rustix::process::{Pid, Signal, kill_process};

/// Creates a command for `program` that has no standard input, and does not inherit the environment
/// variables that configure a server or a client.
pub fn command(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    for (variable, _) in env::vars_os() {
        let name = variable.to_string_lossy();
        // A child must not report to systemd in place of its parent.
        if name.starts_with("ETCD") || name.starts_with("TENURE") || name == "NOTIFY_SOCKET" {
            command.env_remove(&variable);
        }
    }
    command.stdin(Stdio::null());
    command
}

/// Returns a path by which this process can start its own program now, even if a package upgrade or
/// a build has replaced the file.
pub fn own_program() -> PathBuf {
    // Linux appends " (deleted)" to the path of a replaced file. The link works in either case, but
    // would give every child the name `exe` in `ps` and `top`.
    env::current_exe().ok().filter(|path| path.exists()).unwrap_or_else(|| "/proc/self/exe".into())
}

/// Returns the path of the program `name` in the directory of this process's own program.
///
/// # Errors
///
/// Fails if the operating system does not report the path of this process's program.
pub fn sibling_program(name: &str) -> io::Result<PathBuf> {
    let own = env::current_exe()?;
    // macOS reports the symbolic link by which the program was started.
    Ok(own.canonicalize().unwrap_or(own).with_file_name(name))
}

/// A child process that is killed on drop.
#[derive(Debug)]
pub struct Process(Mutex<Child>);

impl Process {
    /// Starts `command`, and appends its standard output and standard error to the file at
    /// `log_path`, so that the output of earlier runs is kept.
    ///
    /// # Errors
    ///
    /// Fails if the log file cannot be opened, or the program cannot be executed.
    pub fn start(mut command: Command, log_path: &Path) -> io::Result<Process> {
        let log = OpenOptions::new().create(true).append(true).open(log_path)?;
        Process::spawn(command.stdout(log.try_clone()?).stderr(log))
    }

    /// Starts `command` without redirecting its output.
    ///
    /// # Errors
    ///
    /// Fails if the program cannot be executed.
    pub fn spawn(command: &mut Command) -> io::Result<Process> {
        command.spawn().map(Mutex::new).map(Process)
    }

    /// The process id of the child.
    pub fn id(&self) -> u32 {
        self.child().id()
    }

    /// Sends a signal to the child. Does nothing if the child has exited, because its process id
    /// may have been reused.
    pub fn signal(&self, signal: Signal) {
        let mut child = self.child();
        if matches!(child.try_wait(), Ok(None)) {
            // The child has not been reaped, so its process id is valid and this cannot fail.
            let _ = kill_process(Pid::from_child(&child), signal);
        }
    }

    /// Closes the child's standard input, if that is a pipe.
    pub fn close_stdin(&self) {
        self.child().stdin = None;
    }

    /// Whether the child has exited.
    pub fn has_exited(&self) -> bool {
        self.exit_status().is_some()
    }

    /// Returns the child's exit status, or `None` if it is still running.
    pub fn exit_status(&self) -> Option<ExitStatus> {
        self.child().try_wait().expect("a child can be waited for")
    }

    fn child(&self) -> MutexGuard<'_, Child> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let mut child = self.child();
        // The child may have exited already.
        let _ = child.kill();
        let _ = child.wait();
    }
}
