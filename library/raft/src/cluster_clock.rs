//! The cluster's own clock (thesis §6.3), which the state machine can use for expiry.
//!
//! It runs while there is a leader. The leader stamps every entry with it and sends it in every
//! heartbeat. A new leader continues from the largest value that can be compared with the times in
//! its log. So the clock never goes back along a log, and between two entries it never advances by
//! more than the time that has passed by the leaders' clocks. A change of leader delays it by no
//! more than the time without a leader.
//!
//! Not every value can be compared. A leader that is partitioned continues by its own clock, while
//! another one has started later, from the time in the log. So the first leader's values are ahead,
//! and would expire too early what depends on the second leader's entries. Therefore a value counts
//! only while the log ends with an entry of the same term as the value: then the server that sent
//! the value has the whole log (the Log Matching Property, paper §5.3). The transcript
//! `a_leader_that_was_cut_off_does_not_turn_the_clock_ahead` shows it.

use crate::{ClusterTime, Term, Time};

/// One server's copy of the clock.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct ClusterClock {
    /// The term of the leader that sent it…
    term: Term,
    /// …and the largest value: received from that leader, restored from the disk, or reached while
    /// leading.
    latest: ClusterTime,
    /// Since when it runs here, by this server's own clock: only while it leads.
    running_since: Option<Time>,
}

impl ClusterClock {
    /// A stopped clock, at the last entry of a log with this term and time.
    pub(crate) fn new(term: Term, latest: ClusterTime) -> ClusterClock {
        ClusterClock { term, latest, running_since: None }
    }

    /// The current value.
    pub(crate) fn at(&self, now: Time) -> ClusterTime {
        match self.running_since {
            Some(since) => self.latest.after(now.since_us(since)),
            None => self.latest,
        }
    }

    /// The leader of a term has sent a value. Values that are too large are ignored.
    pub(crate) fn hear(&mut self, term: Term, time: ClusterTime) {
        if time > ClusterTime::LIMIT || term < self.term {
            return;
        }
        self.latest = if term == self.term { self.latest.max(time) } else { time };
        self.term = term;
    }

    /// This server leads `term` from now on. Its log ends with an entry of `last_term`, made at
    /// `last_time`.
    pub(crate) fn start(&mut self, now: Time, term: Term, last_term: Term, last_time: ClusterTime) {
        self.latest = if self.term == last_term { self.latest.max(last_time) } else { last_time };
        self.term = term;
        self.running_since = Some(now);
    }

    /// This server no longer leads.
    pub(crate) fn stop(&mut self, now: Time) {
        self.latest = self.at(now);
        self.running_since = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_advances_only_on_the_leader_and_resumes_from_the_latest_time() {
        let mut clock = ClusterClock::new(Term(1), ClusterTime(100));
        clock.hear(Term(1), ClusterTime(250));
        clock.hear(Term(1), ClusterTime(200));
        assert_eq!(clock.at(Time(1_000_000)), ClusterTime(250));
        clock.start(Time(5_000), Term(2), Term(1), ClusterTime(100));
        assert_eq!(clock.at(Time(5_000)), ClusterTime(250));
        assert_eq!(clock.at(Time(5_070)), ClusterTime(320));
        clock.stop(Time(5_080));
        assert_eq!(clock.at(Time(9_000)), ClusterTime(330));
        clock.start(Time(10_000), Term(3), Term(2), ClusterTime(250));
        assert_eq!(clock.at(Time(10_001)), ClusterTime(331));
    }

    #[test]
    fn time_from_another_term_than_the_last_entry_is_ignored() {
        let mut clock = ClusterClock::new(Term(1), ClusterTime(0));
        clock.start(Time(0), Term(2), Term(1), ClusterTime(0));
        clock.stop(Time(900));
        // Meanwhile there were other leaders, and the log ends with an entry of one of them.
        clock.start(Time(1_000), Term(4), Term(3), ClusterTime(50));
        assert_eq!(clock.at(Time(1_000)), ClusterTime(50));
        clock.stop(Time(1_000));
        clock.hear(Term(5), ClusterTime(40));
        clock.hear(Term(4), ClusterTime(60));
        assert_eq!(clock.at(Time(2_000)), ClusterTime(40), "each leader has a clock of its own");
    }

    #[test]
    fn cluster_time_saturates_instead_of_overflowing() {
        let mut clock = ClusterClock::new(Term(0), ClusterTime(u64::MAX - 1));
        clock.start(Time(0), Term(1), Term(0), ClusterTime(0));
        assert_eq!(clock.at(Time(1_000)), ClusterTime(u64::MAX));
    }
}
