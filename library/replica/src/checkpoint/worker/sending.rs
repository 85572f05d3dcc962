//! Reads checkpoints from disk: to send them to followers, and to scrub them, which finds
//! corruption before a follower or a restart needs the file.
//!
//! A damaged segment is repaired from memory, because the next checkpoint then writes the whole
//! state. A damaged data file is reported to the state machine at the next checkpoint.

use tenure_disk::{Disk, lacks_space};
use tenure_raft::{EntryId, Index, NodeId, SnapshotChunk};

use super::CheckpointWorker;
use crate::checkpoint::files::{FileName, ListedFile, read_exact};
use crate::checkpoint::job::CheckpointDone;
use crate::checkpoint::read_check::Reader;
use crate::checkpoint::stream::{Piece, Section, encode_header, pieces_at};

/// The maximum number of bytes that are read in one step of the scrub, the background verification
/// of a checkpoint's checksums.
const SCRUB_BYTES: u64 = 1 << 20;

impl<D: Disk> CheckpointWorker<D> {
    /// Reads a chunk of a checkpoint for the follower `to`.
    ///
    /// A chunk may span several files, so that small files do not take a round trip each. A read
    /// error is not fatal: it only makes the checkpoint unavailable to that follower.
    pub(super) fn load(
        &mut self,
        to: NodeId,
        last_included: EntryId,
        above: Index,
        offset: u64,
        max_bytes: usize,
    ) -> CheckpointDone {
        let unavailable =
            |unreadable| CheckpointDone::Unavailable { to, last_included, unreadable };
        let manifest =
            self.checkpoints.iter().find(|it| it.snapshot.last_included == last_included);
        let Some(manifest) = manifest else { return unavailable(None) };
        let snapshot = manifest.snapshot.clone();
        let (pieces, done) = pieces_at(manifest, above, offset, max_bytes as u64);
        let mut data = Vec::new();
        for Piece { section, within, len } in pieces {
            let read = match section {
                Section::Header(file) => {
                    Ok(encode_header(&file)[within as usize..][..len as usize].to_vec())
                }
                Section::File(file) => self.read(Reader::Follower(to), file, within, len),
            };
            match read {
                Ok(bytes) if data.is_empty() => data = bytes,
                Ok(bytes) => data.extend(bytes),
                Err(unreadable) => return unavailable(unreadable),
            }
        }
        CheckpointDone::Loaded {
            to,
            snapshot,
            chunk: SnapshotChunk { above, offset, data: data.into(), done },
        }
    }

    /// Runs one step of the scrub: reads and verifies the next bytes of the newest checkpoint.
    pub(super) fn scrub(&mut self) -> CheckpointDone {
        let at = self.scrub_at.take();
        let is_left = |file: &ListedFile| {
            at.is_none_or(|(name, offset)| {
                file.name > name || file.name == name && offset < file.len_bytes
            })
        };
        let Some(file) = self.checkpoints.last().and_then(|newest| newest.listed().find(is_left))
        else {
            return CheckpointDone::Scrubbed { is_complete: true, damage: None };
        };
        let within = at.filter(|&(name, _)| name == file.name).map_or(0, |(_, offset)| offset);
        let len = (file.len_bytes - within).min(SCRUB_BYTES);
        let read = self.read(Reader::Scrub, file, within, len);
        self.scrub_at = Some((file.name, if read.is_ok() { within + len } else { file.len_bytes }));
        CheckpointDone::Scrubbed { is_complete: false, damage: read.err().flatten() }
    }

    /// Reads `len` bytes of a file at offset `within`, and records any damage. The error describes
    /// the damage, or is `None` if an exhausted resource prevents the read for now.
    fn read(
        &mut self,
        reader: Reader,
        file: ListedFile,
        within: u64,
        len: u64,
    ) -> Result<Vec<u8>, Option<String>> {
        let name = file.name.text();
        let path = self.disk.path_of(&name);
        let read = (!self.reads.is_corrupt(file.name)).then(|| {
            self.disk.open(&name).and_then(|opened| read_exact(&opened, within, len as usize))
        });
        let why = match read {
            Some(Ok(data)) if self.reads.on_read(reader, file, within, &data) => return Ok(data),
            Some(Ok(_)) | None => format!("checksum mismatch in {}", path.display()),
            Some(Err(error)) if lacks_space(&error) => return Err(None),
            Some(Err(error)) => format!("cannot read {}: {error}", path.display()),
        };
        match file.name {
            FileName::Segment(_) => self.is_suspect = true,
            FileName::Data(id) => drop(self.damaged.insert(id)),
        }
        Err(Some(why))
    }
}
