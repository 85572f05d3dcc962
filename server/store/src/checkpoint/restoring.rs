//! The state that is being restored from the parts of a checkpoint, and the checks of each part.
//!
//! A part is applied to the state of the parts before it: each table first drops what the part does
//! not build on, then adds its items.

use super::error::{CheckpointError, require};
use super::part::{Header, Progress};
use crate::state::State;
use crate::wire::{DecodeError, Reader};

/// A state that is being restored from a checkpoint, with the progress of reading the checkpoint's
/// current part.
pub(super) struct Restoring {
    pub(super) state: State,
    /// Whether the checkpoint began with a complete state, rather than with changes to an existing
    /// state.
    pub(super) is_whole: bool,
    pub(super) progress: Progress,
}

impl Restoring {
    /// Starts to restore from the first part of a checkpoint, which has a complete state.
    pub(super) fn first_part(header: Header) -> Self {
        let mut restoring = Self { is_whole: true, ..Self::onto(State::default()) };
        restoring.begin_part(&header);
        restoring
    }

    /// Starts to restore by applying a checkpoint's incremental parts to the existing `state`.
    pub(super) fn onto(state: State) -> Self {
        Self { state, is_whole: false, progress: Progress::new(0, 0) }
    }

    /// Begins the next incremental part of the checkpoint, which must start at or before the
    /// revision restored so far. A part that the state already includes is only parsed, and changes
    /// nothing.
    pub(super) fn next_part(&mut self, header: Header) -> Result<(), CheckpointError> {
        let Header { since, revision, compact_revision, applied_index } = header;
        let state = &self.state;
        let keys = self.state.keys();
        // A part with `since` 0 lacks the compacted deletes, so it cannot be applied to an existing
        // state. It is accepted only if the state already includes it.
        let is_next =
            since <= keys.revision() && (since > 0 || applied_index <= state.applied_index());
        require(is_next, "a part does not start where the previous one ends")?;
        // Records up to the state's revision are known, wherever the part begins.
        self.progress = Progress::new(since, keys.revision());
        if applied_index <= state.applied_index() {
            self.progress.is_known = true;
            return Ok(());
        }
        let goes_on = revision >= keys.revision() && compact_revision >= keys.compact_revision();
        require(goes_on, "a part has lower revisions than the previous one")?;
        self.begin_part(&header);
        Ok(())
    }

    fn begin_part(&mut self, header: &Header) {
        self.state.restore_applied_index(header.applied_index);
        self.state.tables.all_mut().into_iter().for_each(|(_, table)| table.begin_part(header));
    }

    /// Decodes the next item of the checkpoint, such as a lease or a version of a key, and restores
    /// it to its table. An incomplete item gives [`DecodeError::Truncated`], and can be retried
    /// with more bytes.
    pub(super) fn take_item(&mut self, reader: &mut Reader<'_>) -> Result<(), CheckpointError> {
        let number = reader.byte("table")?;
        let table =
            self.state.tables.table_mut(number).ok_or(DecodeError::UnknownTag("table", number))?;
        self.progress.enter(number)?;
        table.restore(reader, &mut self.progress)?;
        self.progress.counts.add(number);
        Ok(())
    }

    /// Finishes restoring the current part of the checkpoint in every table, after the part's last
    /// item.
    pub(super) fn end_part(&mut self) -> Result<(), CheckpointError> {
        let mut tables = self.state.tables.all_mut().into_iter();
        tables.try_for_each(|(_, table)| table.end_part(&mut self.progress))
    }

    /// Returns the restored state. `end_part` must have been called for the checkpoint's last part.
    pub(super) fn into_state(self) -> State {
        assert!(self.progress.gathered.is_empty(), "every part has an end");
        self.state
    }
}
