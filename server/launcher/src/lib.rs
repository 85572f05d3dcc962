//! Starts members as child processes, for `tenure dev`, benchmarks and tests. The flags are etcd's,
//! so the server can be either. Scripts use `tests/members` instead.

#![forbid(unsafe_code)]
#![warn(missing_docs)]

use std::ffi::{OsStr, OsString};
use std::fs::{File, OpenOptions};
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::{env, io};

pub use rustix::process::Signal;
use rustix::process::{Pid, WaitId, WaitIdOptions, kill_process, waitid};

/// A command without standard input, and without the environment variables that configure a server
/// or a client.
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

/// The flags that give a member its name, directory and URLs. A later flag overrides one of these.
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

/// The value of `--initial-cluster`, from the names and peer URLs of all members.
pub fn initial_cluster<N: AsRef<str>>(members: impl IntoIterator<Item = (N, String)>) -> String {
    let entries = members.into_iter().map(|(name, url)| format!("{}={url}", name.as_ref()));
    entries.collect::<Vec<_>>().join(",")
}

/// Opens a log file for appending, so that it has the output of all starts.
pub fn open_log(path: &Path) -> io::Result<File> {
    OpenOptions::new().create(true).append(true).open(path)
}

/// A child process, which is killed when this is dropped.
#[derive(Debug)]
pub struct Process(Child);

impl Process {
    /// Starts it, and appends both of its outputs to a file.
    pub fn start(mut command: Command, log_path: &Path) -> io::Result<Process> {
        let log = open_log(log_path)?;
        Process::spawn(command.stdout(log.try_clone()?).stderr(log))
    }

    /// Starts it with the outputs that the command has.
    pub fn spawn(command: &mut Command) -> io::Result<Process> {
        command.spawn().map(Process)
    }

    /// Its process id.
    pub fn id(&self) -> u32 {
        self.0.id()
    }

    /// Sends a signal, unless the process has exited: its id may be another process's by now.
    pub fn signal(&self, signal: Signal) {
        if !self.has_exited() {
            // It is not reaped, so this cannot fail.
            let _ = kill_process(Pid::from_child(&self.0), signal);
        }
    }

    /// Whether it has exited.
    pub fn has_exited(&self) -> bool {
        let options = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
        // An error means that it has been reaped.
        !matches!(waitid(WaitId::Pid(Pid::from_child(&self.0)), options), Ok(None))
    }

    /// Its exit status, or `None` while it runs.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        self.0.try_wait().expect("a child can be waited for")
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // It may have exited already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
