//! The file `identity`: a member's ids, its bootstrap settings, and its records of its peers.
//!
//! The file is a [`SmallFile`], which is replaced atomically. Numbers are little endian. Strings
//! and lists begin with their length (4 bytes).
//!
//! ```text
//! body    = cluster:8 member:8 directory:8 incarnation:8 incarnation_id:8… history
//!           forced:1 forcing:1 fault state_machine token cluster peer_urls founders contact… pin…
//! history = id:8 initial_state:1+8 forced_by:8 replaced:8… recovery:8
//! fault   = 0 | kind:1 peer:8 [text text]
//! contact = id:8 info
//! pin     = id:8 directory:8 incarnation:8 incarnation_id:8 acknowledged committed
//! acknowledged = committed = term:8 index:8
//! ```

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;

use bytes::{Buf, BufMut};
use tenure_disk::{
    Disk, FrameError, SPACE_FILE, SmallFile, SmallFileError, TEMPORARY_SUFFIX, is_full,
    replace_file,
};
use tenure_raft::{Configuration, EntryId, Index, NodeId, Term};

use super::{History, HistoryId, Identity, IdentityFault, Incarnation, InitialState, Pin};
use crate::MemberInfo;
use crate::data_dir::IDENTITY_FILE;
use crate::log::record::{decode_configuration, encode_configuration};

const FORMAT: SmallFile = SmallFile { magic: b"TENUREID", version: 4 };
/// The number of a member's latest starts whose random ids are kept in its record. A peer that last
/// saw an older start cannot use that start's id to detect a rolled-back data directory.
const MAX_INCARNATION_IDS: usize = 1024;

/// A member's persistent metadata: everything in its data directory besides the log and the
/// checkpoints.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MemberRecord {
    /// The ids of the cluster, the member and the data directory, and the incarnation number.
    pub identity: Identity,
    /// The random ids of the member's latest starts, oldest first. The last belongs to the
    /// incarnation number `identity.incarnation`.
    pub(crate) incarnation_ids: Vec<u64>,
    /// The history to which the member's data belongs.
    pub history: History,
    /// Whether the latest start had the option to force a new cluster.
    pub was_forced: bool,
    /// Whether `history` was just forced, and its first checkpoint may not be durable yet. The next
    /// start then writes that checkpoint.
    pub is_forcing: bool,
    /// The reason why this data directory must never be used again, if any: for example, it was
    /// rolled back, or the member was removed. The member then refuses to start.
    pub fault: Option<IdentityFault>,
    /// The [name](crate::StateMachine::name) of the member's state machine.
    pub state_machine: String,
    /// The settings that apply only at the first start.
    pub flags: BootstrapFlags,
    /// The first configuration of the cluster, which is in no log. Empty for a member that has
    /// joined.
    pub founders: Configuration,
    /// The members that a joining server was given at its first start. Until its log has a
    /// configuration, the server accepts messages only from these members, or from any server if
    /// the map is empty.
    pub contacts: BTreeMap<NodeId, MemberInfo>,
    /// The data directory, latest start and acknowledged index that this member has recorded for
    /// each peer, including removed peers.
    pub(crate) pins: BTreeMap<NodeId, Pin>,
}

/// The settings of a member's first start, stored so that a later start can log any differences.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct BootstrapFlags {
    /// The runtime's `Options::initial_cluster_token` at the first start.
    pub token: String,
    /// The runtime's `Options::initial_cluster` at the first start; empty if it was not set.
    pub cluster: String,
    /// The runtime's `Options::initial_advertise_peer_urls` at the first start.
    pub peer_urls: String,
}

/// An error in reading or writing the identity file of a data directory.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// The identity file has a format version that this program does not support.
    #[error(
        "{path} has format version {found}; this program knows version {}: use the version that \
         wrote it",
        FORMAT.version
    )]
    Version {
        /// The path of the identity file.
        path: PathBuf,
        /// The format version of the file.
        found: u32,
    },
    /// The identity file is corrupt.
    #[error(
        "{path} is damaged: the member's identity is lost. Remove it from the cluster, empty its \
         data directory and add it again"
    )]
    Damaged {
        /// The path of the identity file.
        path: PathBuf,
    },
    /// The directory is not empty, but has no identity file.
    #[error(
        "{path} is missing, but the data directory is not empty: it is not a data directory of \
         Tenure"
    )]
    Missing {
        /// The expected path of the identity file.
        path: PathBuf,
    },
    /// A disk operation failed.
    #[error("cannot read or write {path}: {source}")]
    Io {
        /// The path of the identity file.
        path: PathBuf,
        /// The underlying I/O error.
        r#source: io::Error,
    },
}

impl MemberRecord {
    /// Creates the record of a new member that has not started yet. `directory_id` must be random.
    pub fn new(
        cluster_id: u64,
        member_id: NodeId,
        directory_id: u64,
        founders: Configuration,
    ) -> MemberRecord {
        MemberRecord {
            identity: Identity { cluster_id, member_id, directory_id, incarnation: 0 },
            incarnation_ids: Vec::new(),
            history: History::default(),
            was_forced: false,
            is_forcing: false,
            fault: None,
            state_machine: String::new(),
            flags: BootstrapFlags::default(),
            founders,
            contacts: BTreeMap::new(),
            pins: BTreeMap::new(),
        }
    }

    /// Reads the record from the identity file. Returns `None` if the directory is empty, apart
    /// from temporary files and reserved space.
    ///
    /// # Errors
    ///
    /// Fails if the file is unreadable, corrupt, of an unknown version, or missing from a directory
    /// that has other files.
    pub fn load<D: Disk>(disk: &D) -> Result<Option<MemberRecord>, IdentityError> {
        let path = disk.path_of(IDENTITY_FILE);
        let is_leftover = |name: &String| name == SPACE_FILE || name.ends_with(TEMPORARY_SUFFIX);
        match FORMAT.load(disk, IDENTITY_FILE) {
            Ok(Some(body)) => decode(&body).map(Some).ok_or(IdentityError::Damaged { path }),
            Ok(None) => match disk.list() {
                Ok(names) if names.iter().all(is_leftover) => Ok(None),
                Ok(_) => Err(IdentityError::Missing { path }),
                Err(source) => Err(IdentityError::Io { path, source }),
            },
            Err(SmallFileError::Frame(FrameError::Damaged)) => Err(IdentityError::Damaged { path }),
            Err(SmallFileError::Frame(FrameError::UnknownVersion { found, .. })) => {
                Err(IdentityError::Version { path, found })
            }
            Err(SmallFileError::Io(source)) => Err(IdentityError::Io { path, source }),
        }
    }

    /// Decodes a record from the contents of an identity file, for tools that must not lock the
    /// directory. Returns `None` if the contents are corrupt or of an unknown version.
    pub fn parse(bytes: &[u8]) -> Option<MemberRecord> {
        decode(FORMAT.decode(bytes).ok()?)
    }

    /// Replaces the identity file atomically and durably. On a full disk, uses the space that was
    /// [reserved](tenure_disk::keep_space) for this purpose.
    ///
    /// # Errors
    ///
    /// Returns [`IdentityError::Io`] if the file cannot be written.
    pub fn save<D: Disk>(&self, disk: &D) -> Result<(), IdentityError> {
        match self.replace(disk) {
            Err(IdentityError::Io { source, .. })
                if is_full(&source) && disk.remove(SPACE_FILE).is_ok() =>
            {
                self.replace(disk)
            }
            result => result,
        }
    }

    /// Replaces the identity file while the member is running. Unlike [`save`](Self::save), it uses
    /// the space that is reserved for a full disk only if `fault` is set, because the member's next
    /// start needs that space.
    ///
    /// # Errors
    ///
    /// Fails if the disk is full, or a disk operation fails.
    pub fn update<D: Disk>(&self, disk: &D) -> Result<(), IdentityError> {
        if self.fault.is_some() { self.save(disk) } else { self.replace(disk) }
    }

    fn replace<D: Disk>(&self, disk: &D) -> Result<(), IdentityError> {
        let body = self.encode();
        let saved = if body.len() > SmallFile::MAX_BODY_BYTES {
            Err(io::Error::new(io::ErrorKind::InvalidInput, "the list of members is too long"))
        } else {
            replace_file(disk, IDENTITY_FILE, &FORMAT.encode(&body))
        };
        saved.map_err(|source| IdentityError::Io { path: disk.path_of(IDENTITY_FILE), source })
    }

    /// Increments the incarnation number, and records `id` as the random id of this start. The
    /// record must be saved before the member runs.
    pub fn begin_incarnation(&mut self, id: u64) {
        self.identity.incarnation += 1;
        self.incarnation_ids.push(id);
        self.incarnation_ids
            .drain(..self.incarnation_ids.len().saturating_sub(MAX_INCARNATION_IDS));
    }

    /// The number of the member's latest start, and the random id of that start.
    pub fn incarnation(&self) -> Incarnation {
        Incarnation {
            number: self.identity.incarnation,
            id: self.incarnation_ids.last().copied().unwrap_or_default(),
        }
    }

    fn encode(&self) -> Vec<u8> {
        let Identity { cluster_id, member_id, directory_id, incarnation } = self.identity;
        let mut out = Vec::new();
        put_numbers(&mut out, [cluster_id, member_id.as_u64(), directory_id, incarnation]);
        out.put_u32_le(self.incarnation_ids.len() as u32);
        put_numbers(&mut out, self.incarnation_ids.iter().copied());
        put_history(&mut out, &self.history);
        out.extend([self.was_forced, self.is_forcing].map(u8::from));
        put_fault(&mut out, self.fault.as_ref());
        for text in
            [&self.state_machine, &self.flags.token, &self.flags.cluster, &self.flags.peer_urls]
        {
            put_bytes(&mut out, text.as_bytes());
        }
        put_bytes(&mut out, &encode_configuration(&self.founders));
        out.put_u32_le(self.contacts.len() as u32);
        for (id, info) in &self.contacts {
            out.put_u64_le(id.as_u64());
            put_bytes(&mut out, &info.encode());
        }
        out.put_u32_le(self.pins.len() as u32);
        for (id, &Pin { directory_id, incarnation, acknowledged, committed }) in &self.pins {
            let (number, incarnation_id) = incarnation.map_or((0, 0), |it| (it.number, it.id));
            put_numbers(
                &mut out,
                [
                    id.as_u64(),
                    directory_id,
                    number,
                    incarnation_id,
                    acknowledged.term.0,
                    acknowledged.index.0,
                    committed.term.0,
                    committed.index.0,
                ],
            );
        }
        out
    }
}

fn put_numbers(out: &mut Vec<u8>, numbers: impl IntoIterator<Item = u64>) {
    out.extend(numbers.into_iter().flat_map(u64::to_le_bytes));
}

fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    out.put_u32_le(bytes.len() as u32);
    out.put_slice(bytes);
}

fn put_history(out: &mut Vec<u8>, history: &History) {
    let (kind, hash) = history.initial_state.to_parts();
    out.put_u64_le(HistoryId::bits(history.id));
    out.put_u8(kind);
    out.put_u64_le(hash);
    out.put_u64_le(history.forced_by.map_or(0, NodeId::as_u64));
    out.put_u32_le(history.replaced.len() as u32);
    put_numbers(out, history.replaced.iter().map(|id| id.0.get()));
    out.put_u64_le(history.recovery);
}

fn put_fault(out: &mut Vec<u8>, fault: Option<&IdentityFault>) {
    let (kind, by) = match fault {
        None => return out.put_u8(0),
        Some(IdentityFault::Wiped(by)) => (1, by),
        Some(IdentityFault::RolledBack(by)) => (2, by),
        Some(IdentityFault::Removed(by)) => (3, by),
        Some(IdentityFault::SecondCluster(by)) => (4, by),
        Some(IdentityFault::OtherInitialState(by)) => (5, by),
        Some(IdentityFault::OtherStateMachine { by, .. }) => (6, by),
        Some(IdentityFault::OtherLog(by)) => (7, by),
        Some(IdentityFault::Outdated(by)) => (8, by),
    };
    out.put_u8(kind);
    out.put_u64_le(by.as_u64());
    if let Some(IdentityFault::OtherStateMachine { cluster, own, .. }) = fault {
        put_bytes(out, cluster.as_bytes());
        put_bytes(out, own.as_bytes());
    }
}

/// A cursor over the body of an identity file. Each method returns `None` on malformed input.
struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn byte(&mut self) -> Option<u8> {
        self.0.try_get_u8().ok()
    }

    fn number(&mut self) -> Option<u64> {
        self.0.try_get_u64_le().ok()
    }

    fn id(&mut self) -> Option<NodeId> {
        NodeId::new(self.number()?)
    }

    fn bytes(&mut self) -> Option<&'a [u8]> {
        let length = self.0.try_get_u32_le().ok()? as usize;
        self.0.split_off(..length)
    }

    fn text(&mut self) -> Option<String> {
        String::from_utf8(self.bytes()?.to_vec()).ok()
    }

    fn list<T, C: FromIterator<T>>(&mut self, element: fn(&mut Self) -> Option<T>) -> Option<C> {
        (0..self.0.try_get_u32_le().ok()?).map(|_| element(self)).collect()
    }

    fn history(&mut self) -> Option<History> {
        Some(History {
            id: HistoryId::new(self.number()?),
            initial_state: InitialState::from_parts(self.byte()?, self.number()?)?,
            forced_by: NodeId::new(self.number()?),
            replaced: self.list(|it| HistoryId::new(it.number()?))?,
            recovery: self.number()?,
        })
    }

    fn fault(&mut self, kind: u8) -> Option<IdentityFault> {
        let by = self.id()?;
        Some(match kind {
            1 => IdentityFault::Wiped(by),
            2 => IdentityFault::RolledBack(by),
            3 => IdentityFault::Removed(by),
            4 => IdentityFault::SecondCluster(by),
            5 => IdentityFault::OtherInitialState(by),
            6 => IdentityFault::OtherStateMachine { by, cluster: self.text()?, own: self.text()? },
            7 => IdentityFault::OtherLog(by),
            8 => IdentityFault::Outdated(by),
            _ => return None,
        })
    }

    fn pin(&mut self) -> Option<(NodeId, Pin)> {
        let id = self.id()?;
        let directory_id = self.number()?;
        let incarnation = Some(Incarnation { number: self.number()?, id: self.number()? })
            .filter(|it| it.number > 0);
        let acknowledged = EntryId { term: Term(self.number()?), index: Index(self.number()?) };
        let committed = EntryId { term: Term(self.number()?), index: Index(self.number()?) };
        Some((id, Pin { directory_id, incarnation, acknowledged, committed }))
    }
}

fn decode(body: &[u8]) -> Option<MemberRecord> {
    let mut it = Reader(body);
    let record = MemberRecord {
        identity: Identity {
            cluster_id: it.number()?,
            member_id: it.id()?,
            directory_id: it.number()?,
            incarnation: it.number()?,
        },
        incarnation_ids: it.list(Reader::number)?,
        history: it.history()?,
        was_forced: it.byte()? == 1,
        is_forcing: it.byte()? == 1,
        fault: match it.byte()? {
            0 => None,
            kind => Some(it.fault(kind)?),
        },
        state_machine: it.text()?,
        flags: BootstrapFlags { token: it.text()?, cluster: it.text()?, peer_urls: it.text()? },
        founders: decode_configuration(it.bytes()?).ok()?,
        contacts: it.list(|it| Some((it.id()?, MemberInfo::decode(it.bytes()?)?)))?,
        pins: it.list(Reader::pin)?,
    };
    it.0.is_empty().then_some(record)
}

#[cfg(test)]
mod tests;
