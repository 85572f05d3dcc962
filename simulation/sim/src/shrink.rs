//! Shrinks a failing run until it is small enough to understand: fewer kinds of faults, fewer
//! members and clients, a better network, a shorter time.
//!
//! Each step changes one parameter of the plan and plays it again. The random choices then differ,
//! so most steps lose the failure; steps that still violate the same rule are kept. The result is
//! the seed and a few named settings, so that one command reproduces it.

use tenure_sim_cluster::FaultPlan;

use crate::plan::Plan;
use crate::run::{Failure, run};

/// The maximum number of runs that one call of `shrink` plays.
const MAX_RUNS: usize = 400;

/// An override of one numeric parameter of a plan, written as `NAME=NUMBER`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Setting {
    name: &'static str,
    value: u64,
}

impl std::fmt::Display for Setting {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}={}", self.name, self.value)
    }
}

/// The error of parsing a [`Setting`] that is malformed or has an unknown name.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("a setting is NAME=NUMBER, with a NAME of {}", names())]
pub struct UnknownSetting;

impl std::str::FromStr for Setting {
    type Err = UnknownSetting;

    fn from_str(text: &str) -> Result<Setting, UnknownSetting> {
        let (wanted, value) = text.split_once('=').ok_or(UnknownSetting)?;
        let value = value.parse().map_err(|_| UnknownSetting)?;
        let known = SETTINGS.iter().find(|(name, _)| *name == wanted);
        known.map(|&(name, _)| Setting { name, value }).ok_or(UnknownSetting)
    }
}

impl Setting {
    /// Applies the setting to a plan.
    pub fn apply(self, plan: &mut Plan) {
        if let Some((_, set)) = SETTINGS.iter().find(|(name, _)| *name == self.name) {
            set(plan, self.value);
        }
    }
}

type Set = fn(&mut Plan, u64);

/// The name of each setting, and the function that applies it to a plan. For mean intervals between
/// faults, zero means never.
const SETTINGS: &[(&str, Set)] = &[
    ("process-crash-ms", |plan, ms| plan.cluster.faults.process_crash_us = every(ms)),
    ("power-loss-ms", |plan, ms| plan.cluster.faults.power_loss_us = every(ms)),
    ("total-outage-ms", |plan, ms| plan.cluster.faults.total_outage_us = every(ms)),
    ("partition-ms", |plan, ms| plan.cluster.faults.partition_us = every(ms)),
    ("pause-ms", |plan, ms| plan.cluster.faults.pause_us = every(ms)),
    ("disk-stall-ms", |plan, ms| plan.cluster.faults.disk_stall_us = every(ms)),
    ("disk-error-ms", |plan, ms| plan.cluster.faults.disk_error_us = every(ms)),
    ("transfer-ms", |plan, ms| plan.cluster.faults.transfer_us = every(ms)),
    ("connection-loss-ms", |plan, ms| plan.cluster.faults.connection_loss_us = every(ms)),
    ("clock-change-ms", |plan, ms| plan.cluster.faults.clock_change_us = every(ms)),
    ("member-change-ms", |plan, ms| plan.cluster.faults.member_change_us = every(ms)),
    ("disk-loss-ms", |plan, ms| plan.cluster.faults.disk_loss_us = every(ms)),
    ("rot-ms", |plan, ms| plan.cluster.faults.rot_us = every(ms)),
    ("full-disk-ms", |plan, ms| plan.cluster.faults.full_disk_us = every(ms)),
    ("unknown-peer-ms", |plan, ms| plan.cluster.faults.unknown_peer_us = every(ms)),
    ("slowdown-ms", |plan, ms| plan.cluster.faults.slowdown_us = every(ms)),
    ("priority-change-ms", |plan, ms| plan.cluster.faults.priority_change_us = every(ms)),
    ("replay-ms", |plan, ms| plan.cluster.faults.replay_us = every(ms)),
    ("asks-any-member", |plan, yes| plan.cluster.faults.ask_any_member = yes > 0),
    ("read-replica-ppm", |plan, ppm| plan.cluster.faults.read_replica_ppm = ppm as u32),
    ("targeted-ppm", |plan, ppm| plan.cluster.faults.targeted_ppm = ppm as u32),
    ("mid-job-ppm", |plan, ppm| plan.cluster.faults.mid_job_ppm = ppm as u32),
    ("recovery-crash-ppm", |plan, ppm| plan.cluster.faults.recovery_crash_ppm = ppm as u32),
    ("loss-ppm", |plan, ppm| plan.cluster.network.loss_ppm = ppm as u32),
    ("duplication-ppm", |plan, ppm| plan.cluster.network.duplication_ppm = ppm as u32),
    ("tail-ppm", |plan, ppm| plan.cluster.network.tail_ppm = ppm as u32),
    ("relay-ms", |plan, ms| plan.cluster.network.relay_after_us = every(ms)),
    ("in-order", |plan, yes| plan.cluster.network.in_order = yes > 0),
    ("sync-us", |plan, us| plan.cluster.disks.mean_sync_us = us),
    ("stall-ppm", |plan, ppm| plan.cluster.disks.stall_ppm = ppm as u32),
    ("misread-ppm", |plan, ppm| plan.cluster.disks.misread_ppm = ppm as u32),
    ("batching-us", |plan, us| plan.cluster.max_batching_us = us),
    ("apply-us", |plan, us| plan.cluster.mean_apply_us = us),
    ("clock-drift-ppm", |plan, ppm| plan.cluster.max_clock_drift_ppm = ppm.min(500_000)),
    ("spares", |plan, spares| plan.cluster.spares = spares.min(MAX_MACHINES) as usize),
    ("members", |plan, members| plan.cluster.members = members.clamp(1, MAX_MACHINES) as usize),
    ("clients", |plan, clients| plan.clients.count = clients.min(1_000) as usize),
    ("think-us", |plan, us| plan.clients.think_us = us.max(1)),
    ("value-bytes", |plan, bytes| plan.clients.value_bytes = bytes.clamp(8, 100_000) as usize),
    ("sessions", |plan, sessions| plan.sessions = sessions.min(1_000) as usize),
    ("key-clients", |plan, clients| plan.retries.key_clients = clients.min(1_000) as usize),
    ("old-library", |plan, yes| plan.has_old_library = yes > 0),
    ("watchers", |plan, watchers| plan.watchers = watchers.min(1_000) as usize),
    ("zookeeper-clients", |plan, clients| plan.zookeeper_clients = clients.min(1_000) as usize),
    ("lessees", |plan, lease_clients| plan.lease_clients = lease_clients.min(1_000) as usize),
    ("users", |plan, users| plan.users = users.min(1_000) as usize),
    ("tenant-admin", |plan, yes| plan.has_tenant_admin = yes > 0),
    ("quota-bytes", |plan, bytes| plan.cluster.replica.quota_bytes = (bytes > 0).then_some(bytes)),
    ("uncommitted-bytes", |plan, bytes| {
        plan.cluster.replica.raft.max_uncommitted_bytes = bytes.max(1) as usize;
    }),
    ("faults-ms", |plan, ms| plan.faults_us = ms * 1_000),
];
const MAX_MACHINES: u64 = 15;

fn every(ms: u64) -> Option<u64> {
    (ms > 0).then_some(ms * 1_000)
}

fn names() -> String {
    SETTINGS.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(", ")
}

/// The result of [`shrink`]: the smallest failing run that was found.
#[derive(Clone, Debug)]
pub struct Shrunk {
    /// The overrides that turn the original plan into the shrunk plan.
    pub settings: Vec<Setting>,
    /// The failure of the shrunk run.
    pub failure: Failure,
    /// The number of runs that were played while shrinking.
    pub runs: usize,
}

/// Searches for a smaller version of `plan` that violates the same rule as `failure`.
pub fn shrink(plan: &Plan, failure: Failure) -> Shrunk {
    let mut shrunk = Shrunk { settings: Vec::new(), failure, runs: 0 };
    let mut plan = plan.clone();
    loop {
        let settled = shrunk.settings.len();
        let before = shrunk.failure.at_us;
        for candidate in candidates(&plan, &shrunk.failure) {
            if shrunk.runs == MAX_RUNS {
                return shrunk;
            }
            try_one(&mut plan, candidate, &mut shrunk);
        }
        if shrunk.settings.len() == settled && shrunk.failure.at_us >= before {
            return shrunk;
        }
    }
}

/// Plays `plan` with the setting `candidate`, and keeps the setting if the same rule is still
/// violated.
fn try_one(plan: &mut Plan, candidate: Setting, shrunk: &mut Shrunk) {
    let mut smaller = plan.clone();
    candidate.apply(&mut smaller);
    shrunk.runs += 1;
    let Err(failure) = run(smaller.clone()) else { return };
    if failure.violation.checker == shrunk.failure.violation.checker {
        *plan = smaller;
        shrunk.failure = failure;
        shrunk.settings.retain(|setting| setting.name != candidate.name);
        shrunk.settings.push(candidate);
    }
}

/// The parameter overrides that would simplify `plan`, in the order in which shrinking tries them.
fn candidates(plan: &Plan, failure: &Failure) -> Vec<Setting> {
    let mut candidates = Vec::new();
    let mut add = |name: &'static str, value: u64| candidates.push(Setting { name, value });
    if failure.at_us < plan.faults_us {
        add("faults-ms", failure.at_us / 1_000 + 1);
    }
    let happening = what_happens(&plan.cluster.faults)
        .into_iter()
        .filter(|(_, interval_us)| interval_us.is_some());
    happening.for_each(|(name, _)| add(name, 0));
    let present = amounts(plan).into_iter().filter(|&(_, amount)| amount > 0);
    present.for_each(|(name, _)| add(name, 0));
    if plan.cluster.network.relay_after_us.is_some() {
        add("relay-ms", 0);
    }
    if !plan.cluster.network.in_order {
        add("in-order", 1);
    }
    (1..plan.cluster.members as u64).for_each(|members| add("members", members));
    for clients in [1, plan.clients.count as u64 / 2] {
        if clients < plan.clients.count as u64 {
            add("clients", clients);
        }
    }
    add("faults-ms", plan.faults_us / 2_000);
    candidates
}

/// The mean interval of each kind of fault in a plan, with the name of its setting; `None` means
/// never.
fn what_happens(faults: &FaultPlan) -> [(&'static str, Option<u64>); 18] {
    [
        ("rot-ms", faults.rot_us),
        ("full-disk-ms", faults.full_disk_us),
        ("unknown-peer-ms", faults.unknown_peer_us),
        ("slowdown-ms", faults.slowdown_us),
        ("priority-change-ms", faults.priority_change_us),
        ("replay-ms", faults.replay_us),
        ("disk-loss-ms", faults.disk_loss_us),
        ("member-change-ms", faults.member_change_us),
        ("clock-change-ms", faults.clock_change_us),
        ("disk-error-ms", faults.disk_error_us),
        ("disk-stall-ms", faults.disk_stall_us),
        ("total-outage-ms", faults.total_outage_us),
        ("connection-loss-ms", faults.connection_loss_us),
        ("transfer-ms", faults.transfer_us),
        ("pause-ms", faults.pause_us),
        ("partition-ms", faults.partition_us),
        ("power-loss-ms", faults.power_loss_us),
        ("process-crash-ms", faults.process_crash_us),
    ]
}

/// The name and current value of each setting that shrinking tries to set to zero, apart from the
/// intervals between faults.
fn amounts(plan: &Plan) -> [(&'static str, u64); 22] {
    [
        ("targeted-ppm", u64::from(plan.cluster.faults.targeted_ppm)),
        ("mid-job-ppm", u64::from(plan.cluster.faults.mid_job_ppm)),
        ("recovery-crash-ppm", u64::from(plan.cluster.faults.recovery_crash_ppm)),
        ("loss-ppm", u64::from(plan.cluster.network.loss_ppm)),
        ("duplication-ppm", u64::from(plan.cluster.network.duplication_ppm)),
        ("tail-ppm", u64::from(plan.cluster.network.tail_ppm)),
        ("stall-ppm", u64::from(plan.cluster.disks.stall_ppm)),
        ("misread-ppm", u64::from(plan.cluster.disks.misread_ppm)),
        ("batching-us", plan.cluster.max_batching_us),
        ("apply-us", plan.cluster.mean_apply_us),
        ("clock-drift-ppm", plan.cluster.max_clock_drift_ppm),
        ("read-replica-ppm", u64::from(plan.cluster.faults.read_replica_ppm)),
        ("spares", plan.cluster.spares as u64),
        ("sessions", plan.sessions as u64),
        ("key-clients", plan.retries.key_clients as u64),
        ("old-library", plan.has_old_library.into()),
        ("watchers", plan.watchers as u64),
        ("zookeeper-clients", plan.zookeeper_clients as u64),
        ("lessees", plan.lease_clients as u64),
        ("users", plan.users as u64),
        ("tenant-admin", plan.has_tenant_admin.into()),
        ("quota-bytes", plan.cluster.replica.quota_bytes.unwrap_or(0)),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checkers::Violation;

    #[test]
    fn settings_round_trip_and_apply_to_the_plan() {
        let setting: Setting = "partition-ms=250".parse().unwrap();
        assert_eq!(setting.to_string(), "partition-ms=250");
        let mut plan = Plan::from_seed(1);
        setting.apply(&mut plan);
        assert_eq!(plan.cluster.faults.partition_us, Some(250_000));
        "partition-ms=0".parse::<Setting>().unwrap().apply(&mut plan);
        assert_eq!(plan.cluster.faults.partition_us, None);
        for wrong in ["partition-ms", "partition=1", "members=-1", ""] {
            assert!(wrong.parse::<Setting>().is_err(), "{wrong}");
        }
    }

    /// Shrinking removes all clients and faults from a run that fails regardless of them. The
    /// test's run always fails because it requires the cluster to make progress immediately.
    #[test]
    fn shrinking_removes_irrelevant_faults() {
        let mut plan = Plan::from_seed(1);
        (plan.progress_within_us, plan.faults_us) = (0, 1_000_000);
        let failure = run(plan.clone()).unwrap_err();
        assert_eq!(failure.violation.checker, "progress");
        let shrunk = shrink(&plan, failure);
        let mut smaller = plan;
        shrunk.settings.iter().for_each(|setting| setting.apply(&mut smaller));
        assert_eq!(smaller.clients.count, 0);
        assert!(smaller.cluster.faults.process_crash_us.is_none() && smaller.faults_us < 1_000_000);
        let Violation { checker, .. } = run(smaller).unwrap_err().violation;
        assert_eq!(checker, "progress");
    }
}
