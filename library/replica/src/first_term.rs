//! Chooses the first term of a cluster that is restored from a backup, or created by
//! `force_new_cluster`.
//!
//! Both begin a new *history*: one continuous log, with its own `HistoryId`.
//!
//! A new history continues from an old state of a lost cluster. That cluster has used later terms,
//! and so may any number of earlier restores of the same backup, which the backup has no record of.
//! Only the wall clock is certain to be ahead of all those terms. A new history therefore takes its
//! first term from the clock, in ticks of 10 µs since 2025.
//!
//! The members need not agree on the time: the first leader's term is in the log, and a state
//! machine can derive its own counters from that term. Such counters stay behind the clock as long
//! as they advance by less than 100,000 a second on average. A finer tick would soon pass 10¹⁴,
//! beyond which the JSON encoder of Lua clients rounds.

use std::time::Duration;

use tenure_raft::Term;

const TICK_US: u128 = 10;
/// The date 2025-01-01, as the time since the Unix epoch. `first_term` counts its ticks from this
/// date.
const FIRST_TICK: Duration = Duration::from_hours(20_089 * 24);

/// Returns the lowest first term for a cluster that is restored, or created by `force_new_cluster`,
/// at `unix_time` (since the Unix epoch): the number of 10 µs ticks since 2025. Returns 0 if the
/// clock is not set, or is before 2025.
pub(crate) fn first_term(unix_time: Duration) -> Term {
    let ticks = unix_time.saturating_sub(FIRST_TICK).as_micros() / TICK_US;
    Term(ticks.min(Term::MAX_START.0.into()) as u64)
}
