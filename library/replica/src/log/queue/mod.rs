//! Group commit without a timer: while one write to the log runs, further writes are collected, and
//! the next write contains all of them.

use tenure_raft::{Entry, Envelope, Index, Write, WriteToken};

use crate::log::job::LogJob;

/// The group commit queue: the log write in flight, and the writes that wait for it to finish.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(crate) struct LogQueue {
    gathering: Vec<Write>,
    running: Option<(WriteToken, Vec<Envelope>)>,
    /// Whether the write in flight has a new term or vote.
    writes_hard_state: bool,
}

impl LogQueue {
    /// Panics if writes are out of order, or wait although the log worker has none.
    pub(crate) fn check_invariants(&self) {
        assert!(self.running.is_some() || self.is_idle(), "a write waits only for another write");
        let running = self.running.iter().map(|(token, _)| token);
        let tokens = running.chain(self.gathering.iter().map(|write| &write.token));
        assert!(tokens.is_sorted_by(|a, b| a < b), "writes keep the order that Raft gave them");
    }

    /// Enqueues the write of an [`Effect::Persist`](tenure_raft::Effect::Persist).
    pub(crate) fn push(&mut self, write: Write) {
        self.gathering.push(write);
    }

    /// Whether no write is in flight or queued.
    pub(crate) fn is_idle(&self) -> bool {
        self.running.is_none() && self.gathering.is_empty()
    }

    /// Whether a new term or vote has not been given to the log worker yet.
    pub(crate) fn has_queued_hard_state(&self) -> bool {
        self.gathering.iter().any(|write| write.hard_state.is_some())
    }

    /// Whether the current term and vote are on disk.
    pub(crate) fn is_hard_state_durable(&self) -> bool {
        !self.writes_hard_state && !self.has_queued_hard_state()
    }

    /// Merges the queued writes, up to about `max_bytes`, into one job. Returns `None` if a write
    /// is in flight, or none is queued.
    pub(crate) fn next_write(&mut self, max_bytes: usize, commit_index: Index) -> Option<LogJob> {
        if self.running.is_some() || self.gathering.is_empty() {
            return None;
        }
        let mut bytes = 0;
        let count = self
            .gathering
            .iter()
            .take_while(|write| {
                let fits = bytes == 0 || bytes < max_bytes;
                bytes += write.entries.iter().map(Entry::size_bytes).sum::<usize>();
                fits
            })
            .count();
        let Write { hard_state, entries, token, then_send } =
            self.gathering.drain(..count).reduce(Write::merge)?;
        self.writes_hard_state = hard_state.is_some();
        self.running = Some((token, then_send));
        Some(LogJob::Write { hard_state, entries, commit_index, token })
    }

    /// Completes the write in flight, which is now durable. Returns the messages that waited for
    /// it.
    pub(crate) fn complete(&mut self, token: WriteToken) -> Vec<Envelope> {
        let (running, then_send) = self.running.take().expect("only the write that runs completes");
        assert_eq!(running, token, "the write that runs completes");
        self.writes_hard_state = false;
        then_send
    }
}

#[cfg(test)]
mod tests;
