//! The leader's task that uploads the log.

use tenure_runtime::StateMachine;
use tokio::time::{Instant, MissedTickBehavior, interval};

use super::context::Mark;
use super::writer::{Tail, Writer};
use crate::clock::{ClockSample, Span};
use crate::format::{ENTRY_BYTES, Log};
use crate::names::{LogName, Object};
use crate::point::Timestamp;

impl<M: StateMachine> Writer<'_, M> {
    /// Uploads new entries at each interval, until the future is dropped.
    pub(super) async fn upload_log(&self, tail: Option<Tail>, first_mark: Mark) {
        let settings = &self.context.settings;
        let is_usable = tail.is_some_and(|tail| tail.name.last <= first_mark.index());
        let mut mark = if is_usable { first_mark } else { self.context.mark().await };
        let mut tail = tail.unwrap_or_else(|| self.begin_at(&mark));
        let mut ticks = interval(settings.interval);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tail = self.upload_through(tail, mark).await;
            let uploaded_at = Instant::now();
            loop {
                let is_requested = tokio::select! {
                    biased;
                    () = self.log_due.notified() => true,
                    _ = ticks.tick() => false,
                };
                mark = self.context.mark().await;
                if is_requested
                    || mark.index() > tail.name.last
                    || uploaded_at.elapsed() >= settings.idle_interval()
                {
                    break;
                }
            }
        }
    }

    /// Uploads all entries that follow `tail`, the last uploaded log object, up to the index of
    /// `mark`. Returns the new last object. Uploads one object even if there are no new entries.
    async fn upload_through(&self, mut tail: Tail, mut mark: Mark) -> Tail {
        loop {
            let Some(next) = self.upload_next(&tail, &mark).await else {
                self.context
                    .on_gap("this member's log no longer has the entries after the last upload");
                mark = self.context.mark().await;
                tail = self.begin_at(&mark);
                continue;
            };
            tail = next;
            self.progress().tail = Some(tail);
            self.report().await;
            if tail.name.last == mark.index() {
                return tail;
            }
        }
    }

    /// Starts the backed-up log afresh at the applied index in `mark`, because there is no earlier
    /// upload to continue, and requests a new snapshot. Returns a placeholder that the next upload
    /// uses as its preceding log object.
    fn begin_at(&self, mark: &Mark) -> Tail {
        assert!(mark.is_confirmed(), "only a leader with a quorum restarts the backed-up log");
        self.progress().gap_end = mark.index();
        self.base_due.notify_one();
        let position = mark.position;
        let name = LogName {
            last: mark.index(),
            log_hash: position.log_hash,
            cursor: position.cursor,
            ..LogName::default()
        };
        Tail::new(name, mark.clock)
    }

    /// Uploads one log object with the entries that follow `tail`, the last uploaded object, up to
    /// the index of `mark` or the object size limit. Returns the new object, or `None` if the
    /// entries were compacted.
    pub(super) async fn upload_next(&self, tail: &Tail, mark: &Mark) -> Option<Tail> {
        assert!(tail.name.last <= mark.index(), "the backup has only applied entries");
        let mut log = self.read_entries(tail, mark).await?;
        let mut name = LogName {
            after: tail.name.last,
            last: tail.name.last + log.entries.len() as u64,
            time: log.entries.last().map_or(tail.name.time, |(_, span)| span.earliest),
            hash_before: tail.name.log_hash,
            lifetime: self.lifetime(),
            has_base: self.progress().connected_base().is_some(),
            nonce: self.nonce(),
            ..tail.name
        };
        assert!(name.last <= mark.index(), "an upload ends at or before its mark");
        name.log_hash = log.hash_at(&name, name.last);
        if name.last == mark.index() {
            assert_eq!(
                name.log_hash, mark.position.log_hash,
                "the tail is an ancestor of the applied state"
            );
            name.cursor = mark.position.cursor;
            log.state_hash = mark.position.state_hash;
            if mark.is_confirmed() {
                name.time = close(&mut log, mark.clock);
            }
        }
        name.earliest =
            log.entries.iter().map(|(_, span)| span.earliest).fold(name.time, Timestamp::min);
        name.latest =
            log.entries.iter().map(|(_, span)| span.latest).fold(name.time, Timestamp::max);

        let mut next = Tail::new(name, log.clock);
        if log.entries.is_empty() && !log.clock.agrees_with(&mark.clock) {
            // No entry's time span records this adjustment of the wall clock, so the name does.
            next.newest_clock = mark.clock;
            if !tail.newest_clock.agrees_with(&mark.clock) {
                name.earliest = name.time.min(tail.newest_clock.time_of(mark.clock.cluster_time));
                next.name = name;
            }
        }
        let content = log.encode();
        drop(log);
        let bytes = self.store(Object::Log(name), &content, u32::MAX).await.unwrap_or(0);
        self.count_log_bytes(bytes);
        Some(next)
    }

    async fn read_entries(&self, tail: &Tail, mark: &Mark) -> Option<Log> {
        let mut log = Log { clock: tail.clock, ..Log::default() };
        let mut last = tail.name.last;
        let mut bytes = 0;
        while last < mark.index() {
            for entry in self.context.entries(last, mark).await? {
                assert_eq!(entry.id.index.0, last + 1, "a log object has consecutive entries");
                let span = Span::between(&tail.clock, &mark.clock, entry.id.term, entry.time);
                last = entry.id.index.0;
                bytes += ENTRY_BYTES + entry.size_bytes();
                log.entries.push((entry, span));
                if bytes >= self.context.settings.object_bytes {
                    return Some(log);
                }
            }
        }
        Some(log)
    }

    fn count_log_bytes(&self, bytes: u64) {
        let mut progress = self.progress();
        let before = progress.log_bytes;
        progress.log_bytes += bytes;
        if let Some((_, base_bytes)) = progress.base
            && (before + 1..=progress.log_bytes)
                .contains(&base_bytes.max(self.context.settings.min_log_bytes))
        {
            self.base_due.notify_one();
        }
    }
}

/// Returns the wall-clock time up to which the backup is complete once `log` is uploaded, and
/// updates `log.clock`.
///
/// `log` must end at the last entry that a linearizable read has seen. `mark` has the cluster time
/// and the wall-clock time of that read.
fn close(log: &mut Log, mut mark: ClockSample) -> Timestamp {
    if let Some((entry, span)) = log.entries.last() {
        // The mark's read may include entries that were written after the read was requested.
        mark = mark.advanced_to(mark.time_of(entry.time).max(span.earliest));
        log.clock = mark;
    } else if log.clock.agrees_with(&mark) {
        mark = mark.advanced_to(log.clock.time);
        log.clock = mark;
    }
    // Otherwise the wall clock was adjusted while the cluster was idle. Keep the old sample, so
    // that the time spans of the next entries reflect the jump.
    mark.time
}
