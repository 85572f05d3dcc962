//! One member: its name, addresses and files, and its process while it runs.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::time::Duration;

use rustix::process::Signal;
use tokio::time::{Instant, sleep};

use crate::POLL_INTERVAL;
use crate::error::Error;
use crate::process::Process;

/// The number of lines in the tail of a log.
const TAIL_LINES: usize = 12;
/// The number of bytes at the end of a log that are searched for these lines.
const TAIL_BYTES: u64 = 64 << 10;

/// A member of a cluster. Dropping it kills its process, and keeps its files.
#[derive(Debug)]
pub struct Member {
    /// The value of `--name`.
    pub name: String,
    /// The address at which the member listens.
    pub host: Ipv4Addr,
    /// The port for etcd's clients.
    pub client_port: u16,
    /// The port for the other members.
    pub peer_port: u16,
    /// The address of a proxy in front of the peer port, which the member advertises instead.
    pub proxy: Option<SocketAddr>,
    /// Whether the member's URLs begin with `https`. The caller adds the flags for certificates.
    pub has_tls: bool,
    /// The value of `--data-dir`.
    pub data_dir: PathBuf,
    /// The file that receives the output of all the member's processes.
    pub log_path: PathBuf,
    process: Option<Process>,
}

impl Member {
    /// Describes the member at `position`, without starting it. The first member is named `n1`,
    /// and has the data directory `n1` and the log `n1.log` in `directory`. The peer port follows
    /// the client port.
    pub fn new(directory: &Path, position: usize, host: Ipv4Addr, client_port: u16) -> Member {
        let name = Member::name_at(position);
        Member {
            host,
            client_port,
            peer_port: client_port + 1,
            proxy: None,
            has_tls: false,
            data_dir: directory.join(&name),
            log_path: directory.join(format!("{name}.log")),
            process: None,
            name,
        }
    }

    /// Returns the name of the member at `position`.
    pub fn name_at(position: usize) -> String {
        format!("n{}", position + 1)
    }

    /// The URL at which the member serves etcd's clients.
    pub fn client_url(&self) -> String {
        self.url((self.host, self.client_port).into())
    }

    /// The URL at which the other members reach this one.
    pub fn peer_url(&self) -> String {
        self.url(self.proxy.unwrap_or((self.host, self.peer_port).into()))
    }

    fn url(&self, address: SocketAddr) -> String {
        format!("{}://{address}", if self.has_tls { "https" } else { "http" })
    }

    /// Returns the flags that set the member's name, data directory and URLs.
    pub(crate) fn flags(&self) -> Vec<OsString> {
        let mut flags = vec!["--data-dir".into(), self.data_dir.clone().into()];
        for (flag, value) in [
            ("--name", self.name.clone()),
            ("--listen-client-urls", self.client_url()),
            ("--advertise-client-urls", self.client_url()),
            ("--listen-peer-urls", self.url((self.host, self.peer_port).into())),
            ("--initial-advertise-peer-urls", self.peer_url()),
        ] {
            flags.extend([flag.into(), value.into()]);
        }
        flags
    }

    /// Starts the member with `command`, without waiting for it. Creates the directory of its log.
    pub fn launch(&mut self, command: Command) -> Result<(), Error> {
        let program = command.get_program().into();
        let log_path = self.log_path.clone();
        let created = log_path.parent().map_or(Ok(()), fs::create_dir_all);
        let started = created.and_then(|()| Process::start(command, &log_path));
        self.process = Some(started.map_err(|cause| Error::Start { program, log_path, cause })?);
        Ok(())
    }

    /// The member's process, from its start until it is killed or its exit is taken.
    pub fn process(&self) -> Option<&Process> {
        self.process.as_ref()
    }

    /// Whether the member has a [process](Member::process), which may have exited unnoticed.
    pub fn is_running(&self) -> bool {
        self.process.is_some()
    }

    /// Sends a signal to the member, if it is running.
    pub fn signal(&self, signal: Signal) {
        if let Some(process) = &self.process {
            process.signal(signal);
        }
    }

    /// Kills the member with SIGKILL, if it is running, and waits until it has exited.
    pub fn kill(&mut self) {
        self.process = None;
    }

    /// Returns the exit status if the process has exited. The member is then no longer running.
    pub fn take_exit(&mut self) -> Option<ExitStatus> {
        let status = self.process.as_ref()?.exit_status()?;
        self.process = None;
        Some(status)
    }

    /// Waits for the process to exit, and [takes its exit](Member::take_exit). Returns `None` after
    /// `timeout`, or at once if the member is not running.
    pub async fn wait_for_exit(&mut self, timeout: Duration) -> Option<ExitStatus> {
        let deadline = Instant::now() + timeout;
        loop {
            let status = self.take_exit();
            if !self.is_running() || Instant::now() >= deadline {
                return status;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns the member's whole log, across all its starts.
    pub fn log(&self) -> io::Result<String> {
        self.read_log(u64::MAX)
    }

    /// Returns the last lines of the member's log, for an error message. They are empty if the log
    /// cannot be read.
    pub fn log_tail(&self) -> String {
        let log = self.read_log(TAIL_BYTES).unwrap_or_default();
        let lines: Vec<&str> = log.trim_end().lines().collect();
        lines[lines.len().saturating_sub(TAIL_LINES)..].join("\n")
    }

    fn read_log(&self, last_bytes: u64) -> io::Result<String> {
        let mut file = File::open(&self.log_path)?;
        file.seek(SeekFrom::Start(file.metadata()?.len().saturating_sub(last_bytes)))?;
        let mut bytes = Vec::new();
        file.read_to_end(&mut bytes)?;
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }
}

/// A [`Member`], or a caller's type that contains one. The end-to-end tests have such a type, whose
/// server can also run inside the test's process.
pub trait AsMember {
    /// The contained member.
    fn as_member(&self) -> &Member;

    /// The exit status of a member that was started, and has exited unnoticed.
    fn exit_status(&self) -> Option<ExitStatus>;

    /// Fails if the member has an [exit status](AsMember::exit_status).
    fn check_running(&self) -> Result<(), Error> {
        let Some(status) = self.exit_status() else { return Ok(()) };
        let member = self.as_member();
        Err(Error::Exited { name: member.name.clone(), status, log_tail: member.log_tail() })
    }
}

impl AsMember for Member {
    fn as_member(&self) -> &Member {
        self
    }

    fn exit_status(&self) -> Option<ExitStatus> {
        self.process.as_ref()?.exit_status()
    }
}
