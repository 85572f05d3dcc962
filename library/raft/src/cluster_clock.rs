//! The cluster clock (thesis §6.3): a replicated time that the state machine can use for expiry.
//!
//! The clock runs while there is a leader that commits. The leader stamps every entry with it and
//! sends it in every heartbeat. A new leader continues from the largest value that is comparable
//! with the timestamps in its log.
//!
//! The clock therefore never decreases along a log, and between two entries
//! it never advances by more than the time that has passed on the leaders' local clocks. A change
//! of leader delays it by no more than the time without a leader.
//!
//! Not every value is comparable. A partitioned leader keeps advancing its clock, while a second
//! leader starts later, from the last timestamp in the log. The first leader's values are then
//! ahead, and using them would cause premature expiry of deadlines set by the second leader's
//! entries. So a value is used only if the log ends with an entry of the term in which the value
//! was sent: the sender of the value then had this whole log (the Log Matching Property, paper
//! §5.3). See the transcript `a_leader_that_was_cut_off_does_not_turn_the_clock_ahead`.

use crate::{ClusterTime, Term, Time};

/// One server's copy of the cluster clock: a replicated time that runs only while there is a
/// leader, and with which the leader stamps every entry.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct ClusterClock {
    /// The term of the leader from which the stored cluster time, `latest`, originates.
    term: Term,
    /// The largest known cluster time of `term`: received from its leader, restored from disk, or
    /// reached while this server led.
    latest: ClusterTime,
    /// The local time at which the clock was started. `None` while it is stopped, as it is unless
    /// this server leads.
    running_since: Option<Time>,
}

impl ClusterClock {
    /// Creates a stopped clock from the term and the timestamp of the log's last entry.
    pub(crate) fn new(term: Term, latest: ClusterTime) -> ClusterClock {
        ClusterClock { term, latest, running_since: None }
    }

    /// Returns the cluster time at the local time `now`.
    pub(crate) fn at(&self, now: Time) -> ClusterTime {
        match self.running_since {
            Some(since) => self.latest.after(now.since_us(since)),
            None => self.latest,
        }
    }

    /// Records a cluster time received from the leader of `term`. Ignores times from older terms,
    /// and times above `ClusterTime::LIMIT`.
    pub(crate) fn observe(&mut self, term: Term, time: ClusterTime) {
        if time > ClusterTime::LIMIT || term < self.term {
            return;
        }
        self.latest = if term == self.term { self.latest.max(time) } else { time };
        self.term = term;
    }

    /// Starts the clock when this server becomes the leader of `term`. `last_term` and `last_time`
    /// are the term and the timestamp of the log's last entry.
    pub(crate) fn start(&mut self, now: Time, term: Term, last_term: Term, last_time: ClusterTime) {
        self.latest = if self.term == last_term { self.latest.max(last_time) } else { last_time };
        self.term = term;
        self.running_since = Some(now);
    }

    /// Lets a leader's stopped clock continue from its current value.
    pub(crate) fn resume(&mut self, now: Time) {
        self.running_since.get_or_insert(now);
    }

    pub(crate) fn is_running(&self) -> bool {
        self.running_since.is_some()
    }

    /// Stops the clock at its current value, when this server steps down or commits nothing.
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
        clock.observe(Term(1), ClusterTime(250));
        clock.observe(Term(1), ClusterTime(200));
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
        clock.observe(Term(5), ClusterTime(40));
        clock.observe(Term(4), ClusterTime(60));
        assert_eq!(clock.at(Time(2_000)), ClusterTime(40), "each leader has a clock of its own");
    }

    #[test]
    fn cluster_time_saturates_instead_of_overflowing() {
        let mut clock = ClusterClock::new(Term(0), ClusterTime(u64::MAX - 1));
        clock.start(Time(0), Term(1), Term(0), ClusterTime(0));
        assert_eq!(clock.at(Time(1_000)), ClusterTime(u64::MAX));
    }
}
