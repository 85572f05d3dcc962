//! Starts members as child processes, for `tenure dev`, benchmarks and tests. Only etcd's flags are
//! used, so the server can be Tenure or etcd. Scripts use `tests/harness` instead.

#![forbid(unsafe_code)]
#![warn(missing_docs)]

mod free_ports;

use std::ffi::{OsStr, OsString};
use std::fs::{File, OpenOptions};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::{env, io};

pub use rustix::process::Signal;
use rustix::process::{Pid, WaitId, WaitIdOptions, kill_process, waitid};

pub use self::free_ports::free_ports;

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

/// Returns the flags that set a member's name, data directory and URLs. A caller can override any
/// of them by appending the same flag again.
pub fn member_flags(
    name: &str,
    data_dir: &Path,
    client_url: &str,
    peer_url: &str,
) -> Vec<OsString> {
    let mut flags = vec!["--name".into(), name.into(), "--data-dir".into(), data_dir.into()];
    for (flag, url) in [
        ("--listen-client-urls", client_url),
        ("--advertise-client-urls", client_url),
        ("--listen-peer-urls", peer_url),
        ("--initial-advertise-peer-urls", peer_url),
    ] {
        flags.extend([flag.into(), url.into()]);
    }
    flags
}

/// Builds the value of `--initial-cluster` from the names and peer URLs of all members.
pub fn initial_cluster<N: AsRef<str>>(members: impl IntoIterator<Item = (N, String)>) -> String {
    let entries = members.into_iter().map(|(name, url)| format!("{}={url}", name.as_ref()));
    entries.collect::<Vec<_>>().join(",")
}

/// Opens a log file for appending, so that the output of earlier runs is kept.
///
/// # Errors
///
/// Fails if the file cannot be opened or created.
pub fn open_log(path: &Path) -> io::Result<File> {
    OpenOptions::new().create(true).append(true).open(path)
}

/// A child process that is killed on drop.
#[derive(Debug)]
pub struct Process(Child);

impl Process {
    /// Starts `command`, and appends its standard output and standard error to the file at
    /// `log_path`.
    ///
    /// # Errors
    ///
    /// Fails if the log file cannot be opened, or the program cannot be executed.
    pub fn start(mut command: Command, log_path: &Path) -> io::Result<Process> {
        let log = open_log(log_path)?;
        Process::spawn(command.stdout(log.try_clone()?).stderr(log))
    }

    /// Starts `command` without redirecting its output.
    ///
    /// # Errors
    ///
    /// Fails if the program cannot be executed.
    pub fn spawn(command: &mut Command) -> io::Result<Process> {
        command.spawn().map(Process)
    }

    /// The process id of the child.
    pub fn id(&self) -> u32 {
        self.0.id()
    }

    /// Sends a signal to the child. Does nothing if the child has exited, because its process id
    /// may have been reused.
    pub fn signal(&self, signal: Signal) {
        if !self.has_exited() {
            // The child has not been reaped, so its process id is valid and this cannot fail.
            let _ = kill_process(Pid::from_child(&self.0), signal);
        }
    }

    /// Whether the child has exited. Does not reap it.
    pub fn has_exited(&self) -> bool {
        let options = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
        // An error means that the child has already been reaped.
        !matches!(waitid(WaitId::Pid(Pid::from_child(&self.0)), options), Ok(None))
    }

    /// Returns the child's exit status, or `None` if it is still running.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        self.0.try_wait().expect("a child can be waited for")
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // The child may have exited already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
