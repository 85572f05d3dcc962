//! Wrappers for a server, which make its disk slow: strace from the start, and [`SlowSync`] from a
//! chosen moment on.
//!
//! `SlowSync` intercepts fsync with a seccomp filter. `LD_PRELOAD` does not reach a Go program.
//! strace cannot switch a delay on later, except by attaching, which slows down every system call
//! and often needs root. The filter cannot be used from safe Rust, so the wrapper is a C program,
//! which is compiled when it is needed.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use std::{fs, io};

/// The time that is added to each fsync of a slow disk.
const DELAY: Duration = Duration::from_millis(200);

/// Returns a command that runs `server` under strace, which adds `delay` to each fsync. strace
/// detaches (`-D`), so that the child process is the server itself.
pub(super) fn traced(server: &Path, delay: Duration) -> Command {
    let inject = format!("inject=fsync,fdatasync:delay_exit={}", delay.as_micros());
    let mut command = tenure_launcher::command("strace");
    command.args(["-D", "-f", "--seccomp-bpf", "-qqq", "-o", "/dev/null"]);
    command.args(["-e", "trace=fsync,fdatasync", "-e", &inject]).arg(server);
    command
}

/// The compiled wrapper.
#[derive(Clone)]
pub(crate) struct SlowSync {
    program: PathBuf,
}

impl SlowSync {
    /// Compiles the wrapper in `directory`.
    pub(crate) fn build(directory: &Path) -> io::Result<SlowSync> {
        let program = directory.join("slow-sync");
        let source = program.with_extension("c");
        fs::write(&source, include_str!("slow_sync.c"))?;
        let mut compiler = Command::new("cc");
        compiler.arg(format!("-DDELAY_US={}", DELAY.as_micros()));
        compiler.args(["-pthread", "-o"]).args([&program, &source]);
        if !compiler.status().is_ok_and(|status| status.success()) {
            return Err(io::Error::other("slow-fsync needs `cc` and the headers of Linux 5.5"));
        }
        Ok(SlowSync { program })
    }

    /// Returns a command that runs `server` in the wrapper.
    pub(crate) fn command(&self, member: usize, server: &Path) -> Command {
        let mut command = tenure_launcher::command(&self.program);
        command.arg(self.switch(member)).arg(server);
        command
    }

    /// Delays each fsync of `member` from now on.
    pub(crate) fn slow_down(&self, member: usize) -> io::Result<()> {
        fs::write(self.switch(member), "")
    }

    fn switch(&self, member: usize) -> PathBuf {
        self.program.with_extension(member.to_string())
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::time::Instant;

    use super::*;

    #[test]
    fn fsync_and_fdatasync_succeed_late() -> io::Result<()> {
        let directory = tempfile::tempdir()?;
        let wrapper = SlowSync::build(directory.path())?;
        wrapper.slow_down(1)?;
        for flag in ["--", "--data"] {
            let began = Instant::now();
            let mut sync = wrapper.command(1, Path::new("sync"));
            assert!(sync.arg(flag).arg(wrapper.switch(1)).status()?.success());
            assert!(began.elapsed() >= DELAY, "sync {flag}");
        }
        Ok(())
    }
}
