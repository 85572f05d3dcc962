//! What a seed chooses before a run begins. Each run has only some kinds of clients and faults, so that those get far (Groce et al.,
//! "Swarm Testing", ISSTA 2012).

use std::time::Duration;

use tenure_workload::{Intensity, Random};

/// The plan of one run.
#[derive(Clone, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "each is chosen by itself")]
pub struct Plan {
    /// All further choices follow from it.
    pub seed: u64,
    /// How many members there are.
    pub members: usize,
    /// What happens.
    pub scenario: Scenario,
    pub(crate) faults: Vec<Fault>,
    pub(crate) intensity: Intensity,
    pub(crate) has_auth: bool,
    pub(crate) has_watches: bool,
    pub(crate) has_leases: bool,
    pub(crate) has_zookeeper: bool,
    pub(crate) has_greedy_clients: bool,
    pub(crate) are_znode_reads_linearizable: bool,
    pub(crate) has_patient_clients: bool,
    /// The chance at each step that all faults end.
    pub(crate) heal_percent: u64,
    pub(crate) snapshot_count: u64,
    pub(crate) catch_up_entries: u64,
}

/// The kinds of run.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Scenario {
    /// Clients work all the time, and no acknowledged write may be lost.
    Service {
        /// How the cluster begins.
        bootstrap: Bootstrap,
        /// What the operator does between the faults.
        mistakes: Vec<Mistake>,
    },
    /// The cluster is lost, and the operator recovers it.
    Recovery(Disaster),
    /// The cluster has a continuous backup in a faulty bucket, and is restored from it.
    Backup,
}

/// How a cluster begins.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Bootstrap {
    /// All founders start.
    Together,
    /// One is wiped, and tries to join a founder that has never run.
    WithLateFounder,
    /// One is wiped, and meets a founder that has entries and has never met it.
    WithUnmetFounder,
}

/// What an operator does to a cluster that keeps its quorum.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Mistake {
    /// Replaces a member that runs, as one should.
    Replace,
    /// Empties the directories of a minority.
    Wipe,
    /// Puts back a copy that was made while the member was stopped.
    RollBackCold,
    /// Puts back a copy that was made while it ran.
    RollBackHot,
    /// Starts a member on a copy of another member's directory.
    CopyToMember,
    /// Starts a copy of a member on a spare machine.
    CopyToSpare,
    /// Swaps the directories of two members.
    Swap,
    /// Restarts a member with `--force-new-cluster` while the others run.
    ForceAmongOthers,
}

/// How a cluster is lost.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Disaster {
    /// All members but one are wiped.
    MajorityWiped,
    /// A wiped member and a founder that has never run bootstrap a second cluster.
    SecondCluster,
    /// One member is forced to go on alone, and the others return.
    Forced,
    /// All members are started with `--force-new-cluster`.
    AllForced,
    /// A backup is restored, maybe twice, and a member is forgotten.
    Restored,
    /// Some members are restored from another backup, or not at all, or only in part.
    RestoredDifferently,
    /// A member that was rolled back forms a quorum with one that has been down since before its copy. Then the third returns.
    Split,
}

/// A kind of fault.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Fault {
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
}

impl Plan {
    /// The plan of a seed.
    pub fn of(seed: u64) -> Plan {
        use {Disaster as D, Fault as F, Mistake as M};
        const FAULTS: [Fault; 13] = [
            F::Crash,
            F::CrashAll,
            F::Restart,
            F::Isolate,
            F::CutLink,
            F::CutClients,
            F::ResetConnections,
            F::Delay,
            F::StallDisk,
            F::FillDisk,
            F::FailDisk,
            F::JumpClock,
            F::MoveLeader,
        ];
        const MISTAKES: [Mistake; 8] = [
            M::Replace,
            M::Wipe,
            M::RollBackCold,
            M::RollBackHot,
            M::CopyToMember,
            M::CopyToSpare,
            M::Swap,
            M::ForceAmongOthers,
        ];
        const DISASTERS: [Disaster; 7] = [
            D::MajorityWiped,
            D::SecondCluster,
            D::Forced,
            D::AllForced,
            D::Restored,
            D::RestoredDifferently,
            D::Split,
        ];

        let mut random = Random::new(seed).split();
        let scenario = if random.percent(30) {
            Scenario::Recovery(random.pick(&DISASTERS))
        } else {
            let late = random.pick(&[Bootstrap::WithLateFounder, Bootstrap::WithUnmetFounder]);
            let bootstrap = if random.percent(12) { late } else { Bootstrap::Together };
            let mistakes = (0..random.pick(&[0, 0, 1, 1, 2])).map(|_| random.pick(&MISTAKES)).collect();
            Scenario::Service { bootstrap, mistakes }
        };
        let needs_three = matches!(
            scenario,
            Scenario::Recovery(D::SecondCluster | D::Split)
                | Scenario::Service {
                    bootstrap: Bootstrap::WithLateFounder | Bootstrap::WithUnmetFounder,
                    ..
                }
        );
        let mut faults: Vec<Fault> = FAULTS.into_iter().filter(|_| random.percent(45)).collect();
        faults.push(random.pick(&[F::Crash, F::Isolate, F::Delay]));
        let is_long = matches!(&scenario, Scenario::Service { mistakes, .. } if !mistakes.is_empty());
        let is_served = matches!(scenario, Scenario::Service { .. });
        let mut plan = Plan {
            seed,
            members: if needs_three { 3 } else { random.pick(&[3, 3, 3, 4, 5]) },
            scenario,
            faults,
            intensity: Intensity {
                clients: random.between(3, 6),
                pace: Duration::from_millis(random.pick(if is_long {
                    &[200, 400, 800]
                } else {
                    &[50, 150, 300]
                })),
                kept_revisions: random.pick(&[0, 20, 200]),
            },
            has_auth: is_served && random.percent(40),
            has_watches: random.percent(50),
            has_leases: random.percent(35),
            has_zookeeper: random.percent(35),
            has_greedy_clients: random.percent(15),
            are_znode_reads_linearizable: random.percent(30),
            has_patient_clients: random.percent(50),
            heal_percent: random.pick(&[8, 30, 30]),
            snapshot_count: random.pick(&[30, 150, 10_000]),
            catch_up_entries: random.pick(&[5, 100]),
        };
        if !is_served && random.percent(30) {
            plan.scenario = Scenario::Backup;
        }
        plan
    }
}
