//! Runs the binary as a child process.

use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::{env, fs, io, thread};

use tenure_launcher::Signal;

use crate::eventually;

/// Returns a command for the binary, without the environment variables that would configure it.
pub(crate) fn tenure() -> Command {
    tenure_launcher::command(env!("CARGO_BIN_EXE_tenure"))
}

/// Selects the single-threaded or the multi-threaded runtime for a server, which would otherwise
/// depend on the machine's cores. Unless `WORKER_THREADS` is set, the names of the test and of the
/// log file decide: the members of a cluster alternate, in the same way in every run.
pub(crate) fn select_runtime(command: &mut Command, log_path: &Path) {
    let test = thread::current();
    let log_name = log_path.file_name().unwrap_or_default().as_encoded_bytes();
    let names = test.name().unwrap_or_default().as_bytes().iter().chain(log_name);
    let is_even = names.fold(0, |parity, byte| parity ^ byte) & 1 == 0;
    let by_name = if is_even { "1" } else { "4" };
    command.env("TENURE_WORKER_THREADS", env::var("WORKER_THREADS").as_deref().unwrap_or(by_name));
}

/// A child process that writes its output to a log file, and is killed when dropped.
pub(crate) struct Process {
    child: tenure_launcher::Process,
    log_path: PathBuf,
}

impl Process {
    /// Starts `command`, and appends its output to the file at `log_path`.
    pub(crate) fn start(mut command: Command, log_path: &Path) -> Process {
        select_runtime(&mut command, log_path);
        let child = tenure_launcher::Process::start(command, log_path).expect("the binary starts");
        Process { child, log_path: log_path.to_owned() }
    }

    /// Starts `command` with standard output and standard error on one pipe, and returns the pipe's
    /// read end too. Writes block when the pipe is full.
    pub(crate) fn start_piped(mut command: Command) -> (Process, io::PipeReader) {
        select_runtime(&mut command, Path::new(""));
        let (reader, writer) = io::pipe().expect("a pipe");
        command.stdout(writer.try_clone().expect("another handle")).stderr(writer);
        let child = tenure_launcher::Process::spawn(&mut command).expect("the binary starts");
        (Process { child, log_path: PathBuf::new() }, reader)
    }

    /// Returns the output of this process, and of earlier processes with the same log file.
    pub(crate) fn log(&self) -> String {
        fs::read_to_string(&self.log_path).expect("the log can be read")
    }

    pub(crate) fn signal(&self, signal: Signal) {
        self.child.signal(signal);
    }

    /// Waits until the process exits, and returns its exit status.
    pub(crate) async fn ended(&mut self) -> ExitStatus {
        let what = format!("the process of {} ends", self.log_path.display());
        eventually(&what, async || self.child.exit_status()).await
    }

    /// Kills the process, as `kill -9` does.
    pub(crate) fn kill(self) {
        drop(self);
    }
}

/// Returns the peak resident memory of the process `id` in bytes, or 0 if the system does not
/// report it.
pub(crate) fn peak_resident_bytes(id: u32) -> u64 {
    let status = fs::read_to_string(format!("/proc/{id}/status")).unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).unwrap_or("0 kB");
    let kib: u64 = line.trim().trim_end_matches(" kB").parse().expect("a number");
    kib << 10
}
