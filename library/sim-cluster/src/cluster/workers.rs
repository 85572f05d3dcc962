//! The workers of a member: each does one job at a time, which takes simulated time.

use bytes::Bytes;
use tenure_random::{CERTAIN_PPM, Random};
use tenure_replica::{CheckpointDone, LogDone, LogJob, RecoveryError, StartedJob};
use tenure_wal::WalError;

use super::event::{Event, Input};
use super::member::ArmedCrash;
use super::{Cluster, Workload};
use crate::hosted::{CheckpointTask, Hosted};
use crate::observation::{MemberError, Observation};
use crate::plan::DiskPlan;

/// The maximum duration of an fsync, as a multiple of the mean.
const MAX_SYNC_FACTOR: u64 = 3;
/// The maximum duration of a long-running apply job, as a multiple of the mean.
const MAX_APPLY_FACTOR: u64 = 3;
/// The maximum duration of a job that does not wait for an fsync, in microseconds.
const MAX_CPU_US: u64 = 50;
/// The number of bytes of the log's next segment file that are prepared in advance in one step.
const PREPARE_BYTES: u64 = 16 << 10;

impl<W: Workload> Cluster<W> {
    // ---- The log's worker -----------------------------------------------------------------------

    pub(super) fn start_log_job(&mut self, member: usize) {
        let it = &mut self.members[member];
        let Some(process) =
            it.process.as_mut().filter(|process| process.workers.log_running.is_none())
        else {
            return;
        };
        let workers = &mut process.workers;
        let Some(job) = workers.log.pick(&mut workers.log_jobs) else { return };
        let is_overtaking = workers.log.is_waiting();
        let takes_us = match &job {
            LogJob::Write { .. } | LogJob::StoreCommitIndex(_) | LogJob::Reset { .. } => {
                sync_us(&self.plan.disks, &mut self.random) + it.faults.extra_sync_us
            }
            LogJob::Read { .. } | LogJob::Compact { .. } | LogJob::GiveUpSpares => {
                self.random.below(MAX_CPU_US)
            }
        };
        let takes_us = takes_us.max(it.faults.log_stalled_until_us.saturating_sub(self.now_us));
        emit!(self, Observation::LogJobBegun { member: it.id, job: &job, takes_us });
        let begun = workers.log.begin(job);
        if !is_overtaking && workers.log.is_waiting() {
            emit!(self, Observation::LogJobWaits { member: it.id });
        }
        self.run_log_job(member, begun, takes_us);
    }

    /// Acts on the result of beginning a log job: schedules the job's completion, waits for disk
    /// space, or stops the member on an error.
    fn run_log_job(
        &mut self,
        member: usize,
        begun: Result<Option<StartedJob>, WalError>,
        takes_us: u64,
    ) {
        let it = &mut self.members[member];
        let Some(process) = &mut it.process else { return };
        match begun {
            Ok(Some(begun)) => {
                process.workers.log_running = Some(begun);
                let generation = it.generation;
                if let Some(ArmedCrash::BeforeSync(crash)) = it.faults.armed_crash {
                    let in_us = self.random.below(takes_us);
                    self.add_in(in_us, Event::Crash { member, generation, crash });
                }
                self.add_in(takes_us, Event::To { member, generation, input: Input::LogDone });
            }
            Ok(None) => self.look_at_log_space(member),
            Err(error) => self.on_log_failed(member, error),
        }
    }

    fn on_log_failed(&mut self, member: usize, error: WalError) {
        self.on_disk_failed(member, &MemberError::Data(RecoveryError::Log(error)));
    }

    /// Notifies the replica when the log runs out of space or has space again, and schedules a
    /// retry while it has none.
    fn look_at_log_space(&mut self, member: usize) {
        let it = &mut self.members[member];
        let Some(process) = &mut it.process else { return };
        let is_lacking = process.workers.log.lacks_space();
        let space = &mut process.workers.log_space;
        let sets_retry = is_lacking && !space.is_retry_set;
        space.is_retry_set |= sets_retry;
        let is_news = std::mem::replace(&mut space.is_reported, is_lacking) != is_lacking;
        if is_news {
            let now = it.clock.time_at(self.now_us);
            process.replica.on_log_done(now, LogDone::Space { is_lacking });
        }
        if sets_retry {
            let retry = Event::To { member, generation: it.generation, input: Input::LogRetry };
            let retry_us = self.plan.replica.space_retry_us;
            self.add_in(retry_us, retry);
        }
        if is_news {
            self.wake(member);
        }
    }

    pub(super) fn on_log_retry(&mut self, member: usize) {
        let Some(process) = &mut self.members[member].process else { return };
        let workers = &mut process.workers;
        workers.log_space.is_retry_set = false;
        workers.log.try_again();
        if workers.log_running.is_some() {
            self.look_at_log_space(member);
        } else if workers.log.is_waiting() {
            self.retry_log_job(member);
        } else {
            self.prepare_log(member);
        }
    }

    /// Retries the log job that waits for disk space.
    fn retry_log_job(&mut self, member: usize) {
        let begun = self.process(member).workers.log.retry();
        let takes_us = sync_us(&self.plan.disks, &mut self.random);
        self.run_log_job(member, begun, takes_us);
    }

    fn prepare_log(&mut self, member: usize) {
        let Some(process) = &mut self.members[member].process else { return };
        match process.workers.log.prepare(PREPARE_BYTES) {
            Ok(_) => self.look_at_log_space(member),
            Err(error) => self.on_log_failed(member, error),
        }
    }

    pub(super) fn on_log_done(&mut self, member: usize) {
        let it = &mut self.members[member];
        let Some(process) = &mut it.process else { return };
        let workers = &mut process.workers;
        let begun = workers.log_running.take().expect("a job was running");
        let done = match workers.log.finish(begun) {
            Ok(done) => done,
            Err(error) => return self.on_log_failed(member, error),
        };
        emit!(self, Observation::LogJobDone { member: it.id });
        process.replica.on_log_done(it.clock.time_at(self.now_us), done);
        if workers.log.is_waiting() {
            // The job that has just overtaken the waiting job may have freed space for it.
            self.retry_log_job(member);
        } else if workers.log_jobs.is_empty() {
            self.prepare_log(member);
        }
        self.wake(member);
    }

    // ---- The worker that executes entries -------------------------------------------------------

    /// Schedules the completion of the member's apply job after a random duration. The member
    /// continues to handle input meanwhile.
    pub(super) fn begin_to_apply(&mut self, member: usize) {
        let mean_us = self.plan.mean_apply_us;
        // Most jobs are short: if all were long, the cluster would merely be slow.
        let is_long = self.random.chance(CERTAIN_PPM / 16);
        let takes_us = if is_long {
            self.random.exponential(mean_us).min(MAX_APPLY_FACTOR * mean_us)
        } else {
            MAX_CPU_US
        };
        let it = &self.members[member];
        emit!(self, Observation::ApplyBegun { member: it.id, takes_us });
        let generation = it.generation;
        self.add_in(takes_us, Event::To { member, generation, input: Input::ApplyDone });
    }

    // ---- The checkpoints' worker ----------------------------------------------------------------

    pub(super) fn start_checkpoint_job(&mut self, member: usize) {
        let Some(takes_us) = self.checkpoint_job_us(member) else { return };
        let it = &mut self.members[member];
        let takes_us =
            takes_us.max(it.faults.checkpoints_stalled_until_us.saturating_sub(self.now_us));
        let generation = it.generation;
        let Some(process) = &mut it.process else { return };
        let view = process.view(it.clock.time_at(self.now_us));
        let job = view.replica.next_checkpoint_task().expect("a job is queued");
        emit!(self, Observation::CheckpointJobBegun { member: view, job, takes_us });
        let is_misread = match process
            .replica
            .begin_checkpoint_job(&mut process.workers.checkpoints)
        {
            Ok(CheckpointDone::Loaded { chunk, .. })
                if self.random.chance(self.plan.disks.misread_ppm) =>
            {
                chunk.data = misread(&chunk.data, &mut self.random);
                true
            }
            Ok(_) => false,
            Err(error) => {
                return self
                    .on_disk_failed(member, &MemberError::Data(RecoveryError::Checkpoint(error)));
            }
        };
        let replica = &process.replica;
        let done = replica.checkpoint_done().expect("the job has begun");
        emit!(self, Observation::CheckpointJobDone { member: it.id, done, replica, is_misread });
        match done {
            CheckpointDone::Taken { written_bytes, .. } => self.checkpoint_bytes += written_bytes,
            CheckpointDone::Stored { .. } => self.chunks_stored += 1,
            _ => {}
        }
        let bytes_us = self.plan.disks.checkpoint_us(handled_bytes::<W>(done, replica));
        self.add_in(
            takes_us + bytes_us,
            Event::To { member, generation, input: Input::CheckpointDone },
        );
    }

    /// Draws the part of a checkpoint job's duration that does not depend on its size, in
    /// microseconds; it may include stalled fsyncs. If the job stores or installs a snapshot, this
    /// may also schedule a fault for the member or the leader. Returns `None` if no job can begin.
    fn checkpoint_job_us(&mut self, member: usize) -> Option<u64> {
        let job = self.members[member].process.as_ref()?.replica.next_checkpoint_task()?;
        let (is_target, syncs) = match job {
            CheckpointTask::Take(_) | CheckpointTask::Copy => (false, 3),
            CheckpointTask::Install(_) => (true, 3),
            CheckpointTask::Store if self.nemesis.random.chance(CERTAIN_PPM / 16) => (true, 1),
            CheckpointTask::Store | CheckpointTask::Other => (false, 0),
        };
        if is_target {
            // The fault hits the sender or the receiver of the snapshot.
            let hit = match self.leader() {
                Some(leader) if self.nemesis.random.chance(CERTAIN_PPM / 2) => leader,
                Some(_) | None => member,
            };
            self.schedule_targeted_fault(hit);
        }
        if syncs == 0 {
            return Some(self.random.below(MAX_CPU_US));
        }
        Some(syncs * sync_us(&self.plan.disks, &mut self.random))
    }
}

/// Draws the duration of an fsync, in microseconds. Some syncs stall, but the duration is capped so
/// that a healed member makes progress in time.
fn sync_us(disks: &DiskPlan, random: &mut Random) -> u64 {
    let mean_us =
        if random.chance(disks.stall_ppm) { disks.mean_stall_us } else { disks.mean_sync_us };
    random.exponential(mean_us).min(MAX_SYNC_FACTOR * mean_us)
}

/// The number of checkpoint bytes that a job has encoded and written, read, or decoded.
fn handled_bytes<W: Workload>(done: &CheckpointDone, replica: &Hosted) -> u64 {
    match done {
        CheckpointDone::Taken { written_bytes, .. } => *written_bytes,
        CheckpointDone::Loaded { chunk, .. } => chunk.data.len() as u64,
        CheckpointDone::Installed { .. } => W::installed_bytes(replica),
        // Storing a chunk costs only its sync, and the other jobs are not charged by size.
        CheckpointDone::Stored { .. }
        | CheckpointDone::NotTaken { .. }
        | CheckpointDone::NotKept { .. }
        | CheckpointDone::Damaged { .. }
        | CheckpointDone::Unavailable { .. }
        | CheckpointDone::CannotFollow { .. }
        | CheckpointDone::Copy(_)
        | CheckpointDone::Scrubbed { .. }
        | CheckpointDone::RepairServed { .. }
        | CheckpointDone::Reserved { .. } => 0,
    }
}

/// Returns a copy of `data` with one random bit flipped.
fn misread(data: &Bytes, random: &mut Random) -> Bytes {
    let mut data = data.to_vec();
    if !data.is_empty() {
        let bit = random.below(8 * data.len() as u64);
        data[(bit / 8) as usize] ^= 1 << (bit % 8);
    }
    data.into()
}
