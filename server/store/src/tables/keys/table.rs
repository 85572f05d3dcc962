//! The keys as one of the tables of the state.

use crate::Cursor;
use crate::checkpoint::error::CheckpointError;
use crate::checkpoint::part::{Header, Progress};
use crate::table::{Items, Table};
use crate::tables::keys::checkpoint::items::{KeyItems, checkpoint_bytes, part_bytes};
use crate::tables::keys::checkpoint::restoring;
use crate::tables::keys::invariants;
use crate::tables::keys::state::Keys;
use crate::wire::Reader;

impl Table for Keys {
    fn hash(&self) -> u64 {
        self.hash()
    }

    fn size_bytes(&self) -> u64 {
        self.size_bytes()
    }

    fn part_bytes(&self, since: Cursor) -> u64 {
        part_bytes(self, since.revision)
    }

    fn checkpoint_bytes(&self) -> u64 {
        checkpoint_bytes(self)
    }

    fn items(&self, since: Cursor) -> Box<dyn Items> {
        Box::new(KeyItems::new(self.clone(), since.revision))
    }

    fn item_count(&self) -> Option<u64> {
        None
    }

    fn begin_part(&mut self, header: &Header) {
        restoring::begin_part(self, header);
    }

    fn restore(
        &mut self,
        item: &mut Reader<'_>,
        progress: &mut Progress,
    ) -> Result<(), CheckpointError> {
        restoring::restore(self, item, progress)
    }

    fn end_part(&mut self, progress: &mut Progress) -> Result<(), CheckpointError> {
        restoring::end_part(self, progress)
    }

    fn verify(
        &self,
        item: &mut Reader<'_>,
        progress: &mut Progress,
    ) -> Result<(), CheckpointError> {
        restoring::verify(self, item, progress)
    }

    fn check_invariants(&self) {
        invariants::check(self);
    }
}
