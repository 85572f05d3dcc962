//! The settings of a scene: a few numbers that the user can change on the page.
//!
//! A scene has no random faults other than the configured message loss: only interventions make
//! anything fail, and message delays vary little. The timings are those of the Raft paper (§9.3)
//! rather than those of a local network, where messages would be too fast to watch.

use tenure_lab_models::raft::Switch;
use tenure_replica::{EarlyCommit, LaneBounds, LeaderPlacement};
use tenure_sim::{ClientPlan, DiskPlan, FaultPlan, NetworkPlan, Plan, Rule};

use crate::engine::Engine;

const MILLISECOND_US: u64 = 1_000;
const PERCENT_PPM: u32 = 10_000;
/// The maximum number of machines in a run, which is as many as the web page can draw.
const MAX_MACHINES: u64 = 9;
/// The time, in microseconds, by which the simulator's fault injection phase is extended past the
/// end of the recording, so that the phases after it are never recorded.
const BEYOND_US: u64 = 10_000_000;

/// The settings of a scene. Times are in milliseconds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Settings {
    /// The seed of all random numbers in the run.
    pub seed: u64,
    /// The initial number of members.
    pub members: u64,
    /// The number of spare machines, for members that are added later.
    pub spares: u64,
    /// The length of the recording, in milliseconds.
    pub length: u64,
    /// The minimum election timeout, in milliseconds.
    pub election: u64,
    /// The maximum random addition to the election timeout, in milliseconds.
    pub spread: u64,
    /// The heartbeat interval, in milliseconds.
    pub heartbeat: u64,
    /// The minimum delay of a message, in milliseconds.
    pub delay: u64,
    /// The mean duration of a disk sync, in milliseconds.
    pub sync: u64,
    /// The percentage of messages that are lost. With Raft, the same percentage is duplicated, and
    /// any value above 0 also lets messages be reordered.
    pub loss: u64,
    /// The time after which a third member relays around a cut link, in milliseconds; 0 for never.
    pub relay: u64,
    /// The approximate maximum number of entries in one AppendEntries message; 0 for the default
    /// limits. Any other value also allows only one such message in flight per follower.
    pub batch: u64,
    /// The commit quorum; 0 for a majority. The election quorum is chosen so that the two
    /// intersect.
    pub commit: u64,
    /// The switch for leader placement: 1 if a slow leader transfers its leadership, otherwise 0.
    pub placement: u64,
    /// 1 if followers commit early, by counting a quorum themselves; 0 for plain Raft.
    pub early: u64,
    /// The number of entries after which a member takes a checkpoint and compacts its log; 0 for
    /// never.
    pub checkpoint: u64,
    /// The number of background clients, which write and read throughout the run.
    pub clients: u64,
    /// The implementation that plays the run.
    pub engine: Engine,
    /// The engine's mistakes that are switched on, with one bit for each, from the lowest.
    pub mistakes: u64,
    /// The initial disks of the paper's Raft: for each of the first members, its currentTerm and
    /// the terms of its entries.
    pub disks: &'static [(u64, &'static [u64])],
}

const _: () = assert!(Switch::BASIC.len() <= u64::BITS as usize, "each switch has a bit");

impl Settings {
    /// The settings from which scenes start: three members, and timeouts as in the Raft paper.
    pub const USUAL: Settings = Settings {
        seed: 1,
        members: 3,
        spares: 0,
        length: 2_000,
        election: 150,
        spread: 150,
        heartbeat: 50,
        delay: 10,
        sync: 2,
        loss: 0,
        relay: 0,
        batch: 0,
        commit: 0,
        placement: 0,
        early: 0,
        checkpoint: 0,
        clients: 0,
        engine: Engine::Server,
        mistakes: 0,
        disks: &[],
    };

    /// The settings from which the scenes of the paper's Raft start.
    pub const PAPER: Settings = Settings { engine: Engine::Paper, ..Settings::USUAL };
}

/// The description of one adjustable field of [`Settings`]: its name, label and bounds.
#[derive(Clone, Copy, Debug)]
pub struct Setting {
    /// The setting's name in URLs and on the command line.
    pub name: &'static str,
    /// The setting's label on the page.
    pub about: &'static str,
    /// The minimum allowed value.
    pub min: u64,
    /// The maximum allowed value.
    pub max: u64,
    place: Place,
}

/// The place of a setting's value in [`Settings`].
#[derive(Clone, Copy, Debug)]
enum Place {
    Field(fn(&mut Settings) -> &mut u64),
    /// A bit of `mistakes`.
    Mistake(usize),
}

/// The adjustable settings of the server's code.
const SETTINGS: [Setting; 17] = [
    Setting::new("seed", "seed", 0, u32::MAX as u64, |it| &mut it.seed),
    Setting::new("members", "members", 1, 7, |it| &mut it.members),
    Setting::new("spares", "spare machines", 0, 4, |it| &mut it.spares),
    Setting::new("length", "length, ms", 100, 60_000, |it| &mut it.length),
    Setting::new("election", "election timeout, ms", 20, 5_000, |it| &mut it.election),
    Setting::new("spread", "its random part, ms", 0, 5_000, |it| &mut it.spread),
    Setting::new("heartbeat", "heartbeat every, ms", 5, 1_000, |it| &mut it.heartbeat),
    Setting::new("delay", "message takes, ms", 1, 500, |it| &mut it.delay),
    Setting::new("sync", "disk sync takes, ms", 1, 200, |it| &mut it.sync),
    Setting::new("loss", "messages lost, %", 0, 90, |it| &mut it.loss),
    Setting::new("relay", "relay after, ms", 0, 5_000, |it| &mut it.relay),
    Setting::new("batch", "entries a message", 0, 100, |it| &mut it.batch),
    Setting::new("commit", "members that commit", 0, 7, |it| &mut it.commit),
    Setting::new("placement", "slow leaders hand over", 0, 1, |it| &mut it.placement),
    Setting::new("early", "followers commit early", 0, 1, |it| &mut it.early),
    Setting::new("checkpoint", "entries between checkpoints", 0, 1_000, |it| &mut it.checkpoint),
    Setting::new("clients", "busy clients", 0, 20, |it| &mut it.clients),
];

/// The names of the settings that also apply to protocols other than Raft.
const COMMON: [&str; 8] =
    ["seed", "length", "election", "spread", "heartbeat", "delay", "sync", "loss"];
/// The adjustable settings of the paper's Raft, whose timeouts are constants.
const PAPER_SETTINGS: [Setting; 4] = [
    Setting::new("seed", "seed", 0, u32::MAX as u64, |it| &mut it.seed),
    Setting::new("members", "members", 1, 7, |it| &mut it.members),
    Setting::new("length", "length, ms", 100, 20_000, |it| &mut it.length),
    Setting::new("checkpoint", "entries between snapshots", 0, 1_000, |it| &mut it.checkpoint),
];

/// Returns the settings that the user can adjust for `engine`, including a switch for each of its
/// mistakes.
pub(crate) fn settings_of(engine: Engine) -> Vec<Setting> {
    let switch =
        |(bit, (name, about))| Setting { name, about, min: 0, max: 1, place: Place::Mistake(bit) };
    let numbers = match engine {
        Engine::Server => SETTINGS.to_vec(),
        Engine::Paper => PAPER_SETTINGS.to_vec(),
        Engine::Model(_) => SETTINGS.into_iter().filter(|it| COMMON.contains(&it.name)).collect(),
    };
    engine.mistakes().into_iter().enumerate().map(switch).chain(numbers).collect()
}

impl Setting {
    const fn new(
        name: &'static str,
        about: &'static str,
        least: u64,
        most: u64,
        place: fn(&mut Settings) -> &mut u64,
    ) -> Setting {
        Setting { name, about, min: least, max: most, place: Place::Field(place) }
    }

    /// Returns the value of this setting in `settings`.
    pub fn get(&self, mut settings: Settings) -> u64 {
        match self.place {
            Place::Field(field) => *field(&mut settings),
            Place::Mistake(bit) => (settings.mistakes >> bit) & 1,
        }
    }

    /// Stores `value` in `settings` if it is within this setting's bounds, and returns whether it
    /// is.
    pub(crate) fn set(&self, settings: &mut Settings, value: u64) -> bool {
        let is_allowed = (self.min..=self.max).contains(&value);
        if is_allowed {
            match self.place {
                Place::Field(field) => *field(settings) = value,
                Place::Mistake(bit) => {
                    settings.mistakes = (settings.mistakes & !(1 << bit)) | (value << bit);
                }
            }
        }
        is_allowed
    }
}

impl Settings {
    /// Returns those of the engine's `mistakes` that are switched on.
    pub(crate) fn switched_on<T: Copy>(&self, mistakes: &[T]) -> Vec<T> {
        let is_on = |bit: &usize| (self.mistakes >> bit) & 1 == 1;
        (0..mistakes.len()).filter(is_on).map(|bit| mistakes[bit]).collect()
    }

    /// Returns an error message if the settings contradict each other.
    pub(crate) fn conflict(&self) -> Option<String> {
        if self.heartbeat * 2 > self.election {
            return Some("the heartbeat must be at most half of the election timeout".to_owned());
        }
        (self.members + self.spares > MAX_MACHINES)
            .then(|| format!("there is space for {MAX_MACHINES} machines"))
    }

    /// Converts these settings to the parameters of a run of the Raft simulator.
    pub(crate) fn plan(&self) -> Plan {
        let mut plan = Plan::typical(self.seed);
        plan.cluster.members = self.members as usize;
        plan.cluster.spares = self.spares as usize;
        plan.cluster.first_commit_votes = (self.commit > 0).then_some(self.commit);
        plan.faults_us = self.length * MILLISECOND_US + BEYOND_US;
        plan.clients = ClientPlan {
            count: self.clients as usize,
            think_us: 50 * MILLISECOND_US,
            timeout_us: 2_000 * MILLISECOND_US,
            loyalty_ppm: 900_000,
            ..plan.clients
        };
        plan.cluster.network = NetworkPlan {
            min_delay_us: self.delay * MILLISECOND_US,
            mean_extra_delay_us: self.delay * MILLISECOND_US / 20,
            lane_bytes: LaneBounds::BULK.max_bytes,
            // As in the paper, members detect failures only by timeouts, not by broken connections.
            notice_ppm: 0,
            relay_after_us: (self.relay > 0).then_some(self.relay * MILLISECOND_US),
            loss_ppm: self.loss as u32 * PERCENT_PPM,
            duplication_ppm: self.loss as u32 * PERCENT_PPM,
            ..plan.cluster.network
        };
        if self.loss > 0 {
            plan.cluster.network.in_order = false;
            plan.cluster.network.mean_extra_delay_us = self.delay * MILLISECOND_US / 2;
        }
        plan.cluster.disks =
            DiskPlan { mean_sync_us: self.sync * MILLISECOND_US, ..plan.cluster.disks };
        plan.cluster.faults = FaultPlan { mean_down_us: MILLISECOND_US, ..FaultPlan::default() };
        plan.cluster.max_clock_drift_ppm = 0;
        plan.cluster.mean_apply_us = 0;
        plan.max_inline_keys = 256;
        plan.cluster.publish_names = false;
        plan.rules_off = vec![Rule::Calm];
        self.set_replica(&mut plan);
        plan
    }

    fn set_replica(&self, plan: &mut Plan) {
        const NEVER: u64 = u32::MAX as u64;
        let replica = &mut plan.cluster.replica;
        replica.raft = tenure_raft::Options {
            election_timeout_us: self.election * MILLISECOND_US,
            election_spread_us: self.spread * MILLISECOND_US,
            heartbeat_interval_us: self.heartbeat * MILLISECOND_US,
            disk_stall_timeout_us: 2 * self.election * MILLISECOND_US,
            ..tenure_raft::Options::default()
        };
        // A scene shows one mechanism at a time, so it begins with plain Raft.
        replica.suspect_silent_leader = false;
        replica.bootstrap_timeout_us = 0;
        replica.leader_placement =
            if self.placement > 0 { LeaderPlacement::On } else { LeaderPlacement::Off };
        replica.early_commit = if self.early == 1 { EarlyCommit::Always } else { EarlyCommit::Off };
        if self.batch > 0 {
            // The approximate size of a write in a scene. A message can always carry one entry,
            // whatever the limit.
            const ENTRY_BYTES: u64 = 100;
            replica.raft.max_append_bytes = (1 + (self.batch - 1) * ENTRY_BYTES) as usize;
            replica.raft.max_inflight_messages = 1;
            replica.raft.max_out_of_order_bytes = 0;
        }
        replica.request_timeout_us = 5_000 * MILLISECOND_US;
        // Disables the exchange of state hashes, log hashes and durable log indexes, which would
        // only distract from consensus.
        (replica.acknowledged_us, replica.compare_entries) = (NEVER, 0);
        replica.detect_forks = false;
        replica.checkpoint_entries = if self.checkpoint == 0 { NEVER } else { self.checkpoint };
        replica.catch_up_entries = 0;
        plan.cluster.other_catch_up_entries = replica.catch_up_entries;
    }
}
