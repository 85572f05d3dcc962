//! The simulated cluster as a scheduler: its jobs take random times, and its checkers observe what
//! the nodes do.

use tenure_raft::{
    AppendReply, Effect, Entry, EntryId, Envelope, Event, Index, Message, Node, NodeId,
    ProposalOutcome, ReadId, RoleKind, Time,
};
use tenure_raft_driver::{Driver, Job, NodeIo, Scheduler};

use super::{ClientResponse, Cluster, Machine, Operation, ScheduledEvent};

impl Scheduler for Cluster {
    fn now(&self) -> Time {
        self.now
    }

    fn node_and_io(&mut self, id: NodeId) -> (&mut Node, &mut NodeIo) {
        let server = self.server_mut(id);
        (server.node.as_mut().expect("the server is up"), &mut server.io)
    }

    fn send(&mut self, envelope: Envelope) {
        self.checkers.on_send(&envelope, &self.servers[&envelope.from].io.disk);
        self.assess_acknowledgement(&envelope);
        for at in self.network.route(self.now, &envelope, &self.world, &mut self.dice) {
            self.later(at, ScheduledEvent::Deliver(envelope.clone()));
        }
    }

    fn schedule(&mut self, id: NodeId, job: Job) {
        match job {
            Job::Write | Job::Install => {
                if self.server(id).writing == 0 {
                    self.write_all_that_gathered(id);
                }
            }
            Job::Apply => self.complete_after(id, job, self.world.apply_us),
            Job::StoreChunk => {
                let latency_us = self.dice.between(self.world.disk_us.0, self.world.disk_us.1);
                self.complete_after(id, job, latency_us);
            }
            _ => self.complete(id, job),
        }
    }

    fn apply(&mut self, id: NodeId, entries: Vec<Entry>) {
        for entry in entries {
            self.checkers.on_apply(id, &entry);
            self.execute(id, &entry);
        }
    }

    fn restore(&mut self, id: NodeId) {
        let last_included = self.disk(id).snapshot.last_included.index;
        let mut expected = Machine::default();
        for entry in self.checkers.executed_up_to(last_included) {
            expected.apply(entry);
        }
        let server = self.server_mut(id);
        server.machine = Machine::restore(&server.io.disk);
        assert_eq!(server.machine, expected, "a snapshot is what the log up to it leads to");
        server.checked_commit = server.checked_commit.max(last_included);
        for operation in server.proposals.on_snapshot_installed(last_included) {
            self.respond(operation, ClientResponse::Unknown);
        }
    }

    fn on_effect(&mut self, id: NodeId, effect: &Effect) {
        if let Effect::Persist(write) = effect {
            let before =
                write.entries.first().and_then(|first| self.entry_before(id, first.id.index));
            self.checkers.on_write(before, &write.entries);
        } else if let Effect::LoadEntries { .. } = effect {
            *self.seen.entry("entries loaded").or_default() += 1;
        }
    }

    fn on_event(&mut self, id: NodeId, event: Event) {
        self.assess_event(id, &event);
    }

    fn on_read_ready(&mut self, id: NodeId, read: ReadId, index: Index) {
        if let Some(read) = self.server_mut(id).reads.get_mut(&read) {
            read.ready_at = Some(index);
        }
        self.serve_reads(id);
    }

    fn on_read_failed(&mut self, id: NodeId, read: ReadId) {
        if let Some(read) = self.server_mut(id).reads.remove(&read) {
            self.respond(read.operation, ClientResponse::NotDone);
        }
    }
}

impl Cluster {
    /// Processes a scheduled event. A server's disk and apply events from before its last crash are
    /// ignored.
    pub(super) fn happen(&mut self, happening: ScheduledEvent) {
        match happening {
            ScheduledEvent::Deliver(envelope) => {
                let from = envelope.from;
                let to = envelope.to;
                if self.server(to).node.is_some() && !self.network.is_cut(from, to) {
                    self.input(to, |node, now| node.step(now, envelope));
                }
            }
            ScheduledEvent::DiskDone { id, start } if self.is_running(id, start) => {
                self.on_disk_done(id);
            }
            ScheduledEvent::Persisted { id, start, token } if self.is_running(id, start) => {
                self.input(id, |node, now| node.on_persisted(now, token));
            }
            ScheduledEvent::JobDone { id, start, job } if self.is_running(id, start) => {
                self.on_job_done(id, job);
            }
            ScheduledEvent::ConnectionBroke { id, peer } if self.server(id).node.is_some() => {
                self.input(id, |node, now| node.on_unreachable(now, peer));
            }
            ScheduledEvent::DiskDone { .. }
            | ScheduledEvent::Persisted { .. }
            | ScheduledEvent::JobDone { .. }
            | ScheduledEvent::ConnectionBroke { .. } => {}
        }
    }

    fn is_running(&self, id: NodeId, start: u64) -> bool {
        let server = self.server(id);
        server.node.is_some() && server.start == start
    }

    fn complete_after(&mut self, id: NodeId, job: Job, latency_us: u64) {
        let start = self.server(id).start;
        self.later(self.now.after(latency_us), ScheduledEvent::JobDone { id, start, job });
    }

    fn on_job_done(&mut self, id: NodeId, job: Job) {
        self.complete(id, job);
        self.drain(id);
        self.serve_reads(id);
    }

    fn entry_before(&self, id: NodeId, index: Index) -> Option<EntryId> {
        let index = index.previous();
        self.node(id).log().term_at(index).map(|term| EntryId::new(index, term))
    }

    // ---- Disk -----------------------------------------------------------------------------------

    fn write_all_that_gathered(&mut self, id: NodeId) {
        let latency_us = self.dice.between(self.world.disk_us.0, self.world.disk_us.1);
        let at = self.now.after(latency_us);
        let server = self.server_mut(id);
        server.writing = server.io.count(Job::DURABLE);
        if server.writing > 0 {
            let start = server.start;
            self.later(at, ScheduledEvent::DiskDone { id, start });
        }
    }

    /// Completes the batch of writes that the disk was working on: sends the messages that waited
    /// for them, and schedules the report to the node. Only the last write of the batch is
    /// reported.
    fn on_disk_done(&mut self, id: NodeId) {
        let mut last = None;
        for _ in 0..self.server(id).writing {
            if self.server(id).io.oldest(Job::DURABLE) == Some(Job::Install) {
                self.on_job_done(id, Job::Install);
            } else {
                last = Some(self.flush_write(id));
            }
            let durable_term = self.disk(id).hard_state.current_term;
            self.checkers.on_durable_term(id, durable_term);
        }
        if let Some(token) = last {
            let notice_us = self.dice.between(self.world.notice_us.0, self.world.notice_us.1);
            let now = self.now;
            let server = self.server_mut(id);
            server.noticed_at = server.noticed_at.max(now.after(notice_us));
            let at = server.noticed_at;
            let start = server.start;
            self.later(at, ScheduledEvent::Persisted { id, start, token });
        }
        self.write_all_that_gathered(id);
    }

    // ---- Machine --------------------------------------------------------------------------------

    fn execute(&mut self, id: NodeId, entry: &Entry) {
        let server = self.server_mut(id);
        let result = server.machine.apply(entry);
        for (outcome, operation) in server.proposals.on_applied(entry.id) {
            let response = match outcome {
                ProposalOutcome::Committed => ClientResponse::Done(result.clone()),
                ProposalOutcome::NotCommitted => ClientResponse::NotDone,
                ProposalOutcome::Unknown => ClientResponse::Unknown,
            };
            self.respond(operation, response);
        }
    }

    fn serve_reads(&mut self, id: NodeId) {
        for operation in self.server_mut(id).take_ready_reads() {
            let key = self.operations[operation].command.trim_start_matches("get ").to_owned();
            let value = self.machine(id).get(&key);
            self.respond(operation, ClientResponse::Done(value));
        }
    }

    // ---- Checkers -------------------------------------------------------------------------------

    fn assess_event(&mut self, id: NodeId, event: &Event) {
        let name = match event {
            Event::BecameLeader { term, .. } => {
                let log = self.servers[&id].node().log();
                let holds = |entry: EntryId| entry.index <= log.start().index || log.matches(entry);
                self.checkers.on_leader(id, *term, holds);
                "became leader"
            }
            Event::SteppedDown { .. } => {
                self.tell_waiting_clients(id);
                "stepped down"
            }
            Event::CommitAdvanced { commit } => {
                self.assess_commit(id, *commit);
                "commit advanced"
            }
            Event::BecameFollower { .. } => "became follower",
            Event::BecamePreCandidate { .. } => "became pre-candidate",
            Event::BecameCandidate { .. } => "became candidate",
            Event::VoteGranted { .. } => "vote granted",
            Event::VoteRefused { .. } => "vote refused",
            Event::AppendRejected { .. } => "append rejected",
            Event::Truncated { .. } => "truncated",
            Event::ConfigurationChanged { configuration } => {
                self.server_mut(id).in_force = (**configuration).clone();
                "configuration changed"
            }
            Event::SnapshotInstalled { .. } => "snapshot installed",
            Event::SnapshotDamaged { .. } => "snapshot damaged",
            Event::TransferStarted { .. } => "transfer started",
            Event::TransferAborted { .. } => "transfer aborted",
        };
        *self.seen.entry(name).or_default() += 1;
    }

    /// Sets `leadership_lost` on every unanswered client operation at server `id`, which has
    /// stepped down. The operations may still commit.
    fn tell_waiting_clients(&mut self, id: NodeId) {
        let waits =
            |operation: &&mut Operation| operation.server == id && operation.completion.is_none();
        for operation in self.operations.iter_mut().filter(waits) {
            operation.leadership_lost = true;
        }
    }

    /// If the message is a follower's acknowledgement of an append, checks that the follower has
    /// the leader's entry at the acknowledged index on disk.
    fn assess_acknowledgement(&self, envelope: &Envelope) {
        let Message::AppendEntriesReply(AppendReply::Accepted { match_index }) = envelope.message
        else {
            return;
        };
        let Some(leader) = &self.servers[&envelope.to].node else { return };
        if leader.role() == RoleKind::Leader
            && leader.current_term() == envelope.term
            && let Some(term) = leader.log().term_at(match_index)
        {
            let entry = EntryId::new(match_index, term);
            assert!(
                self.disk(envelope.from).holds(entry) || match_index.0 == 0,
                "{envelope}: it has no {entry}"
            );
        }
    }

    fn assess_commit(&mut self, id: NodeId, commit: EntryId) {
        let disks = self.servers.iter().map(|(&id, server)| (id, &server.io.disk)).collect();
        let server = &self.servers[&id];
        let log = server.node().log();
        for index in server.checked_commit.0 + 1..=commit.index.0 {
            let term = log.term_at(Index(index)).expect("what is committed just now is in the log");
            self.checkers.on_commit(EntryId::new(Index(index), term), &server.in_force, &disks);
        }
        self.server_mut(id).checked_commit = commit.index;
    }
}
