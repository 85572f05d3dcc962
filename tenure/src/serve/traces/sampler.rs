//! Decides which requests are traced, from their W3C header `traceparent` and the sampling rate.

use std::sync::{Mutex, PoisonError};

use tokio::time::{Duration, Instant};

use super::FULL_RATE;

/// The number of traces that all clients together can request in a second. The header needs no
/// permission, so without a limit any client could flood the collector.
const MAX_REQUESTED_PER_SECOND: u32 = 1000;

/// The position of a request in a trace.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct TraceContext {
    pub(super) trace_id: u128,
    /// The client's span; `None` if the trace begins at this member.
    pub(super) parent_id: Option<u64>,
}

/// A parent-based sampler, as in etcd, with a limit on the traces that clients request.
#[derive(Debug)]
pub(super) struct Sampler {
    rate_per_million: i64,
    /// The start of the current second, and the number of traces that were requested in it.
    requested: Mutex<(Instant, u32)>,
}

impl Sampler {
    pub(super) fn new(rate_per_million: i64, now: Instant) -> Sampler {
        Sampler { rate_per_million, requested: Mutex::new((now, 0)) }
    }

    /// Returns the context of a request that is to be traced. An invalid header counts as none.
    pub(super) fn sample(&self, header: Option<&str>, now: Instant) -> Option<TraceContext> {
        let is_drawn = fastrand::i64(0..FULL_RATE) < self.rate_per_million;
        match header.and_then(parse) {
            Some((context, is_sampled)) => {
                (is_sampled && (is_drawn || self.admit(now))).then_some(context)
            }
            None => {
                is_drawn.then(|| TraceContext { trace_id: fastrand::u128(1..), parent_id: None })
            }
        }
    }

    fn admit(&self, now: Instant) -> bool {
        let (since, count) = &mut *self.requested.lock().unwrap_or_else(PoisonError::into_inner);
        if now >= *since + Duration::from_secs(1) {
            *since = now;
            *count = 0;
        }
        *count = count.saturating_add(1);
        *count <= MAX_REQUESTED_PER_SECOND
    }
}

/// Parses `VERSION-TRACE-PARENT-FLAGS` into a context and the flag `sampled`.
fn parse(header: &str) -> Option<(TraceContext, bool)> {
    let mut fields = header.split('-');
    let mut number = |digits| {
        let field = fields.next().filter(|field| field.len() == digits)?;
        let is_hex = field.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
        u128::from_str_radix(field, 16).ok().filter(|_| is_hex)
    };
    let version = number(2).filter(|&version| version != 0xff)?;
    let trace_id = number(32).filter(|&id| id != 0)?;
    let parent_id = number(16).filter(|&id| id != 0)?;
    let is_sampled = number(2)? & 1 == 1;
    let context = TraceContext { trace_id, parent_id: Some(parent_id as u64) };
    // Later versions may append fields.
    (version > 0 || fields.next().is_none()).then_some((context, is_sampled))
}

#[cfg(test)]
mod tests {
    use super::*;

    const SAMPLED: &str = "00-000000000000000000000000000000ab-00000000000000cd-01";

    #[test]
    fn only_valid_headers_are_parsed() {
        let context = TraceContext { trace_id: 0xab, parent_id: Some(0xcd) };
        assert_eq!(parse(SAMPLED), Some((context, true)));
        assert_eq!(parse(&(SAMPLED.replace("00-", "01-") + "-more")), Some((context, true)));
        let ids = [("ab", "00"), ("cd", "00"), ("ab", "AB"), ("ab", "é"), ("cd", "cde")];
        let others = [("00-", "ff-"), ("-01", "-+1"), ("-01", ""), ("-01", "-01-more")];
        for (valid, invalid) in ids.into_iter().chain(others) {
            assert_eq!(parse(&SAMPLED.replace(valid, invalid)), None, "{invalid}");
        }
    }

    #[test]
    fn clients_decide_up_to_a_limit_and_the_rate_decides_the_rest() {
        fastrand::seed(1);
        let start = Instant::now();
        let traced_in_two_seconds = |rate, header| {
            let sampler = Sampler::new(rate, start);
            let times = (0..10_000).map(|step| start + Duration::from_micros(200) * step);
            times.filter_map(|now| sampler.sample(header, now)).count()
        };
        let unsampled = SAMPLED.replace("-01", "-02");
        assert_eq!(traced_in_two_seconds(0, None), 0);
        assert_eq!(traced_in_two_seconds(0, Some(SAMPLED)), 2000);
        assert_eq!(traced_in_two_seconds(FULL_RATE, Some(SAMPLED)), 10_000);
        assert_eq!(traced_in_two_seconds(FULL_RATE, Some(&unsampled)), 0);
        assert!((850..1150).contains(&traced_in_two_seconds(FULL_RATE / 10, None)));
    }
}
