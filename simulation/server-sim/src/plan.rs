//! The plan of a run: the choices that are drawn from its seed before it begins.
//!
//! Every seed draws its own subset of all features, faults, mistakes and disasters, each
//! independently of the others (Groce et al., "Swarm Testing", ISSTA 2012). A new kind only has to
//! be added to one of the lists here, and is then tested in combination with all other kinds.
//!
//! Each choice has a random stream of its own, so a new choice leaves the others as they were.

use std::time::Duration;

use tenure_random::Random;
use tenure_workload::Intensity;

/// The share of the plans, in percent, that draw no [mode](Feature::is_mode), so that their servers
/// work as those of an operator who sets no such flag.
const DEFAULT_MODES_PERCENT: u64 = 55;

/// Declares an enum together with a constant `ALL` that lists its variants, so that the random
/// choice of a plan cannot miss a variant.
macro_rules! kinds {
    ($(#[$doc:meta])* $name:ident { $($(#[$variant_doc:meta])* $variant:ident,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
        pub(crate) enum $name { $($(#[$variant_doc])* $variant,)* }

        impl $name {
            pub(crate) const ALL: &[$name] = &[$($name::$variant),*];
        }
    };
}

/// The parameters of one run, drawn from its seed.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The seed, which also determines all random choices during the run.
    pub seed: u64,
    /// The number of members.
    pub members: usize,
    /// Whether the members manage their own membership, from a declaration.
    pub(crate) is_declared: bool,
    pub(crate) bootstrap: Bootstrap,
    /// The operator's actions, in order. Faults are injected between them.
    pub(crate) steps: Vec<Step>,
    pub(crate) features: Vec<Feature>,
    pub(crate) faults: Vec<Fault>,
    pub(crate) intensity: Intensity,
    /// The share of the workload's writes that have an idempotency key, in percent.
    pub(crate) key_percent: u64,
    /// The probability, in percent, that the fault injector, each time it acts, heals all faults
    /// instead of adding one.
    pub(crate) heal_percent: u64,
    pub(crate) snapshot_count: u64,
    pub(crate) catch_up_entries: u64,
}

/// An action of the operator, or a period with bad links.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Step {
    Mistake(Mistake),
    Disaster(Disaster),
    Declared(Operation),
    BadLinks(BadLinks),
    /// Installs the new release, and restarts some members. The other members upgrade at their next
    /// start.
    Upgrade,
}

kinds! {
    /// A kind of client, a setting, or a condition that lasts for the whole run.
    Feature {
        Auth,
        Watches,
        Leases,
        ZooKeeper,
        LinearizableZnodeReads,
        /// The cluster begins by taking over from ZooKeeper, and in the end hands the znodes back.
        ZooKeeperMove,
        GreedyClients,
        PatientClients,
        /// Clients hold locks, and keep their leases and sessions even across recoveries that may
        /// lose writes.
        LockHolders,
        /// A client keeps a cache up to date with a watch, even across recoveries that may lose
        /// writes.
        Cache,
        /// The key-value workload keeps running while the cluster is lost and recovered.
        BusyDisasters,
        /// Faults are injected while the operator forces a new cluster, restores a backup or adds
        /// members.
        FaultyRecoveries,
        /// The cluster is upgraded to an artificial next release, which has one more peer protocol
        /// version and feature level.
        Upgrade,
        /// Wall clocks are wrong by up to weeks, in either direction.
        WrongClocks,
        /// A value is damaged in the files of some or all members.
        DamagedValues,
        /// Members take checkpoints at different intervals, and keep different amounts of log.
        DifferingSnapshots,
        /// One member is a learner during the last faults, and clients use it like the others.
        Learner,
        /// The cluster has a read replica with little memory during further faults, and is
        /// recovered from a read replica in the disaster `Forced`.
        ReadReplica,
        /// The members enable authentication themselves, as with `--root-password-file`.
        RootPassword,
        /// The members' memory limits are raised and lowered while they run.
        Resizes,
        /// A member is slow throughout each series of faults, and election priorities change.
        Placement,
        /// Followers always commit early. Otherwise they do so only while the links are slow.
        EarlyCommit,
        /// Members without a leader keep their clients, as with `--drain-without-leader=false`.
        NoDraining,
        /// Unfit members also end streams, as with `--drain-without-leader=all`, unless the plan
        /// has `NoDraining`.
        DrainedStreams,
        /// The members check their memory and files for corruption, as with `--corrupt-check-time`.
        /// Otherwise only a read or the rare default scrub notices a damaged value.
        CorruptCheck,
        /// Between some members, only one of the two can open connections.
        OneWayLinks,
        /// During and after the other faults, some members reach each other only through a third.
        PartialPartitions,
        /// Each member of a declared cluster sees a change of the declaration after its own delay.
        LateDeclarations,
        /// The members write an audit log.
        AuditLog,
        /// An operator sets a quota and a write rate, asks for reports, and disconnects a client.
        Tenants,
        Backup,
        /// Members keep only a little of the Raft log while it waits to be uploaded to the backup,
        /// so an outage of the bucket leaves a gap in the backup.
        ShortLogHold,
        BucketDown,
        BucketFlaky,
        /// Uploads to the bucket may leave truncated objects.
        BucketTearing,
        /// The bucket denies one kind of request.
        BucketDenying,
        /// The link to the bucket is slow.
        BucketSlow,
        /// Random objects are deleted from the bucket.
        DeletedObjects,
        /// One member encrypts its backup uploads with a key of which the operator has no copy.
        DifferingKey,
        /// One member has a shorter backup retention than the others.
        DifferingRetention,
        /// One member uploads to a different bucket than the others.
        DifferingBucket,
        /// An unrelated cluster uses the same bucket and encryption key.
        SharedBucket,
    }
}

kinds! {
    /// The way in which the cluster is bootstrapped.
    Bootstrap {
        /// All initial members start at about the same time.
        Together,
        /// One initial member is wiped, and then tries to join through another that has never run
        /// before.
        WithLateFounder,
        /// One initial member is wiped, and then contacts another that has log entries but was
        /// never connected to the wiped one.
        WithUnmetFounder,
        /// A wiped member and an initial member that has never run before bootstrap a second
        /// cluster.
        WithSecondCluster,
    }
}

kinds! {
    /// An operator's action, usually a wrong one, that the cluster must survive without losing a
    /// write.
    Mistake {
        /// Replaces a running member by the recommended procedure.
        Replace,
        /// Empties the data directories of a minority of the members.
        Wipe,
        /// Restores an older copy of a member's data directory, which was made while the member was
        /// stopped.
        RollBackCold,
        /// Restores an older copy of a member's data directory, which was made while the member was
        /// running.
        RollBackHot,
        /// Starts a member on a copy of another member's directory.
        CopyToMember,
        /// Starts a copy of a member on a spare machine, beside the original or in its place.
        CopyToSpare,
        /// Swaps the directories of two members.
        Swap,
        /// Restarts a member with `--force-new-cluster` while the others run.
        ForceAmongOthers,
    }
}

kinds! {
    /// A loss of the cluster, in which acknowledged writes may be lost.
    Disaster {
        /// All members but one are wiped.
        MajorityWiped,
        /// One member is started with `--force-new-cluster`, and then the other members return with
        /// their old state.
        Forced,
        /// All members are started with `--force-new-cluster`.
        AllForced,
        /// The cluster is restored from a snapshot, possibly twice, but the operator forgets to
        /// restore one member.
        Restored,
        /// The cluster is restored from a snapshot, but some members get an older snapshot, no data
        /// at all, or an interrupted restore.
        RestoredDifferently,
        /// All members are restored from the continuous backup. They may first be started with
        /// empty directories.
        RestoredFromBucket,
        /// All members are rolled back to older copies of their data directories.
        AllRolledBack,
        /// Two histories diverge. Member A is down, while B and C commit writes. Then B is rolled
        /// back to a copy from before those writes, and forms a quorum with A. Finally C returns.
        Split,
        /// A majority is rolled back to copies that were made at one moment. The intact members
        /// are down meanwhile, or run behind a partition.
        MajorityRolledBack,
    }
}

kinds! {
    /// An event that only a declared cluster can have.
    Operation {
        /// The declared size shrinks, and later grows again. The volumes are kept.
        Resize,
        /// The declared size is zero for a while.
        ScaleToZero,
        /// A minority of the volumes is emptied, or one is rolled back.
        LoseVolumes,
        /// A member gets SIGTERM while so many others are down that the quorum needs it.
        UpdateWhileDegraded,
        /// A restore is declared, fails, and is withdrawn.
        FailedRestore,
        /// A recovery from the survivors is declared, usually after a majority of the volumes was
        /// lost.
        RecoverFromSurvivors,
        /// A restore is declared, and may be withdrawn while it is in progress.
        Restore,
        /// Some members read a declaration that lacks the others, and one of them leads.
        StaleMembers,
        /// Some members read a declaration with a recovery, while the others serve.
        StaleRecovery,
        /// The volumes of all voters are emptied, and only a read replica has the data.
        LoseVoters,
    }
}

kinds! {
    /// A lasting limit of the links, with a load under which a quorum must go on serving.
    BadLinks {
        /// The leader's links drop large packets, one after the other or all at once.
        BlackHole,
        /// Puts fill two thirds of each link, and one of the leader's links is cut.
        CutWhileBusy,
        /// One member reaches no peer, but its clients reach it.
        CutOff,
        /// One follower's links drop large packets, so that it gets heartbeats but no entries.
        StarvedFollower,
        /// A follower whose uplinks cannot carry the puts gets a priority.
        ThinFavourite,
        /// The uplinks of such a follower become thin only once it leads.
        ThinAfterTransfer,
        /// The leader is far from its followers, whose uplinks cannot carry the puts.
        ThinNeighbours,
        /// A single put occupies each link for longer than the TTL of a lease.
        LargePut,
        /// Puts arrive twice as fast as the links carry them.
        Overload,
    }
}

kinds! {
    /// A fault that lasts for a few seconds.
    Fault {
        Crash,
        CrashAll,
        Restart,
        Isolate,
        CutLink,
        CutClients,
        ResetConnections,
        Delay,
        StallDisk,
        FillDisk,
        FailDisk,
        JumpClock,
        MoveLeader,
        /// The links from a member get a low bandwidth.
        Throttle,
        /// The links from a member drop large packets.
        DropLargePackets,
        /// Each sync takes up to seconds. This and the following faults are those of the fault map,
        /// with any of its severities and targets.
        SlowSyncs,
        /// Processes are paused for a share of each period.
        StarveCpu,
        /// The apply worker is slow.
        SlowApply,
        /// Links between members have a fixed delay.
        DelayLinks,
        /// Links between members lose packets.
        LosePackets,
    }
}

impl Feature {
    /// Whether the feature makes the servers work differently than by default. Features that only
    /// add a service, such as a backup or ZooKeeper's port, are no modes.
    pub(crate) fn is_mode(self) -> bool {
        matches!(
            self,
            Self::EarlyCommit
                | Self::NoDraining
                | Self::DrainedStreams
                | Self::CorruptCheck
                | Self::LinearizableZnodeReads
                | Self::RootPassword
                | Self::Upgrade
        )
    }

    /// The probability, in percent, that a plan has this feature. A feature that depends on another
    /// is only drawn if the plan has that other one, and a mode only if the plan may have modes.
    fn percent(self) -> u64 {
        match self {
            Self::EarlyCommit | Self::CorruptCheck | Self::LinearizableZnodeReads => 70,
            Self::Backup | Self::ZooKeeperMove => 60,
            Self::Watches
            | Self::PatientClients
            | Self::LockHolders
            | Self::BucketDown
            | Self::Cache
            | Self::AuditLog
            | Self::NoDraining
            | Self::DrainedStreams
            | Self::RootPassword
            | Self::Upgrade
            | Self::LateDeclarations
            | Self::BusyDisasters
            | Self::FaultyRecoveries => 50,
            Self::Auth | Self::Leases | Self::ZooKeeper => 35,
            Self::WrongClocks
            | Self::OneWayLinks
            | Self::PartialPartitions
            | Self::BucketFlaky
            | Self::BucketDenying
            | Self::BucketSlow
            | Self::DifferingSnapshots => 30,
            Self::Learner | Self::Resizes | Self::Tenants | Self::Placement | Self::ReadReplica => {
                25
            }
            Self::DamagedValues | Self::ShortLogHold | Self::DifferingRetention => 20,
            Self::GreedyClients | Self::BucketTearing | Self::SharedBucket => 15,
            Self::DeletedObjects | Self::DifferingKey | Self::DifferingBucket => 12,
        }
    }

    pub(crate) fn prerequisite(self) -> Option<Feature> {
        if matches!(self, Self::LinearizableZnodeReads | Self::ZooKeeperMove) {
            return Some(Self::ZooKeeper);
        }
        if self == Self::RootPassword {
            return Some(Self::Auth);
        }
        (self != Self::Backup && self.concerns_backup()).then_some(Self::Backup)
    }

    /// Whether the feature is the backup, or one of its variations, which follow it in the list.
    pub(crate) fn concerns_backup(self) -> bool {
        self >= Self::Backup
    }

    pub(crate) fn fits(self, members: usize) -> bool {
        let needs_peers = [
            Self::Learner,
            Self::OneWayLinks,
            Self::PartialPartitions,
            Self::DifferingSnapshots,
            Self::EarlyCommit,
            Self::NoDraining,
            Self::DrainedStreams,
            Self::Placement,
            Self::DifferingKey,
            Self::DifferingRetention,
            Self::DifferingBucket,
        ];
        members > 1 || !needs_peers.contains(&self)
    }
}

impl Bootstrap {
    pub(crate) fn fits(self, members: usize) -> bool {
        self == Self::Together || members == 3
    }
}

impl Mistake {
    pub(crate) fn fits(self, members: usize) -> bool {
        self == Self::CopyToSpare || members > 1
    }
}

impl Disaster {
    pub(crate) fn fits(self, members: usize) -> bool {
        match self {
            Self::RestoredFromBucket | Self::AllRolledBack | Self::AllForced => true,
            Self::MajorityWiped | Self::Forced | Self::Restored | Self::RestoredDifferently => {
                members > 1
            }
            Self::Split => members == 3,
            Self::MajorityRolledBack => members >= 3,
        }
    }
}

impl Operation {
    pub(crate) fn fits(self, members: usize) -> bool {
        let needs_peers = [
            Self::Resize,
            Self::LoseVolumes,
            Self::UpdateWhileDegraded,
            Self::StaleMembers,
            Self::StaleRecovery,
        ];
        members > 1 || !needs_peers.contains(&self)
    }

    /// Whether the operation replaces the cluster, so that acknowledged writes may be lost.
    pub(crate) fn is_recovery(self) -> bool {
        matches!(self, Self::RecoverFromSurvivors | Self::Restore | Self::LoseVoters)
    }
}

impl Fault {
    pub(crate) fn fits(self, members: usize) -> bool {
        let needs_peers = [
            Self::Isolate,
            Self::CutLink,
            Self::MoveLeader,
            Self::Throttle,
            Self::DropLargePackets,
            Self::DelayLinks,
            Self::LosePackets,
        ];
        members > 1 || !needs_peers.contains(&self)
    }
}

impl Plan {
    /// Draws the plan for a seed.
    pub fn from_seed(seed: u64) -> Plan {
        let stream = |name| Random::stream(seed, name);
        let members = stream("members").pick(&[1, 3, 3, 3, 3, 3, 4, 5]);
        let is_declared = stream("declared").percent(35);
        let features = draw_features(seed, members);
        let mut steps = draw_steps(members, is_declared, &features, &mut stream("steps"));
        let mut random = stream("bad links");
        while members > 1 && random.percent(15) {
            let position = random.between(0, steps.len() as u64) as usize;
            steps.insert(position, Step::BadLinks(random.pick(BadLinks::ALL)));
        }

        let paces_ms = if steps.is_empty() { [50, 150, 300] } else { [200, 400, 800] };
        // Values are moved to files only by checkpoints, so damaging them requires frequent
        // checkpoints.
        let max_snapshot_count =
            if features.contains(&Feature::DamagedValues) { 30 } else { 10_000 };

        Plan {
            seed,
            members,
            is_declared,
            bootstrap: draw_bootstrap(members, &mut stream("bootstrap")),
            steps,
            features,
            faults: draw_faults(members, &mut stream("faults")),
            intensity: Intensity {
                clients: stream("clients").between(3, 6),
                pace: Duration::from_millis(stream("pace").pick(&paces_ms)),
                kept_revisions: stream("kept revisions").pick(&[0, 20, 200]),
            },
            key_percent: stream("idempotency keys").pick(&[10, 50, 90]),
            heal_percent: stream("healing").pick(&[8, 30, 30]),
            snapshot_count: stream("snapshot count").pick(&[30, 150, max_snapshot_count]),
            catch_up_entries: stream("catch-up entries").pick(&[5, 100]),
        }
    }

    /// Returns a plan without features, faults and steps, whose servers have the default sizes.
    pub(crate) fn empty(seed: u64, members: usize) -> Plan {
        Plan {
            members,
            is_declared: false,
            bootstrap: Bootstrap::Together,
            steps: Vec::new(),
            features: Vec::new(),
            faults: Vec::new(),
            snapshot_count: 10_000,
            catch_up_entries: 5000,
            ..Plan::from_seed(seed)
        }
    }

    /// Whether a rollback can give the cluster two logs.
    pub(crate) fn may_fork(&self) -> bool {
        let forks = [Disaster::Split, Disaster::MajorityRolledBack].map(Step::Disaster);
        self.steps.iter().any(|step| forks.contains(step))
    }

    pub(crate) fn has(&self, feature: Feature) -> bool {
        self.features.contains(&feature)
    }
}

fn draw_features(seed: u64, members: usize) -> Vec<Feature> {
    let may_have_modes = !Random::stream(seed, "default modes").percent(DEFAULT_MODES_PERCENT);
    let mut features = Vec::new();
    for &feature in Feature::ALL {
        let is_possible = feature.fits(members)
            && (may_have_modes || !feature.is_mode())
            && feature.prerequisite().is_none_or(|needed| features.contains(&needed));
        if is_possible && Random::stream(seed, &format!("{feature:?}")).percent(feature.percent()) {
            features.push(feature);
        }
    }
    features
}

fn draw_bootstrap(members: usize, random: &mut Random) -> Bootstrap {
    let bootstrap = random.pick(Bootstrap::ALL);
    if bootstrap.fits(members) && random.percent(30) { bootstrap } else { Bootstrap::Together }
}

fn draw_faults(members: usize, random: &mut Random) -> Vec<Fault> {
    let mut faults = Fault::ALL.to_vec();
    faults.retain(|fault| fault.fits(members) && random.percent(45));
    let certain = random.pick(&[Fault::Crash, Fault::Isolate, Fault::Delay]);
    faults.push(if certain.fits(members) { certain } else { Fault::Crash });
    faults
}

fn draw_steps(
    members: usize,
    is_declared: bool,
    features: &[Feature],
    random: &mut Random,
) -> Vec<Step> {
    let mut possible = Vec::new();
    possible.extend(Mistake::ALL.iter().filter(|it| it.fits(members)).copied().map(Step::Mistake));
    possible
        .extend(Disaster::ALL.iter().filter(|it| it.fits(members)).copied().map(Step::Disaster));
    let from_bucket = Step::Disaster(Disaster::RestoredFromBucket);
    if features.contains(&Feature::Backup) {
        // Only some seeds have a backup, so those seeds draw this disaster twice as often.
        possible.push(from_bucket);
    } else {
        possible.retain(|&step| step != from_bucket);
    }
    // This mistake has three variants.
    possible.extend([Step::Mistake(Mistake::CopyToSpare); 2]);
    if is_declared {
        // Only some seeds can draw these, so they too are drawn twice as often.
        let operations = Operation::ALL.iter().filter(|it| it.fits(members));
        possible.extend(operations.flat_map(|&operation| [Step::Declared(operation); 2]));
    }
    let count = random.pick(&[0, 0, 1, 1, 1, 2, 3]).max(is_declared.into());
    let mut steps: Vec<Step> = (0..count).map(|_| random.pick(&possible)).collect();
    if features.contains(&Feature::Upgrade) {
        steps.insert(random.between(0, count) as usize, Step::Upgrade);
    }
    steps
}
