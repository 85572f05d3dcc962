//! The placeholder file that reserves disk space for the next checkpoint.

use std::io;

use tenure_disk::{Disk, is_full, lacks_space, remove_if_exists, reserve};

use super::CheckpointWorker;
use crate::checkpoint::fault::{CheckpointFault, fault};
use crate::checkpoint::job::CheckpointDone;
use crate::data_dir::RESERVE_FILE;

impl<D: Disk> CheckpointWorker<D> {
    /// Reserves `bytes` of disk space for the next checkpoint. If the disk has less, tries 7/8, 6/8
    /// and so on of `bytes`, down to the size of the previous reservation. A partial reservation
    /// matters because a checkpoint may have used up the previous one.
    pub(super) fn reserve(&mut self, bytes: u64) -> Result<CheckpointDone, CheckpointFault> {
        let mut result = self.try_reserve(bytes);
        let is_refused = matches!(&result, Err(error) if is_full(error));
        if is_refused && self.checkpoints.len() > 1 {
            // An older checkpoint is kept only for a follower that is receiving it, and that
            // follower can be sent the newest instead.
            match self.remove_old(1) {
                Err(fault) if !fault.lacks_space() => return Err(fault),
                Ok(()) | Err(_) => result = self.try_reserve(bytes),
            }
        }
        let result = match result {
            Err(error) if is_full(&error) => {
                let kept_bytes = self.reserved_bytes;
                // On some file systems the failed attempt has allocated part of the space.
                self.release_reserve().and_then(|_| {
                    let smaller = (1..8)
                        .rev()
                        .map(|eighths| bytes / 8 * eighths)
                        .filter(|&it| it > kept_bytes);
                    for bytes in smaller {
                        match self.try_reserve(bytes) {
                            Err(error) if is_full(&error) => drop(self.release_reserve()?),
                            result => return result,
                        }
                    }
                    self.try_reserve(kept_bytes)
                })
            }
            result => result,
        };
        match result {
            // An exhausted resource, such as file descriptors, is not fatal: the previous
            // reservation still exists.
            Err(error) if !lacks_space(&error) => {
                Err(fault("reserve space in", self.disk.path_of(RESERVE_FILE))(error))
            }
            Ok(()) | Err(_) => Ok(CheckpointDone::Reserved { bytes: self.reserved_bytes }),
        }
    }

    fn try_reserve(&mut self, bytes: u64) -> io::Result<()> {
        if bytes < self.reserved_bytes {
            self.release_reserve()?;
        }
        if bytes > 0 {
            // If the directory cannot be read now, the reservation is retried later. Only a failed
            // write stops a member.
            let Ok(names) = self.disk.list() else { return Ok(()) };
            let mut file = if names.iter().any(|name| name == RESERVE_FILE) {
                let Ok(file) = self.disk.open(RESERVE_FILE) else { return Ok(()) };
                file
            } else {
                self.disk.create(RESERVE_FILE)?
            };
            reserve(&mut file, bytes)?;
            self.reserved_bytes = bytes;
        }
        Ok(())
    }

    /// Removes the file that reserves space. Returns whether the file existed.
    pub(super) fn release_reserve(&mut self) -> io::Result<bool> {
        let was_there = remove_if_exists(&self.disk, RESERVE_FILE)?;
        self.reserved_bytes = 0;
        Ok(was_there)
    }
}
