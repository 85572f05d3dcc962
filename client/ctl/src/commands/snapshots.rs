//! The commands `snapshot save`, which saves the cluster's state as an etcd database file, and
//! `snapshot status`, which prints a summary of such a file.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use aws_lc_rs::digest::{Context, SHA256, SHA256_OUTPUT_LEN};
use bytes::Bytes;
use prost::Message;
use tenure_api::ApiError;
use tenure_api::pb::etcdserverpb::maintenance_client::MaintenanceClient;
use tenure_api::pb::etcdserverpb::{
    RangeRequest, SnapshotRequest, SnapshotResponse, StatusRequest,
};
use tenure_api::pb::mvccpb::KeyValue;
use tenure_api::znodes::{BUILT_IN_RECORDS, ZNODES_BUCKET};
use tenure_connection::retry;
use tonic::{Status, Streaming};

use crate::commands::kv::client;
use crate::connection::{self, Kind};
use crate::options::Options;
use crate::output::SnapshotPrinter;
use crate::output::reports::SnapshotStatus;
use crate::{Failure, exit, print, stderr};

/// Arguments of `snapshot save`.
#[derive(Clone, Debug, clap::Args)]
pub struct SaveArguments {
    /// The file to write; an existing file is replaced when the snapshot is complete
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Keep an existing snapshot of another cluster, as FILE.CLUSTER_ID; the id is recorded in
    /// FILE.cluster
    #[arg(long)]
    keep_other_cluster: bool,
    /// Save the member's state even if no quorum confirms that it is current; the snapshot may then
    /// lack acknowledged writes
    #[arg(long)]
    allow_stale: bool,
    /// Save the snapshot even if the value of an old revision is lost; the history up to that
    /// revision is then left out
    #[arg(long)]
    skip_lost_history: bool,
}

/// Arguments of `snapshot status`.
#[derive(Clone, Debug, clap::Args)]
#[command(override_usage = "tenure snapshot status [OPTIONS] <FILE>")]
pub struct StatusArguments {
    /// The snapshot, of etcd or of Tenure
    #[arg(value_name = "FILE")]
    file: Vec<PathBuf>,
}

/// A snapshot that a member has begun to send.
struct Transfer {
    chunks: Streaming<SnapshotResponse>,
    /// The revision that the snapshot must have reached, or 0 with `--allow-stale`.
    min_revision: i64,
    /// The cluster's id, with `--keep-other-cluster`.
    cluster_id: Option<u64>,
}

/// Runs `tenure snapshot save`.
pub(crate) async fn save(options: &Options, arguments: &SaveArguments) -> Result<(), Failure> {
    let path = &arguments.file;
    let Transfer { chunks, min_revision, cluster_id } = begin(options, arguments).await?;
    let part = path.with_added_extension("part");
    let saved = async {
        let version = receive(chunks, &part).await?;
        check_complete(options, arguments, &part, min_revision).await?;
        if let Some(cluster_id) = cluster_id {
            keep_other_cluster(path, cluster_id)?;
        }
        fs::rename(&part, path).map(|()| version)
    };
    let version = saved.await.map_err(|error| {
        // The partial file may not exist.
        let _ = fs::remove_file(&part);
        Failure::new(exit::ERROR, format!("cannot save {}: {error}", path.display()))
    })?;
    print(format!("Snapshot saved at {}\nServer version {version}\n", path.display()).as_bytes())
}

/// Requests the snapshot. A member sends its own state, however old that is. But after a
/// linearizable read at that member, the state has all writes that were acknowledged before.
async fn begin(options: &Options, arguments: &SaveArguments) -> Result<Transfer, Failure> {
    let is_unconfirmed = Cell::new(false);
    let call = async |connection: connection::Connection| {
        let mut min_revision = 0;
        if !arguments.allow_stale {
            // Set first, because a timeout cancels this call.
            is_unconfirmed.set(true);
            let read = client(options, connection.clone()).range(probe()).await;
            is_unconfirmed.set(read.as_ref().is_err_and(retry::is_transient));
            min_revision = read?.into_inner().header.unwrap_or_default().revision;
        }
        let mut client = MaintenanceClient::new(connection);
        let mut cluster_id = None;
        if arguments.keep_other_cluster {
            let status = client.status(StatusRequest {}).await?.into_inner();
            cluster_id = status.header.map(|header| header.cluster_id);
        }
        let chunks = client.snapshot(SnapshotRequest {}).await?.into_inner();
        Ok(Transfer { chunks, min_revision, cluster_id })
    };
    connection::request(options, Kind::Read, call).await.map_err(|failure| {
        if is_unconfirmed.get() {
            failure.followed_by(
                "No quorum has confirmed the member's state, so a snapshot may lack acknowledged \
                 writes (accept that with --allow-stale). If the member has had no quorum since its \
                 start, stop it, and run `tenure salvage` on its data directory.",
            )
        } else {
            failure
        }
    })
}

/// Returns a linearizable read that needs no value. Snapshots need the right to read all keys.
fn probe() -> RangeRequest {
    RangeRequest { key: Bytes::from_static(b"\0"), count_only: true, ..RangeRequest::default() }
}

/// Checks that the snapshot at `path` lacks neither recent writes nor history, except as far as the
/// flags accept that.
async fn check_complete(
    options: &Options,
    arguments: &SaveArguments,
    path: &Path,
    min_revision: i64,
) -> io::Result<()> {
    if arguments.allow_stale && arguments.skip_lost_history {
        return Ok(());
    }
    let (compact_revision, revision) =
        revisions_of(&File::open(path)?).map_err(io::Error::other)?;
    // A proxy may have sent the read and the request for the snapshot to different members.
    if revision < min_revision {
        return Err(io::Error::other(format!(
            "the snapshot has revision {revision}, but the cluster had reached {min_revision} \
             (accept that with --allow-stale)"
        )));
    }
    if arguments.skip_lost_history || compact_revision <= 1 {
        return Ok(());
    }
    // A member leaves out a lost value by compacting the snapshot further than its own state.
    let before = RangeRequest {
        revision: compact_revision - 1,
        serializable: arguments.allow_stale,
        ..probe()
    };
    let is_kept = async |connection| match client(options, connection).range(before.clone()).await {
        Err(status) if status.message() == ApiError::Compacted.message() => Ok(false),
        read => read.map(|_| true),
    };
    let (because, detail) = match connection::request(options, Kind::Read, is_kept).await {
        Ok(false) => return Ok(()),
        Ok(true) => ("an old value is lost, so the snapshot lacks", String::new()),
        Err(failure) => ("the snapshot may lack", format!("\n{failure}")),
    };
    Err(io::Error::other(format!(
        "{because} history before revision {compact_revision} that the cluster has \
         (accept that with --skip-lost-history){detail}"
    )))
}

/// Returns the revision at which a database file is compacted, and its current revision.
fn revisions_of(file: &dyn tenure_bolt::Source) -> Result<(i64, i64), tenure_bolt::BoltError> {
    let main = |bytes: &[u8]| bytes.first_chunk().map_or(0, |main| i64::from_be_bytes(*main));
    // An empty store has revision 1.
    let (mut compacted, mut last) = (0, 1);
    tenure_bolt::read_all(file, |bucket, pair| match pair {
        Some((key, _)) if bucket == "key" => last = main(&key),
        Some((key, value)) if bucket == "meta" && key == "scheduledCompactRev" => {
            compacted = main(&value);
        }
        _ => {}
    })?;
    // A compaction may have removed the last record.
    Ok((compacted, last.max(compacted)))
}

/// Renames the snapshot at `path` unless it is known to be of the cluster `cluster_id`, and records
/// that id. After the loss of all volumes, a scheduled job would otherwise replace the only backup
/// with a snapshot of the new, empty cluster.
fn keep_other_cluster(path: &Path, cluster_id: u64) -> io::Result<()> {
    let record = path.with_added_extension("cluster");
    let text = fs::read_to_string(&record).unwrap_or_default();
    let recorded_id = u64::from_str_radix(text.trim(), 16).unwrap_or(0);
    if recorded_id == cluster_id {
        return Ok(());
    }
    if path.try_exists()? {
        let mut kept = path.with_added_extension(format!("{recorded_id:x}"));
        while kept.try_exists()? {
            kept.as_mut_os_string().push("-again");
        }
        fs::rename(path, &kept)?;
        stderr::print_line(&format!("Kept the snapshot of another cluster as {}", kept.display()));
    }
    fs::write(record, format!("{cluster_id:x}\n"))
}

/// Writes the chunks to a file, verifies the checksum, and fsyncs the file. Returns the server's
/// version.
///
/// The stream ends with the SHA-256 of all preceding bytes, which is also written to the file.
async fn receive(mut chunks: Streaming<SnapshotResponse>, path: &Path) -> io::Result<String> {
    let mut file: File =
        OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(path)?;
    let mut digest = Context::new(&SHA256);
    let mut last = Vec::new();
    let mut version = String::new();
    let failed = |status: Status| io::Error::other(status.message().to_owned());
    while let Some(chunk) = chunks.message().await.map_err(failed)? {
        file.write_all(&chunk.blob)?;
        last.extend_from_slice(&chunk.blob);
        let before = last.len().saturating_sub(SHA256_OUTPUT_LEN);
        digest.update(&last[..before]);
        last.drain(..before);
        version = chunk.version;
    }
    if digest.finish().as_ref() != last {
        return Err(io::Error::other("checksum mismatch"));
    }
    file.sync_all()?;
    Ok(version)
}

/// Runs `tenure snapshot status`.
pub(crate) fn status(options: &Options, arguments: &StatusArguments) -> Result<(), Failure> {
    let [path] = &arguments.file[..] else {
        return Err(Failure::new(
            exit::BAD_ARGUMENTS,
            "snapshot status requires exactly one argument",
        ));
    };
    let printer = SnapshotPrinter::new(options)?;
    let cannot = |why: String| Failure::new(exit::ERROR, format!("{}: {why}", path.display()));
    let file = File::open(path).map_err(|error| cannot(error.to_string()))?;
    let (status, znodes) = status_of(&file).map_err(cannot)?;
    if znodes > 0 {
        stderr::print_line(&format!(
            "Note: besides its keys, the snapshot has {znodes} znodes, which etcd ignores."
        ));
    }
    print(&printer.status(&status))
}

/// Computes the summary of a database file, and counts its znodes. An error is a message for the
/// user.
fn status_of(file: &dyn tenure_bolt::Source) -> Result<(SnapshotStatus, usize), String> {
    let size_bytes = tenure_bolt::len_bytes(file).map_err(|error| error.to_string())?;
    let mut status = SnapshotStatus { size_bytes, ..SnapshotStatus::default() };
    let mut keys = BTreeSet::new();
    let mut znode_records: usize = 0;
    let mut is_valid = true;
    tenure_bolt::read_all(file, |bucket, pair| {
        let Some((key, value)) = pair else {
            status.hash = crc32c::crc32c_append(status.hash, bucket);
            return;
        };
        status.hash = crc32c::crc32c_append(crc32c::crc32c_append(status.hash, &key), &value);
        if bucket == "key" {
            is_valid &=
                count(&key, value, &mut keys).map(|revision| status.revision = revision).is_some();
        } else if bucket == ZNODES_BUCKET {
            znode_records += 1;
        } else if bucket == "meta" && key == "storageVersion" {
            status.version = version(&value).unwrap_or_default();
        }
    })
    .map_err(|error| error.to_string())?;
    status.keys = keys.len();
    if is_valid {
        Ok((status, znode_records.saturating_sub(BUILT_IN_RECORDS)))
    } else {
        Err("a record in the bucket key is invalid".to_owned())
    }
}

/// Returns `text` as a string if it is a version of the form `major.minor.patch`.
fn version(text: &[u8]) -> Option<String> {
    let text = str::from_utf8(text).ok()?;
    let numbers: Vec<u64> = text.split('.').map(|part| part.parse().ok()).collect::<Option<_>>()?;
    (numbers.len() == 3).then(|| text.to_owned())
}

/// Applies a record of etcd's MVCC bucket (`key`) to the set of live keys: inserts the record's
/// key, or removes it if the record is a tombstone. Returns the main revision, or `None` if the
/// record is malformed.
fn count(revision: &[u8], record: Bytes, keys: &mut BTreeSet<Bytes>) -> Option<i64> {
    let (main, rest) = revision.split_first_chunk()?;
    let is_deletion = match rest.strip_prefix(b"_")? {
        [_, _, _, _, _, _, _, _] => false,
        [_, _, _, _, _, _, _, _, b't'] => true,
        _ => return None,
    };
    let key = KeyValue::decode(record).ok()?.key;
    if is_deletion {
        keys.remove(&key)
    } else {
        keys.insert(Bytes::copy_from_slice(&key))
    };
    i64::try_from(u64::from_be_bytes(*main)).ok()
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use tenure_bolt::{Bucket, File};

    use super::*;

    /// Builds a record of etcd's MVCC bucket (`key`). `mark` is `t` for a tombstone, and empty
    /// otherwise.
    fn record(revision: u64, mark: &[u8], key: &'static str) -> (Bytes, Bytes) {
        let pair = KeyValue { key: key.into(), ..KeyValue::default() };
        let revision = [&revision.to_be_bytes()[..], b"_", &[0; 8], mark].concat();
        (revision.into(), pair.encode_to_vec().into())
    }

    fn file(buckets: &[(&'static str, Vec<(Bytes, Bytes)>)]) -> Bytes {
        let buckets =
            buckets.iter().cloned().map(|(name, pairs)| Bucket::new(name, move || pairs.clone()));
        let mut file = Vec::new();
        let Ok(()) = File::new(buckets.collect()).write(|piece| {
            file.extend_from_slice(&piece);
            Ok::<_, Infallible>(())
        });
        file.into()
    }

    #[test]
    fn snapshot_status_counts_only_live_keys() {
        let records = vec![record(2, b"", "a"), record(3, b"", "b"), record(9, b"t", "a")];
        let version = ("storageVersion".into(), "3.7.0".into());
        let database =
            file(&[("alarm", vec![]), ("key", records.clone()), ("meta", vec![version])]);
        let pairs =
            records.into_iter().flat_map(|(key, value)| [key, value]).collect::<Vec<_>>().concat();
        let hashed = [&b"alarmkey"[..], &pairs, b"metastorageVersion3.7.0"].concat();
        let expected = SnapshotStatus {
            hash: crc32c::crc32c(&hashed),
            revision: 9,
            keys: 1,
            size_bytes: database.len() as u64,
            version: "3.7.0".to_owned(),
        };
        // In a snapshot, a checksum follows the database.
        assert_eq!(status_of(&Bytes::from([&database[..], &[0; 32]].concat())), Ok((expected, 0)));
    }

    #[test]
    fn snapshot_status_rejects_an_invalid_file() {
        let wrong = ("no revision".into(), Bytes::new());
        for (bytes, said) in [
            (file(&[("key", vec![wrong])]), "a record in the bucket key is invalid"),
            (file(&[]).slice(..4096 * 3), "truncated"),
            (Bytes::from_static(b"text"), "not a bbolt database"),
        ] {
            let error = status_of(&bytes).expect_err(said);
            assert!(error.contains(said), "{error}");
        }
    }

    #[tokio::test]
    async fn a_snapshot_must_have_reached_the_revision_of_the_read() {
        let directory = tempfile::tempdir().unwrap();
        let arguments = SaveArguments {
            file: directory.path().join("a.db"),
            keep_other_cluster: false,
            allow_stale: false,
            skip_lost_history: true,
        };
        let options = Options::from_defaults();
        let check =
            async |least| check_complete(&options, &arguments, &arguments.file, least).await;
        let compacted = ("scheduledCompactRev".into(), record(9, b"", "").0);
        for (records, meta, revision) in [
            (vec![], vec![], 1),
            (vec![record(2, b"", "a"), record(5, b"t", "a")], vec![], 5),
            (vec![record(2, b"", "a")], vec![compacted], 9),
        ] {
            fs::write(&arguments.file, file(&[("key", records), ("meta", meta)])).unwrap();
            check(revision).await.unwrap();
            assert!(check(revision + 1).await.unwrap_err().to_string().contains("--allow-stale"));
        }
    }

    #[test]
    fn a_kept_snapshot_is_never_replaced() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("a.db");
        for content in ["first", "second"] {
            fs::write(&path, content).unwrap();
            keep_other_cluster(&path, 7).unwrap();
            fs::remove_file(path.with_added_extension("cluster")).unwrap();
        }
        assert_eq!(fs::read(path.with_added_extension("0")).unwrap(), b"first");
    }
}
