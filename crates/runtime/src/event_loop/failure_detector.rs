//! Notices that the leader has fallen silent, before the election timeout does.
//!
//! A leader whose machine has stopped closes no connection. But if it has been punctual, a few missing heartbeats say nearly as
//! much. The result is the same hint as a broken connection: it may be wrong, and it leads to an election only if a quorum
//! has come to the same conclusion, each member by itself.

use tenure_raft::{NodeId, Time};

/// A silence is suspicious if it is this many times as long as the longest recent one.
const MARGIN: u64 = 3;
/// How long a silence counts as recent.
const MEMORY_US: u64 = 600_000_000;

/// The silences of this member's leaders.
pub(crate) struct FailureDetector {
    /// No shorter silence is suspicious.
    least_us: u64,
    /// After this time there is an election in any case.
    timeout_us: u64,
    /// The leader, and when it was last heard.
    leader: Option<(NodeId, Time)>,
    /// The same of one that was suspected. If it is heard again soon, that was a mistake to learn from.
    suspect: Option<(NodeId, Time)>,
    /// The longest recent silence, and when it ended.
    longest: (u64, Time),
}

impl FailureDetector {
    pub(crate) fn new(heartbeat_interval_ms: u64, election_timeout_ms: u64) -> FailureDetector {
        let timeout_us = election_timeout_ms * 1000;
        // Three heartbeats must be missing. An operator who has raised the timeout wants more patience here too.
        let least_us = (heartbeat_interval_ms * 3500).max(timeout_us / 3);
        FailureDetector { least_us, timeout_us, leader: None, suspect: None, longest: (0, Time(0)) }
    }

    /// Says which other member leads, if one does.
    pub(crate) fn follow(&mut self, now: Time, leader: Option<NodeId>) {
        let is_known = self.leader.or(self.suspect).map(|(known, _)| known) == leader;
        if !is_known {
            self.leader = leader.map(|leader| (leader, now));
        }
    }

    /// Something has arrived from a member.
    pub(crate) fn hear(&mut self, now: Time, from: NodeId) {
        let heard_at = match &mut self.leader {
            Some((leader, heard_at)) if *leader == from => Some(std::mem::replace(heard_at, now)),
            _ => self.suspect.take_if(|(suspect, _)| *suspect == from).map(|(_, heard_at)| heard_at),
        };
        let Some(silence_us) = heard_at.map(|heard_at| now.since_us(heard_at)) else { return };
        let (longest_us, ended_at) = self.longest;
        if silence_us < self.timeout_us && (silence_us >= longest_us || now.since_us(ended_at) > MEMORY_US) {
            self.longest = (silence_us, now);
        }
    }

    /// This member itself did not run for a while. What has stopped it may have stopped the leader, too.
    pub(crate) fn excuse(&mut self, now: Time) {
        if let Some((leader, _)) = self.leader {
            self.hear(now, leader);
        }
    }

    /// When the leader is suspected, unless it is heard before.
    pub(crate) fn deadline(&self) -> Time {
        let patience_us = self.least_us.max(MARGIN * self.longest.0);
        self.leader.map_or(Time::NEVER, |(_, heard_at)| heard_at.after(patience_us))
    }

    /// The leader, if it is suspected from now on.
    pub(crate) fn suspect(&mut self, now: Time) -> Option<NodeId> {
        if now < self.deadline() {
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

    /// Member 1 leads, and was heard at these times.
    fn after(heard_ms: impl IntoIterator<Item = u64>) -> FailureDetector {
        let mut silence = FailureDetector::new(100, 1000);
        silence.follow(ms(0), Some(member(1)));
        heard_ms.into_iter().for_each(|time| silence.hear(ms(time), member(1)));
        silence
    }

    #[test]
    fn a_punctual_leader_is_suspected_once_after_three_heartbeats() {
        let mut silence = after([100, 200]);
        silence.hear(ms(500), member(2));
        assert_eq!([549, 550].map(|time| silence.suspect(ms(time))), [None, Some(member(1))]);
        silence.follow(ms(551), Some(member(1)));
        assert_eq!(silence.deadline(), Time::NEVER);
    }

    #[test]
    fn a_leader_that_was_late_gets_more_time_until_that_is_forgotten() {
        assert_eq!(after([100, 300, 400]).deadline(), ms(1000));
        assert_eq!(after((2..=7000).map(|beat| beat * 100)).deadline(), ms(700_350));
    }

    #[test]
    fn a_needless_election_teaches_patience_and_a_needed_one_does_not() {
        for (back_ms, deadline_ms) in [(600, 470 + 1500), (5000, 470 + 350)] {
            let mut silence = after([]);
            silence.excuse(ms(100));
            assert_eq!(silence.suspect(ms(450)), Some(member(1)));
            silence.follow(ms(470), Some(member(2)));
            silence.hear(ms(back_ms), member(1));
            assert_eq!(silence.deadline(), ms(deadline_ms));
        }
    }
}
