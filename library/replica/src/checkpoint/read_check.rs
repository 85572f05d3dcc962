//! Verifies the checksums of checkpoint files that are read sequentially in chunks, for a follower
//! or by the scrub.
//!
//! A follower detects corrupt bytes too, but cannot determine whether the corruption is on the
//! leader's disk.

use std::collections::{BTreeMap, BTreeSet};

use tenure_raft::NodeId;

use crate::checkpoint::files::{FileName, ListedFile};

/// The consumer for which a checkpoint's file is read: a follower, or the scrub, which verifies the
/// checksums in the background.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Reader {
    Follower(NodeId),
    Scrub,
}

/// The running checksums of the files that are being read, and the files found to be corrupt.
#[derive(Clone, Default)]
pub(crate) struct ReadCheck {
    in_flight: BTreeMap<Reader, Run>,
    corrupt: BTreeSet<FileName>,
}

/// The progress of a sequential read of one file: the length and checksum of the prefix read so
/// far.
#[derive(Clone)]
struct Run {
    name: FileName,
    read_bytes: u64,
    crc: u32,
}

impl ReadCheck {
    /// Whether the file was found to be damaged.
    pub(crate) fn is_corrupt(&self, name: FileName) -> bool {
        self.corrupt.contains(&name)
    }

    /// Adds a chunk at offset `within` to the file's running checksum. Returns false if the file is
    /// known to be corrupt, which is detected at its last chunk.
    pub(crate) fn on_read(
        &mut self,
        reader: Reader,
        file: ListedFile,
        within: u64,
        data: &[u8],
    ) -> bool {
        let name = file.name;
        if within == 0 {
            self.in_flight.insert(reader, Run { name, read_bytes: 0, crc: 0 });
        }
        // A follower that resumes a transfer from an earlier leader is not sent the start of the
        // file, so the checksum cannot be verified.
        let Some(run) = self.in_flight.get_mut(&reader).filter(|run| run.name == name) else {
            return true;
        };
        let end = within + data.len() as u64;
        // A chunk may be requested twice.
        if within <= run.read_bytes && run.read_bytes < end {
            run.crc = crc32c::crc32c_append(run.crc, &data[(run.read_bytes - within) as usize..]);
            run.read_bytes = end;
        }
        if run.read_bytes == file.len_bytes && run.crc != file.crc {
            self.corrupt.insert(name);
        }
        !self.corrupt.contains(&name)
    }

    /// Drops the state of all files for which `is_left` returns false.
    pub(crate) fn retain(&mut self, is_left: impl Fn(FileName) -> bool) {
        self.in_flight.retain(|_, run| is_left(run.name));
        self.corrupt.retain(|&name| is_left(name));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::FileId;

    #[test]
    fn file_checksum_is_verified_at_the_last_chunk() {
        let content: Vec<u8> = (0..100).collect();
        let file = ListedFile {
            name: FileName::Data(FileId(7)),
            len_bytes: 100,
            crc: crc32c::crc32c(&content),
        };
        let to = Reader::Follower(NodeId::new(2).expect("not zero"));
        let mut check = ReadCheck::default();
        for within in [0, 30, 0, 30, 60, 60] {
            let end = (within + 40).min(100);
            assert!(check.on_read(to, file, within as u64, &content[within..end]));
        }
        assert!(!check.is_corrupt(file.name));
        let mut corrupt = content.clone();
        corrupt[50] ^= 1;
        assert!(
            check.on_read(to, file, 60, &corrupt[60..]),
            "it began earlier, at another leader's"
        );
        assert!(check.on_read(to, file, 0, &corrupt[..60]));
        assert!(!check.on_read(to, file, 60, &corrupt[60..]));
        assert!(check.is_corrupt(file.name));
        assert!(!check.on_read(to, file, 0, &content[..60]), "once is enough");
        check.retain(|_| false);
        assert!(!check.is_corrupt(file.name));
    }
}
