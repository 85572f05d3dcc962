//! Where the terms of a new timeline begin.
//!
//! A restore or a forced new cluster continues from a state that the lost cluster had left behind.
//! That cluster has used later terms, and so may any number of earlier restores of the same backup,
//! of which the backup knows nothing. Only the wall clock is certain to be ahead of all of them. So
//! a new timeline begins in the term that the clock shows, in ticks of 10 µs since 2025.
//!
//! The members need not agree on the time: the first leader's term is in the log, and a state
//! machine can derive its own counters from it. Those stay behind the clock as long as they count
//! fewer than 100,000 a second on average. A finer tick would soon pass 10¹⁴, beyond which the JSON
//! encoder of Lua clients rounds.

use std::time::Duration;

use tenure_raft::Term;

const TICK_US: u128 = 10;
/// 2025-01-01, since 1970.
const FIRST_TICK: Duration = Duration::from_hours(20_089 * 24);

/// The first term of a timeline that begins at this time since 1970. It is 0 if the clock has not
/// been set.
pub(crate) fn first_term(unix_time: Duration) -> Term {
    let ticks = unix_time.saturating_sub(FIRST_TICK).as_micros() / TICK_US;
    Term(ticks.min(Term::MAX_START.0.into()) as u64)
}
