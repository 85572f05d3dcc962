//! The log of a server: plain text or JSON objects, on standard error or elsewhere.
//!
//! A write to a full pipe or a stalled disk blocks, and no task of a member may wait for that. So a
//! thread writes the lines, from a bounded queue. If that is full, lines are dropped, and a later
//! line gives their number.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::io::{self, IsTerminal, Write};
use std::sync::{Arc, Mutex, OnceLock, PoisonError, mpsc};
use std::time::Duration;
use std::{panic, thread};

use anyhow::Context;
use tenure_server::OnLogLevel;
use tracing_appender::non_blocking::{ErrorCounter, NonBlockingBuilder, WorkerGuard};
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::registry::Registry;
use tracing_subscriber::{fmt, reload};

use super::flags::{LogFormat, LogLevel};
use super::log_file::LogFile;
use super::log_json::JsonLines;
use super::log_outputs::Output;

const MAX_QUEUED_LINES: usize = 4096;
/// How long the end of the process waits for the queued lines. There may be no reader.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// The log as long as the process runs.
#[derive(Clone)]
pub(crate) struct Log {
    guard: Arc<Mutex<Option<WorkerGuard>>>,
    /// Changes its level.
    pub(super) on_level: OnLogLevel,
}

impl Log {
    /// Ends the log, and waits a moment for the last lines.
    pub(crate) fn flush(&self) {
        let guard = self.guard.lock().unwrap_or_else(PoisonError::into_inner).take();
        let (flushed, on_flushed) = mpsc::channel::<()>();
        // On another thread: the guard reports its own timeout on standard output, which may be
        // blocked too.
        let _ = thread::Builder::new().spawn(move || drop((guard, flushed)));
        let _ = on_flushed.recv_timeout(FLUSH_TIMEOUT);
    }
}

/// All outputs as one. If one of them fails, the others still get the line, and there is no other
/// place to report it.
struct Outputs {
    writers: Vec<Box<dyn Write + Send>>,
    /// Set when the queue exists.
    dropped: Arc<OnceLock<ErrorCounter>>,
    reported_lines: usize,
}

impl Outputs {
    fn open(outputs: &[Output]) -> anyhow::Result<Outputs> {
        let open = |output: &Output| -> anyhow::Result<Box<dyn Write + Send>> {
            Ok(match output {
                Output::Stderr => Box::new(io::stderr()),
                Output::Stdout => Box::new(io::stdout()),
                Output::File { path, rotation } => {
                    let file = LogFile::open(path, *rotation);
                    Box::new(file.with_context(|| {
                        format!("--log-outputs: cannot open {}", path.display())
                    })?)
                }
            })
        };
        let writers = outputs.iter().map(open).collect::<Result<_, _>>()?;
        Ok(Outputs { writers, dropped: Arc::default(), reported_lines: 0 })
    }
}

impl Write for Outputs {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let text = String::from_utf8_lossy(line);
        let text = tenure_server::with_flag_names(&text);
        for output in &mut self.writers {
            let _ = output.write_all(text.as_bytes());
        }
        Ok(line.len())
    }

    /// Called when the queue is empty, so there is space for a warning.
    fn flush(&mut self) -> io::Result<()> {
        let dropped = self.dropped.get().map_or(0, ErrorCounter::dropped_lines);
        let lines = dropped - std::mem::replace(&mut self.reported_lines, dropped);
        if lines > 0 {
            tracing::warn!(lines, "dropped log lines because the output is blocked");
        }
        Ok(())
    }
}

/// Only warnings and errors of the libraries are logged.
fn filter(level: LevelFilter) -> Targets {
    Targets::new().with_default(level.min(LevelFilter::WARN)).with_target("tenure", level)
}

/// From now on, writes lines of at least `level` to the outputs.
pub(super) fn start(outputs: &[Output], format: LogFormat, level: LogLevel) -> anyhow::Result<Log> {
    let opened = Outputs::open(outputs)?;
    let dropped = opened.dropped.clone();
    let builder = NonBlockingBuilder::default().buffered_lines_limit(MAX_QUEUED_LINES);
    let (queue, guard) = builder.thread_name("log-lines").finish(opened);
    dropped.get_or_init(|| queue.error_counter());
    let level = match level {
        LogLevel::Trace => LevelFilter::TRACE,
        LogLevel::Debug => LevelFilter::DEBUG,
        LogLevel::Info => LevelFilter::INFO,
        LogLevel::Warn => LevelFilter::WARN,
        LogLevel::Error => LevelFilter::ERROR,
    };
    let (first, reload) = reload::Layer::new(filter(level));
    let registry = Registry::default().with(first);
    let lines = fmt::layer().with_writer(queue).with_target(false);
    let started = match format {
        LogFormat::Console => {
            let is_terminal = outputs == [Output::Stderr] && io::stderr().is_terminal();
            tracing::subscriber::set_global_default(registry.with(lines.with_ansi(is_terminal)))
        }
        LogFormat::Json => {
            tracing::subscriber::set_global_default(registry.with(lines.event_format(JsonLines)))
        }
    };
    started.expect("the log is started once");
    // The standard library's own hook would block on standard error.
    panic::set_hook(Box::new(|panic| {
        let backtrace = Backtrace::capture();
        if backtrace.status() == BacktraceStatus::Captured {
            tracing::error!("{panic}\n{backtrace}");
        } else {
            tracing::error!("{panic}");
        }
    }));
    // That fails only if there is no log.
    let on_level = Arc::new(move |level: tracing::Level| drop(reload.reload(filter(level.into()))));
    Ok(Log { guard: Arc::new(Mutex::new(Some(guard))), on_level })
}
