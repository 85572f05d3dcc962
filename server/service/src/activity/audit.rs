//! The audit log: its JSON lines, and the bounded queue from which a thread writes them to a file.
//!
//! No request waits for the file. Lines that do not fit into the queue are counted instead.
//! Lines about changes have a part of the queue to themselves.

use std::borrow::Cow;
use std::fmt::{Display, Write};
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, UNIX_EPOCH};

use prometheus_client::metrics::counter::Counter;
use tenure_usage::escape;

use super::audit_budget::{Budget, Subject};
use super::effect::Effect;
use super::origin::Address;
use super::record::{Class, Record, Verdict, escape_key};

/// The size of the unwritten lines about changes from which further ones are lost. All other lines
/// together have the same limit.
const MAX_QUEUED_BYTES: usize = 16 << 20;
/// The length to which a key or a detail is cut if its request had no effect, in bytes.
const MAX_BRIEF_BYTES: usize = 256;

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

#[derive(Default, Debug)]
struct Queue {
    batch: AuditBatch,
    /// The size of the lines in `batch` that are not about a change.
    other_bytes: usize,
    budget: Budget,
}

/// The queue of an audit log.
#[derive(Debug)]
pub struct AuditLog {
    member: String,
    pub(super) includes_reads: bool,
    queue: Mutex<Queue>,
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

    fn lock(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Blocks for up to `timeout` while there are no lines and the log is open. Takes all lines.
    pub fn take(&self, timeout: Duration) -> AuditBatch {
        let is_idle = |queue: &mut Queue| queue.batch.lines.is_empty() && !queue.batch.is_last;
        let waited = self.not_empty.wait_timeout_while(self.lock(), timeout, is_idle);
        let (mut queue, _) = waited.unwrap_or_else(PoisonError::into_inner);
        queue.other_bytes = 0;
        std::mem::take(&mut queue.batch)
    }

    /// Queues the counts of the requests that got no line, if their period is over. The writer must
    /// call this regularly.
    pub fn summarize(&self, unix_time: Duration) {
        self.summarize_if_due(&mut self.lock(), unix_time);
    }

    /// Queues the remaining counts, and marks the next batch as the last one.
    pub fn close(&self, unix_time: Duration) {
        let mut queue = self.lock();
        self.queue_summaries(&mut queue, unix_time);
        queue.batch.is_last = true;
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
        let effect = record.effect();
        let format = || {
            let mut line = self.begin_line(unix_time, record.name());
            line.record(record, effect, took);
            line.0
        };
        if effect == Effect::None {
            let mut queue = self.lock();
            self.summarize_if_due(&mut queue, unix_time);
            let has_room = queue.other_bytes < MAX_QUEUED_BYTES;
            if let Some(line) = queue.budget.spend(record, unix_time, || has_room.then(format)) {
                self.append(&mut queue, &line, effect);
            }
            return;
        }
        let line = format();
        let mut queue = self.lock();
        let queued_bytes = match effect {
            Effect::Change => queue.batch.lines.len() - queue.other_bytes,
            Effect::Read | Effect::None => queue.other_bytes,
        };
        if queued_bytes >= MAX_QUEUED_BYTES {
            queue.batch.lost += 1;
            self.lost_lines.inc();
            return;
        }
        self.append(&mut queue, &line, effect);
    }

    fn append(&self, queue: &mut Queue, line: &str, effect: Effect) {
        if queue.batch.lines.is_empty() {
            self.not_empty.notify_one();
        }
        queue.batch.lines += line;
        if effect != Effect::Change {
            queue.other_bytes += line.len();
        }
    }

    fn summarize_if_due(&self, queue: &mut Queue, unix_time: Duration) {
        // While the queue is full, the period goes on.
        if queue.budget.has_ended(unix_time) && queue.other_bytes < MAX_QUEUED_BYTES {
            self.queue_summaries(queue, unix_time);
        }
    }

    fn queue_summaries(&self, queue: &mut Queue, unix_time: Duration) {
        let (since, counts) = queue.budget.renew();
        for (subject, count) in counts {
            let mut line = self.begin_line(unix_time, "AuditSummary");
            line.summary(&subject, count, since);
            self.append(queue, &line.0, Effect::None);
        }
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
    fn record(&mut self, record: &Record, effect: Effect, took: Duration) {
        let is_brief = effect == Effect::None;
        let non_zero = |number: u64| (number != 0).then_some(number);
        if record.origin.address != Address::Unknown {
            self.display("address", record.origin.address);
        }
        self.text("user", &record.user());
        self.text("protocol", record.origin.protocol.name());
        let escaped = if is_brief { escape_briefly } else { escape_key };
        self.text("key", &escaped(&record.key));
        self.text("range_end", &escaped(&record.range_end));
        self.text("lease", &record.lease().unwrap_or_default());
        self.text("session", &record.session().unwrap_or_default());
        self.text("detail", &if is_brief { cut(&record.detail) } else { (&record.detail).into() });
        self.text("result", record.result);
        if record.is_applied && record.verdict != Verdict::Succeeded {
            self.name("applied");
            self.0 += "true";
        }
        if record.is_withdrawn() {
            self.name("proposed");
            self.0 += "false";
        }
        self.text("error", &escape(record.error.as_bytes()));
        self.number("revision", non_zero(record.revision as u64));
        self.number("deleted", record.deleted.map(|count| count as u64));
        self.number("request_bytes", non_zero(record.request_bytes));
        self.number("response_bytes", non_zero(record.response_bytes));
        self.number("took_us", non_zero(took.as_micros() as u64));
        let writes = if is_brief { &[] } else { &record.writes[..] };
        for (at, write) in writes.iter().enumerate() {
            self.0 += if at == 0 { ",\"writes\":[{" } else { "},{" };
            self.text("op", write.operation);
            self.text("key", &escape_key(&write.key));
            self.text("range_end", &escape_key(&write.range_end));
        }
        self.0 += if writes.is_empty() { "}\n" } else { "}]}\n" };
    }

    fn summary(&mut self, subject: &Subject, count: u64, since: Duration) {
        if subject.host != Address::Unknown {
            self.display("address", subject.host);
        }
        self.text("user", &escape(subject.user.as_deref().unwrap_or_default().as_bytes()));
        self.text("of", subject.call);
        self.text("result", subject.result);
        self.number("count", Some(count));
        self.display("since", humantime::format_rfc3339_micros(UNIX_EPOCH + since));
        self.0 += "}\n";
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

/// Escapes a key like [`escape_key`], but cuts it earlier.
fn escape_briefly(key: &[u8]) -> Cow<'_, str> {
    if key.len() <= MAX_BRIEF_BYTES { escape(key) } else { escape(&key[..MAX_BRIEF_BYTES]) + "%.." }
}

/// Cuts a text that is escaped already, but not within an escape sequence.
fn cut(escaped: &str) -> Cow<'_, str> {
    if escaped.len() <= MAX_BRIEF_BYTES {
        return escaped.into();
    }
    let start = &escaped[..escaped.floor_char_boundary(MAX_BRIEF_BYTES)];
    let end = start.rfind('%').filter(|at| at + 3 > start.len()).unwrap_or(start.len());
    format!("{}%..", &start[..end]).into()
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use serde_json::{Value, json};
    use tokio::time::Instant;

    use super::*;
    use crate::activity::audit_budget::PERIOD;
    use crate::activity::origin::{Origin, Protocol};
    use crate::activity::record::KeyWrite;

    fn record() -> Record {
        let origin = Origin::new(Address::Local, Protocol::Grpc);
        let mut record = Record::new(origin, "/etcdserverpb.KV/Put", Class::Write, Instant::now());
        record.succeed();
        record
    }

    fn refusal(host: u32, class: Class, user: Option<&str>) -> Record {
        let address = Address::Connection(Ipv4Addr::from(host).into(), 1);
        let origin = Origin { user: user.map(Into::into), ..Origin::new(address, Protocol::Grpc) };
        let mut record = Record::new(origin, "Call", class, Instant::now());
        record.set_range(&vec![0xff; 4096].into(), &vec![0xff; 4096].into());
        Record { result: "PermissionDenied", verdict: Verdict::Denied, ..record }
    }

    fn parse(lines: &str) -> Vec<Value> {
        lines.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect()
    }

    #[test]
    fn refusals_of_any_number_of_clients_are_counted_in_bounded_lines() {
        let log = AuditLog::new("m", false);
        for host in 0..3000 {
            for user in [None, Some(&*format!("{host:256}"))] {
                log.push(&refusal(host, Class::Read, user), Duration::ZERO, Duration::ZERO);
            }
        }
        log.summarize(PERIOD);
        let batch = log.take(Duration::ZERO);
        assert!(batch.lines.len() < 128 << 10, "{}", batch.lines.len());
        let counts = parse(&batch.lines).into_iter().map(|it| it["count"].as_u64().unwrap_or(1));
        assert_eq!((counts.sum::<u64>(), batch.lost), (6000, 0));

        log.push(&refusal(1, Class::Read, None), Duration::ZERO, PERIOD);
        assert_eq!(parse(&log.take(Duration::ZERO).lines)[0]["call"], "Call");
    }

    #[test]
    fn no_client_uses_up_the_lines_of_another() {
        let log = AuditLog::new("m", false);
        let push = |record| log.push(&record, Duration::ZERO, Duration::ZERO);
        let has_line = |record| {
            log.take(Duration::ZERO);
            push(record);
            !log.take(Duration::ZERO).lines.is_empty()
        };
        (0..100).for_each(|_| push(refusal(1, Class::Read, None)));
        assert!(has_line(refusal(2, Class::Read, None)));
        (0..100).for_each(|host| push(refusal(host, Class::Login, Some("quiet"))));
        (0..100).for_each(|host| push(refusal(host, Class::Read, Some("noisy"))));
        assert!(has_line(refusal(1, Class::Read, Some("quiet"))));
    }

    #[test]
    fn reads_and_refusals_leave_room_for_changes_in_the_queue() {
        let log = AuditLog::new("m", true);
        let read = Record { class: Class::Read, detail: "x".repeat(MAX_QUEUED_BYTES), ..record() };
        for record in [read, refusal(1, Class::Read, None), record()] {
            log.push(&record, Duration::ZERO, Duration::ZERO);
        }
        let batch = log.take(Duration::ZERO);
        assert_eq!((batch.lines.lines().count(), batch.lost), (2, 0));
    }

    #[test]
    fn a_detail_is_not_cut_within_an_escape_sequence() {
        assert_eq!(cut(&"%FF".repeat(100)), "%FF".repeat(85) + "%..");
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
