//! The simulated disk's implementation of `SharedFile`. These files have no mutable state, so
//! copies of a simulation can share them.

use std::io;

use tenure_random::Random;

use super::inode::SECTOR_BYTES;
use crate::disk::{SharedFile, errno};

/// An immutable copy of a file's content, in which some sectors may be corrupt or unreadable.
#[derive(Debug)]
pub(super) struct Frozen {
    content: Vec<u8>,
    unreadable_sectors: Vec<usize>,
}

impl Frozen {
    pub(super) fn new(mut content: Vec<u8>, seed: u64, bad_sectors_ppm: u32) -> Frozen {
        let mut random = Random::new(seed);
        let mut unreadable_sectors = Vec::new();
        for (number, sector) in content.chunks_mut(SECTOR_BYTES).enumerate() {
            if random.remainder(1_000_000) >= u64::from(bad_sectors_ppm) {
                continue;
            }
            if random.remainder(2) == 0 {
                unreadable_sectors.push(number);
            } else {
                sector[random.remainder(sector.len() as u64) as usize] ^= 1 << random.remainder(8);
            }
        }
        Frozen { content, unreadable_sectors }
    }
}

impl SharedFile for Frozen {
    fn read_exact_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        let start = usize::try_from(offset).unwrap_or(usize::MAX);
        let end = start.saturating_add(buffer.len());
        buffer.copy_from_slice(self.content.get(start..end).ok_or(io::ErrorKind::UnexpectedEof)?);
        let sectors = start / SECTOR_BYTES..end.div_ceil(SECTOR_BYTES);
        if self.unreadable_sectors.iter().any(|sector| sectors.contains(sector)) {
            return Err(io::Error::from_raw_os_error(errno::EIO));
        }
        Ok(())
    }

    /// Always returns `false`: the simulated disk has no page cache.
    fn try_read_exact_at(&self, _: u64, _: &mut [u8]) -> bool {
        false
    }
}
