//! The disk writes that the caller must perform, and the merging of two writes into one.

use std::fmt;

use crate::{Entry, EntryId, Envelope, HardState};

/// The identifier of one write, which keeps its completion from being mistaken for that of a later
/// write to the same indexes. Tokens increase, and writes complete in the order in which they were
/// requested.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct WriteToken {
    /// The sequence number of the write, counted from 1 since the node started.
    pub attempt: u64,
    /// The last entry of the log when the write was requested.
    pub last: EntryId,
}

impl fmt::Display for WriteToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "w{}", self.attempt)
    }
}

/// A write to the disk, and the messages that wait for it.
///
/// Writes must be executed in the order in which they were requested. If the disk is slower than
/// the node, the caller may [merge](Write::merge) queued writes, so that one fsync covers them all.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[must_use]
pub struct Write {
    /// The term and the vote, if they changed.
    pub hard_state: Option<HardState>,
    /// Consecutive entries to append. If the log already has an entry at the first one's index, the
    /// log must first be truncated from that index on.
    pub entries: Vec<Entry>,
    /// The token to pass to [`Node::on_persisted`](crate::Node::on_persisted) once the write is
    /// durable.
    pub token: WriteToken,
    /// Messages to send once the write is durable, and not earlier: they depend on this write or an
    /// earlier one (paper figure 2: "updated on stable storage before responding to RPCs").
    pub then_send: Vec<Envelope>,
}

impl Write {
    /// Merges this write with `next`, which must be the write that was requested directly after it.
    /// The result on disk is the same as that of both writes in order. Report only the token of the
    /// merged write.
    ///
    /// If `next` begins a new term, the messages of earlier terms are dropped. They may acknowledge
    /// entries that `next` replaces. After the merge those entries never reach the disk, and a
    /// server must not acknowledge entries that were never durable. Dropping the messages does no
    /// harm: any message may be lost, and the leader or candidate of the earlier term can no longer
    /// use the reply.
    ///
    /// # Panics
    /// If `next` was requested before this write.
    pub fn merge(mut self, next: Write) -> Write {
        assert!(self.token < next.token, "writes are merged in the order they were asked for");
        if let Some(HardState { current_term, .. }) = next.hard_state {
            self.then_send.retain(|envelope| envelope.term >= current_term);
        }
        if let Some(first) = next.entries.first() {
            self.entries
                .truncate(self.entries.partition_point(|entry| entry.id.index < first.id.index));
        }
        self.entries.extend(next.entries);
        self.then_send.extend(next.then_send);
        Write { hard_state: next.hard_state.or(self.hard_state), token: next.token, ..self }
    }
}

impl fmt::Display for Write {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.token)?;
        if let Some(hard_state) = self.hard_state {
            write!(f, " {hard_state}")?;
        }
        write_entries(f, &self.entries)?;
        for envelope in &self.then_send {
            write!(f, "\n  then {envelope}")?;
        }
        Ok(())
    }
}

/// Formats entries as ` [2@1=a 3@1]`, with the leading space. Writes nothing if there are no
/// entries.
pub(crate) fn write_entries(f: &mut fmt::Formatter<'_>, entries: &[Entry]) -> fmt::Result {
    for (position, entry) in entries.iter().enumerate() {
        let separator = if position == 0 { " [" } else { " " };
        write!(f, "{separator}{entry}")?;
    }
    if entries.is_empty() { Ok(()) } else { write!(f, "]") }
}

#[cfg(test)]
mod tests;
