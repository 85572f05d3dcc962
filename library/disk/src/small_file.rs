//! The common format of small files. It identifies the file type and the format version, and
//! detects corruption.
//!
//! ```text
//! offset  size  what
//!      0     8  magic: which file this is
//!      8     4  version of its format, little endian
//!     12     n  body
//! 12 + n     4  CRC32C of the bytes before, little endian
//! ```

use std::io;

use crate::disk::{Disk, DiskFile, exists, read_exact_at};

const MAGIC_BYTES: usize = 8;
const HEAD_BYTES: usize = MAGIC_BYTES + 4;
const CHECKSUM_BYTES: usize = 4;
/// The maximum size of a small file, which bounds the memory used to read a corrupt file.
const MAX_FILE_BYTES: usize = 1 << 20;

/// The format of one type of small file: its magic number and version.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SmallFile {
    /// The magic number that identifies the file type.
    pub magic: &'static [u8; MAGIC_BYTES],
    /// The format version that is written. Files with any other version are rejected.
    pub version: u32,
}

/// An error from decoding the content of a small file.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum FrameError {
    /// The file is corrupt, or has the magic number of another file type.
    #[error("it is damaged")]
    Damaged,
    /// The file is intact, but its format version is not supported.
    #[error(
        "its format version {found} is not known to this version of Tenure, which knows \
         version {supported}"
    )]
    UnknownVersion {
        /// The version in the file.
        found: u32,
        /// The supported version.
        supported: u32,
    },
}

/// An error from reading a small file.
#[derive(Debug, thiserror::Error)]
pub enum SmallFileError {
    /// The file is corrupt, or has an unsupported format version.
    #[error(transparent)]
    Frame(#[from] FrameError),
    /// The file could not be opened or read.
    #[error("{0}")]
    Io(io::Error),
}

impl From<io::Error> for SmallFileError {
    fn from(error: io::Error) -> SmallFileError {
        SmallFileError::Io(error)
    }
}

/// Converts format errors to `InvalidData`, for callers that treat all errors of a file alike.
impl From<SmallFileError> for io::Error {
    fn from(error: SmallFileError) -> io::Error {
        match error {
            SmallFileError::Io(error) => error,
            SmallFileError::Frame(error) => io::Error::new(io::ErrorKind::InvalidData, error),
        }
    }
}

impl SmallFile {
    /// The maximum size of the body of a small file, in bytes.
    pub const MAX_BODY_BYTES: usize = MAX_FILE_BYTES - HEAD_BYTES - CHECKSUM_BYTES;

    /// Encodes `body` as the content of a file.
    ///
    /// # Panics
    ///
    /// If the body is longer than [`SmallFile::MAX_BODY_BYTES`].
    pub fn encode(&self, body: &[u8]) -> Vec<u8> {
        assert!(
            body.len() <= Self::MAX_BODY_BYTES,
            "no small file is longer than can be read again"
        );
        let mut bytes = [self.magic, &self.version.to_le_bytes()[..], body].concat();
        bytes.extend_from_slice(&crc32c::crc32c(&bytes).to_le_bytes());
        bytes
    }

    /// Validates the content of a file and returns its body.
    ///
    /// # Errors
    ///
    /// [`FrameError::Damaged`] if the content is too short, or has the wrong checksum or magic
    /// number, and [`FrameError::UnknownVersion`] if it has another format version.
    pub fn decode<'a>(&self, bytes: &'a [u8]) -> Result<&'a [u8], FrameError> {
        let damaged = || FrameError::Damaged;
        let (covered, checksum) = bytes.split_last_chunk::<CHECKSUM_BYTES>().ok_or_else(damaged)?;
        if crc32c::crc32c(covered).to_le_bytes() != *checksum {
            return Err(damaged());
        }
        let rest = covered.strip_prefix(self.magic).ok_or_else(damaged)?;
        let (version, body) = rest.split_first_chunk().ok_or_else(damaged)?;
        match u32::from_le_bytes(*version) {
            version if version == self.version => Ok(body),
            found => Err(FrameError::UnknownVersion { found, supported: self.version }),
        }
    }

    /// Reads and validates the file `name`, and returns its body, or `None` if the file does not
    /// exist.
    ///
    /// # Errors
    ///
    /// Fails if the file cannot be read, is damaged, or has another format version.
    pub fn load<D: Disk>(&self, disk: &D, name: &str) -> Result<Option<Vec<u8>>, SmallFileError> {
        if exists(disk, name)? { self.read(disk, name).map(Some) } else { Ok(None) }
    }

    /// Reads and validates the file `name`, and returns its body. Fails if the file is missing (an
    /// I/O error), unreadable or damaged, or has another format version.
    pub fn read<D: Disk>(&self, disk: &D, name: &str) -> Result<Vec<u8>, SmallFileError> {
        let file = disk.open(name)?;
        let len = usize::try_from(file.len_bytes()?).unwrap_or(usize::MAX);
        if !(HEAD_BYTES + CHECKSUM_BYTES..=MAX_FILE_BYTES).contains(&len) {
            return Err(FrameError::Damaged.into());
        }
        let mut bytes = vec![0; len];
        read_exact_at(&file, 0, &mut bytes)?;
        Ok(self.decode(&bytes)?.to_vec())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory_disk::MemoryDisk;
    use crate::replace::replace_file;

    const KIND: SmallFile = SmallFile { magic: b"EXAMPLES", version: 3 };
    const NAME: &str = "example";

    fn is_damaged(disk: &MemoryDisk) -> bool {
        matches!(KIND.load(disk, NAME), Err(SmallFileError::Frame(FrameError::Damaged)))
    }

    #[test]
    fn body_round_trips_and_a_missing_file_loads_as_none() {
        let disk = MemoryDisk::new();
        assert_eq!(KIND.load(&disk, NAME).unwrap(), None);
        for body in [&b""[..], b"body", &vec![0; SmallFile::MAX_BODY_BYTES]] {
            replace_file(&disk, NAME, &KIND.encode(body)).unwrap();
            assert_eq!(KIND.load(&disk, NAME).unwrap().as_deref(), Some(body));
        }
    }

    #[test]
    fn any_flipped_bit_and_any_missing_or_added_byte_is_noticed() {
        let bytes = KIND.encode(b"body");
        for offset in 0..bytes.len() {
            for bit in 0..8 {
                let mut flipped = bytes.clone();
                flipped[offset] ^= 1 << bit;
                assert_eq!(
                    KIND.decode(&flipped),
                    Err(FrameError::Damaged),
                    "byte {offset}, bit {bit}"
                );
            }
            let disk = MemoryDisk::new();
            disk.place(NAME, &bytes[..offset]);
            assert!(is_damaged(&disk), "{offset} bytes");
        }
        assert_eq!(KIND.decode(&[&bytes[..], &[0]].concat()), Err(FrameError::Damaged));
    }

    #[test]
    fn unknown_version_and_wrong_magic_are_rejected() {
        let newer = SmallFile { version: 4, ..KIND };
        let refused = FrameError::UnknownVersion { found: 4, supported: 3 };
        assert_eq!(KIND.decode(&newer.encode(b"body")), Err(refused));
        let other = SmallFile { magic: b"OTHERONE", ..KIND };
        assert_eq!(KIND.decode(&other.encode(b"body")), Err(FrameError::Damaged));
    }

    #[test]
    fn a_file_that_is_too_long_is_not_read() {
        let disk = MemoryDisk::new();
        disk.place(NAME, &vec![0; MAX_FILE_BYTES + 1]);
        assert!(is_damaged(&disk));
        assert_eq!(disk.read_bytes(), 0);
    }
}
