//! The server's logging: plain text or JSON, to standard error, standard output or files.
//!
//! A write to a full pipe or a stalled disk blocks, and no task of a member may wait for that. So a
//! dedicated thread writes the lines from a bounded queue. When the queue is full, lines are
//! dropped, and a later warning reports how many.

pub(super) mod audit;
mod file;
mod json;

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

use self::file::LogFile;
use self::json::JsonLines;
use super::log_outputs::Output;
use super::values::{LogFormat, LogLevel};

const MAX_QUEUED_LINES: usize = 4096;
/// Timeout for writing the queued lines at exit. An output may have no reader and block forever.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// A handle to the process's logging, to change the level and to flush at exit.
#[derive(Clone)]
pub(crate) struct Log {
    guard: Arc<Mutex<Option<WorkerGuard>>>,
    /// The callback that changes the log level at run time.
    pub(super) on_level: OnLogLevel,
}

impl Log {
    /// Shuts down the logging thread, and waits up to `FLUSH_TIMEOUT` for it to write the queued
    /// lines.
    pub(crate) fn flush(&self) {
        let guard = self.guard.lock().unwrap_or_else(PoisonError::into_inner).take();
        let (flushed, on_flushed) = mpsc::channel::<()>();
        // Drop the guard on another thread: it reports its own timeout on standard output, which
        // may be blocked too.
        let _ = thread::Builder::new().spawn(move || drop((guard, flushed)));
        let _ = on_flushed.recv_timeout(FLUSH_TIMEOUT);
    }
}

/// A writer that copies each line to all outputs. A failure of one output is ignored, since there
/// is nowhere to report it, and the other outputs still get the line.
struct Outputs {
    writers: Vec<Box<dyn Write + Send>>,
    /// The counter of log lines that were dropped because the queue to the logging thread was full.
    /// It is set once that queue has been created.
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
        for output in &mut self.writers {
            let _ = output.write_all(line);
        }
        Ok(line.len())
    }

    /// Logs a warning if lines were dropped since the last call. The logging thread calls this when
    /// the queue is empty, so there is room for the warning.
    fn flush(&mut self) -> io::Result<()> {
        let dropped = self.dropped.get().map_or(0, ErrorCounter::dropped_lines);
        let lines = dropped - std::mem::replace(&mut self.reported_lines, dropped);
        if lines > 0 {
            tracing::warn!(lines, "dropped log lines because the output is blocked");
        }
        Ok(())
    }
}

/// Returns a filter that logs Tenure's crates at `level`, and dependencies no more verbosely than
/// at `WARN`.
fn filter(level: LevelFilter) -> Targets {
    Targets::new().with_default(level.min(LevelFilter::WARN)).with_target("tenure", level)
}

/// Installs the global logger, which writes lines of at least `level` to `outputs`, and a panic
/// hook that logs through it.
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
    // The default panic hook writes directly to standard error, which can block.
    panic::set_hook(Box::new(|panic| {
        let backtrace = Backtrace::capture();
        if backtrace.status() == BacktraceStatus::Captured {
            tracing::error!("{panic}\n{backtrace}");
        } else {
            tracing::error!("{panic}");
        }
    }));
    // The reload fails only if the subscriber no longer exists.
    let on_level = Arc::new(move |level: tracing::Level| drop(reload.reload(filter(level.into()))));
    Ok(Log { guard: Arc::new(Mutex::new(Some(guard))), on_level })
}
