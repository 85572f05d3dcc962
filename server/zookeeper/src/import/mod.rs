//! Reads the files of a stopped ZooKeeper server, and loads its tree into a running cluster.
//!
//! A ZooKeeper snapshot is *fuzzy*: it was written while the tree changed. So the log is replayed
//! from the zxid in the snapshot's file name. Each transaction sets absolute values, so it does not
//! matter whether the snapshot already contains it.

mod acls;
mod database;
mod log;
mod snapshot;

use std::fs;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use tenure_store::znodes::{Code, ImportStep, MAX_SESSIONS, Record};

pub use self::database::Database;
use crate::client::{Client, ClientError};

/// Maximum size of the znodes in one import request. A request with a single znode may be larger.
const CHUNK_BYTES: usize = 128 << 10;
/// Maximum number of sessions in one import request.
const CHUNK_SESSIONS: usize = 4096;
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
/// Returns [`ImportError::File`] if a needed file is missing, unreadable or damaged, or if the
/// resulting tree fails [`Database::verify`].
pub fn read(data_dir: &Path, log_dir: &Path) -> Result<Database, ImportError> {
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
    if let Some(&(first, _)) = logs.first().filter(|(zxid, _)| found.is_none() && *zxid as u32 == 1)
    {
        let database = found.insert(Database::default());
        if first >> 32 > 1 {
            database.warnings.push(format!(
                "there is no snapshot, and the log begins in epoch {}: if an earlier epoch had \
                 writes, znodes are missing",
                first >> 32
            ));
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
    if logs.is_empty() {
        let why = "there is no log.ZXID, so writes after the snapshot are missing: if ZooKeeper \
            has a dataLogDir, pass it as --log-dir";
        database.warnings.push(error_at(log_dir, &why).to_string());
        database.end_with_snapshot();
    }
    // The last file that begins before the snapshot may contain transactions after the snapshot.
    for (_, path) in
        &logs[logs.iter().rposition(|(zxid, _)| *zxid <= database.last_zxid).unwrap_or(0)..]
    {
        let bytes = fs::read(path).map_err(|error| error_at(path, &error))?;
        let is_complete = database.replay(bytes.into()).map_err(|why| error_at(path, &why))?;
        // Only the last file needs a warning: a loss in an earlier file shows as a gap or in the
        // digest.
        if !is_complete && logs.last().is_some_and(|(_, last)| last == path) {
            database.warnings.push(format!(
                "{}: the file may be incomplete; compare the last zxid with that of the server",
                path.display()
            ));
        }
    }
    for (zxid, error) in skipped {
        if zxid > database.last_zxid {
            return Err(error);
        }
        database.warnings.push(format!("{error}; used an older snapshot and the log"));
    }
    // After an election, clients see the zxid of the new epoch even if it has no transaction.
    for name in
        ["currentEpoch", "acceptedEpoch", "version-2/currentEpoch", "version-2/acceptedEpoch"]
    {
        let epoch = fs::read_to_string(data_dir.join(name))
            .ok()
            .and_then(|text| text.trim().parse::<i32>().ok());
        database.seen_zxid = database.seen_zxid.max(i64::from(epoch.unwrap_or(0)) << 32);
    }
    database.verify().map_err(|why| error_at(data_dir, &why))?;
    Ok(database)
}

/// Loads the znodes and their sessions into a running cluster. After a failure, ending the client's
/// session undoes the partial import.
///
/// # Errors
///
/// Returns [`ImportError::Cluster`] if the cluster already has znodes or other sessions, if the
/// client lacks the permission ADMIN on `/`, if the data exceeds the cluster's limits, or if the
/// connection fails.
pub async fn load(database: &Database, client: &mut Client) -> Result<(), ImportError> {
    let explain = |error: ClientError| {
        let code =
            if let ClientError::Refused(number) = error { Code::from_number(number) } else { None };
        ImportError::Cluster(match code {
            Some(Code::NotEmpty) => {
                "the cluster has znodes already; an import needs an empty tree".to_owned()
            }
            Some(Code::NodeExists) => {
                "the cluster has other sessions: stop its ZooKeeper clients, and wait for their \
                 timeout"
                    .to_owned()
            }
            Some(Code::QuotaExceeded) => "the tree does not fit: raise --quota-backend-bytes or \
                 --memory-budget-bytes"
                .to_owned(),
            Some(Code::NoAuth) => {
                "an import needs the permission ADMIN on / (see --digest)".to_owned()
            }
            Some(Code::Unimplemented) => "this server is not Tenure".to_owned(),
            _ => format!("the import failed: {error}"),
        })
    };
    let owners = database.owners();
    if owners.len() >= MAX_SESSIONS {
        let why = format!(
            "{} sessions own ephemeral znodes, and a cluster has at most {MAX_SESSIONS}",
            owners.len()
        );
        return Err(ImportError::Cluster(why));
    }
    client
        .import(&ImportStep::Begin { last_zxid: database.last_zxid.max(database.seen_zxid) })
        .await
        .map_err(explain)?;
    for chunk in owners.chunks(CHUNK_SESSIONS) {
        client.import(&ImportStep::Sessions(chunk.to_vec())).await.map_err(explain)?;
    }
    let mut chunk = Vec::new();
    let mut bytes = 0;
    // A path sorts before all paths that begin with it, so parents come first. The root is sent
    // last, because undoing an import does not restore the root's ACL.
    let root = database.nodes.values().take(1);
    let others = database.nodes.values().skip(1);
    for record in others.chain(root) {
        let acl_bytes: usize = record.acl.entries().map(|entry| 16 + entry.id.len()).sum();
        let size =
            96 + record.path.len() + record.data.as_ref().map_or(0, bytes::Bytes::len) + acl_bytes;
        if bytes + size > CHUNK_BYTES {
            client.import(&ImportStep::Nodes(std::mem::take(&mut chunk))).await.map_err(explain)?;
            bytes = 0;
        }
        bytes += size;
        chunk.push(record.clone());
    }
    client.import(&ImportStep::Nodes(chunk)).await.map_err(explain)?;
    client.import(&ImportStep::End { timeout_ms: database.max_timeout_ms }).await.map_err(explain)
}

#[cfg(test)]
mod tests;
