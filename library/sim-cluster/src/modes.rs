//! The modes of a simulated member: the settings that switch one of its mechanisms on or off.
//!
//! A simulation may scale sizes and times down, but it runs only modes that a real member can have,
//! and in most runs the default ones. A test of `tenure-runtime` compares [`Modes::DEFAULT`] with
//! that crate's defaults.

use tenure_random::{CERTAIN_PPM, Random};
use tenure_replica::{EarlyCommit, LeaderPlacement, Options};

use crate::plan::ClusterPlan;

/// The probability that a seed runs the default modes without drawing any, in millionths.
const DEFAULT_PPM: u32 = 600_000;

/// The settings with which an operator switches a member's mechanisms on or off.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "each is a setting")]
pub struct Modes {
    /// Whether leadership moves automatically. Latencies are measured in either case.
    pub leader_placement: bool,
    /// The conditions under which followers commit early.
    pub early_commit: EarlyCommit,
    /// Whether a follower suspects a silent leader before the election timeout.
    pub suspect_silent_leader: bool,
    /// Whether a starting member waits only a heartbeat or two for a leader before it campaigns.
    pub campaign_at_start: bool,
    /// Whether a third member relays the messages of two members that cannot reach each other.
    pub peer_relay: bool,
    /// Whether the highest member id wins among equal priorities, as with many Raft groups.
    pub spread_leaders: bool,
    /// Whether a majority of the founders may begin the cluster without the others.
    pub bootstrap_with_majority: bool,
}

impl Modes {
    /// The modes of a member whose operator has changed no setting.
    pub const DEFAULT: Modes = Modes {
        leader_placement: true,
        early_commit: EarlyCommit::Auto,
        suspect_silent_leader: true,
        campaign_at_start: true,
        peer_relay: true,
        spread_leaders: false,
        bootstrap_with_majority: false,
    };

    /// Draws the modes of a seed.
    pub fn draw(seed: u64) -> Modes {
        let mut random = Random::stream(seed, "modes");
        if random.chance(DEFAULT_PPM) {
            return Modes::DEFAULT;
        }
        Modes {
            leader_placement: random.pick(&[false, true]),
            early_commit: random.pick(&[
                EarlyCommit::Off,
                EarlyCommit::Auto,
                EarlyCommit::Always,
                EarlyCommit::Always,
            ]),
            suspect_silent_leader: random.pick(&[false, true]),
            campaign_at_start: random.pick(&[false, true]),
            // Without relays, Raft itself meets lasting partial partitions.
            peer_relay: random.chance(CERTAIN_PPM / 4),
            spread_leaders: random.chance(CERTAIN_PPM / 4),
            bootstrap_with_majority: random.pick(&[false, true]),
        }
    }

    /// Returns the modes of a member with `options`, or `None` if no real member can have those
    /// options. Relaying is no option of a replica, so the caller passes it as `peer_relay`.
    pub fn from_options(options: &Options, peer_relay: bool) -> Option<Modes> {
        let is_possible = options.leader_placement != LeaderPlacement::Off
            && options.bootstrap_timeout_us > 0
            && options.raft.distant_follower_us.is_some()
            && options.detect_forks
            && options.compare_entries > 0;
        is_possible.then_some(Modes {
            leader_placement: options.leader_placement == LeaderPlacement::On,
            early_commit: options.early_commit,
            suspect_silent_leader: options.suspect_silent_leader,
            campaign_at_start: options.raft.first_election_timeout_us.is_some(),
            peer_relay,
            spread_leaders: options.spread_leaders,
            bootstrap_with_majority: options.bootstrap_with_majority,
        })
    }
}

impl ClusterPlan {
    /// Gives the members `modes`, and the mechanisms that no member can switch off. The times of
    /// these mechanisms follow from the plan's seed and election timeout.
    pub fn set_modes(&mut self, modes: Modes) {
        let mut random = Random::stream(self.seed, "times of modes");
        let options = &mut self.replica;
        let timeout_us = options.raft.election_timeout_us;
        options.leader_placement =
            if modes.leader_placement { LeaderPlacement::On } else { LeaderPlacement::MeasureOnly };
        options.early_commit = modes.early_commit;
        options.suspect_silent_leader = modes.suspect_silent_leader;
        options.raft.first_election_timeout_us =
            modes.campaign_at_start.then_some(options.raft.heartbeat_interval_us);
        options.spread_leaders = modes.spread_leaders;
        options.bootstrap_with_majority = modes.bootstrap_with_majority;
        options.raft.distant_follower_us = Some(random.pick(&[0, 2_000]));
        options.raft.quorum_grace_us = timeout_us * 5 / 3;
        options.bootstrap_timeout_us = timeout_us / 2;
        options.bootstrap_listen_us = timeout_us / 4;
        let relay_after_us = random.pick(&[timeout_us / 20, timeout_us / 2, 2 * timeout_us]);
        self.network.relay_after_us = modes.peer_relay.then_some(relay_after_us);
    }

    /// Returns the members' modes, or `None` if no real member can have their options.
    pub fn modes(&self) -> Option<Modes> {
        Modes::from_options(&self.replica, self.network.relay_after_us.is_some())
    }
}
