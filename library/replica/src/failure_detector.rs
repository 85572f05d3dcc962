//! Notices that the leader has fallen silent, before the election timeout does.
//!
//! A leader whose machine has stopped closes no connection. But if it has been punctual, a few
//! missing heartbeats say nearly as much. The result is the same hint as a broken connection: it
//! may be wrong, and it leads to an election only if a quorum has come to the same conclusion, each
//! member by itself.

use tenure_raft::{NodeId, Options, Time};

/// A silence is suspicious if it is this many times as long as the longest recent one.
const MARGIN: u64 = 3;
/// How long a silence counts as recent.
const MEMORY_US: u64 = 600_000_000;

/// A member that is woken this much too late was paused itself, and suspects nobody.
const LATE_US: u64 = 50_000;

/// The silences of this member's leaders.
#[derive(Clone, Debug)]
pub(crate) struct FailureDetector {
    /// No shorter silence is suspicious.
    least_us: u64,
    /// After this time there is an election in any case.
    timeout_us: u64,
    /// The leader, and when it was last heard.
    leader: Option<(NodeId, Time)>,
    /// A leader that was suspected, and when it was last heard. If it is heard again soon, the
    /// suspicion was false.
    suspect: Option<(NodeId, Time)>,
    /// The longest recent silence, and until when it is recent.
    longest: (u64, Time),
    /// When this member first followed a leader.
    started_at: Option<Time>,
}

impl FailureDetector {
    pub(crate) fn new(options: &Options) -> FailureDetector {
        let timeout_us = options.election_timeout_us + options.election_spread_us;
        // Three heartbeats must be missing. An operator who has raised the timeout wants more
        // tolerance here too.
        let least_us = (options.heartbeat_interval_us * 7 / 2).max(timeout_us / 3);
        FailureDetector {
            least_us,
            timeout_us,
            leader: None,
            suspect: None,
            longest: (0, Time(0)),
            started_at: None,
        }
    }

    /// Says which other member leads, if one does.
    pub(crate) fn follow(&mut self, now: Time, leader: Option<NodeId>) {
        let is_known = self.leader.or(self.suspect).map(|(known, _)| known) == leader;
        if !is_known {
            self.leader = leader.map(|leader| (leader, now));
            self.started_at.get_or_insert(now);
        }
    }

    /// Something has arrived from a member.
    pub(crate) fn hear(&mut self, now: Time, from: NodeId) {
        let (heard_at, memory_us) = match &mut self.leader {
            // Members are late while they replay their logs, which says little about the time
            // after. So an early silence is soon forgotten, unless it has caused a false suspicion.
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

    /// When the leader is suspected, unless it is heard before.
    pub(crate) fn deadline(&self) -> Time {
        let timeout_us = self.least_us.max(MARGIN * self.longest.0);
        self.leader.map_or(Time::NEVER, |(_, heard_at)| heard_at.after(timeout_us))
    }

    /// The leader, if it is suspected from now on.
    pub(crate) fn suspect(&mut self, now: Time) -> Option<NodeId> {
        if now < self.deadline() {
            return None;
        }
        if now.since_us(self.deadline()) > LATE_US {
            // What has stopped this member may have stopped the leader, too.
            self.hear(now, self.leader?.0);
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
        let mut detector = FailureDetector::new(&Options {
            heartbeat_interval_us: 100_000,
            election_timeout_us: 750_000,
            election_spread_us: 250_000,
            ..Options::default()
        });
        detector.follow(ms(0), Some(member(1)));
        heard_ms.into_iter().for_each(|time| detector.hear(ms(time), member(1)));
        detector
    }

    #[test]
    fn regular_leader_is_suspected_once_after_three_missed_heartbeats() {
        let mut detector = after([100, 200]);
        detector.hear(ms(500), member(2));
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
            detector.hear(ms(100), member(1));
            assert_eq!(detector.suspect(ms(450)), Some(member(1)));
            detector.follow(ms(470), Some(member(2)));
            detector.hear(ms(back_ms), member(1));
            assert_eq!(detector.deadline(), ms(deadline_ms));
        }
    }
}
