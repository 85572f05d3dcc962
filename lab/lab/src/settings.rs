//! The settings of a scene: few numbers, which a person may change on the page.
//!
//! A scene is calm: nothing fails except by its script, and a message takes the same time, give or
//! take a little. The times are those of the Raft paper (§9.3) rather than those of a local
//! network, where messages would be too fast to watch.

use tenure_lab_models::Protocol;
use tenure_replica::LaneBounds;
use tenure_sim::{ClientPlan, DiskPlan, FaultPlan, NetworkPlan, Plan};

const MILLISECOND_US: u64 = 1_000;
const PERCENT_PPM: u32 = 10_000;
/// The most machines that fit on the page.
const MAX_MACHINES: u64 = 9;
/// After the end of a recording nothing may begin that belongs to the end of a run.
const BEYOND_US: u64 = 10_000_000;

/// The rule that is off when a person intervenes: what a person does is no fault of the members.
pub(crate) const UNCHECKED: &str = "calm";

/// The settings of a scene. Times are in milliseconds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Settings {
    /// The source of all randomness.
    pub seed: u64,
    /// The members of the cluster at first.
    pub members: u64,
    /// Further machines, for members that are added.
    pub spares: u64,
    /// The length of the recording.
    pub length: u64,
    /// The shortest time that a follower waits for a leader.
    pub election: u64,
    /// How much longer it may wait; drawn each time.
    pub spread: u64,
    /// The time between heartbeats.
    pub heartbeat: u64,
    /// How long a message takes, at least.
    pub delay: u64,
    /// How long a disk takes to sync, on average.
    pub sync: u64,
    /// How many messages get lost, in percent. Some more are doubled, and they overtake each other.
    pub loss: u64,
    /// How many entries an append may carry, one append at a time: 0 for as many as there are.
    pub batch: u64,
    /// How many members must have an entry to commit it: 0 for a majority. Elections need so many
    /// votes that they meet it.
    pub commit: u64,
    /// A checkpoint is taken after this many entries, and the log before it is dropped: 0 for
    /// never.
    pub checkpoint: u64,
    /// Clients that write and read without pause.
    pub clients: u64,
    /// What is shown instead of Raft, if anything is.
    pub protocol: Option<Protocol>,
    /// Which of its mistakes it makes: 1 for yes.
    pub mistakes: [u64; MAX_MISTAKES],
}

/// Settings that most scenes begin with.
impl Settings {
    /// Three members, and timeouts as in the paper.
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
        batch: 0,
        commit: 0,
        checkpoint: 0,
        clients: 0,
        protocol: None,
        mistakes: [0; MAX_MISTAKES],
    };
}

/// One of the numbers, with its bounds.
#[derive(Clone, Copy, Debug)]
pub struct Setting {
    /// Its name in links.
    pub name: &'static str,
    /// What it means.
    pub about: &'static str,
    /// The smallest value.
    pub least: u64,
    /// The largest value.
    pub most: u64,
    place: fn(&mut Settings) -> &mut u64,
}

/// Those of Raft.
const SETTINGS: [Setting; 14] = [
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
    Setting::new("batch", "entries a message", 0, 100, |it| &mut it.batch),
    Setting::new("commit", "members that commit", 0, 7, |it| &mut it.commit),
    Setting::new("checkpoint", "entries between checkpoints", 0, 1_000, |it| &mut it.checkpoint),
    Setting::new("clients", "busy clients", 0, 20, |it| &mut it.clients),
];

/// What other protocols have, too.
const COMMON: [&str; 8] =
    ["seed", "length", "election", "spread", "heartbeat", "delay", "sync", "loss"];
/// A protocol has so many mistakes at most.
pub(crate) const MAX_MISTAKES: usize = 4;
const MISTAKES: [fn(&mut Settings) -> &mut u64; MAX_MISTAKES] = [
    |it| &mut it.mistakes[0],
    |it| &mut it.mistakes[1],
    |it| &mut it.mistakes[2],
    |it| &mut it.mistakes[3],
];

/// What can be set for Raft, or for a protocol beside it.
pub(crate) fn settings_of(protocol: Option<Protocol>) -> Vec<Setting> {
    let Some(protocol) = protocol else { return SETTINGS.to_vec() };
    let mistakes = protocol
        .mistakes()
        .iter()
        .zip(MISTAKES)
        .map(|(mistake, place)| Setting::new(mistake.name, mistake.about, 0, 1, place));
    let common = SETTINGS.iter().filter(|setting| COMMON.contains(&setting.name)).copied();
    mistakes.chain(common).collect()
}

impl Setting {
    const fn new(
        name: &'static str,
        about: &'static str,
        least: u64,
        most: u64,
        place: fn(&mut Settings) -> &mut u64,
    ) -> Setting {
        Setting { name, about, least, most, place }
    }

    /// Its value.
    pub fn of(&self, mut settings: Settings) -> u64 {
        *(self.place)(&mut settings)
    }

    /// Sets it, within its bounds.
    pub(crate) fn set(&self, settings: &mut Settings, value: u64) -> bool {
        let is_allowed = (self.least..=self.most).contains(&value);
        if is_allowed {
            *(self.place)(settings) = value;
        }
        is_allowed
    }
}

impl Settings {
    /// Why these numbers cannot work together, if so.
    pub(crate) fn conflict(&self) -> Option<String> {
        if self.heartbeat * 2 > self.election {
            return Some("the heartbeat must be at most half of the election timeout".to_owned());
        }
        (self.members + self.spares > MAX_MACHINES)
            .then(|| format!("there is space for {MAX_MACHINES} machines"))
    }

    /// The plan of the simulator.
    pub(crate) fn plan(&self) -> Plan {
        let mut plan = Plan::typical(self.seed);
        plan.members = self.members as usize;
        plan.spares = self.spares as usize;
        plan.first_commit_votes = (self.commit > 0).then_some(self.commit);
        plan.faults_us = self.length * MILLISECOND_US + BEYOND_US;
        plan.clients = ClientPlan {
            count: self.clients as usize,
            think_us: 50 * MILLISECOND_US,
            timeout_us: 2_000 * MILLISECOND_US,
            loyalty_ppm: 900_000,
            ..plan.clients
        };
        plan.network = NetworkPlan {
            min_delay_us: self.delay * MILLISECOND_US,
            mean_extra_delay_us: self.delay * MILLISECOND_US / 20,
            lane_bytes: LaneBounds::BULK.max_bytes,
            // A member learns that another is gone by its silence, as in the paper.
            notice_ppm: 0,
            loss_ppm: self.loss as u32 * PERCENT_PPM,
            duplication_ppm: self.loss as u32 * PERCENT_PPM,
            ..plan.network
        };
        if self.loss > 0 {
            plan.network.in_order = false;
            plan.network.mean_extra_delay_us = self.delay * MILLISECOND_US / 2;
        }
        plan.disks = DiskPlan { mean_sync_us: self.sync * MILLISECOND_US, ..plan.disks };
        plan.faults = FaultPlan { mean_down_us: MILLISECOND_US, ..FaultPlan::default() };
        plan.max_clock_drift_ppm = 0;
        plan.mean_apply_us = 0;
        plan.publishes_names = false;
        plan.rules_off = vec![UNCHECKED];
        self.set_replica(&mut plan);
        plan
    }

    fn set_replica(&self, plan: &mut Plan) {
        const NEVER: u64 = u32::MAX as u64;
        let replica = &mut plan.replica;
        replica.raft = tenure_raft::Options {
            election_timeout_us: self.election * MILLISECOND_US,
            election_spread_us: self.spread * MILLISECOND_US,
            heartbeat_interval_us: self.heartbeat * MILLISECOND_US,
            disk_stall_timeout_us: 2 * self.election * MILLISECOND_US,
            ..tenure_raft::Options::default()
        };
        if self.batch > 0 {
            // Each write of a scene has about this size. One entry always fits.
            const ENTRY_BYTES: u64 = 100;
            replica.raft.max_append_bytes = (1 + (self.batch - 1) * ENTRY_BYTES) as usize;
            replica.raft.max_inflight_messages = 1;
            replica.raft.max_out_of_order_bytes = 0;
        }
        replica.request_timeout_us = 5_000 * MILLISECOND_US;
        // Members also compare their states and tell each other how far they are; that would only
        // distract.
        (replica.acknowledged_us, replica.compare_entries) = (NEVER, 0);
        replica.checkpoint_entries = if self.checkpoint == 0 { NEVER } else { self.checkpoint };
        replica.catch_up_entries = 0;
        plan.other_catch_up_entries = replica.catch_up_entries;
    }
}
