//! Types and parsers for the values of the flags of `tenure serve`.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::Read;
use std::str::FromStr;
use std::time::Duration;

use clap::ValueEnum;
use clap::builder::PossibleValue;
use tenure_ctl::text_file;
use tenure_server::{AutoCompaction, RootPassword, Url};

/// The value of `--auto-compaction-retention`, whose meaning depends on `--auto-compaction-mode`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Retention {
    Number(u64),
    Duration(Duration),
}

/// Parses `--auto-compaction-retention`: a number, or a duration in Go's notation.
pub(super) fn retention(text: &str) -> Result<Retention, String> {
    if text.is_empty() {
        return Ok(Retention::Number(0));
    }
    if text.bytes().all(|byte| byte.is_ascii_digit()) {
        return text.parse().map(Retention::Number).map_err(|error| error.to_string());
    }
    go_duration(text).map(Retention::Duration)
}

/// `--auto-compaction-mode`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub(super) enum CompactionMode {
    Periodic,
    Revision,
}

/// Combines `--auto-compaction-mode` and `--auto-compaction-retention` into the compaction policy.
pub(super) fn auto_compaction(mode: CompactionMode, retention: Retention) -> AutoCompaction {
    match (mode, retention) {
        // In revision mode, etcd reads a duration's nanoseconds as a number of revisions, which is
        // more than any history has.
        (_, Retention::Number(0) | Retention::Duration(Duration::ZERO))
        | (CompactionMode::Revision, Retention::Duration(_)) => AutoCompaction::Off,
        (CompactionMode::Periodic, Retention::Duration(duration)) => {
            AutoCompaction::Periodic(duration)
        }
        (CompactionMode::Periodic, Retention::Number(hours)) => {
            AutoCompaction::Periodic(Duration::from_secs(hours.saturating_mul(3600)))
        }
        (CompactionMode::Revision, Retention::Number(revisions)) => {
            AutoCompaction::Revisions(revisions)
        }
    }
}

/// Parses a duration in Go's notation. A negative duration becomes zero, which for the keepalive
/// flags disables pings, as in etcd.
pub(super) fn go_duration(text: &str) -> Result<Duration, String> {
    let ns =
        tenure_ctl::duration::parse_ns(text).ok_or_else(|| format!("invalid duration {text:?}"))?;
    Ok(Duration::from_nanos(u64::try_from(ns).unwrap_or(0)))
}

/// Parses `--watch-progress-notify-interval`, in Go's notation. As in etcd, zero or less means the
/// default, and the minimum is 100 ms.
pub(super) fn notify_interval(text: &str) -> Result<Duration, String> {
    const DEFAULT: Duration = Duration::from_mins(10);
    const MIN: Duration = Duration::from_millis(100);
    let given = go_duration(text)?;
    Ok(if given.is_zero() { DEFAULT } else { given.max(MIN) })
}

/// A comma-separated list of URLs, sorted and without duplicates. An empty list means the flag's
/// default, as in etcd.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Urls(pub(super) Vec<Url>);

impl FromStr for Urls {
    type Err = String;

    fn from_str(text: &str) -> Result<Urls, String> {
        if text.is_empty() {
            return Ok(Urls(Vec::new()));
        }
        let parse = |url: &str| url.parse::<Url>().map_err(|error| error.to_string());
        let urls: BTreeSet<Url> = text.split(',').map(parse).collect::<Result<_, _>>()?;
        Ok(Urls(urls.into_iter().collect()))
    }
}

/// Reads the password from the file that `--root-password-file` names.
pub(super) fn root_password(path: &str) -> Result<RootPassword, String> {
    const MAX_FILE_BYTES: u64 = 1024;
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|file| file.take(MAX_FILE_BYTES).read_to_end(&mut bytes));
    let text = read.and_then(|_| text_file::decode(&bytes));
    Ok(text.map_err(|error| error.to_string())?.parse()?)
}

/// Parses `--cors` into the allowed origins. `*` gives an empty list, which allows all origins.
pub(super) fn origins(text: &str) -> Result<Urls, String> {
    match text {
        "*" => Ok(Urls(Vec::new())),
        "" => Err("expected http://host:port, or *".to_owned()),
        _ => text.parse(),
    }
}

/// Parses `--host-whitelist` into the allowed `Host` headers. `*` or an empty value gives an empty
/// list, which allows all hosts.
pub(super) fn hosts(text: &str) -> Vec<String> {
    if text.is_empty() || text.split(',').any(|host| host == "*") {
        return Vec::new();
    }
    text.split(',').map(str::to_owned).collect()
}

/// `--initial-cluster-state`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub(super) enum ClusterState {
    New,
    Existing,
}

/// `--log-format`: plain text, or one JSON object per line.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub(crate) enum LogFormat {
    #[value(alias = "")]
    Console,
    Json,
}

/// The value of `--log-level`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum LogLevel {
    Trace,
    Debug,
    Info,
    Warn,
    Error,
}

impl ValueEnum for LogLevel {
    fn value_variants<'a>() -> &'a [LogLevel] {
        &[LogLevel::Trace, LogLevel::Debug, LogLevel::Info, LogLevel::Warn, LogLevel::Error]
    }

    fn to_possible_value(&self) -> Option<PossibleValue> {
        Some(match self {
            LogLevel::Trace => PossibleValue::new("trace"),
            LogLevel::Debug => PossibleValue::new("debug"),
            // An empty value also means the default in etcd.
            LogLevel::Info => PossibleValue::new("info").alias(""),
            LogLevel::Warn => PossibleValue::new("warn").alias("warning"),
            // etcd has three more severe levels, which Tenure treats as "error".
            LogLevel::Error => PossibleValue::new("error").aliases(["dpanic", "panic", "fatal"]),
        })
    }
}

/// Parses `--memory-budget-bytes`. A positive budget below 16 MiB is rejected: it is a mistake of
/// units, and would stop puts in the whole cluster.
pub(super) fn memory_budget(text: &str) -> Result<i64, String> {
    const MIN_BYTES: i64 = 16 << 20;
    let bytes = text.parse().map_err(|_| "it must be a number of bytes".to_owned())?;
    if (1..MIN_BYTES).contains(&bytes) {
        Err(format!("it must be at least {MIN_BYTES} bytes"))
    } else {
        Ok(bytes)
    }
}
