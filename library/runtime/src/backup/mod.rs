//! Backups: a base snapshot as one stream, from which a new cluster can be restored.
//!
//! ```text
//! backup = "TENUREBK" version:4 header-frame data-frame… empty-frame
//! frame  = length:4 checksum:4 payload
//! header = id:8 manifest
//! ```
//!
//! Numbers are little endian. A frame's checksum is the CRC32C of all lengths and payloads up to
//! and including its own. The data frames contain the checkpoint in the form in which it is sent to
//! a follower without any state.

pub(crate) mod manifest;

use std::io;
use std::sync::Arc;

use bytes::{Buf, Bytes};
use tenure_disk::AnyDisk;
use tenure_raft::{ClusterTime, Entry, EntryId, Index, Term};
use tenure_replica::{AnyMachine, BackupProgress, Failure, FirstCheckpoint, Restore, StateMachine};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::{MutexGuard, mpsc};

use self::manifest::Manifest;
use crate::bootstrap::open::restore_member;
use crate::error::StartError;
use crate::event_loop::backups::{CHUNK_BYTES, CheckpointChunk, ChunkRequest, EntriesRequest};
use crate::event_loop::requests::Request;
use crate::member::Member;
use crate::options::Options;

const PREFIX: &[u8; 12] = b"TENUREBK\x02\0\0\0";

/// The metadata of a backup.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct BackupInfo {
    /// A random id of the backup. Members that were restored from backups with different ids reject
    /// each other's connections.
    pub id: u64,
    /// The index of the last entry that the backup includes.
    pub index: Index,
    /// The term of the last entry that the backup includes.
    pub term: Term,
    /// The cluster time of the last entry that the backup includes.
    pub time: ClusterTime,
    /// The [name](StateMachine::name) of the state machine.
    pub state_machine: String,
}

/// An error from [`Member::backup`]. The partial output of a failed backup cannot be restored.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BackupError {
    /// There is no quorum, or the member has stopped.
    #[error(transparent)]
    Failed(#[from] Failure),
    /// The member's snapshot is unreadable, or is incomplete because some of its data is corrupt.
    /// Or the state machine's database could not be copied. The member logs the cause.
    #[error("the member cannot write or read a snapshot (see its log): try another member")]
    Unreadable,
    /// Writing to the output failed.
    #[error(transparent)]
    Write(#[from] io::Error),
}

impl<M: StateMachine> Member<M> {
    /// Writes a consistent, checksummed backup to `out`, and flushes `out`. The backup contains the
    /// sessions, and the effect of every command whose proposal completed before this call.
    /// [`restore`] creates a new cluster from it.
    ///
    /// The member takes an ordinary snapshot, and streams it from disk one mebibyte at a time, so a
    /// slow writer does not delay other requests. Concurrent backups on one member run one after
    /// the other. If `out` is a file, sync it afterwards to make it durable.
    ///
    /// ```
    /// # use std::error::Error;
    /// # use tenure_runtime::{Member, StateMachine};
    /// # async fn save(member: Member<impl StateMachine>) -> Result<(), Box<dyn Error>> {
    /// let mut file = tokio::fs::File::create("queue.backup").await?;
    /// let info = member.backup(&mut file).await?;
    /// file.sync_all().await?;
    /// println!("saved everything up to index {}", info.index);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// See [`BackupError`].
    pub async fn backup(
        &self,
        mut out: impl AsyncWrite + Unpin,
    ) -> Result<BackupInfo, BackupError> {
        let mut checkpoint = self.read_checkpoint().await?;
        let id = self.host().random();
        let mut frames = Frames::default();
        let CheckpointChunk { snapshot, position, mut chunk } = checkpoint.next().await?;
        let state_hash = position.and_then(|position| position.state_hash);
        let manifest = Manifest { snapshot, state_hash, state_machine: M::name() };
        frames.write_header(&mut out, id, &manifest).await?;
        frames.write(&mut out, &chunk.data).await?;
        while !chunk.done {
            chunk = checkpoint.next().await?.chunk;
            frames.write(&mut out, &chunk.data).await?;
        }
        frames.write(&mut out, &[]).await?;
        out.flush().await?;
        Ok(BackupInfo::new(id, &manifest))
    }

    /// Returns a reader for a checkpoint that includes every command whose proposal completed
    /// before this call. Only one reader can exist at a time, so this call waits until the previous
    /// reader is dropped.
    #[doc(hidden)]
    pub async fn read_checkpoint(&self) -> Result<CheckpointReader<'_, M>, Failure> {
        let turn = self.shared.backup_turn.lock().await;
        let min_index = self.read_replica(|replica| replica.node().log().last_applied()).await?;
        Ok(CheckpointReader { member: self, min_index, offset: 0, hold: Arc::new(()), _turn: turn })
    }

    /// Reads applied log entries from `first` up to at most `last`, limited to about 1 MiB. The
    /// result may be empty. Returns `None` if the entry at `first` has been compacted.
    #[doc(hidden)]
    pub async fn read_log(&self, first: Index, last: Index) -> Result<Option<Vec<Entry>>, Failure> {
        self.shared
            .request(|reply| Request::Entries(Box::new(EntriesRequest { first, last, reply })))
            .await
    }

    /// Tells the replica how much of the log the continuous backup has uploaded, so that those
    /// entries can be compacted: see
    /// [`Replica::on_archived`](tenure_replica::Replica::on_archived).
    #[doc(hidden)]
    pub async fn report_archived(&self, archived: BackupProgress) {
        // Sending fails only if the member has stopped, and then the report does not matter.
        let _ = self.shared.requests.send(Request::Archived(archived)).await;
    }
}

/// A reader that returns a checkpoint in chunks. The checkpoint is retained until the reader is
/// dropped.
#[doc(hidden)]
pub struct CheckpointReader<'a, M: StateMachine> {
    member: &'a Member<M>,
    min_index: Index,
    offset: u64,
    hold: Arc<()>,
    _turn: MutexGuard<'a, ()>,
}

impl<M: StateMachine> std::fmt::Debug for CheckpointReader<'_, M> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CheckpointReader").finish_non_exhaustive()
    }
}

impl<M: StateMachine> CheckpointReader<'_, M> {
    /// Reads the next chunk.
    ///
    /// # Errors
    ///
    /// Fails if the checkpoint cannot be read, or the member has stopped.
    pub async fn next(&mut self) -> Result<CheckpointChunk, BackupError> {
        let min_index = self.min_index;
        let offset = self.offset;
        let hold = Arc::downgrade(&self.hold);
        let request =
            |reply| Request::Chunk(Box::new(ChunkRequest { min_index, offset, hold, reply }));
        let next = self.member.shared.request(request).await?.ok_or(BackupError::Unreadable)?;
        self.offset += next.chunk.data.len() as u64;
        Ok(next)
    }
}

/// Creates the data directory of one member of a new cluster from a [backup](Member::backup).
/// Restore the same backup on every member in
/// [`Options::initial_cluster`](Options::initial_cluster()), and then start the members as
/// usual. `machine` must be in its initial state.
///
/// Cluster time continues from the backup's time. Indexes continue at least 2³² above the backup's,
/// so that the ids that the old cluster issued after the backup are not issued again. The first
/// term is derived from the wall clock, so fencing tokens increase even if one backup is restored
/// twice. The cluster starts at the backup's feature level, which then rises as in an upgrade.
///
/// ```
/// # use std::error::Error;
/// # use tenure_runtime::{Member, Options, StateMachine};
/// # async fn recover<M: StateMachine + Default>(options: Options) -> Result<(), Box<dyn Error>> {
/// let backup = tokio::fs::File::open("queue.backup").await?;
/// tenure_runtime::restore(&options, M::default(), backup).await?;
/// let member = Member::start(options, M::default()).await?;
/// # Ok(())
/// # }
/// ```
///
/// # Errors
///
/// Returns [`StartError::Backup`] if the backup is corrupt or incomplete, or belongs to another
/// state machine, and [`StartError::NotEmpty`] if the directory already holds a member's data. The
/// errors of [`Member::start`] can occur too. A partly restored member cannot be started, but the
/// restore can be repeated; [a database](crate::Database) must be emptied first.
pub async fn restore<M: StateMachine>(
    options: &Options,
    machine: M,
    mut backup: impl AsyncRead + Unpin,
) -> Result<BackupInfo, StartError> {
    options.check()?;
    let mut frames = Frames::default();
    let (id, manifest) = frames.read_header(&mut backup).await.map_err(StartError::Backup)?;
    let machine = AnyMachine::from(machine);
    let machine_type = machine.machine_type();
    manifest.check_machine(machine_type)?;
    let info = BackupInfo::new(id, &manifest);
    let (chunks, received) = mpsc::channel(1);
    let read = async move {
        loop {
            let chunk = frames.read(&mut backup).await?;
            let is_last = chunk.is_empty();
            // If the receiver was dropped, `write` has failed, and returns the error.
            if chunks.send(chunk).await.is_err() || is_last {
                return Ok(());
            }
        }
    };
    let own = options.clone();
    let write = async move {
        restore_member(machine_type, &own, id, |disk| load(disk, machine, manifest, received)).await
    };
    let (read, written) = tokio::join!(read, options.host.off_thread(write));
    read.map_err(StartError::Backup).and(written).map(|()| info)
}

/// Loads the state from the backup's data frames. An empty chunk marks the end of the backup.
async fn load(
    checkpoint_disk: AnyDisk,
    machine: AnyMachine,
    manifest: Manifest,
    mut chunks: mpsc::Receiver<Bytes>,
) -> Result<FirstCheckpoint<AnyDisk>, StartError> {
    let mut restore = Restore::begin(checkpoint_disk, machine)?;
    loop {
        match chunks.recv().await {
            Some(chunk) if chunk.is_empty() => break,
            Some(chunk) => restore.push(&chunk)?,
            None => return Err(StartError::Backup(invalid("it is incomplete"))),
        }
    }
    let replay = restore.load(manifest.snapshot)?;
    if replay.differs_from(manifest.state_hash) {
        return Err(StartError::Backup(invalid("the loaded state differs from the saved state")));
    }
    Ok(replay.finish())
}

impl BackupInfo {
    fn new(id: u64, Manifest { snapshot, state_machine, .. }: &Manifest) -> BackupInfo {
        let EntryId { index, term } = snapshot.last_included;
        let state_machine = state_machine.clone();
        BackupInfo { id, index, term, time: snapshot.time, state_machine }
    }
}

/// A reader or writer of the frames of a backup stream, each of which is a length, a checksum and a
/// payload. The field is the running checksum of the frames so far.
#[derive(Default)]
struct Frames(u32);

impl Frames {
    /// Adds a frame to the running checksum, and returns the frame's length and checksum, encoded.
    fn head(&mut self, payload: &[u8]) -> [u8; 8] {
        let length = payload.len() as u32;
        self.0 =
            crc32c::crc32c_append(crc32c::crc32c_append(self.0, &length.to_le_bytes()), payload);
        (u64::from(length) | u64::from(self.0) << 32).to_le_bytes()
    }

    async fn write(
        &mut self,
        out: &mut (impl AsyncWrite + Unpin),
        payload: &[u8],
    ) -> io::Result<()> {
        out.write_all(&self.head(payload)).await?;
        out.write_all(payload).await
    }

    async fn read(&mut self, input: &mut (impl AsyncRead + Unpin)) -> io::Result<Bytes> {
        let head = input.read_u64_le().await.map_err(explain)?;
        let mut payload = vec![0; (head as u32 as usize).min(CHUNK_BYTES)];
        input.read_exact(&mut payload).await.map_err(explain)?;
        if self.head(&payload) == head.to_le_bytes() {
            Ok(payload.into())
        } else {
            Err(invalid("it is damaged"))
        }
    }

    async fn write_header(
        &mut self,
        out: &mut (impl AsyncWrite + Unpin),
        id: u64,
        manifest: &Manifest,
    ) -> io::Result<()> {
        out.write_all(PREFIX).await?;
        self.write(out, &[&id.to_le_bytes()[..], &manifest.encode()].concat()).await
    }

    async fn read_header(
        &mut self,
        input: &mut (impl AsyncRead + Unpin),
    ) -> io::Result<(u64, Manifest)> {
        let mut prefix = [0; PREFIX.len()];
        input.read_exact(&mut prefix).await.map_err(explain)?;
        if prefix != *PREFIX {
            return Err(invalid("it is not a backup, or has an unknown format version"));
        }
        let mut header = self.read(input).await?;
        header
            .try_get_u64_le()
            .ok()
            .zip(Manifest::decode(&header))
            .ok_or_else(|| invalid("it is damaged"))
    }
}

fn explain(error: io::Error) -> io::Error {
    if error.kind() == io::ErrorKind::UnexpectedEof { invalid("it is incomplete") } else { error }
}

fn invalid(why: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why)
}

#[cfg(test)]
mod tests {
    use tenure_format_samples::assert_unchanged;
    use tenure_raft::{Configuration, NodeId, Snapshot};

    use super::*;

    #[tokio::test]
    async fn the_bytes_of_a_backup_change_only_with_its_version() {
        let snapshot = Snapshot {
            last_included: EntryId::new(Index(1), Term(2)),
            time: ClusterTime(3),
            configuration: Configuration::from_voters(NodeId::new(4)),
        };
        let manifest = Manifest { snapshot, state_hash: Some(5), state_machine: "name".into() };
        let mut frames = Frames::default();
        let mut file = Vec::new();
        frames.write_header(&mut file, 6, &manifest).await.expect("a write to memory");
        frames.write(&mut file, b"checkpoint").await.expect("a write to memory");
        let version = (&PREFIX[8..]).get_u32_le();
        assert_unchanged("backup-file", version, [file]);
    }
}
