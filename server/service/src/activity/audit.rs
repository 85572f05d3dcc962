//! The audit log: its JSON lines, and the bounded queue from which a thread writes them to a file.
//!
//! No request waits for the file. Lines that do not fit into the queue are counted instead.

use std::fmt::{Display, Write};
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, UNIX_EPOCH};

use prometheus_client::metrics::counter::Counter;
use tenure_usage::escape;

use super::origin::Address;
use super::record::{Class, Record, Verdict, escape_key};

/// The size of the unwritten lines from which further lines are lost.
const MAX_QUEUED_BYTES: usize = 16 << 20;

/// The lines that were queued since the previous batch.
#[derive(Default, Debug)]
pub struct AuditBatch {
    /// Complete lines, each with its newline.
    pub lines: String,
    /// The number of lines after these that were lost, because the queue was full.
    pub lost: u64,
    /// Whether the log was [closed](AuditLog::close).
    pub is_last: bool,
}

/// The queue of an audit log.
#[derive(Debug)]
pub struct AuditLog {
    member: String,
    includes_reads: bool,
    queue: Mutex<AuditBatch>,
    not_empty: Condvar,
    /// The number of lost lines. The writer adds those that it cannot write.
    pub lost_lines: Counter,
}

impl AuditLog {
    /// Creates the log of the member with this name.
    pub fn new(member: &str, includes_reads: bool) -> AuditLog {
        AuditLog {
            member: escape(member.as_bytes()).into_owned(),
            includes_reads,
            queue: Mutex::default(),
            not_empty: Condvar::new(),
            lost_lines: Counter::default(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, AuditBatch> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Blocks for up to `timeout` while there are no lines and the log is open. Takes all lines.
    pub fn take(&self, timeout: Duration) -> AuditBatch {
        let is_idle = |queue: &mut AuditBatch| queue.lines.is_empty() && !queue.is_last;
        let waited = self.not_empty.wait_timeout_while(self.lock(), timeout, is_idle);
        std::mem::take(&mut waited.unwrap_or_else(PoisonError::into_inner).0)
    }

    /// Marks the next batch as the last one.
    pub fn close(&self) {
        self.lock().is_last = true;
        self.not_empty.notify_one();
    }

    /// Formats a line about the log itself, with the number of `lost` lines if that is known.
    pub fn marker(&self, unix_time: Duration, call: &str, lost: Option<u64>) -> String {
        let mut line = self.begin_line(unix_time, call);
        line.number("lost", lost);
        line.0 + "}\n"
    }

    pub(super) fn wants(&self, record: &Record) -> bool {
        matches!(record.verdict, Verdict::Denied | Verdict::Limited)
            || match record.class {
                Class::Write | Class::Login | Class::Admin(_) => true,
                Class::Read => self.includes_reads,
                Class::Upkeep => false,
            }
    }

    pub(super) fn push(&self, record: &Record, took: Duration, unix_time: Duration) {
        let mut line = self.begin_line(unix_time, record.name());
        line.record(record, took);
        let mut queue = self.lock();
        if queue.lines.len() >= MAX_QUEUED_BYTES {
            queue.lost += 1;
            self.lost_lines.inc();
            return;
        }
        if queue.lines.is_empty() {
            self.not_empty.notify_one();
        }
        queue.lines += &line.0;
    }

    fn begin_line(&self, unix_time: Duration, call: &str) -> Line {
        let mut line = Line(String::with_capacity(512));
        line.0.push('{');
        line.display("time", humantime::format_rfc3339_micros(UNIX_EPOCH + unix_time));
        line.text("member", &self.member);
        line.text("call", call);
        line
    }
}

/// A JSON object that is being written. Its strings are percent-encoded, and so need no escapes.
struct Line(String);

impl Line {
    fn record(&mut self, record: &Record, took: Duration) {
        let non_zero = |number: u64| (number != 0).then_some(number);
        if record.origin.address != Address::Unknown {
            self.display("address", record.origin.address);
        }
        self.text("user", &record.user());
        self.text("protocol", record.origin.protocol.name());
        self.range(&record.key, &record.range_end);
        self.text("lease", &record.lease().unwrap_or_default());
        self.text("session", &record.session().unwrap_or_default());
        self.text("detail", &record.detail);
        self.text("result", record.result);
        if record.is_applied && record.verdict != Verdict::Succeeded {
            self.name("applied");
            self.0 += "true";
        }
        self.text("error", &escape(record.error.as_bytes()));
        self.number("revision", non_zero(record.revision as u64));
        self.number("deleted", record.deleted.map(|count| count as u64));
        self.number("request_bytes", non_zero(record.request_bytes));
        self.number("response_bytes", non_zero(record.response_bytes));
        self.number("took_us", non_zero(took.as_micros() as u64));
        for (at, write) in record.writes.iter().enumerate() {
            self.0 += if at == 0 { ",\"writes\":[{" } else { "},{" };
            self.text("op", write.operation);
            self.range(&write.key, &write.range_end);
        }
        self.0 += if record.writes.is_empty() { "}\n" } else { "}]}\n" };
    }

    fn range(&mut self, key: &[u8], range_end: &[u8]) {
        self.text("key", &escape_key(key));
        self.text("range_end", &escape_key(range_end));
    }

    fn name(&mut self, name: &str) {
        self.0 += if self.0.ends_with('{') { "\"" } else { ",\"" };
        self.0 += name;
        self.0 += "\":";
    }

    /// Adds a field, unless `escaped` is empty.
    fn text(&mut self, name: &str, escaped: &str) {
        if !escaped.is_empty() {
            self.name(name);
            self.0.push('"');
            self.0 += escaped;
            self.0.push('"');
        }
    }

    fn display(&mut self, name: &str, value: impl Display) {
        self.name(name);
        let _ = write!(self.0, "\"{value}\"");
    }

    fn number(&mut self, name: &str, value: Option<u64>) {
        if let Some(value) = value {
            self.name(name);
            let _ = write!(self.0, "{value}");
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use tokio::time::Instant;

    use super::*;
    use crate::activity::origin::{Origin, Protocol};
    use crate::activity::record::KeyWrite;

    fn record() -> Record {
        let origin = Origin::new(Address::Local, Protocol::Grpc);
        Record::new(origin, "/etcdserverpb.KV/Txn", Class::Write, Instant::now())
    }

    #[test]
    fn no_name_or_key_can_break_a_line() {
        let log = AuditLog::new("m\"1", false);
        let mut record = record();
        record.origin.set_user("a\",\n\\");
        record.writes =
            vec![KeyWrite::new("put", b"\xff{"[..].into()), KeyWrite::new("delete", "b".into())];
        log.push(&record, Duration::ZERO, Duration::ZERO);
        let line: Value = serde_json::from_str(&log.take(Duration::ZERO).lines).expect("JSON");
        assert_eq!(line["user"], "a%22,%0A%5C");
        assert_eq!(
            line["writes"],
            json!([{"op": "put", "key": "%FF{"}, {"op": "delete", "key": "b"}])
        );
    }

    #[test]
    fn lines_beyond_the_queue_are_counted() {
        let log = AuditLog::new("m", false);
        let record = Record { detail: "x".repeat(MAX_QUEUED_BYTES / 4), ..record() };
        (0..7).for_each(|_| log.push(&record, Duration::ZERO, Duration::ZERO));
        let batch = log.take(Duration::ZERO);
        assert_eq!((batch.lines.lines().count(), batch.lost, log.lost_lines.get()), (4, 3, 3));
    }
}
