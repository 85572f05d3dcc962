//! Executes the members' jobs on the simulated network and workers. After each job, the member's
//! state is compared with the reference of its release.

use tenure_raft::{Event as RaftEvent, Index, NodeId, Time};
use tenure_replica::identity::{Hello, Verdict};
use tenure_replica::{Job, LogJob, MemberRecord, PeerMessage, Reply};

use super::{Cluster, Event, stopped};
use crate::checker::Checker;
use crate::member::{Either, Pending, Process, either};
use crate::reference::{Reference, Testable};
use crate::report::Violation;

/// The kind of a member's simulated worker.
#[derive(Clone, Copy)]
pub(super) enum Work {
    Log,
    Checkpoint,
    Apply,
}

/// The action that the simulated cluster must take for a replica's `Job`, such as sending a
/// message. Unlike `Job`, this type is not generic over the state machine, so it serves both
/// releases of an upgrade test.
enum Task {
    Nothing,
    Send(NodeId, PeerMessage),
    Begin(Work),
    Reply(Option<Pending>, Reply<()>, Index),
    Save(Box<MemberRecord>),
    CountSnapshot,
}

impl<Old: Testable, New: Testable> Cluster<'_, Old, New> {
    /// Executes all pending jobs of the member `id`.
    pub(super) fn drain(&mut self, id: NodeId) -> Result<(), Violation> {
        while let Some(host) = self.hosts.get_mut(&id)
            && let Some(process) = &mut host.process
        {
            let checker = &mut self.checker;
            let crashes = host.crashes;
            let task = match &mut *process {
                Either::Old(it) => poll(it, checker, |checker| {
                    checker.old.as_ref().expect("there is an old release")
                }),
                Either::New(it) => poll(it, checker, |checker| &checker.new),
            };
            let Some(task) = task? else { break };
            match task {
                Task::Nothing => {}
                Task::Send(to, message) => self.send(id, to, &message),
                Task::Begin(work @ Work::Checkpoint) => {
                    self.schedule(5_000, Event::Worker(id, crashes, work));
                }
                Task::Begin(work) => self.schedule(2_000, Event::Worker(id, crashes, work)),
                Task::Reply(pending, reply, index) => self.on_reply(id, pending, reply, index)?,
                Task::Save(record) => {
                    record.update(&host.disks[0]).map_err(stopped(id))?;
                    either!(process, it => it.started.replica.on_record_saved());
                }
                Task::CountSnapshot => self.report.snapshots_installed += 1,
            }
        }
        Ok(())
    }

    /// Completes the job that one of a member's workers is running, and then executes the resulting
    /// jobs.
    pub(super) fn on_work(&mut self, id: NodeId, work: Work) -> Result<(), Violation> {
        let now = self.now;
        either!(self.process(id).expect("it has not crashed"), it => finish(it, work, now))
            .map_err(stopped(id))?;
        self.drain(id)
    }

    /// Runs the handshake, unless `from` is already connected to the current process of `to`.
    /// Returns `None` if the handshake fails, or `to` is down.
    fn connect(&mut self, from: NodeId, to: NodeId) -> Option<()> {
        let crashes = self.hosts.get(&to)?.crashes;
        if either!(self.process(from)?, it => it.connections.get(&to)) == Some(&crashes) {
            return Some(());
        }
        // Hide removals, so that a removed member keeps running, as a real server does until it
        // learns of its removal.
        let mut hello = |from, to| {
            Some(Hello {
                is_removed: false,
                ..either!(self.process(from)?, it => it.started.replica.hello(to))
            })
        };
        let own = hello(from, to)?;
        let peers = hello(to, from)?;
        let mut judge =
            |id, hello| Some(either!(self.process(id)?, it => it.started.replica.on_hello(hello)));
        let verdicts = [judge(to, &own)?, judge(from, &peers)?];
        if verdicts != [Verdict::Accept, Verdict::Accept] {
            return None;
        }
        either!(self.process(from)?, it => {
            it.started.replica.on_connected(&peers);
            it.connections.insert(to, crashes);
        });
        Some(())
    }

    fn send(&mut self, from: NodeId, to: NodeId, message: &PeerMessage) {
        let loss_ppm = if self.is_faulty() { self.loss_ppm } else { 0 };
        if self.isolated.contains(&from) == self.isolated.contains(&to)
            && !self.random.chance(loss_ppm)
            && self.connect(from, to).is_some()
        {
            for _ in 0..=u8::from(self.random.chance(loss_ppm)) {
                self.schedule(1_000, Event::Message { from, to, message: message.clone() });
            }
        }
    }
}

/// Takes the next job of a simulated member's process, and compares the process's state with that
/// of the fault-free instance that `reference` selects. Returns `None` if there is nothing to do.
fn poll<'a, M: Testable, Old: Testable, New: Testable>(
    process: &mut Process<M>,
    checker: &mut Checker<'a, Old, New>,
    reference: for<'b> fn(&'b Checker<'a, Old, New>) -> &'b Reference<'a, M>,
) -> Result<Option<Task>, Violation> {
    let job = process.started.replica.poll_job();
    if let Some(Job::Log(LogJob::Write { entries, .. })) = &job {
        checker.on_written(entries);
    }
    let replica = &process.started.replica;
    let id = replica.node().id();
    let applied = replica.node().log().last_applied();
    checker.follow(replica.node().log())?;
    if let Some(machine) = replica.machine()
        && process.compared != Some(applied)
    {
        reference(checker).check_state(id, applied, machine)?;
        process.compared = Some(applied);
    }
    replica.halt().map_or(Ok(()), Err).map_err(stopped(id))?;
    let Some(job) = job else {
        // A write reaches the page cache now, and is synced later, so that a crash can occur in
        // between.
        let Some(job) =
            process.log_running.is_none().then(|| process.log_jobs.pop_front()).flatten()
        else {
            return Ok(None);
        };
        process.log_running = process.started.log.begin(job).map_err(stopped(id))?;
        return Ok(Some(Task::Begin(Work::Log)));
    };
    Ok(Some(match job {
        Job::Send { to, message } => Task::Send(to, message),
        Job::Log(job) => {
            process.log_jobs.push_back(job);
            Task::Nothing
        }
        Job::Checkpoint(job) => {
            process.checkpoint_jobs.push_back(job);
            Task::Begin(Work::Checkpoint)
        }
        Job::Apply(job) => {
            process.apply_job = Some(job);
            Task::Begin(Work::Apply)
        }
        Job::Reply { request, reply, index } => {
            let pending = process.requests.remove(&request);
            // In an upgrade, the outputs of session commands are not compared: a retry may return
            // the output that the other release stored, with defaults for the fields that it lacks.
            let is_comparable =
                checker.old.is_none() || pending.as_ref().is_some_and(|it| !it.has_session);
            let reply = match reply {
                Reply::Write(Ok(output)) if is_comparable => {
                    Reply::Write(Ok(reference(checker).check_output(id, index, output)?))
                }
                Reply::Write(result) => Reply::Write(result.map(drop)),
                Reply::Read(result) => Reply::Read(result),
                Reply::Change(result) => Reply::Change(result),
            };
            Task::Reply(pending, reply, index)
        }
        Job::SaveRecord(record) => Task::Save(record),
        Job::Event(RaftEvent::SnapshotInstalled { .. }) => Task::CountSnapshot,
        Job::Event(_) | Job::Discard(_) | Job::Notice(_) => Task::Nothing,
    }))
}

fn finish<M: Testable>(
    process: &mut Process<M>,
    work: Work,
    now: Time,
) -> Result<(), Box<dyn std::error::Error>> {
    let Process { started, log_running, checkpoint_jobs, apply_job, .. } = process;
    match work {
        Work::Log => {
            let done = started.log.finish(log_running.take().expect("the disk has space"))?;
            started.replica.on_log_done(now, done);
        }
        Work::Checkpoint => {
            let outcome = started
                .checkpoints
                .run(checkpoint_jobs.pop_front().expect("each has its event"))?;
            started.replica.on_checkpoint_done(now, outcome);
        }
        Work::Apply => {
            started.replica.on_apply_done(now, apply_job.take().expect("it has its event").run());
        }
    }
    Ok(())
}
