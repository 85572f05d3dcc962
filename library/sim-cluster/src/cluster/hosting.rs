//! Runs a member: passes events to its process, and does the resulting jobs.

use tenure_disk::lacks_space;
use tenure_raft::{EntryId, Event as RaftEvent, Index, RoleKind, Time};
use tenure_replica::{IdentityError, Reply, RequestId};

use super::event::{Event, Input};
use super::member::machine_of;
use super::process::Process;
use super::{Cluster, Workload};
use crate::hosted::{AnyReply, Task};
use crate::observation::Observation;

impl<W: Workload> Cluster<W> {
    // ---- What happens to a member ---------------------------------------------------------------

    pub(super) fn on_input(&mut self, member: usize, generation: u64, input: Input) {
        let it = &mut self.members[member];
        if it.generation != generation {
            return;
        }
        let Some(process) = &mut it.process else { return };
        let now = it.clock.time_at(self.now_us);
        match input {
            // A timer that was set for another time has been replaced.
            Input::Timer if process.timer_at_us != Some(self.now_us) => return,
            Input::Timer => {
                process.timer_at_us = None;
                if Self::next_deadline(process) > now {
                    return self.set_timer(member);
                }
                let suspicions = process.replica.suspicions();
                process.replica.on_time(now);
                if process.replica.suspicions() > suspicions {
                    process.heard_leader = None;
                }
            }
            Input::Batch => {
                process.is_batching = false;
                return self.drain(member);
            }
            Input::LogDone => return self.on_log_done(member),
            Input::LogRetry => return self.on_log_retry(member),
            Input::CheckpointDone => process.replica.finish_checkpoint_job(now),
            Input::ApplyDone => process.replica.finish_apply_job(now),
            Input::WakeUp { due_us } => process.replica.on_scheduling_delay(self.now_us - due_us),
            Input::Receiving(peer) => process.replica.on_receiving(now, peer),
            Input::Unreachable(peer) => {
                process.replica.on_unreachable(now, peer);
                process.heard_leader.take_if(|(leader, _)| *leader == peer);
                let id = it.id;
                self.give_back(member, machine_of(peer));
                emit!(self, Observation::Disconnected { member: id, peer });
            }
        }
        self.wake(member);
    }

    /// Dispatches a member's jobs (messages, disk writes, responses) after it has received input:
    /// at once or, with batching, after a random delay in which more input may arrive.
    pub fn wake(&mut self, member: usize) {
        if self.plan.max_batching_us == 0 {
            return self.drain(member);
        }
        let it = &mut self.members[member];
        let Some(process) = &mut it.process else { return };
        if !process.is_batching {
            process.is_batching = true;
            let generation = it.generation;
            let in_us = self.random.below(self.plan.max_batching_us + 1);
            self.add_in(in_us, Event::To { member, generation, input: Input::Batch });
        }
    }

    /// Schedules an event that dispatches the pending jobs of `member`, such as messages and disk
    /// writes. Unlike [`wake`](Self::wake), this may be called during such a dispatch.
    pub fn wake_later(&mut self, member: usize) {
        self.add_in(
            0,
            Event::To { member, generation: self.members[member].generation, input: Input::Batch },
        );
    }

    // ---- What a member does ---------------------------------------------------------------------

    /// Dispatches all jobs that the member's replica emits, then starts its idle workers and sets
    /// its timer.
    pub(super) fn drain(&mut self, member: usize) {
        W::before_jobs(self, member);
        // A member that has broken a rule may emit jobs without end.
        while !self.workload.has_failed() {
            match self.members[member]
                .process
                .as_mut()
                .and_then(|process| process.replica.poll_task())
            {
                Some(task) => self.on_task(member, task),
                None if W::on_idle(self, member) => {}
                None => break,
            }
        }
        self.show_settled(member);
        W::after_jobs(self, member);
        self.start_log_job(member);
        self.start_checkpoint_job(member);
        self.set_timer(member);
    }

    fn on_task(&mut self, member: usize, task: Task) {
        match task {
            Task::Send(to, message) => W::route(self, member, to, message),
            Task::Log(job) => self.process(member).workers.log_jobs.push_back(job),
            Task::Apply => self.begin_to_apply(member),
            Task::Notice(notice) => W::on_notice(&mut self.process(member).front_end, notice),
            // As in the server, a lack of space for the record does not block peer connections.
            Task::SaveRecord(record) => match record.update(&self.members[member].disks.identity) {
                Err(error) if !is_out_of_space(&error) => {
                    self.on_disk_failed(member, &error.into());
                }
                _ => self.process(member).replica.on_record_saved(),
            },
            Task::Reply(request, reply, index) => self.on_reply(member, request, reply, index),
            Task::MeasureSchedulingDelay(sleep_us) => {
                let generation = self.members[member].generation;
                let input = Input::WakeUp { due_us: self.now_us + sleep_us };
                self.add_in(sleep_us, Event::To { member, generation, input });
            }
            Task::AutomaticTransfer(transfer) => {
                let Some(member) = self.members[member].view(self.now_us) else { return };
                emit!(self, Observation::AutomaticTransfer { member, transfer });
            }
            Task::Event(event) => {
                self.process(member).note(&event);
                self.on_raft_event(member, &event);
            }
        }
    }

    /// Routes a response to the simulated operator who waits for it, or else to the workload.
    fn on_reply(&mut self, member: usize, request: RequestId, reply: AnyReply, index: Index) {
        if let Reply::Change(outcome) = &reply
            && let Some(change) = self.process(member).changes.remove(&request)
        {
            self.on_change_completed(member, request, &change, outcome);
        } else {
            W::on_reply(self, member, request, reply, index);
        }
    }

    /// The process of `member`. Panics if the member is down.
    pub fn process(&mut self, member: usize) -> &mut Process<W::FrontEnd> {
        self.members[member].process.as_mut().expect("the member is running")
    }

    fn on_raft_event(&mut self, member: usize, event: &RaftEvent) {
        let Some(view) = self.members[member].view(self.now_us) else { return };
        emit!(self, Observation::Raft { member: view, event });
        let is_leader = view.node().role() == RoleKind::Leader;
        match event {
            RaftEvent::CommitAdvanced { commit } => self.show_committed(member, *commit),
            // Unfinished work is where situations like the paper's figure 8 arise.
            RaftEvent::BecameLeader { .. } => {
                self.schedule_targeted_fault(member);
                self.replay(member);
            }
            // Replies to the candidate's old requests then arrive while it counts the replies to
            // its new ones.
            RaftEvent::BecameCandidate { .. } => self.replay(member),
            RaftEvent::ConfigurationChanged { .. } if is_leader => {
                self.schedule_targeted_fault(member);
            }
            _ => {}
        }
    }

    /// Passes each newly committed entry up to `commit` to the workload, and adds it to the
    /// simulator's copy of the committed log.
    fn show_committed(&mut self, member: usize, commit: EntryId) {
        let first = self.history.committed.last_index().next();
        for index in (first.0..=commit.index.0).map(Index) {
            if self.workload.has_failed() {
                return;
            }
            let Some(process) = &self.members[member].process else { return };
            let term = process.replica.node().log().term_at(index).unwrap_or_default();
            let Some(entry) = self.history.entry(EntryId { index, term }) else { return };
            W::on_committed(self, &entry);
            if !self.workload.has_failed() {
                self.history.commit(entry);
            }
        }
    }

    fn show_settled(&mut self, member: usize) {
        let it = &self.members[member];
        let Some(view) = it.view(self.now_us) else { return };
        let Some(process) = &it.process else { return };
        let settled = Observation::Settled {
            member: view,
            log_jobs: &process.workers.log_jobs,
            is_busy: process.is_busy(),
        };
        emit!(self, settled);
    }

    fn next_deadline(process: &Process<W::FrontEnd>) -> Time {
        process.replica.next_deadline().min(W::next_deadline(&process.front_end))
    }

    /// Schedules a wake-up of the member at its next deadline.
    pub(super) fn set_timer(&mut self, member: usize) {
        let it = &mut self.members[member];
        let Some(process) = &mut it.process else { return };
        let Some(at_us) = it.clock.when(Self::next_deadline(process)) else { return };
        let at_us = at_us.max(self.now_us);
        if process.timer_at_us.is_none_or(|set_us| at_us < set_us) {
            process.timer_at_us = Some(at_us);
            self.queue
                .add(at_us, Event::To { member, generation: it.generation, input: Input::Timer });
        }
    }

    /// Discards the member's pending timer event, and schedules a new one.
    pub(super) fn reset_timer(&mut self, member: usize) {
        if let Some(process) = &mut self.members[member].process {
            process.timer_at_us = None;
        }
        self.set_timer(member);
    }
}

/// Whether saving the member's identity and metadata has failed for lack of disk space.
fn is_out_of_space(error: &IdentityError) -> bool {
    matches!(error, IdentityError::Io { source, .. } if lacks_space(source))
}
