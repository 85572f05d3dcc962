//! The cluster state: the part of the replicated state that is independent of the state machine,
//! and the commands that change it.
//!
//! ```text
//! state   = level:1 flags:1 [number:8 term:8 index:8] history:8 [digest]
//!           removed diverged [schema] [library_level:1] [extras]
//! extras  = wall_time:8 keys_lost_until:8 checksums skipped
//! checksums = skipped = count:2 number:8…
//! removed = diverged = count:2 id:8…            numbers are little endian
//! flags   =  1                                  no quorum agrees on a state
//!            2                                  unsettled; the number is the origin
//!            4                                  unconfirmed; the number is the data hash
//!            8, 16, 32                          schema, log digest, library level are present
//!            64                                 the extras are present
//! command = 1 level:1 history:8 [schema]        raise the feature level
//!         | 2 id:8                              a member has diverged
//!         | 3                                   no quorum agrees on a state
//!         | 4 confirmed:1 hash:8 data:8         settle
//!         | 5                                   confirm
//!         | 6                                   an unknown entry of the predecessor
//!         | 7 id:16                             close a session
//!         | 8 library_level:1 command           the command 1, with a library level above 1
//!         | 9 checksums command                 the command 8, with the migrations' checksums
//! ```

use std::sync::Arc;

use bytes::{Buf, BufMut};
use tenure_codec::Shape;
use tenure_raft::{Entry, EntryId, Index, NodeId, Term};

use crate::LibraryLevel;
use crate::identity::{HistoryId, LogDigest};
use crate::machine::schema::Schema;
use crate::machine::{MachineType, SessionId, WallTime};

/// The maximum length of the lists of removed members, diverged members and skipped entries.
///
/// Removed ids are kept so that a server which missed its own removal can be informed of it.
/// Forgetting old ids is harmless: they are random, and hardly ever reused.
const MAX_IDS: usize = 1024;

/// The replicated metadata of the cluster, apart from its configuration.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(crate) struct ClusterState {
    /// The cluster's feature level, which limits the commands in the log. It is 0 until the first
    /// leader has set it, and never decreases.
    pub(crate) level: u8,
    /// The version of the replica's own rules, which never decreases.
    pub(crate) library_level: LibraryLevel,
    /// The schema of the cluster's feature level: the types that every member can decode.
    pub(crate) schema: Schema,
    /// The random id that distinguishes clusters with the same initial members and cluster id;
    /// `None` until the first leader has set it.
    pub(crate) history_id: Option<HistoryId>,
    /// A digest of the entries that were applied since `history_id` was set; `None` until then.
    pub(crate) log: Option<LogDigest>,
    /// Whether the members' states were found to differ, with no quorum for any of them.
    pub(crate) disagrees: bool,
    pub(crate) inheritance: Inheritance,
    /// The latest wall-clock time of any applied entry.
    pub(crate) wall_time: WallTime,
    /// The time until which a request may be a retry of one whose idempotency key is lost.
    pub(crate) keys_lost_until: WallTime,
    /// The [checksums](crate::StateMachine::migration_checksums) of the levels that were reached.
    pub(crate) checksums: Vec<u64>,
    /// The indexes of the most recently [skipped](crate::skip) entries, oldest first.
    skipped: Vec<Index>,
    /// The most recently removed members, oldest first.
    removed: Arc<Vec<NodeId>>,
    /// The members whose state differs from that of a quorum.
    diverged: Vec<NodeId>,
}

/// The progress of choosing one state for all members, after each has imported its own from etcd
/// (the [`settlement`](crate::settlement)). In each variant, `last` is the last applied entry of
/// etcd's log.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) enum Inheritance {
    /// The cluster has not yet chosen one of the states that its members imported from etcd. This
    /// member's state derives from the etcd database of the member `origin`, so the value differs
    /// between members.
    Unsettled { origin: NodeId, last: EntryId },
    /// The cluster has chosen the imported state with this `data_hash`, but too few members' etcd
    /// databases confirm it. A member with different data may have the correct state.
    Unconfirmed { data_hash: u64, last: EntryId },
    /// A quorum has confirmed the state imported from etcd, or the cluster was not migrated.
    #[default]
    Settled,
}

const DISAGREES: u8 = 1;
const UNSETTLED: u8 = 2;
const UNCONFIRMED: u8 = 4;
const HAS_SCHEMA: u8 = 8;
const HAS_LOG_DIGEST: u8 = 16;
const HAS_LIBRARY_LEVEL: u8 = 32;
const HAS_EXTRAS: u8 = 64;

/// A command that changes the cluster state. Leaders propose these commands themselves; only
/// `CloseSession` comes from a client.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum ClusterCommand {
    /// Raises the cluster's feature level with its schema, or its library level, or both. The first
    /// such command also sets the history id.
    RaiseLevel {
        level: u8,
        library_level: LibraryLevel,
        history_id: u64,
        schema: Schema,
        /// The checksums of the migrations up to `level`; empty at library level 1.
        checksums: Vec<u64>,
    },
    Diverged(NodeId),
    Disagreement,
    /// Announces, by its hashes, which of the states imported from etcd the cluster continues with.
    /// Only the first such command has an effect.
    Settle {
        hash: u64,
        data_hash: u64,
        is_confirmed: bool,
    },
    /// Confirms the state that was chosen in a migration from etcd, because all voters have since
    /// reported the same state hash.
    Confirm,
    /// A placeholder for an entry of a migrated cluster's log that only etcd can execute. A member
    /// needs a snapshot to get past it.
    Unknown,
    /// Closes a client session.
    CloseSession(SessionId),
}

impl ClusterState {
    /// Returns the structure of the state type at the cluster's feature level, if that structure is
    /// known and this release has a higher level.
    pub(crate) fn older_state(&self, machine_type: &MachineType) -> Option<&Shape> {
        Some(&*self.schema.state)
            .filter(|shape| self.level < machine_type.feature_level && shape.is_known())
    }

    /// The cluster's feature level as the state machine sees it, which is at least 1.
    pub(crate) fn machine_level(&self) -> u8 {
        self.level.max(1)
    }

    /// Whether this release may hash a state in another way than releases at the cluster's feature
    /// level, for example because it has fields that they lack.
    pub(crate) fn may_hash_differently(&self, machine_type: &MachineType) -> bool {
        self.machine_level() < machine_type.feature_level
            && (machine_type.has_database
                || self.older_state(machine_type).is_some()
                || self.level == 0 && machine_type.state_shape().is_known())
    }

    /// Returns the cluster state for a new cluster that is restored from a backup. Only the levels,
    /// their definitions and the wall-clock times are kept.
    pub(crate) fn for_new_cluster(self) -> ClusterState {
        ClusterState {
            level: self.level,
            library_level: self.library_level,
            schema: self.schema,
            checksums: self.checksums,
            wall_time: self.wall_time,
            keys_lost_until: self.keys_lost_until,
            ..ClusterState::default()
        }
    }

    /// The lowest library level whose release can decode this value.
    pub(crate) fn format_level(&self) -> LibraryLevel {
        let lowest = if self.has_extras() { LibraryLevel::SECOND } else { LibraryLevel::FIRST };
        self.library_level.max(lowest)
    }

    fn has_extras(&self) -> bool {
        self.wall_time.max(self.keys_lost_until) > WallTime(0)
            || !self.checksums.is_empty()
            || !self.skipped.is_empty()
    }

    pub(crate) fn skipped(&self) -> &[Index] {
        &self.skipped
    }

    pub(crate) fn mark_skipped(&mut self, index: Index) {
        remember(&mut self.skipped, index);
    }

    /// Adds an entry to the digest of the log, after the entry has been executed.
    pub(crate) fn hash_entry(&mut self, entry: &Entry) {
        match &mut self.log {
            Some(log) => log.push(entry),
            None => self.log = self.history_id.map(|id| LogDigest::new(id, entry.id)),
        }
    }

    /// The term of the last applied entry, if the log has a digest.
    pub(crate) fn last_term(&self) -> Option<Term> {
        self.log.as_ref().map(|log| log.mark().end.id.term)
    }

    pub(crate) fn log_hash(&self) -> Option<u64> {
        self.log.as_ref().map(LogDigest::hash)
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

    /// Forgets that any members' states were found to differ, because an operator has chosen this
    /// member's state by forcing a new cluster.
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
        let flags = if self.log.is_none() { flags } else { flags | HAS_LOG_DIGEST };
        let has_library_level = self.library_level > LibraryLevel::FIRST;
        let flags = if has_library_level { flags | HAS_LIBRARY_LEVEL } else { flags };
        let flags = if self.has_extras() { flags | HAS_EXTRAS } else { flags };
        out.extend([self.level, flags | u8::from(self.disagrees)]);
        out.extend(numbers.into_iter().flatten().flat_map(u64::to_le_bytes));
        out.put_u64_le(HistoryId::bits(self.history_id));
        if let Some(log) = &self.log {
            log.encode(out);
        }
        for ids in [&self.removed[..], &self.diverged] {
            put_numbers(ids.iter().map(|id| id.as_u64()), out);
        }
        if !self.schema.is_empty() {
            self.schema.encode(out);
        }
        out.extend(has_library_level.then_some(self.library_level.0));
        if self.has_extras() {
            out.put_u64_le(self.wall_time.0);
            out.put_u64_le(self.keys_lost_until.0);
            put_numbers(self.checksums.iter().copied(), out);
            put_numbers(self.skipped.iter().map(|index| index.0), out);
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
        let inheritance = match flags
            & !(DISAGREES | HAS_SCHEMA | HAS_LOG_DIGEST | HAS_LIBRARY_LEVEL | HAS_EXTRAS)
        {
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
        let log = if flags & HAS_LOG_DIGEST == 0 { None } else { Some(LogDigest::decode(input)?) };
        let mut ids = || -> Option<Vec<NodeId>> {
            take_numbers(input)?.into_iter().map(NodeId::new).collect()
        };
        let mut state = ClusterState {
            level,
            history_id,
            log,
            disagrees,
            inheritance,
            removed: Arc::new(ids()?),
            diverged: ids()?,
            schema: if flags & HAS_SCHEMA == 0 {
                Schema::default()
            } else {
                Schema::decode(input)?
            },
            library_level: if flags & HAS_LIBRARY_LEVEL == 0 {
                LibraryLevel::FIRST
            } else {
                LibraryLevel(input.try_get_u8().ok()?)
            },
            ..ClusterState::default()
        };
        if flags & HAS_EXTRAS != 0 {
            state.wall_time = WallTime(input.try_get_u64_le().ok()?);
            state.keys_lost_until = WallTime(input.try_get_u64_le().ok()?);
            state.checksums = take_numbers(input)?;
            state.skipped = take_numbers(input)?.into_iter().map(Index).collect();
        }
        Some(state)
    }
}

fn put_numbers(numbers: impl ExactSizeIterator<Item = u64>, out: &mut Vec<u8>) {
    out.put_u16_le(numbers.len() as u16);
    out.extend(numbers.flat_map(u64::to_le_bytes));
}

fn take_numbers(input: &mut &[u8]) -> Option<Vec<u64>> {
    let count = input.try_get_u16_le().ok().filter(|&count| usize::from(count) <= MAX_IDS)?;
    (0..count).map(|_| input.try_get_u64_le().ok()).collect()
}

#[cfg(test)]
impl ClusterState {
    /// Returns a state in which every field that the library level has is set.
    pub(crate) fn sample(
        inheritance: Inheritance,
        schema: Schema,
        library_level: LibraryLevel,
    ) -> ClusterState {
        let history_id = HistoryId::from_random(3);
        let extra = |number| (library_level > LibraryLevel::FIRST).then_some(number);
        ClusterState {
            level: 2,
            library_level,
            wall_time: WallTime(extra(6).unwrap_or(0)),
            keys_lost_until: WallTime(extra(7).unwrap_or(0)),
            checksums: Vec::from_iter(extra(8)),
            skipped: Vec::from_iter(extra(9).map(Index)),
            schema,
            history_id: Some(history_id),
            log: Some(LogDigest::new(history_id, EntryId::new(Index(1), Term(1)))),
            disagrees: true,
            inheritance,
            removed: Arc::new(Vec::from_iter(NodeId::new(4))),
            diverged: Vec::from_iter(NodeId::new(5)),
        }
    }
}

/// Appends `id` unless the list contains it. Evicts the oldest id if the list is full.
fn remember<T: PartialEq>(ids: &mut Vec<T>, id: T) {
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
            ClusterCommand::RaiseLevel { level, library_level, history_id, schema, checksums } => {
                if !checksums.is_empty() {
                    out.push(9);
                    put_numbers(checksums.into_iter(), out);
                }
                if library_level > LibraryLevel::FIRST {
                    out.extend([8, library_level.0]);
                }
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
            ClusterCommand::CloseSession(id) => {
                out.push(7);
                out.put_u128_le(id.0);
            }
        }
    }

    pub(crate) fn decode(mut bytes: &[u8]) -> Option<ClusterCommand> {
        let mut checksums = Vec::new();
        if let [9, rest @ ..] = bytes {
            bytes = rest;
            checksums = take_numbers(&mut bytes).filter(|_| bytes.starts_with(&[8]))?;
        }
        let (library_level, bytes) = match bytes {
            [8, level, rest @ ..] if rest.starts_with(&[1]) => (LibraryLevel(*level), rest),
            bytes => (LibraryLevel::FIRST, bytes),
        };
        match bytes {
            [1, level, rest @ ..] => {
                let mut rest = rest;
                let history_id = rest.try_get_u64_le().ok()?;
                let schema =
                    if rest.is_empty() { Schema::default() } else { Schema::decode(&mut rest)? };
                rest.is_empty().then_some(ClusterCommand::RaiseLevel {
                    level: *level,
                    library_level,
                    history_id,
                    schema,
                    checksums,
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
            [7, id @ ..] => Some(ClusterCommand::CloseSession(SessionId(u128::from_le_bytes(
                id.try_into().ok()?,
            )))),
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
            library_level: LibraryLevel::LATEST,
            history_id: HistoryId::new(5),
            log: HistoryId::new(5).map(|id| LogDigest::new(id, EntryId::ZERO)),
            disagrees: true,
            schema: Schema { has_sessions: true, ..Schema::default() },
            ..ClusterState::default()
        };
        state.remove(id(7));
        state.remove(id(6));
        state.mark_diverged(id(2));
        state.mark_skipped(Index(8));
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
                library_level: LibraryLevel::LATEST,
                history_id: 8,
                checksums: vec![10, 11],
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
