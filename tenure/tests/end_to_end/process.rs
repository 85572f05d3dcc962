//! The binary as a process.

use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::{fs, io};

use tenure_launcher::Signal;

use crate::eventually;

/// The binary, with a clean environment.
pub(crate) fn tenure() -> Command {
    tenure_launcher::command(env!("CARGO_BIN_EXE_tenure"))
}

/// A process that writes its log to a file, and does not outlive the test.
pub(crate) struct Process {
    child: tenure_launcher::Process,
    log_path: PathBuf,
}

impl Process {
    /// Starts it; its output is appended to the file.
    pub(crate) fn start(command: Command, log_path: &Path) -> Process {
        let child = tenure_launcher::Process::start(command, log_path).expect("the binary starts");
        Process { child, log_path: log_path.to_owned() }
    }

    /// Starts it with both outputs on one pipe, which blocks when it is full.
    pub(crate) fn start_piped(mut command: Command) -> (Process, io::PipeReader) {
        let (reader, writer) = io::pipe().expect("a pipe");
        command.stdout(writer.try_clone().expect("another handle")).stderr(writer);
        let child = tenure_launcher::Process::spawn(&mut command).expect("the binary starts");
        (Process { child, log_path: PathBuf::new() }, reader)
    }

    /// The output of this process and of earlier ones with the same file.
    pub(crate) fn log(&self) -> String {
        fs::read_to_string(&self.log_path).expect("the log can be read")
    }

    pub(crate) fn id(&self) -> u32 {
        self.child.id()
    }

    pub(crate) fn signal(&self, signal: Signal) {
        self.child.signal(signal);
    }

    pub(crate) fn has_exited(&self) -> bool {
        self.child.has_exited()
    }

    /// Waits until it exits by itself.
    pub(crate) async fn ended(&mut self) -> ExitStatus {
        let what = format!("the process of {} ends", self.log_path.display());
        eventually(&what, async || self.child.exit_status()).await
    }

    /// `kill -9`.
    pub(crate) fn kill(self) {
        drop(self);
    }
}

/// The peak memory of a process, if the system reports it.
pub(crate) fn resident_bytes(id: u32) -> u64 {
    let status = fs::read_to_string(format!("/proc/{id}/status")).unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).unwrap_or("0 kB");
    let kib: u64 = line.trim().trim_end_matches(" kB").parse().expect("a number");
    kib << 10
}
