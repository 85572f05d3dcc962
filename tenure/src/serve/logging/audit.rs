//! The flags of the audit log, and the thread that writes its file.
//!
//! The file accounts for every line. `AuditGap` says how many were lost, and has no number if the
//! previous process ended without `AuditStop`.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, UNIX_EPOCH};

use anyhow::Context;
use tenure_net::LogThrottle;
use tenure_server::activity::AuditLog;

use super::file::LogFile;
use crate::serve::log_outputs::Rotation;

/// The pause after each write, in which further lines gather. A killed process loses these lines.
const BATCH_INTERVAL: Duration = Duration::from_millis(20);
/// The interval at which summaries and an unwritten gap are checked for, if no new lines come.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
/// The maximum time that a stopping member waits for the file.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);
const STOP: &str = "AuditStop";
const GAP: &str = "AuditGap";

/// The flags of the audit log. Their names follow kube-apiserver's.
#[derive(Clone, Debug, clap::Args)]
#[command(next_help_heading = "Audit log")]
pub(crate) struct AuditArguments {
    /// Write a JSON line to this file for each write, login, refusal, administrative call and
    /// expiry
    #[arg(id = "audit_log_path", long = "audit-log-path", value_name = "FILE")]
    path: Option<PathBuf>,
    /// Also write a line for each read and each new watch
    #[arg(id = "audit_log_reads", long = "audit-log-reads", requires = "audit_log_path")]
    reads: bool,
    /// Rotate the file at this size; 0 for never
    #[arg(long, value_name = "MEGABYTES", default_value_t = 100)]
    audit_log_maxsize: u32,
    /// The number of rotated files to keep; 0 for all
    #[arg(long, value_name = "COUNT", default_value_t = 10)]
    audit_log_maxbackup: usize,
}

impl AuditArguments {
    /// Opens the file and starts its thread, if the audit log is enabled.
    pub(crate) fn start(&self, member: &str) -> anyhow::Result<Option<AuditThread>> {
        let Some(path) = &self.path else { return Ok(None) };
        // A path such as /dev/stdout must not be renamed.
        let is_regular = fs::symlink_metadata(path).map_or(true, |it| it.is_file());
        let rotation = (is_regular && self.audit_log_maxsize > 0).then(|| Rotation {
            file_bytes: u64::from(self.audit_log_maxsize) << 20,
            max_age: None,
            max_backups: Some(self.audit_log_maxbackup).filter(|&count| count > 0),
        });
        let file = LogFile::open(path, rotation)
            .with_context(|| format!("cannot open --audit-log-path {}", path.display()))?;
        let tail = if is_regular { tail(path).unwrap_or_default() } else { Vec::new() };
        let log = Arc::new(AuditLog::new(member, self.reads));
        let writer = Writer { log: log.clone(), file, lost: 0, warnings: LogThrottle::default() };
        let (running, ended) = mpsc::channel();
        thread::Builder::new().name("audit".to_owned()).spawn(move || {
            writer.run(&tail);
            drop(running);
        })?;
        Ok(Some(AuditThread { log, ended }))
    }
}

/// The handle of the thread. Dropping it writes the remaining lines.
pub(crate) struct AuditThread {
    pub(crate) log: Arc<AuditLog>,
    ended: mpsc::Receiver<()>,
}

impl Drop for AuditThread {
    fn drop(&mut self) {
        self.log.close(unix_time());
        let _ = self.ended.recv_timeout(STOP_TIMEOUT);
    }
}

fn unix_time() -> Duration {
    UNIX_EPOCH.elapsed().unwrap_or_default()
}

/// Returns the last few bytes of a file.
fn tail(path: &Path) -> io::Result<Vec<u8>> {
    let file = File::open(path)?;
    let len = file.metadata()?.len();
    let mut bytes = vec![0; len.min(32) as usize];
    file.read_exact_at(&mut bytes, len - len.min(32)).map(|()| bytes)
}

struct Writer {
    log: Arc<AuditLog>,
    file: LogFile,
    /// The number of lost lines that no gap in the file accounts for yet.
    lost: u64,
    warnings: LogThrottle,
}

impl Writer {
    /// Writes lines until the log is closed. `tail` is the end of the existing file.
    fn run(mut self, tail: &[u8]) {
        if !tail.is_empty() && !tail.ends_with(format!("\"call\":\"{STOP}\"}}\n").as_bytes()) {
            let newline = if tail.ends_with(b"\n") { "" } else { "\n" };
            self.append(&format!("{newline}{}", self.marker(GAP, None)));
        }
        self.append(&self.marker("AuditStart", None));
        loop {
            self.log.summarize(unix_time());
            let batch = self.log.take(IDLE_INTERVAL);
            self.append(&batch.lines);
            if batch.lost > 0 {
                self.lost += batch.lost;
                self.warn(&io::Error::other("the file is too slow"));
            }
            if batch.is_last {
                return self.append(&self.marker(STOP, None));
            }
            thread::sleep(BATCH_INTERVAL);
        }
    }

    fn marker(&self, call: &str, lost: Option<u64>) -> String {
        self.log.marker(unix_time(), call, lost)
    }

    /// Writes the pending gap and then `lines`, and counts the lines that it cannot write.
    fn append(&mut self, lines: &str) {
        if self.lost > 0 && self.write(&self.marker(GAP, Some(self.lost))).is_empty() {
            self.lost = 0;
        }
        let unwritten = if self.lost == 0 { self.write(lines) } else { lines };
        let count = unwritten.lines().count() as u64;
        self.lost += count;
        self.log.lost_lines.inc_by(count);
    }

    /// Writes whole lines, and returns those that are left after an error.
    fn write<'a>(&mut self, lines: &'a str) -> &'a str {
        let mut written = 0;
        while written < lines.len() {
            match self.file.write(&lines.as_bytes()[written..]) {
                Ok(count @ 1..) => written += count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                result => {
                    self.warn(&result.err().unwrap_or(io::ErrorKind::WriteZero.into()));
                    let whole = lines[..written].rfind('\n').map_or(0, |at| at + 1);
                    // A part of a line would make the file invalid for JSON parsers.
                    let _ = self.file.truncate_by((written - whole) as u64);
                    return &lines[whole..];
                }
            }
        }
        ""
    }

    fn warn(&mut self, error: &io::Error) {
        if let Some(times) = self.warnings.record() {
            tracing::warn!(%error, times, "cannot write the audit log; lines are lost");
        }
    }
}
