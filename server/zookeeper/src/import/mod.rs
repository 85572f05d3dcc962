//! Reads the files of a stopped ZooKeeper server, and loads its tree into a running cluster.
//!
//! A ZooKeeper snapshot is *fuzzy*: it was written while the tree changed. So the log is replayed
//! from the zxid in the snapshot's file name. Each transaction sets absolute values, so it does not
//! matter whether the snapshot already contains it.

mod acls;
mod ahead;
mod database;
mod hand_over;
mod importer;
mod log;
mod members;
mod migration;
mod probes;
mod quorum;
mod snapshot;
mod upload;
mod walk;

use std::fs;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use tenure_store::znodes::Record;

pub use self::ahead::Ahead;
pub use self::database::Database;
pub use self::hand_over::{Plan, Step, Verdict};
pub use self::importer::{Ending, INTERRUPTED, Importer, Source};
use self::log::Observer;
pub use self::members::{Members, Outcome};
pub use self::migration::Migration;
pub use self::quorum::ServerFiles;
pub use self::upload::load;

const SNAPPY_MAGIC: &[u8] = b"\x82SNAPPY\0";

/// An error of an import. The cluster is unchanged, or is restored when the importing session ends.
#[derive(Debug, thiserror::Error)]
pub enum ImportError {
    /// A file or a directory is missing, unreadable or damaged.
    #[error("{}: {why}", path.display())]
    File {
        /// The path of the file or directory.
        path: PathBuf,
        /// A description of the problem.
        why: String,
    },
    /// The cluster has rejected the import, or the connection has failed.
    #[error("{0}")]
    Cluster(String),
    /// The files do not prove that they have every committed transaction.
    #[error("{0}")]
    Unproven(String),
}

impl From<ImportError> for String {
    fn from(error: ImportError) -> String {
        error.to_string()
    }
}

/// The risks that the operator accepts, each with a flag of its own.
#[derive(Clone, Default, Debug)]
pub struct Risks {
    /// Whether a tree is imported that neither a digest nor a running ZooKeeper confirms.
    pub skips_verification: bool,
    /// Whether the last writes may be lost, because the log is missing or may be cut short.
    pub skips_missing_log: bool,
    /// The ids of the servers that count as stopped without a probe.
    pub stopped_servers: Vec<u64>,
}

fn error_at(path: &Path, why: &dyn ToString) -> ImportError {
    ImportError::File { path: path.to_owned(), why: why.to_string() }
}

/// Lists the files named `PREFIX.ZXID` by ascending zxid, in the subdirectory `version-2` if it
/// exists and otherwise in `directory`.
fn list(directory: &Path, prefix: &str) -> Result<Vec<(i64, PathBuf)>, ImportError> {
    let directory = Some(directory.join("version-2"))
        .filter(|it| it.is_dir())
        .unwrap_or_else(|| directory.to_owned());
    let entries = fs::read_dir(&directory).and_then(Iterator::collect::<io::Result<Vec<_>>>);
    let named = |entry: fs::DirEntry| {
        let zxid = i64::from_str_radix(
            entry.file_name().to_str()?.strip_prefix(prefix)?.split('.').next()?,
            16,
        )
        .ok()?;
        Some((zxid, entry.path()))
    };
    let mut files: Vec<_> = entries
        .map_err(|error| error_at(&directory, &error))?
        .into_iter()
        .filter_map(named)
        .collect();
    files.sort_unstable();
    Ok(files)
}

/// Decompresses a stream in snappy-java's format, which differs from Snappy's own framing: a magic
/// number, two version numbers, and length-prefixed blocks.
fn decompress_snappy(stream: &[u8]) -> Option<Vec<u8>> {
    /// An upper bound on Snappy's compression ratio: 3 bytes expand to at most 64.
    const MAX_RATIO: usize = 22;
    let mut rest = stream.get(SNAPPY_MAGIC.len() + 8..)?;
    let mut out = Vec::new();
    while let Some((len, blocks)) = rest.split_first_chunk() {
        let block;
        (block, rest) = blocks.split_at_checked(u32::from_be_bytes(*len) as usize)?;
        snap::raw::decompress_len(block).ok().filter(|&len| len <= MAX_RATIO * block.len())?;
        out.extend(snap::raw::Decoder::new().decompress_vec(block).ok()?);
    }
    Some(out)
}

fn read_snapshot(path: &Path, zxid: i64) -> Result<Database, String> {
    let mut bytes = fs::read(path).map_err(|error| error.to_string())?;
    if bytes.starts_with(SNAPPY_MAGIC) {
        bytes = decompress_snappy(&bytes).ok_or(snapshot::DAMAGED)?;
    } else if bytes.starts_with(&[0x1f, 0x8b]) {
        let compressed = std::mem::take(&mut bytes);
        flate2::read::GzDecoder::new(&compressed[..])
            .read_to_end(&mut bytes)
            .map_err(|error| error.to_string())?;
    }
    Database::from_snapshot(&bytes.into(), zxid)
}

/// Reads the newest intact snapshot in `data_dir`, replays the transaction log in `log_dir`, and
/// verifies ZooKeeper's digest.
///
/// # Errors
///
/// Fails if a needed file is missing, unreadable or damaged, or if the files do not prove the
/// resulting tree, unless `risks` accept that.
pub fn read(data_dir: &Path, log_dir: &Path, risks: &Risks) -> Result<Database, ImportError> {
    let (mut database, log_doubt) = read_unproven(data_dir, log_dir)?;
    if let Some(doubt) = log_doubt.filter(|_| !risks.skips_missing_log) {
        return Err(ImportError::Unproven(format!(
            "{doubt}, or accept the loss with --skip-missing-log"
        )));
    }
    let remedy = "Use `tenure zk migrate` while ZooKeeper runs";
    let proved = database.require_proof(database.is_verified, risks.skips_verification, remedy);
    proved.map(|()| database).map_err(|why| error_at(data_dir, &why))
}

/// Reads the files like [`read`], but needs no proof. Also returns the reason why the last writes
/// may be missing, if there is one.
fn read_unproven(
    data_dir: &Path,
    log_dir: &Path,
) -> Result<(Database, Option<String>), ImportError> {
    let mut found = None;
    let mut skipped = Vec::new();
    for (zxid, path) in list(data_dir, "snapshot.")?.into_iter().rev() {
        match read_snapshot(&path, zxid) {
            Ok(database) => {
                found = Some(database);
                break;
            }
            Err(why) => skipped.push((zxid, error_at(&path, &why))),
        }
    }
    let logs = list(log_dir, "log.")?;
    // ZooKeeper 3.4 takes no snapshot at its first start, so a log that begins with the first
    // transaction of an epoch is accepted alone. The log of an ensemble begins in the epoch of its
    // first write.
    let has_no_snapshot = found.is_none() && skipped.is_empty();
    if let Some(&(first, _)) = logs.first().filter(|(zxid, _)| has_no_snapshot && *zxid as u32 == 1)
    {
        let database = found.insert(Database::default());
        if first >> 32 > 1 {
            let epoch = first >> 32;
            database
                .doubts
                .push(format!("there is no snapshot, and the log begins in epoch {epoch}"));
        }
        for path in ["/", "/zookeeper", "/zookeeper/quota"] {
            database.insert(Record {
                path: path.into(),
                data: Some("".into()),
                ..Record::default()
            });
        }
    }
    let Some(mut database) = found else {
        let none =
            || error_at(data_dir, &"there is no snapshot.ZXID: is this ZooKeeper's dataDir?");
        return Err(skipped.into_iter().next().map_or_else(none, |(_, error)| error));
    };
    let log_doubt = if logs.is_empty() {
        database.end_with_snapshot();
        let why = "there is no log.ZXID, so writes after the snapshot are missing: if ZooKeeper \
            has a dataLogDir, pass it as --log-dir";
        Some(error_at(log_dir, &why).to_string())
    } else {
        let why = "the file may be cut short: copy it again";
        replay_logs(&mut database, &logs, &mut |_, _| Ok(()))?
            .map(|it| error_at(it, &why).to_string())
    };
    // A snapshot that a running server is writing is unreadable too.
    for (zxid, error) in skipped {
        if zxid > database.last_zxid {
            return Err(error);
        }
        database.doubts.push(error.to_string());
    }
    database.seen_zxid = seen_zxid(data_dir);
    database.verify().map_err(|why| error_at(data_dir, &why))?;
    Ok((database, log_doubt))
}

/// Applies the transactions after the database's last one, from `logs` in the order of [`list`].
/// Returns the last file if it may be cut short. In an earlier file that would show as a gap, or in
/// the digest.
fn replay_logs<'a>(
    database: &mut Database,
    logs: &'a [(i64, PathBuf)],
    observer: Observer<'_>,
) -> Result<Option<&'a Path>, ImportError> {
    // The last file that begins before the snapshot may contain transactions after the snapshot.
    let first = logs.iter().rposition(|(zxid, _)| *zxid <= database.last_zxid).unwrap_or(0);
    let mut cut_short = None;
    for (_, path) in &logs[first..] {
        let bytes = fs::read(path).map_err(|error| error_at(path, &error))?;
        let replayed = database.replay_with(bytes.into(), observer);
        cut_short = (!replayed.map_err(|why| error_at(path, &why))?).then_some(path.as_path());
    }
    Ok(cut_short)
}

/// Returns the epoch in a file such as `currentEpoch`, or 0 if there is no such file.
fn read_epoch(data_dir: &Path, name: &str) -> i64 {
    let read =
        |directory: PathBuf| fs::read_to_string(directory.join(name)).ok()?.trim().parse().ok();
    let epochs = [data_dir.to_owned(), data_dir.join("version-2")].into_iter().filter_map(read);
    epochs.fold(0, i32::max).into()
}

/// Returns the first zxid of a server's newest epoch. After an election, clients see that zxid even
/// if the epoch has no transaction.
fn seen_zxid(data_dir: &Path) -> i64 {
    read_epoch(data_dir, "currentEpoch").max(read_epoch(data_dir, "acceptedEpoch")) << 32
}

#[cfg(test)]
mod tests;
