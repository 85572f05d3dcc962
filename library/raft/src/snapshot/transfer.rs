//! Snapshots (paper §7): recording the caller's snapshots, sending one to a follower that needs
//! compacted entries, and installing one.
//!
//! The caller defines the content of a snapshot. The core decides when one is sent, coordinates the
//! transfer chunk by chunk, and decides when the snapshot replaces the log.

use crate::replication::append::Replication;
use crate::replication::following::follow_commit;
use crate::replication::progress::Loading;
use crate::role::Role;
use crate::snapshot::incoming::{ChunkVerdict, IncomingSnapshot, Stored};
use crate::{
    AppendReply, ClusterTime, Effect, EntryId, Event, Index, Message, Node, NodeId, Options,
    RaftLog, Snapshot, SnapshotChunk, SnapshotReply, Time,
};

/// Local snapshots and log compaction.
impl Node {
    /// Reports that the caller has made a snapshot of its state durable.
    ///
    /// `snapshot` is the metadata that
    /// [`RaftLog::applied_snapshot`](crate::RaftLog::applied_snapshot) returned when the state was
    /// copied. The caller must be able to send this snapshot until it reports a newer one.
    pub fn on_snapshot_taken(&mut self, now: Time, snapshot: Snapshot) {
        self.observe(now);
        if snapshot.last_included.index > self.log.snapshot.last_included.index {
            self.log.record_snapshot(snapshot);
        }
    }

    /// Sends the newest snapshot to follower `to` even if it has the entries, for a follower that
    /// has [paused](Node::pause_apply) applying them. Does nothing if this server is not the
    /// leader, or is already sending that follower a snapshot.
    pub fn send_snapshot(&mut self, now: Time, to: NodeId) {
        self.observe(now);
        if let Some(replication) = self.replication_to(to)
            && replication.progress.snapshot_stream().is_none()
        {
            replication.progress.become_snapshot(replication.now, replication.log.snapshot.clone());
        }
    }

    /// Sets whether future transfers to this server must be full snapshots, for example because its
    /// own snapshot may be corrupt. By default it receives only [the changes
    /// since](SnapshotChunk::above) its own snapshot.
    pub fn require_whole_snapshots(&mut self, is_required: bool) {
        self.requires_whole_snapshots = is_required;
    }

    /// Discards the log entries up to and including `through`, but none beyond the newest snapshot.
    pub fn compact_log(&mut self, through: Index) {
        self.observe(self.now);
        self.log.compact(through.min(self.log.snapshot.last_included.index));
    }
}

/// The leader's side of a snapshot transfer.
impl Replication<'_> {
    /// Continues the snapshot transfer to the follower. If it is unknown how much the follower has,
    /// sends an empty chunk to ask. Otherwise requests the next chunk from the caller, if flow
    /// control allows.
    pub(crate) fn continue_snapshot(&mut self) {
        let Options { max_inflight_messages, max_inflight_bytes, snapshot_chunk_bytes, .. } =
            *self.options;
        let Some(stream) = self.progress.snapshot_stream() else { return };
        if stream.needs_probe() {
            self.probe_snapshot();
            return;
        }
        let last_included = stream.snapshot.last_included;
        let above = stream.above;
        let offset = stream.next_offset;
        // Only one chunk is read at a time, however slow the disk is and however often the follower
        // replies.
        let max_bytes = self.progress.next_chunk_bytes(
            max_inflight_messages,
            max_inflight_bytes,
            snapshot_chunk_bytes,
        );
        if let Some(max_bytes) = max_bytes {
            self.progress.loading = Some(Loading::Chunk);
            let to = self.to;
            self.outbox.push(Effect::LoadSnapshotChunk {
                to,
                last_included,
                above,
                offset,
                max_bytes,
            });
        }
    }

    /// Sends an empty chunk to probe the follower's progress in the snapshot transfer.
    pub(crate) fn probe_snapshot(&mut self) {
        self.progress.probed(self.now);
        if let Some(stream) = self.progress.snapshot_stream() {
            let snapshot = stream.snapshot.clone();
            let chunk = stream.probe();
            self.send(Message::InstallSnapshot { snapshot: Box::new(snapshot), chunk });
        }
    }

    fn on_chunk_loaded(&mut self, snapshot: Snapshot, chunk: SnapshotChunk) {
        self.progress.loading = None;
        if self.progress.snapshot_stream().is_some_and(|stream| stream.is_next(&snapshot, &chunk)) {
            self.progress.chunk_sent(self.now, &chunk);
            self.send(Message::InstallSnapshot { snapshot: Box::new(snapshot), chunk });
        }
    }

    fn on_snapshot_unavailable(&mut self, last_included: EntryId) {
        self.progress.loading = None;
        if self.log.snapshot.last_included == last_included {
            self.progress.hold();
        } else if self.is_sending(last_included) {
            self.progress.become_snapshot(self.now, self.log.snapshot.clone());
        }
    }

    fn is_sending(&mut self, last_included: EntryId) -> bool {
        self.progress
            .snapshot_stream()
            .is_some_and(|stream| stream.snapshot.last_included == last_included)
    }

    pub(crate) fn on_snapshot_reply(&mut self, last_included: EntryId, reply: SnapshotReply) {
        self.progress.last_heard = self.now;
        match reply {
            SnapshotReply::Installed { match_index } => {
                self.on_append_reply(AppendReply::Accepted { match_index });
            }
            SnapshotReply::Received { .. } | SnapshotReply::Missing { .. }
                if !self.is_sending(last_included) => {}
            SnapshotReply::Received { next_offset, above } => {
                self.on_chunks_received(next_offset, above);
            }
            SnapshotReply::Missing { next_offset, above } => {
                self.progress.chunks_missing(self.now, next_offset, above);
            }
        }
    }

    fn on_chunks_received(&mut self, offset: u64, above: Index) {
        let stream = self.progress.snapshot_stream();
        let is_overdue = stream.is_some_and(|stream| stream.is_retransmission_overdue(offset));
        self.progress.chunks_received(self.now, offset, above);
        // The chunk is either lost, or waits for the follower's disk.
        if is_overdue {
            self.probe_snapshot();
        }
    }
}

/// Results of the snapshot reads that the caller performs for a follower.
impl Node {
    /// Supplies the chunk that [`Effect::LoadSnapshotChunk`] requested for follower `to`.
    /// `snapshot` is the metadata of the snapshot from which it was read.
    pub fn on_snapshot_chunk_loaded(
        &mut self,
        now: Time,
        to: NodeId,
        snapshot: Snapshot,
        chunk: SnapshotChunk,
    ) {
        self.observe(now);
        if let Some(mut replication) = self.replication_to(to) {
            replication.on_chunk_loaded(snapshot, chunk);
        }
    }

    /// Reports that the snapshot which [`Effect::LoadSnapshotChunk`] named cannot be read.
    ///
    /// If there is a newer snapshot, the transfer restarts with it. Otherwise the chunk is
    /// requested again after the follower's next response.
    pub fn on_snapshot_unavailable(&mut self, now: Time, to: NodeId, last_included: EntryId) {
        self.observe(now);
        assert!(
            self.log.snapshot.last_included >= last_included,
            "only what was taken is asked for"
        );
        if let Some(mut replication) = self.replication_to(to) {
            replication.on_snapshot_unavailable(last_included);
        }
    }
}

/// The follower's side of a snapshot transfer. A transfer continues even if the follower starts an
/// election.
impl Node {
    /// Whether a completely received snapshot is being installed, or about to be. During that time
    /// the log does not change and no further entries are applied.
    pub fn is_installing(&self) -> bool {
        self.incoming.as_ref().is_some_and(IncomingSnapshot::is_complete)
    }

    /// Handles a snapshot chunk from the leader of the current term.
    pub(crate) fn on_install_snapshot(
        &mut self,
        leader_id: NodeId,
        snapshot: Snapshot,
        chunk: SnapshotChunk,
    ) {
        let last_included = snapshot.last_included;
        let is_possible = last_included.term <= self.current_term()
            && last_included.index <= Index::LIMIT
            && snapshot.time <= ClusterTime::LIMIT;
        if !is_possible {
            return;
        }
        if !self.is_installing() && is_redundant(&self.log, self.is_apply_paused, last_included) {
            self.decline_snapshot(leader_id, last_included);
            return;
        }
        // The caller never holds more than one window of chunks. The leader probes again later.
        if self.abandoned_chunks > 0 {
            return;
        }
        let above = if self.requires_whole_snapshots {
            Index(0)
        } else {
            self.log.snapshot.last_included.index
        };
        let Some(incoming) = incoming_from(&mut self.incoming, leader_id, &snapshot, above) else {
            return;
        };
        if incoming.is_backing_off(self.now) {
            return;
        }
        match incoming.on_chunk(&chunk, &self.options) {
            ChunkVerdict::Store => {
                self.outbox
                    .push(Effect::StoreSnapshotChunk { snapshot: Box::new(snapshot), chunk });
            }
            ChunkVerdict::Reply(reply) => {
                self.send(leader_id, Message::InstallSnapshotReply { last_included, reply });
            }
        }
    }

    /// Acknowledges a snapshot that this server does not need, without installing it. An old
    /// snapshot must not revert the state, nor discard the entries after it.
    fn decline_snapshot(&mut self, leader_id: NodeId, last_included: EntryId) {
        follow_commit(&mut self.log, &mut self.outbox, last_included.index);
        let reply = SnapshotReply::Installed { match_index: last_included.index };
        self.send(leader_id, Message::InstallSnapshotReply { last_included, reply });
    }

    /// Reports that the oldest outstanding [`Effect::StoreSnapshotChunk`] has completed.
    pub fn on_snapshot_chunk_stored(&mut self, now: Time, last_included: EntryId) {
        self.observe(now);
        if self.skip_abandoned_chunk() {
            return;
        }
        let Some(incoming) = arriving(&mut self.incoming, last_included) else { return };
        let leader_id = incoming.leader_id;
        match incoming.on_stored() {
            Stored::Nothing => {}
            Stored::Part(reply) => {
                self.send(leader_id, Message::InstallSnapshotReply { last_included, reply });
            }
            // Entries from another leader may have arrived in the meantime. Replacing the log with
            // the snapshot would then discard acknowledged entries. See the transcript
            // `a_snapshot_does_not_cut_off_what_the_log_has_since_received`.
            Stored::Whole if is_redundant(&self.log, self.is_apply_paused, last_included) => {
                self.incoming = None;
                self.decline_snapshot(leader_id, last_included);
            }
            Stored::Whole => {
                incoming.complete();
                self.await_installation();
            }
        }
    }

    /// Whether the chunk that the caller has just reported belongs to an abandoned transfer, and
    /// must be ignored. If so, that chunk no longer counts as outstanding.
    fn skip_abandoned_chunk(&mut self) -> bool {
        let is_abandoned = self.abandoned_chunks > 0;
        self.abandoned_chunks = self.abandoned_chunks.saturating_sub(1);
        is_abandoned
    }

    /// Abandons any campaign before a snapshot is installed, because the vote requests describe a
    /// log that is about to be replaced.
    fn await_installation(&mut self) {
        match self.role {
            Role::Follower(_) => {}
            Role::PreCandidate(_) | Role::Candidate(_) => {
                self.become_follower(self.current_term(), None);
            }
            Role::Leader(_) => panic!("a leader has all that is committed (paper §5.4.3)"),
        }
    }

    /// Emits `Effect::InstallSnapshot` for a complete snapshot, once no entries are being applied.
    /// An entry that was meant for the old state must not be applied to the new one.
    pub(crate) fn begin_installing(&mut self) {
        if self.log.applying_index == self.log.last_applied
            && let Some(incoming) = &mut self.incoming
            && incoming.begin_installing()
        {
            self.outbox.push(Effect::InstallSnapshot(Box::new(incoming.snapshot.clone())));
        }
    }

    /// Reports that the received snapshot is corrupt, or (instead of
    /// [`Node::on_snapshot_chunk_stored`]) that a chunk could not be stored.
    ///
    /// The transfer restarts with the leader's next chunk or probe. The cause may last: this
    /// server's disk may be full, or the corruption may be on the leader's disk. So after each
    /// further failure this server ignores that leader's chunks for a time, which doubles from one
    /// election timeout to eight.
    pub fn on_snapshot_damaged(&mut self, now: Time, last_included: EntryId) {
        self.observe(now);
        if self.skip_abandoned_chunk() {
            return;
        }
        if let Some(incoming) = arriving(&mut self.incoming, last_included) {
            self.abandoned_chunks = incoming.restart(self.now, &self.options);
            self.outbox.event(Event::SnapshotDamaged { last_included, leader: incoming.leader_id });
        }
    }

    /// Reports that the snapshot of [`Effect::InstallSnapshot`] is durable and has replaced the
    /// state and the whole log (paper §7: "the follower discards its entire log").
    ///
    /// After [`Node::pause_apply`], the log may [contain](RaftLog::matches) the snapshot's last
    /// entry. The caller must then complete all pending writes and keep the entries after that
    /// entry ("entries following the snapshot are still valid and must be retained").
    pub fn on_snapshot_installed(&mut self, now: Time, last_included: EntryId) {
        self.observe(now);
        let incoming = self.incoming.take().expect("only what was given out is installed");
        let leader_id = incoming.leader_id;
        let snapshot = incoming.finish();
        assert_eq!(snapshot.last_included, last_included, "the snapshot that was given out");
        let keeps_log = self.log.matches(last_included);
        let is_reconfigured = !keeps_log && snapshot.configuration != *self.configuration();
        self.clock.observe(self.current_term(), snapshot.time);
        self.is_apply_paused = false;
        if keeps_log {
            follow_commit(&mut self.log, &mut self.outbox, last_included.index);
            self.log.skip_to(snapshot);
        } else {
            self.log.reset_to(snapshot);
            self.outbox.on_truncated(Index(0));
        }
        self.event(Event::SnapshotInstalled { last_included });
        if is_reconfigured {
            self.event(Event::ConfigurationChanged {
                configuration: Box::new(self.configuration().clone()),
            });
        }
        let reply = SnapshotReply::Installed { match_index: last_included.index };
        self.send(leader_id, Message::InstallSnapshotReply { last_included, reply });
    }
}

/// Whether a snapshot up to `last_included` is redundant for this server.
///
/// A snapshot's entries are committed. If the log has its last entry, the server can commit and
/// apply its own entries instead. That is impossible while apply is paused, so then only a snapshot
/// up to an applied entry is redundant.
fn is_redundant(log: &RaftLog, is_apply_paused: bool, last_included: EntryId) -> bool {
    if is_apply_paused {
        return last_included.index <= log.last_applied;
    }
    last_included.index <= log.commit_index || log.matches(last_included)
}

/// Returns the incoming transfer, if it is for the snapshot that ends with `last_included`.
fn arriving(
    incoming: &mut Option<IncomingSnapshot>,
    last_included: EntryId,
) -> Option<&mut IncomingSnapshot> {
    incoming.as_mut().filter(|incoming| incoming.snapshot.last_included == last_included)
}

/// Returns the state of the incoming snapshot transfer to which a chunk belongs. Starts a new
/// transfer if the snapshot or the leader has changed: two servers' snapshots of the same state may
/// differ in their bytes.
///
/// Returns `None` if a new transfer cannot start yet, because the previous one is being installed,
/// or has chunks that are still being stored and must not be counted for the new one. The leader
/// retries later.
fn incoming_from<'a>(
    incoming: &'a mut Option<IncomingSnapshot>,
    leader_id: NodeId,
    snapshot: &Snapshot,
    above: Index,
) -> Option<&'a mut IncomingSnapshot> {
    let is_first = incoming.as_ref().is_none_or(|known| {
        known.leader_id != leader_id || known.snapshot.last_included != snapshot.last_included
    });
    if is_first {
        if incoming.as_ref().is_some_and(|known| known.is_complete() || known.storing_chunks() > 0)
        {
            return None;
        }
        // A newer snapshot does not end the backoff, because it probably fails in the same way.
        let of_leader = incoming.as_ref().filter(|known| known.leader_id == leader_id);
        let backoff = of_leader.map(|known| known.backoff).unwrap_or_default();
        *incoming = Some(IncomingSnapshot::new(snapshot.clone(), leader_id, above, backoff));
    }
    incoming.as_mut()
}
