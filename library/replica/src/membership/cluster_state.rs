//! The replicated state that belongs to the cluster, whatever its state machine, and the commands
//! that change it.
//!
//! ```text
//! state    = level:1 flags:1 [number:8 term:8 index:8] history:8 [log:8] [lineage] removed diverged [schema]     ids = count:2 id:8…     little endian
//! flags    = 1 no quorum agrees; 2 unsettled, with the origin as the number; 4 unconfirmed, with the hash of the data; 8 schema; 16 log;
//!            32 lineage
//! command  = 1 level:1 history:8 [schema] | 2 id:8 | 3       raise the level; a member has diverged; no quorum agrees
//!          | 4 confirmed:1 hash:8 data:8 | 5 | 6    settle; confirm; an unknown entry of the predecessor
//! ```

use std::sync::Arc;

use bytes::{Buf, BufMut};
use tenure_raft::{Entry, EntryId, Index, NodeId, Term};

use super::lineage::Lineage;
use crate::identity::HistoryId;
use crate::machine::StateMachine;
use crate::machine::schema::{Schema, Shape};

/// How many removed members are remembered. Ids are random, so they are hardly ever repeated; they
/// are remembered so that a server that missed its own removal can be told of it.
const MAX_IDS: usize = 1024;

/// What is known about the cluster besides its configuration.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(crate) struct ClusterState {
    /// The feature level that the log may use; 0 until the first leader has set it. It never
    /// decreases.
    pub(crate) level: u8,
    /// What the members of that level can decode.
    pub(crate) schema: Schema,
    /// Tells apart clusters that began with the same founders, once the first leader has set it.
    pub(crate) history_id: Option<HistoryId>,
    /// A hash of the entries that were applied since the history got its id.
    pub(crate) log_hash: Option<u64>,
    lineage: Lineage,
    /// The members' states differ, and none is known to be right.
    pub(crate) disagrees: bool,
    pub(crate) inheritance: Inheritance,
    /// The most recently removed members, in that order.
    removed: Arc<Vec<NodeId>>,
    /// The members whose state differs from that of a quorum.
    diverged: Vec<NodeId>,
}

/// What is known of a state that was inherited from a predecessor: see
/// [`settlement`](crate::settlement). `last` is the predecessor's last entry that was applied.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) enum Inheritance {
    /// No state has been chosen. This one descends from the database of the member `origin`, so it
    /// differs between members.
    Unsettled { origin: NodeId, last: EntryId },
    /// The chosen state had data with this hash, and too few witnesses. A member that differs may
    /// be the one that is right.
    Unconfirmed { data_hash: u64, last: EntryId },
    /// A quorum has confirmed the state, or nothing was inherited.
    #[default]
    Settled,
}

const DISAGREES: u8 = 1;
const UNSETTLED: u8 = 2;
const UNCONFIRMED: u8 = 4;
const HAS_SCHEMA: u8 = 8;
const HAS_LOG_HASH: u8 = 16;
const HAS_LINEAGE: u8 = 32;

/// A command that a leader proposes by itself.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum ClusterCommand {
    /// The first of these also gives the history its id.
    RaiseLevel {
        level: u8,
        history_id: u64,
        schema: Schema,
    },
    Diverged(NodeId),
    Disagreement,
    /// The first of these names the inherited state that the cluster goes on with.
    Settle {
        hash: u64,
        data_hash: u64,
        is_confirmed: bool,
    },
    /// All voters have been seen to have the same state.
    Confirm,
    /// Stands for an entry that only the predecessor can execute. A member gets past it by a
    /// snapshot.
    Unknown,
}

impl ClusterState {
    /// The shape of the state at the cluster's level, if it is known, and `M` has a higher level.
    pub(crate) fn older_state<M: StateMachine>(&self) -> Option<&Shape> {
        Some(&*self.schema.state).filter(|shape| self.level < M::FEATURE_LEVEL && shape.is_known())
    }

    /// What a cluster keeps that is restored from this one.
    pub(crate) fn for_new_cluster(self) -> ClusterState {
        ClusterState { level: self.level, schema: self.schema, ..ClusterState::default() }
    }

    pub(crate) fn begin_history(&mut self, id: HistoryId) {
        (self.history_id, self.log_hash) = (Some(id), Some(id.0.get()));
        self.lineage = Lineage::default();
    }

    pub(crate) fn hash_entry(&mut self, entry: &Entry) {
        let Some(before) = self.log_hash else { return };
        let hash = next_log_hash(before, entry);
        self.log_hash = Some(hash);
        self.lineage.on_applied(entry.id, before, hash);
    }

    /// Whether this state, at the index `applied`, has entries that the log of `other` has not.
    pub(crate) fn has_forked_from(&self, applied: Index, other: &ClusterState) -> bool {
        self.history_id == other.history_id && self.lineage.contradicts(applied, &other.lineage)
    }

    pub(crate) fn removed(&self) -> &[NodeId] {
        &self.removed
    }

    pub(crate) fn is_removed(&self, id: NodeId) -> bool {
        self.removed.contains(&id)
    }

    pub(crate) fn has_diverged(&self, id: NodeId) -> bool {
        self.diverged.contains(&id)
    }

    pub(crate) fn remove(&mut self, id: NodeId) {
        self.diverged.retain(|&other| other != id);
        remember(Arc::make_mut(&mut self.removed), id);
    }

    /// An operator has chosen this member's state, whatever the others had.
    pub(crate) fn accept_state(&mut self) {
        self.disagrees = false;
        self.diverged.clear();
    }

    pub(crate) fn mark_diverged(&mut self, id: NodeId) {
        remember(&mut self.diverged, id);
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        let (flags, numbers) = match self.inheritance {
            Inheritance::Unsettled { origin, last } => {
                (UNSETTLED, Some([origin.as_u64(), last.term.0, last.index.0]))
            }
            Inheritance::Unconfirmed { data_hash, last } => {
                (UNCONFIRMED, Some([data_hash, last.term.0, last.index.0]))
            }
            Inheritance::Settled => (0, None),
        };
        let flags = if self.schema.is_empty() { flags } else { flags | HAS_SCHEMA };
        let flags = if self.log_hash.is_none() { flags } else { flags | HAS_LOG_HASH };
        let flags = if self.lineage.is_empty() { flags } else { flags | HAS_LINEAGE };
        out.extend([self.level, flags | u8::from(self.disagrees)]);
        out.extend(numbers.into_iter().flatten().flat_map(u64::to_le_bytes));
        out.put_u64_le(HistoryId::bits(self.history_id));
        out.extend(self.log_hash.into_iter().flat_map(u64::to_le_bytes));
        if !self.lineage.is_empty() {
            self.lineage.encode(out);
        }
        for ids in [&self.removed[..], &self.diverged] {
            out.put_u16_le(ids.len() as u16);
            for id in ids {
                out.put_u64_le(id.as_u64());
            }
        }
        if !self.schema.is_empty() {
            self.schema.encode(out);
        }
    }

    pub(crate) fn decode(input: &mut &[u8]) -> Option<ClusterState> {
        let level = input.try_get_u8().ok()?;
        let flags = input.try_get_u8().ok()?;
        let mut numbers = || {
            let number = input.try_get_u64_le().ok()?;
            let term = Term(input.try_get_u64_le().ok()?);
            Some((number, EntryId::new(Index(input.try_get_u64_le().ok()?), term)))
        };
        let inheritance = match flags & !(DISAGREES | HAS_SCHEMA | HAS_LOG_HASH | HAS_LINEAGE) {
            0 => Inheritance::Settled,
            UNSETTLED => numbers().and_then(|(id, last)| {
                Some(Inheritance::Unsettled { origin: NodeId::new(id)?, last })
            })?,
            UNCONFIRMED => {
                numbers().map(|(data_hash, last)| Inheritance::Unconfirmed { data_hash, last })?
            }
            _ => return None,
        };
        let disagrees = flags & DISAGREES != 0;
        let history_id = HistoryId::new(input.try_get_u64_le().ok()?);
        let log_hash =
            if flags & HAS_LOG_HASH == 0 { None } else { Some(input.try_get_u64_le().ok()?) };
        let lineage =
            if flags & HAS_LINEAGE == 0 { Lineage::default() } else { Lineage::decode(input)? };
        let mut ids = || -> Option<Vec<NodeId>> {
            let count =
                input.try_get_u16_le().ok().filter(|&count| usize::from(count) <= MAX_IDS)?;
            (0..count).map(|_| NodeId::new(input.try_get_u64_le().ok()?)).collect()
        };
        Some(ClusterState {
            level,
            history_id,
            log_hash,
            lineage,
            disagrees,
            inheritance,
            removed: Arc::new(ids()?),
            diverged: ids()?,
            schema: if flags & HAS_SCHEMA == 0 {
                Schema::default()
            } else {
                Schema::decode(input)?
            },
        })
    }
}

/// The [hash of the log](crate::Position::log_hash) after one more entry.
///
/// The payload is left out, since that would cost every write time. Two leaders do not stamp their
/// entries with the same microseconds.
pub fn next_log_hash(hash: u64, entry: &Entry) -> u64 {
    // Each step is a bijection, so hashes that differ stay different.
    let mix = |hash: u64, number: u64| {
        (hash ^ number).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(29)
    };
    [entry.id.term.0, entry.time.0, entry.size_bytes() as u64].into_iter().fold(hash, mix)
}

/// Adds an id. If there are too many, the oldest is forgotten.
fn remember(ids: &mut Vec<NodeId>, id: NodeId) {
    if !ids.contains(&id) {
        if ids.len() == MAX_IDS {
            ids.remove(0);
        }
        ids.push(id);
    }
}

impl ClusterCommand {
    pub(crate) fn encode(self, out: &mut Vec<u8>) {
        match self {
            ClusterCommand::RaiseLevel { level, history_id, schema } => {
                out.extend([1, level]);
                out.put_u64_le(history_id);
                if !schema.is_empty() {
                    schema.encode(out);
                }
            }
            ClusterCommand::Diverged(id) => {
                out.push(2);
                out.put_u64_le(id.as_u64());
            }
            ClusterCommand::Disagreement => out.push(3),
            ClusterCommand::Settle { hash, data_hash, is_confirmed } => {
                out.extend([4, is_confirmed.into()]);
                out.extend([hash, data_hash].into_iter().flat_map(u64::to_le_bytes));
            }
            ClusterCommand::Confirm => out.push(5),
            ClusterCommand::Unknown => out.push(6),
        }
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<ClusterCommand> {
        match bytes {
            [1, level, rest @ ..] => {
                let mut rest = rest;
                let history_id = rest.try_get_u64_le().ok()?;
                let schema =
                    if rest.is_empty() { Schema::default() } else { Schema::decode(&mut rest)? };
                rest.is_empty().then_some(ClusterCommand::RaiseLevel {
                    level: *level,
                    history_id,
                    schema,
                })
            }
            [2, id @ ..] => {
                NodeId::new(u64::from_le_bytes(id.try_into().ok()?)).map(ClusterCommand::Diverged)
            }
            [3] => Some(ClusterCommand::Disagreement),
            [4, is_confirmed @ (0 | 1), hashes @ ..] => {
                let ([hash, data_hash], []) = hashes.as_chunks() else { return None };
                let [hash, data_hash] = [*hash, *data_hash].map(u64::from_le_bytes);
                Some(ClusterCommand::Settle { hash, data_hash, is_confirmed: *is_confirmed == 1 })
            }
            [5] => Some(ClusterCommand::Confirm),
            [6] => Some(ClusterCommand::Unknown),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(number: u64) -> NodeId {
        NodeId::new(number).expect("not zero")
    }

    #[test]
    fn a_removed_member_is_remembered_once_and_the_oldest_is_forgotten_first() {
        let mut state = ClusterState::default();
        state.mark_diverged(id(1));
        state.remove(id(1));
        state.remove(id(1));
        assert_eq!((state.removed(), state.has_diverged(id(1))), (&[id(1)][..], false));
        (2..=MAX_IDS as u64 + 1).for_each(|number| state.remove(id(number)));
        assert!(!state.is_removed(id(1)) && state.is_removed(id(2)));
    }

    #[test]
    fn state_and_command_decoding_is_all_or_nothing() {
        let mut state = ClusterState {
            level: 3,
            history_id: HistoryId::new(5),
            log_hash: Some(4),
            disagrees: true,
            schema: Schema { has_sessions: true, ..Schema::default() },
            ..ClusterState::default()
        };
        state.remove(id(7));
        state.remove(id(6));
        state.mark_diverged(id(2));
        let mut bytes = Vec::new();
        let last = EntryId::new(Index(9), Term(2));
        for inheritance in [
            Inheritance::Settled,
            Inheritance::Unsettled { origin: id(4), last },
            Inheritance::Unconfirmed { data_hash: 0, last },
        ] {
            state.inheritance = inheritance;
            bytes.clear();
            state.encode(&mut bytes);
            assert_eq!(ClusterState::decode(&mut &bytes[..]).as_ref(), Some(&state));
            assert!(
                (0..bytes.len())
                    .all(|length| ClusterState::decode(&mut &bytes[..length]).is_none())
            );
        }
        for command in [
            ClusterCommand::RaiseLevel {
                level: 9,
                history_id: 8,
                schema: Schema { has_sessions: true, ..Schema::default() },
            },
            ClusterCommand::Diverged(id(5)),
            ClusterCommand::Disagreement,
            ClusterCommand::Settle { hash: 1, data_hash: 2, is_confirmed: true },
            ClusterCommand::Confirm,
            ClusterCommand::Unknown,
        ] {
            bytes.clear();
            command.clone().encode(&mut bytes);
            assert_eq!(ClusterCommand::decode(&bytes), Some(command));
            assert_eq!(ClusterCommand::decode(&bytes[..bytes.len() - 1]), None);
        }
    }
}
