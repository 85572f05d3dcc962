//! The effect loop, and the completion of jobs.

use tenure_raft::{Effect, Index, Node, NodeId, SnapshotChunk, Time, WriteToken, invariants};

use crate::{Job, NodeIo, Scheduler, SnapshotData};

/// The operations on the nodes of a [`Scheduler`]. Every scheduler has them.
///
/// Only [`input`](Driver::input) and [`drain`](Driver::drain) execute effects. After any other
/// method the caller drains the node, unless the call comes from within a drain.
pub trait Driver: Scheduler {
    /// Passes an input to a node, and executes the resulting effects.
    fn input<R>(&mut self, id: NodeId, input: impl FnOnce(&mut Node, Time) -> R) -> R {
        let result = self.call(id, input);
        self.drain(id);
        result
    }

    /// Passes an input to a node, and checks its invariants.
    fn call<R>(&mut self, id: NodeId, input: impl FnOnce(&mut Node, Time) -> R) -> R {
        let now = self.now();
        let (node, _) = self.node_and_io(id);
        if !Self::CHECKS_EVERY_STEP {
            return input(node, now);
        }
        let before = invariants::summary(node);
        let result = input(node, now);
        invariants::check(node);
        invariants::check_step(&before, node);
        result
    }

    /// Executes the effects of a node until it has no more.
    fn drain(&mut self, id: NodeId) {
        while let (node, _) = self.node_and_io(id)
            && let Some(effect) = node.poll_effect()
        {
            if Self::CHECKS_EVERY_STEP {
                invariants::check(node);
            }
            self.on_effect(id, &effect);
            execute(self, id, effect);
        }
        let (node, _) = self.node_and_io(id);
        invariants::check(node);
        if Self::CHECKS_EVERY_STEP {
            invariants::check_drained(node);
        }
        self.on_drained(id);
    }

    /// Completes the oldest job of a kind, and reports it to the node. Panics if none is in flight.
    fn complete(&mut self, id: NodeId, job: Job) {
        match io_of(self, id).finish(job) {
            Effect::Persist(write) => {
                write.then_send.into_iter().for_each(|envelope| self.send(envelope));
                self.call(id, |node, now| node.on_persisted(now, write.token));
            }
            Effect::Apply(entries) => {
                let last = entries.last().expect("no empty batch is applied").id.index;
                self.apply(id, entries);
                self.call(id, |node, now| node.on_applied(now, last));
            }
            Effect::LoadEntries { to, first, last, max_bytes } => {
                let entries = io_of(self, id).disk.read(first, last, max_bytes);
                self.call(id, |node, now| node.on_entries_loaded(now, to, entries));
            }
            Effect::LoadSnapshotChunk { to, last_included, above, offset, max_bytes } => {
                let disk = &io_of(self, id).disk;
                if disk.snapshot.last_included == last_included {
                    let snapshot = disk.snapshot.clone();
                    let data = disk.snapshot_data.read(offset, max_bytes);
                    let done = offset + data.len() as u64 >= disk.snapshot_data.size_bytes();
                    let chunk = SnapshotChunk { above, offset, data, done };
                    self.call(id, |node, now| {
                        node.on_snapshot_chunk_loaded(now, to, snapshot, chunk);
                    });
                } else {
                    self.call(id, |node, now| node.on_snapshot_unavailable(now, to, last_included));
                }
            }
            Effect::StoreSnapshotChunk { snapshot, .. } => {
                let last_included = snapshot.last_included;
                self.call(id, |node, now| node.on_snapshot_chunk_stored(now, last_included));
            }
            Effect::InstallSnapshot(snapshot) => {
                self.restore(id);
                self.call(id, |node, now| node.on_snapshot_installed(now, snapshot.last_included));
            }
            effect @ (Effect::Send(_)
            | Effect::ReadReady { .. }
            | Effect::ReadFailed { .. }
            | Effect::Event(_)) => unreachable!("{effect} is no job"),
        }
    }

    /// Makes the oldest log write durable and sends its messages, without reporting it to the node.
    /// Returns the token for [`Node::on_persisted`]. Panics if no write is in flight.
    fn flush_write(&mut self, id: NodeId) -> WriteToken {
        let Effect::Persist(write) = io_of(self, id).finish(Job::Write) else {
            unreachable!("only Persist requests a write")
        };
        write.then_send.into_iter().for_each(|envelope| self.send(envelope));
        write.token
    }

    /// Fails the oldest job that [receives](Job::RECEIVING) a snapshot, and reports the damage to
    /// the node. Returns whether there was such a job.
    fn damage_snapshot(&mut self, id: NodeId) -> bool {
        let Some(snapshot) = io_of(self, id).fail_receiving() else { return false };
        self.call(id, |node, now| node.on_snapshot_damaged(now, snapshot.last_included));
        true
    }

    /// Stores `data`, the state after the last applied entry, as the node's snapshot.
    fn take_snapshot(&mut self, id: NodeId, data: SnapshotData) {
        self.call(id, |node, now| node.on_snapshot_taken(now, node.log().applied_snapshot()));
        let (node, io) = self.node_and_io(id);
        io.disk.snapshot = node.log().snapshot().clone();
        io.disk.snapshot_data = data;
    }

    /// Compacts the log of a node and of its disk up to `through`, but not beyond the snapshot.
    fn compact_log(&mut self, id: NodeId, through: Index) {
        self.call(id, |node, _| node.compact_log(through));
        let (node, io) = self.node_and_io(id);
        io.disk.compact(node.log().start().index);
    }
}

impl<S: Scheduler> Driver for S {}

/// Passes an effect on to the scheduler, or begins the job that it requests.
fn execute(scheduler: &mut (impl Scheduler + ?Sized), id: NodeId, effect: Effect) {
    let job = match effect {
        Effect::Send(envelope) => return scheduler.send(envelope),
        Effect::Event(event) => return scheduler.on_event(id, event),
        Effect::ReadReady { read, index } => return scheduler.on_read_ready(id, read, index),
        Effect::ReadFailed { read } => return scheduler.on_read_failed(id, read),
        Effect::Persist(_) => Job::Write,
        Effect::Apply(_) => Job::Apply,
        Effect::LoadEntries { .. } => Job::LoadEntries,
        Effect::LoadSnapshotChunk { .. } => Job::LoadChunk,
        Effect::StoreSnapshotChunk { .. } => Job::StoreChunk,
        Effect::InstallSnapshot(_) => Job::Install,
    };
    io_of(scheduler, id).begin(job, effect);
    scheduler.schedule(id, job);
}

fn io_of(scheduler: &mut (impl Scheduler + ?Sized), id: NodeId) -> &mut NodeIo {
    scheduler.node_and_io(id).1
}
