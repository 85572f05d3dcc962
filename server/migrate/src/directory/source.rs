//! Reads the files of a stopped etcd member, except for the keys in its database. Nothing is
//! written.
//!
//! The database contains the effects of the entries up to its `consistent_index`. The WAL has the
//! later entries, but does not show which of them are committed: its commit index is only a lower
//! bound. The membership is computed from the newest snapshot file and the entries after it, as in
//! etcd up to 3.6, because the members listed in a database may belong to the cluster from which it
//! was restored.

use std::fs::{self, File};
use std::io::BufReader;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use tenure_raft::takeover::TERM_FENCE;
use tenure_raft::{
    ClusterTime, Configuration, Entry, EntryId, HardState, Index, NodeId, Snapshot, Term,
};
use tenure_replica::takeover::InheritedLog;
use tenure_store::{Caller, CallerCommand, Command, ROOT, Store};

use super::layout::Layout;
use super::recent::{Recent, id_of};
use crate::error::{MigrateError, damaged, failed};
use crate::format::members::{Members, V2Store, parse_id};
use crate::format::wal::{self, End, Metadata, Record};
use crate::format::{NEWEST_MINOR, OLDEST_FOLLOWED_MINOR, minor_version, raftpb, snap};
use crate::translate::{
    Meaning, Rules, TxnChecks, Unapplied, UnknownEntry, command_of, meaning, translate,
};

/// The minor version of the oldest etcd 3 release whose files can be read.
const OLDEST_MINOR: u32 = 4;

/// The persistent state of a stopped etcd member, as read from its data directory.
#[derive(Debug)]
pub(crate) struct Source {
    pub(crate) cluster_id: u64,
    pub(crate) member_id: NodeId,
    pub(crate) database: Database,
    /// The Raft snapshot metadata for etcd's database: the last entry whose effects the database is
    /// known to contain, and the membership at that entry.
    pub(crate) snapshot: Snapshot,
    pub(crate) removed: Vec<NodeId>,
    /// The id of the entry just before the first entry of `log`. It is the last entry that
    /// `snapshot` covers, or an earlier one if `log` also keeps applied entries.
    pub(crate) log_start: EntryId,
    pub(crate) log: InheritedLog,
    pub(crate) has_v2_keys: bool,
    /// The way the WAL ends: cleanly, in a torn write, or at a gap.
    pub(crate) end: End,
}

/// An open etcd database file and its metadata.
#[derive(Debug)]
pub(crate) struct Database {
    pub(crate) path: PathBuf,
    pub(crate) file: File,
    /// The database's `consistent_index`: the index of the last entry applied to it.
    pub(crate) index: u64,
    /// The term of the entry at `index`. etcd records it from 3.5 on.
    pub(crate) term: Option<u64>,
    /// The minor version of the etcd cluster, or `None` until a leader has set the version.
    pub(crate) minor: Option<u32>,
    pub(crate) members: Members,
}

impl Database {
    pub(crate) fn open(path: &Path) -> Result<Database, MigrateError> {
        let file = File::open(path).map_err(failed("open", path))?;
        let pairs = |bucket| {
            let mut pairs = Vec::new();
            tenure_bolt::read(&file, bucket, |key, value| pairs.push((key, value)))
                .map_err(|why| damaged(path, why))?;
            Ok::<Vec<(Bytes, Bytes)>, MigrateError>(pairs)
        };
        let meta = pairs("meta")?;
        let cluster = pairs("cluster")?;
        let get = |name: &str| {
            meta.iter().chain(&cluster).find(|(key, _)| key == name).map(|(_, value)| &value[..])
        };
        let number = |name| Some(u64::from_be_bytes(get(name)?.try_into().ok()?));
        let index = number("consistent_index").unwrap_or(0);
        let term = number("term").filter(|&term| term > 0);
        let mut minor = None;
        for version in ["clusterVersion", "storageVersion"]
            .into_iter()
            .filter_map(get)
            .map(String::from_utf8_lossy)
        {
            // A cluster has this version until its leader has reached every founding member.
            if version == "3.0.0" {
                minor = term.is_none().then_some(OLDEST_MINOR);
                continue;
            }
            let known = minor_version(&version)
                .filter(|minor| (OLDEST_MINOR..=NEWEST_MINOR).contains(minor));
            let why = format!(
                "{} was written by etcd {version}, but this Tenure supports only 3.{OLDEST_MINOR} \
                 to 3.{NEWEST_MINOR}: upgrade the older program, or migrate with a snapshot",
                path.display()
            );
            minor = minor.max(Some(known.ok_or(MigrateError::Unsupported { why })?));
        }
        let records: Vec<_> = pairs("members")?
            .iter()
            .filter_map(|(_, value)| serde_json::from_slice(value).ok())
            .collect();
        let removed = pairs("members_removed")?
            .iter()
            .filter_map(|(id, _)| parse_id(str::from_utf8(id).ok()?))
            .collect();
        let members = Members { removed, ..Members::from_list(&records) };
        Ok(Database { path: path.to_owned(), file, index, term, minor, members })
    }

    /// Whether the database is from etcd 3.4, some of whose entries Tenure cannot execute.
    pub(crate) fn is_old(&self) -> bool {
        self.minor.is_some_and(|minor| minor < OLDEST_FOLLOWED_MINOR)
    }

    /// Returns `meaning`, the decoded effect of a log entry, if Tenure can execute the entry.
    /// Returns `Meaning::Unknown` if the database is from etcd 3.4 and that version authorizes the
    /// request differently from Tenure.
    fn executable(&self, meaning: Meaning) -> Meaning {
        if let Meaning::Command(_, Command::AsUser(CallerCommand { caller, command })) = &meaning
            && let Caller::Etcd { name, .. } = caller
            && self.is_old()
            && (matches!(**command, Command::Users(_)) || !name.is_empty() && name != ROOT)
        {
            return Meaning::Unknown("a request that etcd 3.4 authorizes differently");
        }
        meaning
    }

    /// Checks that a database received from a leader is intact, and that the membership of its
    /// `snapshot` can be determined.
    pub(crate) fn validate(&self, snapshot: &raftpb::Snapshot) -> Result<(), MigrateError> {
        tenure_bolt::read_all(&self.file, |_, _| {}).map_err(|why| damaged(&self.path, why))?;
        let members = self.members_at(snapshot, V2Store::decode(&snapshot.data));
        let is_valid = members.is_some_and(|members| members.configuration().check().is_ok());
        if is_valid {
            Ok(())
        } else {
            Err(damaged(&self.path, "cannot determine the snapshot's membership"))
        }
    }

    /// Returns the membership at `snapshot`. Two member lists are candidates: that of the
    /// snapshot's v2 `store`, and that of this database. The result is the first whose ids match
    /// the snapshot's metadata, or `None` if neither does.
    pub(crate) fn members_at(
        &self,
        snapshot: &raftpb::Snapshot,
        store: V2Store,
    ) -> Option<Members> {
        let mut expected = snapshot.metadata.as_ref()?.conf_state.clone()?;
        expected.voters.sort_unstable();
        expected.learners.sort_unstable();
        [store.members, self.members.clone()]
            .into_iter()
            .find(|members| members.conf_state() == expected)
    }
}

/// A summary of etcd's WAL from a first pass over it: its member and cluster ids, the hard state,
/// the recorded snapshots and the last entries.
#[derive(Default)]
struct Outline {
    metadata: Vec<Metadata>,
    state: raftpb::HardState,
    /// The index and term of each snapshot that the WAL records.
    marks: Vec<(u64, u64)>,
    /// The first and last index of the WAL's final run of consecutive entries, or `None` if the WAL
    /// has no entries.
    run: Option<(u64, u64)>,
    recent: Recent,
}

impl Outline {
    fn take(&mut self, record: Record) {
        match record {
            Record::Metadata(metadata) => self.metadata.push(metadata),
            Record::State(state) => self.state = state,
            Record::Snapshot(mark) => self.marks.push((mark.index, mark.term)),
            Record::Entry(entry) => {
                let continued = self.run.filter(|&(_, last)| entry.index <= last.saturating_add(1));
                self.run = Some((
                    continued.map_or(entry.index, |(first, _)| first.min(entry.index)),
                    entry.index,
                ));
                self.recent.push(entry);
            }
        }
    }

    /// Whether the WAL has every entry from `index + 1` to its end.
    fn follows(&self, index: u64) -> bool {
        self.run.is_none_or(|(first, _)| first <= index.saturating_add(1))
    }
}

/// An entry of etcd's WAL, stripped of its data, together with its decoded effect. A command that
/// is already applied to the database has the effect `Nothing`.
struct Logged {
    entry: raftpb::Entry,
    meaning: Result<Meaning, UnknownEntry>,
}

impl Source {
    pub(crate) fn read(layout: &Layout, rules: Rules) -> Result<Source, MigrateError> {
        layout.check_access()?;
        let log_dir = layout.log_dir();
        let segments = segments(layout)?;
        let mut outline = Outline::default();
        let end = read_log(&segments, &mut |record| outline.take(record))?;
        outline.metadata.dedup();
        let [Metadata { member_id, cluster_id }] = outline.metadata[..] else {
            return Err(damaged(log_dir, "the WAL has missing or conflicting member metadata"));
        };
        let member_id =
            NodeId::new(member_id).ok_or_else(|| damaged(log_dir, "the WAL has no member id"))?;
        let (start, database, store) = base(layout, &outline)?;
        let entries = entries_after(&segments, start, database.index, rules)?;
        let last_index = start.index.0 + entries.len() as u64;
        if let End::Gap(offset) = end
            && database.index > last_index
        {
            return Err(damaged(&segments[segments.len() - 1], wal::WalError::Damaged(offset)));
        }
        if entries
            .iter()
            .zip(start.index.0 + 1..)
            .any(|(logged, index)| logged.entry.index != index)
            || outline.state.commit > last_index.max(database.index)
        {
            return Err(damaged(
                log_dir,
                format!("entries after {} are missing from the WAL", start.index),
            ));
        }
        let hard_state = HardState {
            current_term: Term(outline.state.term),
            voted_for: NodeId::new(outline.state.vote),
        };
        let mut source = Source {
            cluster_id,
            member_id,
            snapshot: Snapshot {
                last_included: start,
                time: ClusterTime(0),
                configuration: store.members.configuration(),
            },
            removed: Vec::new(),
            log_start: start,
            log: InheritedLog { hard_state, entries: Vec::new() },
            has_v2_keys: store.has_keys,
            end,
            database,
        };
        source.take_entries(entries, store.members, outline.state.commit, rules)?;
        source.validate(layout)?;
        source.keep_recent(outline, rules);
        Ok(source)
    }

    /// Advances `snapshot` past the entries that the database already contains, and translates the
    /// remaining entries into `log`.
    fn take_entries(
        &mut self,
        entries: Vec<Logged>,
        mut members: Members,
        commit_index: u64,
        rules: Rules,
    ) -> Result<(), MigrateError> {
        let unsupported =
            |error: UnknownEntry| MigrateError::Unsupported { why: error.to_string() };
        self.has_v2_keys |= entries.iter().any(|logged| logged.meaning == Ok(Meaning::V2Write));
        let mut entries = entries.into_iter().peekable();
        // Older etcd versions do not advance `consistent_index` for entries that have no effect on
        // the database.
        let is_contained = |Logged { entry, meaning }: &Logged| {
            entry.index <= self.database.index
                || entry.index <= commit_index
                    && meaning
                        .as_ref()
                        .is_ok_and(|it| !matches!(it, Meaning::Command(..) | Meaning::Unknown(_)))
        };
        while let Some(Logged { entry, meaning }) = entries.next_if(is_contained) {
            if let Meaning::Member(id, event) = meaning.map_err(unsupported)? {
                event.apply(&mut members, id, rules.max_learners);
            }
            self.snapshot.last_included = id_of(&entry);
        }
        if let Database { index, term: Some(term), .. } = self.database
            && (self.snapshot.last_included.index.0 < index
                || self.snapshot.last_included.index.0 == index
                    && self.snapshot.last_included.term.0 < term)
        {
            // etcd may apply an entry before it has written it to its own WAL.
            (self.snapshot.last_included, members) =
                (EntryId::new(Index(index), Term(term)), self.database.members.clone());
            entries.by_ref().for_each(drop);
        }
        let mut configuration = members.configuration();
        (self.snapshot.configuration, self.removed) = (configuration.clone(), members.removed);
        for Logged { entry, meaning } in entries {
            let meaning = self.database.executable(meaning.map_err(unsupported)?);
            // Possibly no member has applied this entry to its database. Then no snapshot could
            // ever get past it.
            if let Meaning::Unknown(what) = meaning {
                return Err(needs_etcd(entry.index, what));
            }
            self.log
                .entries
                .push(translate(&entry, meaning, &mut configuration, rules).map_err(unsupported)?);
        }
        Ok(())
    }

    /// Prepends the most recent applied entries of etcd's WAL to the converted `log`, so that a
    /// lagging member can catch up without a snapshot. Sets `log_start` to the entry before them.
    fn keep_recent(&mut self, outline: Outline, rules: Rules) {
        let last_included = self.snapshot.last_included;
        let (start, recent) = outline.recent.through(last_included, &outline.marks, rules);
        let translated = recent.into_iter().map(|(entry, meaning)| {
            translate(
                &entry,
                self.database.executable(meaning),
                &mut Configuration::default(),
                rules,
            )
        });
        let entries: Vec<Entry> = translated.collect::<Result<_, _>>().unwrap_or_default();
        let is_possible = start.term > Term(0)
            && [start].into_iter().chain(entries.iter().map(|it| it.id)).is_sorted();
        self.log_start = last_included;
        if is_possible && !entries.is_empty() {
            self.log_start = start;
            self.log.entries.splice(..0, entries);
        }
    }

    fn validate(&mut self, layout: &Layout) -> Result<(), MigrateError> {
        let last_included = self.snapshot.last_included;
        if last_included.index.0 < self.database.index {
            return Err(damaged(
                layout.log_dir(),
                "the WAL ends before the last entry in the database",
            ));
        }
        if last_included.index.0 == 0 || self.snapshot.configuration.check().is_err() {
            return Err(damaged(
                layout.log_dir(),
                "this etcd was stopped before it had committed the list of members",
            ));
        }
        if self.removed.contains(&self.member_id) {
            let why = "the member has been permanently removed from the cluster, and its data \
                directory cannot be used again";
            return Err(MigrateError::Unsupported { why: why.to_owned() });
        }
        let ids =
            || [last_included].into_iter().chain(self.log.entries.iter().map(|entry| entry.id));
        let last_term = ids().last().map_or(Term(0), |id| id.term);
        if self.log.hard_state.current_term < last_term {
            // etcd writes the hard state after the entries. The write was interrupted, so this
            // member has sent nothing in that term.
            self.log.hard_state = HardState { current_term: last_term, voted_for: None };
        }
        let is_possible = last_included.term > Term(0) && self.last().index < Index::LIMIT;
        if !is_possible || self.log.hard_state.current_term >= TERM_FENCE || !ids().is_sorted() {
            return Err(damaged(layout.log_dir(), "the WAL has invalid terms or indexes"));
        }
        Ok(())
    }

    /// Fails if only etcd can authorize an entry that the database lacks. `store` has the
    /// database's state.
    pub(crate) fn check_authorization(&self, store: &Store) -> Result<(), MigrateError> {
        // etcd's files do not record the patch release.
        let checks = TxnChecks::of_version(&format!("3.{}.0", self.database.minor.unwrap_or(0)));
        let mut unapplied = Unapplied::default();
        let applied = self.snapshot.last_included.index;
        for entry in self.log.entries.iter().filter(|entry| entry.id.index > applied) {
            let Some(command) = command_of(entry) else { continue };
            if unapplied.is_undecidable(&command, store, checks) {
                let what = "a transaction that only etcd can authorize";
                return Err(needs_etcd(entry.id.index.0, what));
            }
            unapplied.push(entry.id.index, &command);
        }
        Ok(())
    }

    pub(crate) fn last(&self) -> EntryId {
        self.log.entries.last().map_or(self.snapshot.last_included, |entry| entry.id)
    }
}

/// Returns the error for an entry that only etcd can execute, and that its database lacks.
fn needs_etcd(index: u64, what: &str) -> MigrateError {
    let why = format!(
        "entry {index} of etcd's log has {what}, and its database lacks that entry: start etcd, \
         put a key as root, and stop it with SIGTERM"
    );
    MigrateError::Unsupported { why }
}

/// Returns the paths of the WAL segments in order, starting after the last missing segment.
pub(crate) fn segments(layout: &Layout) -> Result<Vec<PathBuf>, MigrateError> {
    let files = layout.etcd_files(layout.log_dir()).into_iter();
    let segments: Vec<_> =
        files.filter_map(|(name, path)| Some((wal::sequence_of(&name)?, path))).collect();
    if segments.is_empty() {
        let why = "no etcd WAL found: pass the --wal-dir that etcd used. A database alone may lack \
            acknowledged writes; `tenure snapshot restore --skip-hash-check` reads it";
        return Err(MigrateError::Unsupported {
            why: format!("{}: {why}", layout.log_dir().display()),
        });
    }
    // etcd does not need the segments before a missing one, if a later snapshot covers them.
    let first =
        segments.windows(2).rposition(|pair| pair[0].0 + 1 != pair[1].0).map_or(0, |gap| gap + 1);
    Ok(segments.into_iter().skip(first).map(|(_, path)| path).collect())
}

/// Passes every record of the WAL to `take`, and returns how the last segment ends. Fails if an
/// earlier segment does not end cleanly.
fn read_log(segments: &[PathBuf], take: &mut dyn FnMut(Record)) -> Result<End, MigrateError> {
    let mut reader = wal::Reader::default();
    for (position, path) in segments.iter().enumerate() {
        let file = File::open(path).map_err(failed("open", path))?;
        match reader
            .read_segment(&mut BufReader::with_capacity(1 << 20, file), take)
            .map_err(|why| damaged(path, why))?
        {
            end if position + 1 == segments.len() => return Ok(end),
            End::Torn(offset) | End::Gap(offset) => {
                return Err(damaged(path, wal::WalError::Damaged(offset)));
            }
            End::Clean => {}
        }
    }
    Ok(End::Clean)
}

/// Finds the starting point for replaying etcd's WAL. Returns the entry after which membership
/// changes are replayed, the opened database, and the membership at that entry.
///
/// The entry is the last one of the newest snapshot that has a file and that the WAL confirms.
/// Without such a snapshot it is the beginning of the log or, if the WAL does not reach back that
/// far, the last entry in the database, as in etcd 3.7.
fn base(layout: &Layout, outline: &Outline) -> Result<(EntryId, Database, V2Store), MigrateError> {
    let snap_dir = layout.snap_dir();
    let files = layout.etcd_files(&layout.snap_dir());
    let find = |name: &str| files.iter().find(|(other, _)| other == name).map(|(_, path)| path);
    let mut marks: Vec<_> = outline
        .marks
        .iter()
        .filter(|(index, _)| (1..=outline.state.commit).contains(index))
        .collect();
    marks.sort_unstable();
    let snapshot = marks.iter().rev().filter(|(index, _)| outline.follows(*index)).find_map(
        |&&(index, term)| {
            let snapshot =
                snap::decode(fs::read(find(&snap::file_name(term, index))?).ok()?.into())?;
            Some((EntryId::new(Index(index), Term(term)), snapshot))
        },
    );
    let mut database = Database::open(
        find("db").ok_or_else(|| damaged(&snap_dir.join("db"), "the database is missing"))?,
    )?;
    // etcd may have been stopped between receiving a database and renaming it.
    if let Some(&&(index, _)) = marks.last().filter(|(index, _)| database.index < *index)
        && let Some(received) = find(&snap::received_database_name(index))
    {
        database = Database::open(received)?;
    }
    let Some((last, snapshot)) = snapshot else {
        if let Some(term) = database.term
            && (!outline.follows(0) || outline.run.is_none())
        {
            let store = V2Store { members: database.members.clone(), has_keys: false };
            return Ok((EntryId::new(Index(database.index), Term(term)), database, store));
        }
        return Ok((EntryId::ZERO, database, V2Store::default()));
    };
    if database.index < last.index.0 {
        return Err(damaged(&database.path, "the database is older than the newest snapshot"));
    }
    let store = V2Store::decode(&snapshot.data);
    let has_keys = store.has_keys;
    let members = database
        .members_at(&snapshot, store)
        .ok_or_else(|| damaged(&snap_dir, "cannot determine the snapshot's membership"))?;
    Ok((last, database, V2Store { members, has_keys }))
}

/// Returns the WAL's entries after `start`, without those that later records have overwritten. The
/// caller checks that none is missing.
fn entries_after(
    segments: &[PathBuf],
    start: EntryId,
    database_index: u64,
    rules: Rules,
) -> Result<Vec<Logged>, MigrateError> {
    let mut entries: Vec<Logged> = Vec::new();
    read_log(segments, &mut |record| {
        let Record::Entry(entry) = record else { return };
        entries.truncate(entries.partition_point(|logged| logged.entry.index < entry.index));
        if entry.index > start.index.0 {
            let meaning = match meaning(&entry, rules) {
                found @ Ok(Meaning::Member(..) | Meaning::V2Write) => found,
                _ if entry.index <= database_index && entry.kind == raftpb::NORMAL_ENTRY => {
                    Ok(Meaning::Nothing)
                }
                found => found,
            };
            entries.push(Logged { entry: raftpb::Entry { data: Bytes::new(), ..entry }, meaning });
        }
    })?;
    // Entries that a snapshot from the leader has replaced stay in the WAL.
    if entries.first().is_some_and(|first| first.entry.term < start.term.0) {
        entries.clear();
    }
    Ok(entries)
}
