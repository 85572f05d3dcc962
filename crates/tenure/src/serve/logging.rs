//! The log of a server: plain text or JSON objects, on standard error or elsewhere.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::io::{self, IsTerminal, Write};
use std::panic;
use std::sync::Arc;

use anyhow::Context;
use tenure_server::OnLogLevel;
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::registry::Registry;
use tracing_subscriber::{fmt, reload};

use super::flags::{LogFormat, LogLevel};
use super::log_file::LogFile;
use super::log_json::JsonLines;
use super::log_outputs::Output;
use super::log_queue::LogQueue;

/// The log as long as the process runs.
#[derive(Clone)]
pub(crate) struct Log {
    queue: LogQueue,
    /// Changes its level.
    pub(super) on_level: OnLogLevel,
}

impl Log {
    /// Waits a moment for the last lines.
    pub(crate) fn flush(&self) {
        self.queue.flush();
    }
}

/// All outputs as one. If one of them fails, the others still get the line, and there is no other place to report it.
struct Outputs(Vec<Box<dyn Write + Send>>);

impl Outputs {
    fn open(outputs: &[Output]) -> anyhow::Result<Outputs> {
        let open = |output: &Output| -> anyhow::Result<Box<dyn Write + Send>> {
            Ok(match output {
                Output::Stderr => Box::new(io::stderr()),
                Output::Stdout => Box::new(io::stdout()),
                Output::File { path, rotation } => {
                    let file = LogFile::open(path, *rotation);
                    Box::new(file.with_context(|| format!("--log-outputs: cannot open {}", path.display()))?)
                }
            })
        };
        outputs.iter().map(open).collect::<Result<_, _>>().map(Outputs)
    }
}

impl Write for Outputs {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        for output in &mut self.0 {
            let _ = output.write_all(line);
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Only warnings and errors of the libraries are logged.
fn filter(level: LevelFilter) -> Targets {
    Targets::new().with_default(level.min(LevelFilter::WARN)).with_target("tenure", level)
}

/// From now on, writes lines of at least `level` to the outputs.
pub(super) fn start(outputs: &[Output], format: LogFormat, level: LogLevel) -> anyhow::Result<Log> {
    let queue = LogQueue::start(Outputs::open(outputs)?, |lines| {
        tracing::warn!(lines, "dropped log lines because the output is blocked");
    });
    let queue = queue.context("cannot start the thread of the log")?;
    let level = match level {
        LogLevel::Trace => LevelFilter::TRACE,
        LogLevel::Debug => LevelFilter::DEBUG,
        LogLevel::Info => LevelFilter::INFO,
        LogLevel::Warn => LevelFilter::WARN,
        LogLevel::Error => LevelFilter::ERROR,
    };
    let (first, reload) = reload::Layer::new(filter(level));
    let registry = Registry::default().with(first);
    let lines = fmt::layer().with_writer(queue.clone()).with_target(false);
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
    Ok(Log { queue, on_level })
}
