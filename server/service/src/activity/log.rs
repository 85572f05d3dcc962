//! The lines that requests leave in the member's log: refusals, administrative calls, slow requests
//! and, at the level `debug`, all others.

use std::hash::BuildHasher;
use std::sync::{Mutex, PoisonError};

use hashbrown::DefaultHashBuilder;
use tenure_net::ReasonThrottle;
use tokio::time::{Duration, Instant};
use tracing::Level;

use super::record::{Class, Record, Verdict, escape_key, time_between};

/// The maximum number of slow or denied requests that are logged in a minute, for one host, user
/// and call.
const BURST: u32 = 20;

/// Logs a record. The level of an event must be a constant, so this cannot be a function.
macro_rules! log_record {
    ($level:expr, $record:ident, $ended:ident, $times:expr, $message:expr) => {{
        let phases = $record.phases($ended);
        tracing::event!(
            $level,
            address = %$record.origin.address,
            user = non_empty(&$record.user()),
            protocol = $record.origin.protocol.name(),
            call = $record.call,
            key = non_empty(&escape_key(&$record.key)),
            range_end = non_empty(&escape_key(&$record.range_end)),
            lease = $record.lease(),
            session = $record.session(),
            detail = non_empty(&$record.detail),
            code = $record.result,
            error = non_empty(&$record.error),
            revision = ($record.revision != 0).then_some($record.revision),
            deleted = $record.deleted,
            request_bytes = $record.request_bytes,
            response_bytes = $record.response_bytes,
            took = ?($ended - $record.began),
            receive = ?phases.receive,
            admission = ?phases.admission,
            consensus = ?phases.consensus,
            respond = ?phases.respond,
            times = $times,
            "{}",
            $message
        );
    }};
}

pub(super) fn non_empty(text: &str) -> Option<&str> {
    (!text.is_empty()).then_some(text)
}

/// The writer of these lines. Each kind of warning has its own rate limit.
#[derive(Default)]
pub(super) struct RequestLog {
    /// The duration above which a request is slow.
    threshold: Duration,
    hasher: DefaultHashBuilder,
    slow: Mutex<ReasonThrottle>,
    denied: Mutex<ReasonThrottle>,
    limited: Mutex<ReasonThrottle>,
}

impl RequestLog {
    pub(super) fn new(threshold: Duration) -> RequestLog {
        RequestLog { threshold, ..RequestLog::default() }
    }

    /// Whether the log level is `debug`, at which every request has a line.
    pub(super) fn logs_all_requests() -> bool {
        tracing::enabled!(Level::DEBUG)
    }

    /// Writes at most one line for a request.
    pub(super) fn write(&self, record: &Record, ended: Instant) {
        let warn = |throttle, burst, message| self.warn(throttle, burst, record, ended, message);
        let is_logged = match (record.verdict, record.class) {
            (Verdict::Denied, Class::Login) => warn(&self.denied, BURST, "failed to authenticate"),
            (Verdict::Denied, _) => warn(&self.denied, BURST, "denied a request"),
            (Verdict::Limited, _) => warn(&self.limited, 1, "refused a request at a limit"),
            (Verdict::Succeeded, Class::Admin(message)) => {
                log_record!(Level::INFO, record, ended, None::<u64>, message);
                true
            }
            // The call may have been executed all the same, as when its client has not waited.
            (Verdict::Failed, Class::Admin(_)) => {
                warn(&self.denied, BURST, "an administrative call has failed or was cancelled")
            }
            (Verdict::Succeeded | Verdict::Failed, _) => {
                !record.may_last
                    && time_between(record.began, ended) > self.threshold
                    && warn(&self.slow, BURST, "request stats")
            }
        };
        if !is_logged && RequestLog::logs_all_requests() {
            log_record!(Level::DEBUG, record, ended, None::<u64>, "request stats");
        }
    }

    /// Logs a warning unless its rate limit is reached, and returns whether it has.
    #[cold]
    fn warn(
        &self,
        throttle: &Mutex<ReasonThrottle>,
        burst: u32,
        record: &Record,
        ended: Instant,
        message: &str,
    ) -> bool {
        // A client can invent the user of a login, and would use up the limits of other hosts.
        let user = if record.class == Class::Login { None } else { record.origin.verified_user() };
        let reason =
            self.hasher.hash_one((record.origin.address.host(), user, record.call, &record.error));
        let times =
            throttle.lock().unwrap_or_else(PoisonError::into_inner).record_in_burst(reason, burst);
        if times.is_some() {
            log_record!(Level::WARN, record, ended, times, message);
        }
        times.is_some()
    }
}
