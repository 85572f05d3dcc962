//! Injects the planned faults into the members, ends the faults, and checks that the cluster
//! recovers in time.

mod power;

use std::collections::{BTreeMap, BTreeSet};
use std::process::ExitStatus;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tenure_launcher::Signal;
use tenure_proxy::Link;
use tenure_workload::{Random, Recorder, Violation};
use tokio::task::AbortHandle;
use tokio::time::Instant;

use crate::client::{self, ASK_TIMEOUT};
use crate::cluster::{Cluster, LOOK, zookeeper_address};
use crate::garbage;
use crate::operator;
use crate::plan::{Action, Fault, Plan, Round};
use crate::report::Tally;

/// Maximum time without a successful write while a majority is connected. An election takes a
/// second or two; the rest is a margin for a busy machine with two cores.
const GAP_BOUND: Duration = Duration::from_secs(6);
/// Maximum time from the end of all faults to the next successful write.
const HEAL_BOUND: Duration = Duration::from_secs(10);
/// Maximum time from the end of all faults until every member serves a linearizable read. A member
/// may first have to receive the whole state, on a busy machine.
const CATCH_UP_BOUND: Duration = Duration::from_secs(30);
/// Minimum and maximum pause between two rounds of faults, in milliseconds.
const CALM_MS: (u64, u64) = (300, 1_500);
/// Maximum time that a member may take to exit after SIGTERM or after its removal.
const STOP_BOUND: Duration = Duration::from_secs(10);
/// The time between two transfers of leadership.
const MOVE_PACE: Duration = Duration::from_millis(400);
/// Size of each of the large values that are written while a disk is full. Together they make the
/// log need another segment.
const WEIGHT_BYTES: usize = 512 << 10;
const WEIGHTS: usize = 100;

const CHECKER_PROGRESS: &str = "the service goes on";
const CHECKER_PROCESS: &str = "no process ends by itself";

/// The fault injector: plays rounds of faults against a cluster, and tracks the active faults.
pub(crate) struct Attack<'a> {
    cluster: &'a mut Cluster,
    recorder: &'a Recorder,
    tally: &'a mut Tally,
    random: Random,
    /// Members that may exit without having been killed, because they were sent SIGTERM or were
    /// removed from the cluster.
    told_to_stop: BTreeSet<usize>,
    /// The background tasks of active faults, such as the one that sends garbage, by the fault's
    /// index in the current round of faults.
    helpers: BTreeMap<usize, AbortHandle>,
}

impl Drop for Attack<'_> {
    fn drop(&mut self) {
        for helper in self.helpers.values() {
            helper.abort();
        }
    }
}

impl<'a> Attack<'a> {
    pub(crate) fn new(
        cluster: &'a mut Cluster,
        recorder: &'a Recorder,
        tally: &'a mut Tally,
        random: Random,
    ) -> Attack<'a> {
        Attack {
            cluster,
            recorder,
            tally,
            random,
            told_to_stop: BTreeSet::new(),
            helpers: BTreeMap::new(),
        }
    }

    /// Plays one round of faults, after a pause.
    pub(crate) async fn play_round(&mut self, plan: &mut Plan) -> Result<(), Violation> {
        let calm = self.random.between(CALM_MS.0, CALM_MS.1);
        self.watch_until(Instant::now() + Duration::from_millis(calm)).await?;
        let leader = self.cluster.leader().await;
        self.round(&plan.next_round(leader)).await
    }

    /// The number of power cuts so far.
    pub(crate) fn cuts(&self) -> u64 {
        self.tally.cuts.values().sum()
    }

    async fn round(&mut self, round: &Round) -> Result<(), Violation> {
        let begin = round.faults.iter().enumerate().map(|(at, fault)| (fault.begins, at, true));
        let end = round.faults.iter().enumerate().map(|(at, fault)| (fault.ends, at, false));
        let mut events: Vec<(Duration, usize, bool)> = begin.chain(end).collect();
        events.sort_unstable_by_key(|&(when, at, is_begin)| (when, !is_begin, at));
        self.recorder.begin_gaps();
        let mut started = Instant::now();
        for (when, at, is_begin) in events {
            self.watch_until(started + when).await?;
            let fault = &round.faults[at];
            self.say(&format!("{} {}", if is_begin { "begins:" } else { "  ends:" }, fault.action));
            if is_begin {
                self.begin(at, fault).await?;
            } else {
                self.end(at, fault).await?;
            }
            // A fault that waits for its moment postpones the rest of the round.
            started = Instant::now() - when;
        }
        self.heal(round).await
    }

    /// Checks that the cluster has recovered after a round of faults, and that it was available
    /// throughout the round if the faults left a majority.
    async fn heal(&mut self, round: &Round) -> Result<(), Violation> {
        let gap = Duration::from_micros(self.recorder.longest_gap_us());
        if round.leaves_a_majority(self.cluster.members().len()) && gap > GAP_BOUND {
            let what = format!(
                "no write was answered for {gap:.1?}, while a majority could work together"
            );
            return Err(Violation::new(CHECKER_PROGRESS, what));
        }
        let healed = Instant::now();
        let healed_us = self.recorder.now_us();
        while !self.recorder.has_written_since(healed_us) {
            if healed.elapsed() > HEAL_BOUND {
                let what = format!(
                    "nothing is wrong any more, and no write is answered for {HEAL_BOUND:?}"
                );
                return Err(Violation::new(CHECKER_PROGRESS, what));
            }
            self.watch_until(Instant::now() + LOOK).await?;
        }
        let writes_after = healed.elapsed();
        for at in 0..self.cluster.members().len() {
            let within = CATCH_UP_BOUND.saturating_sub(healed.elapsed());
            let serves = self.cluster.serves(at, within).await;
            serves.map_err(|what| Violation::new(CHECKER_PROGRESS, what))?;
        }
        self.say(&format!(
            "  healed: writes after {writes_after:.1?}, all read after {:.1?}",
            healed.elapsed()
        ));
        let gap = Duration::from_micros(self.recorder.longest_gap_us());
        for fault in &round.faults {
            self.tally.on_fault(fault.kind, gap);
        }
        Ok(())
    }

    /// Sleeps until `until`, and meanwhile checks that no member exits unexpectedly.
    async fn watch_until(&mut self, until: Instant) -> Result<(), Violation> {
        loop {
            for at in 0..self.cluster.members().len() {
                if let Some(status) = self.cluster.member(at).take_exit() {
                    self.on_end(at, status)?;
                }
            }
            let now = Instant::now();
            if now >= until {
                return Ok(());
            }
            tokio::time::sleep_until(until.min(now + LOOK)).await;
        }
    }

    /// Handles the exit of a member that was not killed. The exit is a violation unless it was
    /// expected and its status is success.
    fn on_end(&mut self, at: usize, status: ExitStatus) -> Result<(), Violation> {
        let name = &self.cluster.members()[at].name;
        let tail = self.cluster.members()[at].log_tail();
        if self.told_to_stop.contains(&at) && status.success() {
            return Ok(());
        }
        Err(Violation::new(CHECKER_PROCESS, format!("{name} ended, {status}:\n{tail}")))
    }

    async fn begin(&mut self, at: usize, fault: &Fault) -> Result<(), Violation> {
        match &fault.action {
            Action::Kill(members) => {
                for &member in members {
                    self.cluster.member(member).kill();
                }
            }
            Action::CutPower(members, moment) => self.cut_power(members, *moment).await?,
            Action::Stop(member) => {
                self.told_to_stop.insert(*member);
                self.cluster.member(*member).signal(Signal::TERM);
            }
            Action::Pause(members) => {
                for &member in members {
                    self.cluster.member(member).signal(Signal::STOP);
                }
            }
            Action::Links { links, link } => self.set(links, *link),
            Action::FillDisk { member, start_without_space } => {
                self.cluster.disks[*member].fill().map_err(|error| broken(&error))?;
                self.tally.full_disks_met += 1;
                if *start_without_space {
                    self.cluster.member(*member).kill();
                    self.cluster.start(*member).map_err(|error| broken(&error))?;
                }
                self.help(at, weigh_down(self.cluster.client_ports()));
            }
            Action::Garbage => {
                let all = self.cluster.ports;
                let of_member =
                    |at| [all.client(at), all.peer(at), all.extra(at), zookeeper_address(all, at)];
                let ports = (0..all.members).flat_map(of_member).map(|it| it.port()).collect();
                let random = self.random.split();
                self.help(at, garbage::send_for_ever(ports, random));
            }
            Action::MoveLeader => {
                let ports = self.cluster.client_ports();
                let random = self.random.split();
                self.help(at, move_leader(ports, random, self.tally.leaders_moved.clone()));
            }
            Action::Replace(member) => self.remove(*member).await?,
        }
        Ok(())
    }

    async fn end(&mut self, at: usize, fault: &Fault) -> Result<(), Violation> {
        if let Some(helper) = self.helpers.remove(&at) {
            helper.abort();
        }
        match &fault.action {
            Action::Kill(members) | Action::CutPower(members, _) => {
                for &member in members {
                    self.cluster.start(member).map_err(|error| broken(&error))?;
                }
            }
            Action::Stop(member) => self.restart_stopped(*member).await?,
            Action::Pause(members) => {
                for &member in members {
                    self.cluster.member(member).signal(Signal::CONT);
                }
            }
            Action::Links { links, .. } => self.set(links, Link::OPEN),
            Action::FillDisk { member, .. } => self.make_space(*member).await?,
            Action::Garbage | Action::MoveLeader => {}
            Action::Replace(member) => self.add(*member).await?,
        }
        Ok(())
    }

    async fn restart_stopped(&mut self, at: usize) -> Result<(), Violation> {
        self.wait_until_stopped(at).await?;
        self.cluster.start(at).map_err(|error| broken(&error))
    }

    async fn wait_until_stopped(&mut self, at: usize) -> Result<(), Violation> {
        if let Some(status) = self.cluster.member(at).wait_for_exit(STOP_BOUND).await {
            self.on_end(at, status)?;
        }
        self.told_to_stop.remove(&at);
        let member = &self.cluster.members()[at];
        if member.is_running() {
            let what = format!("{} was told to stop, and runs {STOP_BOUND:?} later", member.name);
            return Err(Violation::new(CHECKER_PROCESS, what));
        }
        Ok(())
    }

    /// Removes a member from the cluster, waits until it notices the removal and exits, and deletes
    /// its data.
    async fn remove(&mut self, at: usize) -> Result<(), Violation> {
        let ports = self.cluster.client_ports();
        let id = operator::id_of(ports[at]).await;
        let id = id.map_err(|why| {
            Violation::new(CHECKER_PROGRESS, format!("no status of n{}: {why}", at + 1))
        })?;
        self.told_to_stop.insert(at);
        let removed = operator::remove(&ports, id).await;
        removed.map_err(|why| {
            Violation::new(CHECKER_PROGRESS, format!("n{} cannot be removed: {why}", at + 1))
        })?;
        self.wait_until_stopped(at).await?;
        self.cluster.disks[at].wipe().map_err(|error| broken(&error))
    }

    async fn add(&mut self, at: usize) -> Result<(), Violation> {
        let added =
            operator::add(&self.cluster.client_ports(), &self.cluster.members()[at].peer_url())
                .await;
        added.map_err(|why| {
            Violation::new(CHECKER_PROGRESS, format!("n{} cannot be added: {why}", at + 1))
        })?;
        self.cluster.joined.insert(at);
        self.cluster.start(at).map_err(|error| broken(&error))
    }

    async fn make_space(&mut self, at: usize) -> Result<(), Violation> {
        self.cluster.disks[at].free().map_err(|error| broken(&error))?;
        // A member that has just hit the full disk might be about to exit.
        match self.cluster.member(at).wait_for_exit(ASK_TIMEOUT).await {
            Some(status) => self.on_end(at, status),
            None => Ok(()),
        }
    }

    fn set(&self, links: &[(usize, usize)], new: Link) {
        for &(from, to) in links {
            self.cluster.network.update(from, to, |link| *link = new);
        }
    }

    fn help(&mut self, at: usize, work: impl Future<Output = ()> + Send + 'static) {
        self.helpers.insert(at, tokio::spawn(work).abort_handle());
    }

    fn say(&self, what: &str) {
        println!("{:8.1} s  {what}", self.recorder.now_us() as f64 / 1e6);
    }
}

/// Reports an error of this program or of the machine, rather than of Tenure, as a violation.
pub(crate) fn broken(error: &dyn std::error::Error) -> Violation {
    Violation::new("this machine", error.to_string())
}

/// Repeatedly transfers leadership to a random other member, and counts the successful transfers in
/// `moved`.
async fn move_leader(ports: Vec<u16>, mut random: Random, moved: Arc<AtomicU64>) {
    loop {
        let mut ids = Vec::new();
        let mut leader = None;
        for &port in &ports {
            let Some(client) = client::connect(port, ASK_TIMEOUT).await else { continue };
            let Ok(status) = client.status().await else { continue };
            let id = status.header.map_or(0, |header| header.member_id);
            if id == status.leader { leader = Some(client) } else { ids.push(id) }
        }
        if let Some(leader) = leader
            && !ids.is_empty()
            && leader.move_leader(random.pick(&ids)).await.is_ok()
        {
            moved.fetch_add(1, Ordering::Relaxed);
        }
        tokio::time::sleep(MOVE_PACE).await;
    }
}

/// Makes the log grow, by sending large writes to the members in turn.
async fn weigh_down(ports: Vec<u16>) {
    for number in 0..WEIGHTS {
        if let Some(client) = client::connect(ports[number % ports.len()], 5 * ASK_TIMEOUT).await {
            // A failed write does not matter, because more writes follow.
            let _ = client.put_padding(WEIGHT_BYTES).await;
        }
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn fault_kind_names_are_unique() {
        let names: std::collections::BTreeSet<_> =
            crate::plan::Kind::ALL.iter().map(|kind| kind.name()).collect();
        assert_eq!(names.len(), crate::plan::Kind::ALL.len());
    }
}
