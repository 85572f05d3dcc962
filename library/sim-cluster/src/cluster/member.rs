//! One machine: three disks, a clock, and perhaps a running process.

use tenure_disk::{Crash, clear_leftovers, keep_space};
use tenure_raft::{Configuration, NodeId, Quorums};
use tenure_random::Random;
use tenure_replica::{MemberInfo, MemberRecord, Start};

use crate::clock::Clock;
use crate::cluster::Workload;
use crate::cluster::event::Event;
use crate::cluster::process::{Launch, Process};
use crate::disks::Disks;
use crate::observation::{MemberError, MemberView};
use crate::plan::{ClusterPlan, Slowdown};

const CLUSTER_ID: u64 = 0x51_4d;

/// A simulated machine, and the member that currently runs on it.
pub struct Member<W: Workload> {
    /// The id of the current member. The machine gets a new id when its disks are wiped.
    pub id: NodeId,
    /// The configuration that the member uses until it receives one: the initial configuration for
    /// a founding member, and an empty configuration for any other.
    first: Configuration,
    /// Whether the member's disk is permanently lost, so that the member never starts again.
    pub is_lost: bool,
    /// The incarnation number (the count of its starts) that the member saved at its last start.
    pub(super) last_incarnation: u64,
    /// The configuration that the member used when it last ran.
    pub(super) last_in_force: Configuration,
    /// Whether the member was the leader when it last crashed.
    pub(super) has_led: bool,
    /// The machine's disks.
    pub disks: Disks,
    /// The machine's monotonic clock.
    pub clock: Clock,
    /// The running process; `None` while the member is down.
    pub process: Option<Box<Process<W::FrontEnd>>>,
    /// A counter that increases at every start and crash. Events that carry an earlier value are
    /// dropped.
    pub(super) generation: u64,
    /// Whether the member's last start completed, and left a file that reserves disk space for the
    /// next start.
    pub(super) has_kept_space: bool,
    /// The events that are queued while the process is paused; `None` if it is not paused.
    pub(super) held: Option<Vec<Event<W::Event>>>,
    pub(super) faults: FaultState,
}

/// The current and planned faults of a machine.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct FaultState {
    pub(super) slowdown: Option<Slowdown>,
    /// The time that a slow disk adds to each log write, in microseconds.
    pub(super) extra_sync_us: u64,
    /// Whether an `Event::Throttle` is scheduled.
    pub(super) is_throttled: bool,
    /// The time until which the process waits for a CPU, in microseconds.
    pub(super) throttled_until_us: u64,
    /// The simulated time until which the log's disk stalls. A log job that begins earlier does not
    /// finish before this time.
    pub(super) log_stalled_until_us: u64,
    /// The simulated time until which the checkpoints' disk stalls. A checkpoint job that begins
    /// earlier does not finish before this time.
    pub(super) checkpoints_stalled_until_us: u64,
    /// The crash, if any, that is armed to hit in the middle of a disk job.
    pub(super) armed_crash: Option<ArmedCrash>,
    /// The number of times that the machine's disks were filled up. If such faults overlap, this
    /// count ensures that only the end of the latest one frees the space.
    pub(super) fillings: u64,
    /// The number of remaining crashes in a crash loop, each of which happens soon after a start.
    pub(super) crashes_left: u64,
    /// The number of times that the member will still repeat this sequence: start, forward a
    /// membership request, crash. Request numbers restart at 1 in each process, so this tests that
    /// a late response is not matched to a new request.
    pub(super) change_retries: u64,
}

/// A crash that is armed to hit at a certain point of a disk job.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum ArmedCrash {
    /// The crash hits in the middle of an operation that modifies a disk.
    InChange(Crash),
    /// The crash hits after a log write, and before its fsync.
    BeforeSync(Crash),
}

/// Cloning a machine copies the content of its disks, so that the clone is independent.
impl<W: Workload<FrontEnd: Clone, Event: Clone>> Clone for Member<W> {
    fn clone(&self) -> Self {
        let disks = self.disks.fork();
        Member {
            id: self.id,
            first: self.first.clone(),
            is_lost: self.is_lost,
            last_incarnation: self.last_incarnation,
            last_in_force: self.last_in_force.clone(),
            has_led: self.has_led,
            clock: self.clock,
            process: self.process.as_ref().map(|process| Box::new(process.fork_onto(&disks))),
            disks,
            generation: self.generation,
            has_kept_space: self.has_kept_space,
            held: self.held.clone(),
            faults: self.faults,
        }
    }
}

impl<W: Workload> Member<W> {
    pub(super) fn new(number: usize, plan: &ClusterPlan, clock: Clock) -> Self {
        let is_first = number < plan.members;
        let mut first =
            if is_first { first_configuration(plan.members) } else { Configuration::default() };
        if is_first && let Some(commit_votes) = plan.first_commit_votes {
            let members = plan.members as u64;
            let commit_votes = commit_votes.clamp(1, members);
            let election_votes = (members / 2 + 1).max(members - commit_votes + 1);
            first.voters =
                first.voters.with_quorums(Some(Quorums { election_votes, commit_votes }));
        }
        Member {
            id: id_of(number, 0),
            last_in_force: first.clone(),
            has_led: false,
            first,
            is_lost: false,
            last_incarnation: 0,
            disks: Disks::default(),
            clock,
            process: None,
            generation: 0,
            has_kept_space: false,
            held: None,
            faults: FaultState::default(),
        }
    }

    /// Wipes the machine's disks and gives it a new member id, so that it can join as a new member.
    pub(super) fn become_spare(&mut self) {
        assert!(self.process.is_none(), "only a machine that is down is emptied");
        let generation = (self.id.as_u64() - 1) / GENERATION;
        self.id = id_of(machine_of(self.id), generation + 1);
        self.first = Configuration::default();
        self.last_in_force = Configuration::default();
        self.has_led = false;
        self.disks = Disks::default();
        self.is_lost = false;
        self.last_incarnation = 0;
        self.has_kept_space = false;
        self.faults.armed_crash = None;
        self.end_stalls();
        self.generation += 1;
    }

    /// Whether the process is paused.
    pub fn is_paused(&self) -> bool {
        self.held.is_some()
    }

    /// Whether one of the machine's disks is stalled at `now_us`.
    pub(super) fn is_stalled(&self, now_us: u64) -> bool {
        let FaultState { log_stalled_until_us, checkpoints_stalled_until_us, .. } = self.faults;
        log_stalled_until_us.max(checkpoints_stalled_until_us) > now_us
    }

    /// Ends the stalls of the machine's disks.
    pub(super) fn end_stalls(&mut self) {
        (self.faults.log_stalled_until_us, self.faults.checkpoints_stalled_until_us) = (0, 0);
    }

    /// Whether the member's incarnation number has failed to increase at this start, which means
    /// that its disk has lost the count of earlier starts.
    pub(super) fn has_forgotten_its_starts(&self) -> bool {
        self.process
            .as_ref()
            .is_some_and(|process| process.replica.identity().incarnation <= self.last_incarnation)
    }

    /// The configuration that the member uses or, if it is down, used when it last ran.
    pub fn in_force(&self) -> &Configuration {
        self.process.as_ref().map_or(&self.last_in_force, |process| &process.in_force)
    }

    /// A read-only view of the member; `None` if it is down.
    pub fn view(&self, now_us: u64) -> Option<MemberView<'_>> {
        self.process.as_ref().map(|process| process.view(self.clock.time_at(now_us)))
    }

    /// Recovers the member from its disks, and starts its process. Returns whether its log had a
    /// torn tail.
    pub(super) fn start(
        &mut self,
        plan: &ClusterPlan,
        workload: &mut W,
        now_us: u64,
        random: &mut Random,
    ) -> Result<bool, MemberError> {
        let Disks { identity: identity_disk, log: log_disk, .. } = &self.disks;
        clear_leftovers(identity_disk)?;
        keep_space(identity_disk)?;
        let found = MemberRecord::load(identity_disk)?;
        tenure_replica::prepare_log(found.is_some(), log_disk.clone(), plan.log)?;
        let drawn = random.next_u64();
        let mut record = found
            .unwrap_or_else(|| MemberRecord::new(CLUSTER_ID, self.id, drawn, self.first.clone()));
        record.begin_incarnation(drawn);
        record.save(identity_disk)?;
        let identity = record.identity;
        keep_space(identity_disk)?;
        let mut options = plan.replica.clone();
        if machine_of(self.id) % 2 == 1 {
            options.catch_up_entries = plan.other_catch_up_entries;
        }
        let start = Start { record, options, log_options: plan.log, seed: random.next_u64() };
        let launch = Launch { start, disks: self.disks.clone(), now: self.clock.time_at(now_us) };
        let mut process = workload.start(launch, random)?;
        let is_torn = process.workers.had_torn_tail;
        if plan.publish_names {
            process.replica.publish(MemberInfo {
                name: self.id.to_string(),
                directory_id: Some(identity.directory_id),
                ..MemberInfo::default()
            });
        }
        self.process = Some(Box::new(process));
        Ok(is_torn)
    }
}

/// The amount by which a machine's member id increases each time its disks are wiped. It exceeds
/// the number of machines in any run, so ids never collide.
const GENERATION: u64 = 64;

/// The member id of the machine `number` after it has been wiped `generation` times.
fn id_of(number: usize, generation: u64) -> NodeId {
    NodeId::new(generation * GENERATION + number as u64 + 1).expect("members count from one")
}

/// The number of the machine on which the member `id` runs or once ran, counted from 0.
pub fn machine_of(id: NodeId) -> usize {
    ((id.as_u64() - 1) % GENERATION) as usize
}

/// The initial configuration of a cluster with `size` members.
fn first_configuration(size: usize) -> Configuration {
    let ids = || (0..size).map(|number| id_of(number, 0));
    let info = |id| MemberInfo { peer_urls: peer_urls(id, 0), ..MemberInfo::default() }.encode();
    let context = ids().map(|id| (id, info(id))).collect();
    Configuration { context, ..Configuration::from_voters(ids()) }
}

/// The peer URLs of the member `id`, with the port `number`. Founding members start with port 0.
pub fn peer_urls(id: NodeId, number: u64) -> Vec<String> {
    vec![format!("http://{id}.example:{number}")]
}
