//! Runs a member: passes events to its process, and does the resulting jobs.

use tenure_disk::lacks_space;
use tenure_kv::{Compacted, Kv};
use tenure_raft::{ClusterTime, EntryId, Event as RaftEvent, Index, Payload, RoleKind};
use tenure_replica::IdentityError;
use tenure_replica::{Job, command_bytes};
use tenure_store::{ClusterCommand, Command, Rejection, Store};

use super::World;
use super::event::{Event, Input};
use super::member::number_of;
use super::process::Process;
use crate::observation::Observation;
use crate::workload::Content;

impl World {
    // ---- What happens to a member ---------------------------------------------------------------

    pub(super) fn on_input(&mut self, member: usize, start: u64, input: Input) {
        let it = &mut self.members[member];
        if it.start != start {
            return;
        }
        let Some(process) = &mut it.process else { return };
        let now = it.clock.time_at(self.now_us);
        match input {
            // A timer that was set for another time has been replaced.
            Input::Timer if process.timer_at_us != Some(self.now_us) => return,
            Input::Timer => {
                process.timer_at_us = None;
                if process.next_deadline() > now {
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
            Input::CheckpointDone => {
                let done = process.workers.checkpoint_running.take().expect("a job was running");
                process.replica.on_checkpoint_done(now, done);
            }
            Input::ApplyDone => {
                let done = process.workers.apply_running.take().expect("a job was running");
                process.replica.on_apply_done(now, done);
            }
            Input::Unreachable(peer) => {
                process.replica.on_unreachable(now, peer);
                process.heard_leader.take_if(|(leader, _)| *leader == peer);
                let id = it.id;
                self.give_back(member, number_of(peer));
                self.observers
                    .observe(self.now_us, &Observation::Disconnected { member: id, peer });
            }
        }
        self.wake(member);
    }

    /// Runs a member's jobs after it has received input: at once or, with batching, after a random
    /// delay in which more input may arrive.
    pub(super) fn wake(&mut self, member: usize) {
        if self.plan.max_batching_us == 0 {
            return self.drain(member);
        }
        let it = &mut self.members[member];
        let Some(process) = &mut it.process else { return };
        if !process.is_batching {
            process.is_batching = true;
            let start = it.start;
            let in_us = self.random.below(self.plan.max_batching_us + 1);
            self.add_in(in_us, Event::To { member, start, input: Input::Batch });
        }
    }

    // ---- What a member does ---------------------------------------------------------------------

    /// Dispatches all jobs that the member's replica emits, then starts its idle workers and sets
    /// its timer.
    pub(super) fn drain(&mut self, member: usize) {
        let it = &mut self.members[member];
        if let Some(process) = &mut it.process {
            process.renew_leases(it.clock.time_at(self.now_us));
        }
        // A member that has broken a rule may emit jobs without end.
        while self.observers.violation().is_none() {
            match self.members[member]
                .process
                .as_mut()
                .and_then(|process| process.replica.poll_job())
            {
                Some(job) => self.on_job(member, job),
                None if self.serve_zookeeper(member) => {}
                None => break,
            }
        }
        self.show_settled(member);
        self.tell_watchers(member);
        self.start_log_job(member);
        self.start_checkpoint_job(member);
        self.set_timer(member);
    }

    fn on_job(&mut self, member: usize, job: Job<Kv>) {
        match job {
            Job::Send { to, message } => self.send(member, to, message),
            Job::Log(job) => self.process(member).workers.log_jobs.push_back(job),
            Job::Checkpoint(job) => self.process(member).workers.checkpoint_jobs.push_back(job),
            Job::Apply(job) => self.begin_to_apply(member, job),
            // The server also hashes the compacted history, but only for operators: that hash is
            // not part of the state.
            Job::Notice(notice) => {
                let process = self.process(member);
                if let Some(Compacted { before, .. }) = notice.get()
                    && process.watches.is_some()
                {
                    process.compacted.push(before.history());
                }
                if let Some(port) = &mut process.zookeeper {
                    port.notices.push(notice);
                }
            }
            // As in the server, a lack of space for the record does not block peer connections.
            Job::SaveRecord(record) => match record.update(&self.members[member].disks.identity) {
                Err(error) if !is_out_of_space(&error) => {
                    self.on_disk_failed(member, &error.into());
                }
                _ => self.process(member).replica.on_record_saved(),
            },
            Job::Discard(_) => {}
            Job::Reply { request, reply, .. } => self.on_reply(member, request, reply),
            Job::Event(event) => {
                self.process(member).note(&event);
                self.on_raft_event(member, &event);
            }
        }
    }

    pub(super) fn process(&mut self, member: usize) -> &mut Process {
        self.members[member].process.as_mut().expect("only a running member gives out jobs")
    }

    fn on_raft_event(&mut self, member: usize, event: &RaftEvent) {
        let Some(view) = self.members[member].view(self.now_us) else { return };
        self.observers.observe(self.now_us, &Observation::Raft { member: view, event });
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

    /// Emits the entries that a member is the first to report as committed, one by one.
    fn show_committed(&mut self, member: usize, commit: EntryId) {
        let first = self.observers.history.committed.last_index().next();
        for index in (first.0..=commit.index.0).map(Index) {
            if self.observers.violation().is_some() {
                return;
            }
            let Some(process) = &self.members[member].process else { return };
            let term = process.replica.node().log().term_at(index).unwrap_or_default();
            let entry = EntryId { index, term };
            let history = &self.observers.history;
            let Some(time) = history.time_of(entry) else { return };
            let Some(payload) = history.payload_of(entry) else { return };
            let (caller, mut content) = self.clients.operations.content_of(payload);
            if self.quota_store.as_mut().is_some_and(|store| finds_no_space(store, time, payload)) {
                content = Content::Command(Box::new(Command::Cluster(ClusterCommand::NoSpace)));
            }
            let committed =
                Observation::Committed { entry, time, caller: caller.as_ref(), content: &content };
            self.observers.observe(self.now_us, &committed);
        }
    }

    fn show_settled(&mut self, member: usize) {
        let it = &self.members[member];
        let Some(view) = it.view(self.now_us) else { return };
        let Some(process) = &it.process else { return };
        let settled = Observation::Settled {
            member: view,
            log_jobs: &process.workers.log_jobs,
            checkpoint_jobs: &process.workers.checkpoint_jobs,
            is_busy: process.workers.are_busy(),
        };
        self.observers.observe(self.now_us, &settled);
    }

    /// Schedules a wake-up of the member at its next deadline.
    pub(super) fn set_timer(&mut self, member: usize) {
        let it = &mut self.members[member];
        let Some(process) = &mut it.process else { return };
        let Some(at_us) = it.clock.when(process.next_deadline()) else { return };
        let at_us = at_us.max(self.now_us);
        if process.timer_at_us.is_none_or(|set_us| at_us < set_us) {
            process.timer_at_us = Some(at_us);
            self.queue.add(at_us, Event::To { member, start: it.start, input: Input::Timer });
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

/// Applies the next committed entry to `store`, and returns whether it is rejected because the
/// state exceeds its size quota. The checker `quota` verifies those rejections.
fn finds_no_space(store: &mut Store, time: ClusterTime, payload: &Payload) -> bool {
    let index = store.applied_index() + 1;
    let command = if let Payload::Command(bytes) = payload { command_bytes(bytes) } else { None };
    let Some(command) = command.and_then(|bytes| Command::decode(&bytes).ok()) else {
        store.apply_nothing(index);
        return false;
    };
    store.set_time(time.0);
    store.apply_without_response(index, &command).result == Err(Rejection::NoSpace)
}
