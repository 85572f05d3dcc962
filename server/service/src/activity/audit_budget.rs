//! Limits the audit log's lines about requests without an effect, and counts the other requests.
//!
//! Anybody can send such requests, and their lines would rotate the evidence of writes away. Each
//! minute has a budget for verified users, and another for all other clients.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::origin::Address;
use super::record::Record;

/// The time after which the counts are written, and a new budget begins.
pub(super) const PERIOD: Duration = Duration::from_mins(1);
/// The size of a period's lines from which further requests are only counted.
const MAX_LINE_BYTES: usize = 32 << 10;
/// The part of that size that one user or host may use.
const MAX_SOURCE_BYTES: usize = 8 << 10;
/// The number of counts from which a new one names no host and no call.
const MAX_PRECISE_COUNTS: usize = 32;
/// The part of that number that one user or host may use.
const MAX_SOURCE_COUNTS: usize = 8;
/// The number of counts from which a new one names no user either.
const MAX_USER_COUNTS: usize = 48;

/// The owner of a share of the budget.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Source {
    User(Arc<str>),
    Host(Address),
}

/// The fields that the requests of one count have in common.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Subject {
    /// The host; unknown if there may be several.
    pub(super) host: Address,
    /// The verified user, if there is one.
    pub(super) user: Option<Arc<str>>,
    /// The name of the call; empty if there may be several.
    pub(super) call: &'static str,
    pub(super) result: &'static str,
}

impl Subject {
    fn new(record: &Record) -> Subject {
        let user = record.origin.verified_user().filter(|_| !record.has_claimed_user());
        Subject {
            host: record.origin.address.host(),
            user: user.map(Arc::from),
            call: record.name(),
            result: record.result,
        }
    }

    fn source(&self) -> Source {
        self.user.clone().map_or(Source::Host(self.host), Source::User)
    }
}

/// The usage of one budget.
#[derive(Default, Debug)]
struct Pool {
    line_bytes: usize,
    bytes_by_source: BTreeMap<Source, usize>,
    counts: BTreeMap<Subject, u64>,
}

impl Pool {
    fn count(&mut self, mut subject: Subject) {
        if !self.counts.contains_key(&subject) && !self.has_room_for(&subject.source()) {
            subject.host = Address::Unknown;
            subject.call = "";
            if !self.counts.contains_key(&subject) && self.counts.len() >= MAX_USER_COUNTS {
                // There are only a few dozen results.
                subject.user = None;
            }
        }
        *self.counts.entry(subject).or_default() += 1;
    }

    fn has_room_for(&self, source: &Source) -> bool {
        self.counts.len() < MAX_PRECISE_COUNTS
            && self.counts.keys().filter(|it| it.source() == *source).count() < MAX_SOURCE_COUNTS
    }
}

/// The budget of the current period.
#[derive(Default, Debug)]
pub(super) struct Budget {
    /// The Unix time of the period's first request; `None` before it.
    began: Option<Duration>,
    verified: Pool,
    unverified: Pool,
}

impl Budget {
    /// Returns the `line` of a request if that fits into the budget, and else counts the request.
    /// `line` may decline too.
    pub(super) fn spend(
        &mut self,
        record: &Record,
        unix_time: Duration,
        line: impl FnOnce() -> Option<String>,
    ) -> Option<String> {
        self.began.get_or_insert(unix_time);
        let subject = Subject::new(record);
        let source = subject.source();
        let pool = if subject.user.is_some() { &mut self.verified } else { &mut self.unverified };
        let own_bytes = pool.bytes_by_source.get(&source).copied().unwrap_or(0);
        let has_room = pool.line_bytes < MAX_LINE_BYTES && own_bytes < MAX_SOURCE_BYTES;
        let Some(line) = has_room.then(line).flatten() else {
            pool.count(subject);
            return None;
        };
        pool.line_bytes += line.len();
        pool.bytes_by_source.insert(source, own_bytes + line.len());
        Some(line)
    }

    /// Whether the period is over at `unix_time`. The clock may have been set back.
    pub(super) fn has_ended(&self, unix_time: Duration) -> bool {
        self.began.is_some_and(|began| began.abs_diff(unix_time) >= PERIOD)
    }

    /// Begins a new period. Returns the start of the previous one, and its counts.
    pub(super) fn renew(&mut self) -> (Duration, impl Iterator<Item = (Subject, u64)> + use<>) {
        let Budget { began, verified, unverified } = std::mem::take(self);
        (began.unwrap_or_default(), verified.counts.into_iter().chain(unverified.counts))
    }
}
