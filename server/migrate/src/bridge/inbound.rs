//! Translates Raft messages from etcd members, and passes them to the replica.

use tenure_kv::{KvReplica, Replica};
use tenure_raft::takeover::{TERM_FENCE, follows_predecessor};
use tenure_raft::{
    ClusterTime, Entry, EntryId, Envelope, Index, LogSlice, Message, NodeId, Payload, ReadId,
    Round, Term, Time,
};
use tenure_replica::{PeerMessage, takeover};

use super::{Bridge, FollowError, Presence, Transport};
use crate::format::members::V2Store;
use crate::format::raftpb::{self, CAMPAIGN_TRANSFER, kind};
use crate::translate::{Meaning, TxnChecks, meaning, translate};

/// Maximum number of unanswered etcd heartbeats whose `context` field is kept for the response. The
/// oldest are dropped first.
const MAX_CONTEXTS: usize = 4_096;

impl Bridge {
    /// Translates a message from an etcd member, and passes it to the replica. `checks` are those
    /// of the sender's release.
    ///
    /// # Errors
    ///
    /// Fails if an append contains an entry that cannot be stored.
    pub fn on_message(
        &mut self,
        now: Time,
        replica: &mut Replica,
        message: &raftpb::Message,
        checks: TxnChecks,
        transport: Transport<'_>,
    ) -> Result<(), FollowError> {
        let Some(from) = self.sender_of(replica, message) else { return Ok(()) };
        let mut term = Term(message.term);
        let last = EntryId::new(Index(message.index), Term(message.log_term));
        let node = replica.node();
        if matches!(message.kind, kind::PRE_VOTE | kind::VOTE)
            && node
                .leader_id()
                .is_none_or(|leader| self.presence.get(&leader) != Some(&Presence::Etcd))
        {
            self.relay(from, last, transport);
        }
        let message = match message.kind {
            kind::APPEND
                if self
                    .resync
                    .as_mut()
                    .is_some_and(|it| it.rejects(replica, message, transport)) =>
            {
                return Ok(());
            }
            kind::APPEND => match self.slice(replica, message, checks) {
                Ok(Some(slice)) => {
                    Message::AppendEntries { slice, leader_commit: Index(message.commit) }
                }
                Err(error) if node.knows(from) || node.configuration().is_empty() => {
                    return Err(error);
                }
                Ok(None) | Err(_) => return Ok(()),
            },
            kind::HEARTBEAT => {
                self.last_round = Round(self.last_round.0 + 1);
                self.contexts.push_back((self.last_round, message.context.clone()));
                self.contexts.drain(..self.contexts.len().saturating_sub(MAX_CONTEXTS));
                Message::Heartbeat {
                    commit_index: Index(message.commit),
                    round: self.last_round,
                    time: ClusterTime(0),
                }
            }
            kind::PRE_VOTE => {
                // In a pre-vote, etcd sends the proposed term instead of its current term.
                let proposed_term = std::mem::replace(&mut term, Term(message.term - 1));
                Message::PreVote { proposed_term, last }
            }
            kind::VOTE => Message::RequestVote {
                last,
                leadership_transfer: message.context == CAMPAIGN_TRANSFER,
            },
            kind::READ_INDEX_RESPONSE => {
                let Some(read) = message.entries.first().and_then(|entry| entry.data.last_chunk())
                else {
                    return Ok(());
                };
                Message::ReadIndexReply {
                    read: ReadId(u64::from_be_bytes(*read)),
                    index: Some(Index(message.index)),
                }
            }
            kind::TIMEOUT_NOW
                if term == node.current_term() && self.on_timeout_now(replica, from, transport) =>
            {
                takeover::allow_switch(replica, now, true);
                Message::TimeoutNow
            }
            _ => return Ok(()),
        };
        step(now, replica, from, term, message);
        Ok(())
    }

    /// Handles a snapshot from etcd's leader, and returns whether the member must install it.
    ///
    /// After `true`, the bridge ignores further messages from etcd, and the caller must restart the
    /// member with the snapshot's state.
    ///
    /// # Errors
    ///
    /// Fails if the snapshot has keys that cannot be stored.
    pub fn on_snapshot(
        &mut self,
        now: Time,
        replica: &mut Replica,
        message: &raftpb::Message,
    ) -> Result<bool, FollowError> {
        let metadata = message.snapshot.as_ref().and_then(|snapshot| snapshot.metadata.as_ref());
        let (Some(from), Some(metadata)) = (self.sender_of(replica, message), metadata) else {
            return Ok(false);
        };
        let node = replica.node();
        let last = EntryId::new(Index(metadata.index), Term(metadata.term));
        let is_believed =
            node.knows(from) || node.configuration().is_empty() || node.leader_id().is_none();
        if message.term < node.current_term().0 || metadata.term > message.term || !is_believed {
            return Ok(false);
        }
        if !self.options.skips_v2_keys
            && message.snapshot.as_ref().is_some_and(|it| V2Store::decode(&it.data).has_keys)
        {
            return Err(FollowError::V2Keys);
        }
        let commit_index = node.log().commit_index();
        // A requested snapshot is usable if it covers every entry that may have been applied or
        // compacted here: it then either matches the log or replaces it.
        let is_requested = self.resync.is_some() && last.index >= commit_index;
        if is_requested || last.index > commit_index && !node.log().matches(last) {
            self.is_installing = true;
            self.update_switch(now, replica);
            return Ok(true);
        }
        if let Some(resync) = &mut self.resync {
            resync.on_stale_snapshot(now, Term(message.term));
            return Ok(false);
        }
        let slice = LogSlice::parse(last, Vec::new()).expect("no entries are contiguous");
        step(
            now,
            replica,
            from,
            Term(message.term),
            Message::AppendEntries { slice, leader_commit: last.index },
        );
        Ok(false)
    }

    /// Returns the sender of a message from etcd, or `None` if the message must be ignored.
    ///
    /// A member that has switched to Tenure's protocol ignores all such messages: a response would
    /// reveal its much higher term, and etcd would campaign above that term.
    fn sender_of(&self, replica: &Replica, message: &raftpb::Message) -> Option<NodeId> {
        let is_for_us =
            message.to == replica.node().id().as_u64() && (1..TERM_FENCE.0).contains(&message.term);
        if !is_for_us || !follows_predecessor(replica.node()) || self.is_installing {
            return None;
        }
        NodeId::new(message.from)
    }

    /// Translates the entries of an append. Returns `Ok(None)` if they are not contiguous.
    fn slice(
        &mut self,
        replica: &Replica,
        append: &raftpb::Message,
        checks: TxnChecks,
    ) -> Result<Option<LogSlice>, FollowError> {
        let node = replica.node();
        let log = replica.node().log();
        let prev = EntryId::new(Index(append.index), Term(append.log_term));
        if append.term < node.current_term().0
            || prev.index > log.commit_index() && !log.matches(prev)
        {
            // Raft will reject this append, so its entries are left out: they cannot be translated
            // without the membership that precedes them.
            return Ok(LogSlice::parse(prev, Vec::new()).ok());
        }
        let mut configuration = log.configuration_at(prev.index.max(log.commit_index())).clone();
        let mut entries = Vec::with_capacity(append.entries.len());
        for entry in &append.entries {
            let id = EntryId::new(Index(entry.index), Term(entry.term));
            if id.index <= log.commit_index() {
                // The entry is already committed here, so Raft only compares its id.
                entries.push(Entry { id, time: ClusterTime(0), payload: Payload::Empty });
                continue;
            }
            let mut meaning = meaning(entry, self.options.rules)?;
            if meaning == Meaning::V2Write && !self.options.skips_v2_keys {
                return Err(FollowError::V2Keys);
            }
            if let Meaning::Command(_, command) = &meaning {
                let is_undecidable =
                    self.unapplied.is_undecidable(command, replica.store(), checks);
                self.unapplied.push(id.index, command);
                if is_undecidable {
                    meaning = Meaning::Unknown("a transaction that only etcd can authorize");
                }
            }
            if let Meaning::Unknown(_) = meaning {
                self.unknown_index = id.index;
            }
            self.token_events
                .extend(meaning.token_event().map(|event| (id.index, (id.term, event))));
            entries.push(translate(entry, meaning, &mut configuration, self.options.rules)?);
        }
        if !entries.is_empty() {
            self.remember(append);
        }
        Ok(LogSlice::parse(prev, entries).ok())
    }
}

/// Passes a translated Raft message to the replica.
fn step(now: Time, replica: &mut Replica, from: NodeId, term: Term, message: Message) {
    let to = replica.node().id();
    replica.on_peer(now, from, PeerMessage::Raft(Envelope { from, to, term, message }));
}
