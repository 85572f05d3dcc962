//! The sequence of a run: start the members, run the clients under faults, and check the end state.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tenure_workload::{
    Environment, GENERATION, Intensity, Load, MAX_TIMEOUT, Random, Recorder, Report, Rule,
    Violation, generation_at, groups_of, verdict_of,
};
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::attack::Attack;
use crate::bank::{self, Bank};
use crate::cluster::{Cluster, Program};
use crate::epoch::Epoch;
use crate::plan::{Kind, Plan};
use crate::report::Tally;
use crate::{backup, client};

/// Maximum time that a member may take to serve a read after its first start.
const START_BOUND: Duration = Duration::from_secs(20);
/// The time after which the faults pause for the clients' final checks.
const EPOCH: Duration = Duration::from_mins(2);

/// The length of a run.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Length {
    Minutes(f64),
    Cuts(u64),
}

impl Length {
    fn is_reached(self, began: Instant, attack: &Attack<'_>) -> bool {
        match self {
            Length::Minutes(minutes) => began.elapsed().as_secs_f64() >= minutes * 60.0,
            Length::Cuts(cuts) => attack.cuts() >= cuts,
        }
    }
}

/// A run against one cluster.
pub(crate) struct Run<'a> {
    pub(crate) cluster: &'a mut Cluster,
    pub(crate) recorder: &'a Arc<Recorder>,
    pub(crate) report: &'a Report,
    pub(crate) tally: &'a mut Tally,
    pub(crate) random: Random,
    pub(crate) length: Length,
    pub(crate) directory: &'a Path,
}

impl Run<'_> {
    /// Plays the faults of `kinds`, until the run is over or a violation is found.
    pub(crate) async fn play(mut self, kinds: Vec<Kind>) -> Result<(), Violation> {
        let report = self.report;
        let disks = self.cluster.disks.iter().enumerate();
        let small_disks = disks.filter(|(_, disk)| disk.is_small()).map(|(at, _)| at).collect();
        let plan = Plan::new(self.random.split(), self.cluster.disks.len(), small_disks, kinds);
        let script = async {
            self.start_members().await?;
            match self.cluster.program {
                Program::Server => self.test_server(plan).await?,
                Program::Bank => self.test_bank(plan).await?,
            }
            self.check_logs()
        };
        tokio::select! {
            end = Box::pin(script) => end?,
            () = report.ended() => {}
        }
        report.violation().map_or(Ok(()), Err)
    }

    async fn start_members(&mut self) -> Result<(), Violation> {
        for at in 0..self.cluster.members().len() {
            self.cluster.start(at).map_err(|error| process(error.to_string()))?;
        }
        for at in 0..self.cluster.members().len() {
            self.cluster.serves(at, START_BOUND).await.map_err(process)?;
        }
        Ok(())
    }

    async fn test_server(&mut self, plan: Plan) -> Result<(), Violation> {
        let recorder = self.recorder;
        let (reports, mut violations) = mpsc::unbounded_channel();
        let members = client::members(&self.cluster.client_ports());
        let pace = Duration::from_millis(35);
        let intensity = Intensity { clients: 12, pace, kept_revisions: 500 };
        let load = Load::start(recorder, &members, intensity, &mut self.random, &reports);
        let checker = tokio::spawn(assess_as_it_goes(recorder.clone(), reports));
        let states = tokio::select! {
            states = self.play_epochs(plan) => states?,
            Some(violation) = violations.recv() => return Err(violation),
        };
        checker.abort();
        load.finish().await.map_err(|what| Violation::new("this program", what))?;
        if let Ok(violation) = violations.try_recv() {
            return Err(violation);
        }
        tenure_workload::read_everything(recorder, &members).await?;
        tenure_workload::compare(&members).await?;
        let has_filled_a_disk = self.tally.full_disks_met > 0;
        backup::check(self.cluster, &states, has_filled_a_disk, self.directory, self.report).await;
        let operations = recorder.operations(|_| true);
        let verdict = tokio::task::spawn_blocking(move || verdict_of(&operations)).await;
        verdict.unwrap_or_else(|error| Err(Violation::new("this program", error.to_string())))
    }

    /// Returns the keys at the end of each epoch.
    async fn play_epochs(&mut self, mut plan: Plan) -> Result<Vec<backup::State>, Violation> {
        let ports = self.cluster.ports;
        let mut attack = Attack::new(self.cluster, self.recorder, self.tally, self.random.split());
        let mut states = Vec::new();
        let began = Instant::now();
        while !self.length.is_reached(began, &attack) {
            let number = states.len() as u32;
            let epoch = Epoch::start(number, ports, self.report.clone(), self.random.split()).await;
            let first_group = groups_of(generation_at(self.recorder.now_us())).start;
            let until = Instant::now() + EPOCH;
            while Instant::now() < until && !self.length.is_reached(began, &attack) {
                attack.play_round(&mut plan).await?;
            }
            states.push(epoch.within("all keys are read", epoch.retry(backup::State::read)).await);
            epoch.finish(|| self.recorder.operations(|group| group >= first_group)).await;
        }
        Ok(states)
    }

    async fn test_bank(&mut self, mut plan: Plan) -> Result<(), Violation> {
        let ports = self.cluster.client_ports();
        let founders = bank::member_ids(ports[0]).await;
        let bank = Bank {
            ports: ports.clone(),
            recorder: self.recorder,
            report: self.report.clone(),
            acknowledged: Default::default(),
            is_over: false.into(),
        };
        let clients = (0..bank::ACCOUNTS).map(|it| bank.run_client(it, self.random.split()));
        let clients = join_all(clients);
        let mut attack = Attack::new(self.cluster, self.recorder, self.tally, self.random.split());
        let faults = async {
            let began = Instant::now();
            while !self.length.is_reached(began, &attack) {
                attack.play_round(&mut plan).await?;
            }
            bank.is_over.set(true);
            Ok(())
        };
        tokio::try_join!(faults, async { Ok::<_, Violation>(clients.await) })?;
        for &port in &ports {
            let has_read = bank.check_balances(port, 0).await.is_some();
            self.report.require(has_read, Rule::ServiceResumes, || "a last read fails".to_owned());
        }
        // The example replaces a member that has lost data, which would hide that loss.
        let is_kept = founders.is_some() && bank::member_ids(ports[0]).await == founders;
        self.report.require(is_kept, Rule::MemberKept, || "a member was replaced".to_owned());
        Ok(())
    }

    fn check_logs(&self) -> Result<(), Violation> {
        for member in self.cluster.members() {
            if member.log().is_ok_and(|log| log.contains("panicked at")) {
                let tail = member.log_tail();
                return Err(process(format!("{} has panicked:\n{tail}", member.name)));
            }
        }
        Ok(())
    }
}

fn process(what: String) -> Violation {
    Violation::new("no process ends by itself", what)
}

/// Checks the recorded client operations during the run, so that a violation ends it early. The
/// clients periodically move on to a fresh set of keys, and each set is checked once they have left
/// it.
async fn assess_as_it_goes(recorder: Arc<Recorder>, reports: mpsc::UnboundedSender<Violation>) {
    for generation in 0.. {
        let over_us =
            (GENERATION * (generation + 1) + MAX_TIMEOUT + GENERATION / 2).as_micros() as u64;
        let wait_us = over_us.saturating_sub(recorder.now_us());
        tokio::time::sleep(Duration::from_micros(wait_us)).await;
        assert!(generation_at(recorder.now_us()) > generation, "its time is over");
        let operations = recorder.operations(|group| groups_of(generation).contains(&group));
        let verdict = tokio::task::spawn_blocking(move || verdict_of(&operations)).await;
        if let Ok(Err(violation)) = verdict {
            // The receiver is gone if the run has ended.
            let _ = reports.send(violation);
        }
    }
}
