//! An adaptive failure detector, which suspects a silent leader before the election timeout
//! expires.
//!
//! When a leader's machine fails, its connections are not closed. But if its heartbeats have been
//! regular, a few missing heartbeats are nearly as strong a signal. A suspicion is treated like a
//! broken connection: it may be wrong, and it leads to an election only if a quorum of members has
//! independently reached the same conclusion.
//!
//! A silent leader may only be paused, and a follower with thin links would be a worse one. So the
//! detector first *doubts* the leader, which starts the follower's
//! [bandwidth test](crate::health::bandwidth). Until that has passed, the follower campaigns one
//! election timeout later.

use tenure_raft::{NodeId, Options, Time};

/// The leader is suspected only after it has been silent for this many times the longest recent gap
/// between its messages.
const MARGIN: u64 = 3;
/// The time for which the longest gap between two messages from the leader is remembered, in
/// microseconds.
const MEMORY_US: u64 = 600_000_000;

/// The tolerated lateness of the detector's own timer, in microseconds. A member that wakes up
/// later was paused itself, and does not suspect the leader.
const LATE_US: u64 = 50_000;

/// A failure detector for the leader. Its timeout adapts to the longest recent *silence*, which is
/// the interval between two messages from the leader.
#[derive(Clone, Debug)]
pub(crate) struct FailureDetector {
    /// The silence after which the leader is doubted, in microseconds.
    doubt_us: u64,
    /// The leader that has been doubted, until its next message.
    doubted: Option<NodeId>,
    /// The minimum silence before the leader is suspected, in microseconds.
    min_silence_us: u64,
    /// The longest election timeout, in microseconds. Longer gaps between the leader's messages
    /// cause an election anyway, and are not recorded.
    timeout_us: u64,
    /// The monitored leader, and the time of its last message.
    leader: Option<(NodeId, Time)>,
    /// The last suspected leader, and the time of its last message. If another message from it
    /// arrives soon, the suspicion was false.
    suspect: Option<(NodeId, Time)>,
    /// The longest recent gap between two messages from the leader, in microseconds, and the time
    /// until which it counts as recent.
    longest: (u64, Time),
    /// The time at which this member first followed a leader.
    started_at: Option<Time>,
}

impl FailureDetector {
    pub(crate) fn new(options: &Options) -> FailureDetector {
        let timeout_us = options.election_timeout_us + options.election_spread_us;
        // At least three heartbeats must be missed. The minimum also grows with the election
        // timeout, because raising that timeout asks for more tolerance.
        let min_silence_us = (options.heartbeat_interval_us * 7 / 2).max(timeout_us / 3);
        FailureDetector {
            doubt_us: options.heartbeat_interval_us * 2,
            doubted: None,
            min_silence_us,
            timeout_us,
            leader: None,
            suspect: None,
            longest: (0, Time(0)),
            started_at: None,
        }
    }

    /// Sets the leader to monitor: `None` if there is no leader, or this member leads.
    pub(crate) fn follow(&mut self, now: Time, leader: Option<NodeId>) {
        let is_known = self.leader.or(self.suspect).map(|(known, _)| known) == leader;
        if !is_known {
            self.leader = leader.map(|leader| (leader, now));
            self.started_at.get_or_insert(now);
        }
    }

    /// Records that a message from the member `from` has arrived.
    pub(crate) fn on_message(&mut self, now: Time, from: NodeId) {
        self.doubted.take_if(|doubted| *doubted == from);
        let (heard_at, memory_us) = match &mut self.leader {
            // Members are slow while they replay their logs, which says little about their later
            // behaviour. A silence soon after the start is therefore forgotten quickly, unless it
            // has caused a false suspicion.
            Some((leader, heard_at)) if *leader == from => {
                let uptime_us = now.since_us(self.started_at.unwrap_or(now));
                (Some(std::mem::replace(heard_at, now)), MEMORY_US.min(uptime_us))
            }
            _ => {
                (self.suspect.take_if(|(suspect, _)| *suspect == from).map(|(_, at)| at), MEMORY_US)
            }
        };
        let Some(silence_us) = heard_at.map(|heard_at| now.since_us(heard_at)) else { return };
        let (longest_us, until) = self.longest;
        if silence_us < self.timeout_us && (silence_us >= longest_us || now > until) {
            self.longest = (silence_us, now.after(memory_us).max(until));
        }
    }

    /// The time at which the leader becomes doubted, unless a message from it arrives first.
    pub(crate) fn doubt_deadline(&self) -> Time {
        let undoubted = self.leader.filter(|&(leader, _)| self.doubted != Some(leader));
        undoubted.map_or(Time::NEVER, |(_, heard_at)| heard_at.after(self.doubt_us))
    }

    /// Checks that deadline, and returns the leader if it becomes doubted with this call.
    pub(crate) fn doubt(&mut self, now: Time) -> Option<NodeId> {
        if now < self.doubt_deadline() {
            return None;
        }
        self.doubted = self.leader.map(|(leader, _)| leader);
        self.doubted
    }

    pub(crate) fn is_doubted(&self, leader: NodeId) -> bool {
        self.doubted == Some(leader)
    }

    /// The time at which the leader becomes suspected, unless a message from it arrives first.
    pub(crate) fn deadline(&self) -> Time {
        let timeout_us = self.min_silence_us.max(MARGIN * self.longest.0);
        self.leader.map_or(Time::NEVER, |(_, heard_at)| heard_at.after(timeout_us))
    }

    /// Checks the deadline, and returns the leader if it becomes suspected with this call.
    pub(crate) fn suspect(&mut self, now: Time) -> Option<NodeId> {
        if now < self.deadline() {
            return None;
        }
        if now.since_us(self.deadline()) > LATE_US {
            // This member was paused, and the same cause may have paused the leader too.
            self.on_message(now, self.leader?.0);
            return None;
        }
        self.suspect = self.leader.take();
        self.suspect.map(|(suspect, _)| suspect)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(number: u64) -> NodeId {
        NodeId::new(number).expect("not zero")
    }

    fn ms(time: u64) -> Time {
        Time(time * 1000)
    }

    /// Returns a detector that follows member 1, and has received messages from it at the given
    /// times.
    fn after(heard_ms: impl IntoIterator<Item = u64>) -> FailureDetector {
        let mut detector = FailureDetector::new(&Options {
            heartbeat_interval_us: 100_000,
            election_timeout_us: 750_000,
            election_spread_us: 250_000,
            ..Options::default()
        });
        detector.follow(ms(0), Some(member(1)));
        heard_ms.into_iter().for_each(|time| detector.on_message(ms(time), member(1)));
        detector
    }

    #[test]
    fn regular_leader_is_suspected_once_after_three_missed_heartbeats() {
        let mut detector = after([100, 200]);
        detector.on_message(ms(500), member(2));
        assert_eq!([549, 550].map(|time| detector.suspect(ms(time))), [None, Some(member(1))]);
        detector.follow(ms(551), Some(member(1)));
        assert_eq!(detector.deadline(), Time::NEVER);
    }

    #[test]
    fn late_heartbeat_raises_the_timeout_temporarily() {
        assert_eq!(after([100, 300, 400]).deadline(), ms(1000));
        assert_eq!(after((2..=7000).map(|beat| beat * 100)).deadline(), ms(700_350));
    }

    #[test]
    fn missed_heartbeat_is_forgotten_sooner_right_after_startup() {
        let missing = |missed: u64| {
            let beats = (1..missed + 20).filter(|&beat| beat != missed);
            after(beats.map(|beat| beat * 100)).deadline().since_us(ms((missed + 19) * 100))
        };
        assert_eq!([2, 600].map(missing), [350_000, 600_000]);
    }

    #[test]
    fn a_member_that_was_paused_itself_suspects_nobody() {
        let mut detector = after([100]);
        assert_eq!(detector.suspect(ms(600)), None);
        assert_eq!(detector.deadline(), ms(600 + 1500));
    }

    #[test]
    fn a_needless_election_raises_the_timeout_and_a_needed_one_does_not() {
        for (back_ms, deadline_ms) in [(600, 470 + 1500), (5000, 470 + 350)] {
            let mut detector = after([]);
            detector.on_message(ms(100), member(1));
            assert_eq!(detector.suspect(ms(450)), Some(member(1)));
            detector.follow(ms(470), Some(member(2)));
            detector.on_message(ms(back_ms), member(1));
            assert_eq!(detector.deadline(), ms(deadline_ms));
        }
    }
}
