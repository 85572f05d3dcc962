//! Checks whether an etcd data directory can be converted to Tenure's format, and how much memory
//! and disk space that needs. Nothing is written.

use std::fmt;
use std::path::Path;

use rustix::fs::Access;
use tenure_kv::Kv;
use tenure_raft::{EntryId, NodeId};
use tenure_store::Store;

use super::layout::Layout;
use super::loss::{Loss, check_accepted};
use super::source::{Database, Source};
use crate::error::{MigrateError, damaged, failed};
use crate::format::members::{Members, hex};
use crate::format::wal::End;
use crate::translate::Rules;

/// The disk space that a member reserves in addition to its state: two log segments, and the
/// headroom for a checkpoint.
const RESERVE_BYTES: u64 = 192 << 20;

/// A summary of an etcd data directory, and of the resources needed to convert it to Tenure's
/// format.
#[derive(Clone, Debug)]
pub struct Report {
    cluster_id: u64,
    member_id: NodeId,
    minor: Option<u32>,
    members: Members,
    revision: i64,
    keys: usize,
    leases: usize,
    users: usize,
    applied: EntryId,
    last: EntryId,
    memory_bytes: u64,
    disk_bytes: u64,
    warnings: Vec<&'static str>,
}

/// Does a dry run of the conversion of an etcd data directory to Tenure's format.
///
/// etcd may be running on the directory. In that case the report may be out of date, and an error
/// may be spurious.
///
/// # Errors
///
/// Fails if the directory has no etcd data, if the files are unreadable, damaged or unsupported, if
/// the state does not fit into the memory budget or onto the disk, if etcd-backup-restore manages
/// the directory, or at a loss that is not `accepted`.
pub fn check(
    layout: &Layout,
    max_learners: usize,
    memory_budget_bytes: Option<u64>,
    accepted: &[Loss],
) -> Result<Report, MigrateError> {
    if !layout.belongs_to_etcd() {
        let why = if layout.belongs_to_tenure() {
            "it is already a Tenure data directory"
        } else {
            "it contains no etcd data"
        };
        return Err(MigrateError::Refused(format!("there is nothing to take over: {why}")));
    }
    layout.check_not_managed()?;
    load(
        layout,
        &Source::read(layout, Rules { max_learners, ..Rules::default() })?,
        memory_budget_bytes,
        accepted,
    )
    .map(|(_, report)| report)
}

/// Loads the state from etcd's database, and checks that it fits into the memory budget and onto
/// the disk.
pub(super) fn load(
    layout: &Layout,
    source: &Source,
    memory_budget_bytes: Option<u64>,
    accepted: &[Loss],
) -> Result<(Kv, Report), MigrateError> {
    let losses = Loss::selected([
        (Loss::V2Keys, source.has_v2_keys),
        (Loss::EntriesAfterGap, matches!(source.end, End::Gap(_))),
    ]);
    check_accepted(&losses, accepted).map_err(|why| MigrateError::Unsupported { why })?;
    let machine =
        load_database(&source.database, source.snapshot.last_included, memory_budget_bytes)?;
    let store = machine.store();
    source.check_authorization(store)?;
    let disk_bytes = store.size_bytes() + RESERVE_BYTES;
    for (path, needed_bytes) in
        [(layout.snap_dir(), disk_bytes), (layout.log_dir().to_owned(), RESERVE_BYTES)]
    {
        let free_bytes = free_bytes(&path)?;
        if free_bytes < needed_bytes {
            return Err(MigrateError::NoSpace { path, needed_bytes, free_bytes });
        }
    }
    let is_read_only = |path: &Path| rustix::fs::access(path, Access::WRITE_OK).is_err();
    let warnings = [
        (
            is_read_only(&layout.snap_dir()) || is_read_only(layout.log_dir()),
            "this process cannot write to the directory (a read-only mount, or another owner); the \
             take-over needs write access",
        ),
        (
            matches!(source.end, End::Torn(_)),
            "the WAL ends in an interrupted write, which was not acknowledged and is ignored",
        ),
        (
            source.database.is_old(),
            "Tenure cannot follow etcd 3.4: stop all members before you start Tenure on any",
        ),
    ];
    let report = Report {
        cluster_id: source.cluster_id,
        member_id: source.member_id,
        minor: source.database.minor,
        members: Members::from_configuration(&source.snapshot.configuration),
        revision: store.revision(),
        keys: store.key_count(),
        leases: store.lease_count(),
        users: store.users().users().count(),
        applied: source.snapshot.last_included,
        last: source.last(),
        memory_bytes: memory_bytes(store),
        disk_bytes,
        warnings: warnings
            .into_iter()
            .filter_map(|(holds, warning)| holds.then_some(warning))
            .chain(losses.into_iter().map(Loss::description))
            .collect(),
    };
    Ok((machine, report))
}

/// Loads the state from a database whose last applied entry is `last`, and checks that it fits into
/// the memory budget. Large values stay in the database file until they are copied.
pub(super) fn load_database(
    database: &Database,
    last: EntryId,
    memory_budget_bytes: Option<u64>,
) -> Result<Kv, MigrateError> {
    let file = database.file.try_clone().map_err(failed("open", &database.path))?;
    let machine = tenure_etcd::read_database(file, last.index.0)
        .map_err(|why| damaged(&database.path, why))?;
    let needed_bytes = memory_bytes(machine.store());
    if let Some(budget_bytes) = memory_budget_bytes.filter(|&bytes| bytes < needed_bytes) {
        let why = format!(
            "the keys need a memory budget of {} MiB, and this member has {} MiB: raise it, or \
             compact etcd",
            needed_bytes.div_ceil(1 << 20),
            budget_bytes >> 20
        );
        return Err(MigrateError::Unsupported { why });
    }
    Ok(machine)
}

/// Returns the memory budget that a store needs: 1.5 times the size of its in-memory index, which
/// may take two thirds of the budget.
fn memory_bytes(store: &Store) -> u64 {
    store.index_bytes() / 2 * 3
}

fn free_bytes(directory: &Path) -> Result<u64, MigrateError> {
    let status = rustix::fs::statvfs(directory)
        .map_err(|errno| failed("examine", directory)(errno.into()))?;
    Ok(status.f_bavail.saturating_mul(status.f_frsize))
}

impl Report {
    pub(super) fn log(&self) {
        let Report { revision, keys, leases, users, applied, last, .. } = self;
        tracing::info!(revision, keys, leases, users, %applied, %last, "read etcd's data");
        for warning in &self.warnings {
            tracing::warn!("{warning}");
        }
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let version = self.minor.map_or_else(String::new, |minor| format!(" 3.{minor}"));
        writeln!(
            f,
            "etcd{version}: member {} of cluster {:x}",
            hex(self.member_id),
            self.cluster_id
        )?;
        for (&id, member) in &self.members.by_id {
            let role = if member.is_learner { "learner" } else { "voter" };
            writeln!(
                f,
                "  {role} {} {} {}",
                hex(id),
                member.info.name,
                member.info.peer_urls.join(",")
            )?;
        }
        let Report { revision, keys, leases, users, applied, last, .. } = self;
        writeln!(f, "database: revision {revision}, {keys} keys, {leases} leases, {users} users")?;
        writeln!(
            f,
            "log: applied up to entry {}, and {} more entries",
            applied.index,
            last.index.0 - applied.index.0
        )?;
        let disk = self.disk_bytes.div_ceil(1 << 20);
        let memory = self.memory_bytes.div_ceil(1 << 20);
        writeln!(
            f,
            "needs: at most {disk} MiB of free disk space, and a memory budget of {memory} MiB for \
             these keys"
        )?;
        self.warnings.iter().try_for_each(|warning| writeln!(f, "warning: {warning}"))
    }
}
