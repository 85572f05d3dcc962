//! Tracks clients' linearizable reads.
//!
//! All waiting reads share one read index request to the leader. Reads that arrive while it is in
//! flight share the next request, which is sent early if the first takes long. A read has no
//! effect, so a request that was lost or rejected is simply retried. A request without a response
//! stays valid meanwhile, because the response may only be slow.

use std::collections::{BTreeMap, VecDeque};

use tenure_raft::{Index, ReadId, Time};

use crate::Options;
use crate::request::RequestId;

/// The maximum number of read index requests in flight, which limits the requests to a leader that
/// does not respond. By default, no read waits for a free slot if a response takes up to 64 ms.
const MAX_IN_FLIGHT: usize = 64;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Read {
    request: RequestId,
    deadline: Time,
}

#[derive(Clone, PartialEq, Eq, Debug)]
struct ReadBatch {
    read: ReadId,
    asked_at: Time,
    reads: Vec<Read>,
}

/// The reads that this member's clients wait for.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(crate) struct PendingReads {
    /// The reads that wait for the next read index request.
    waiting: Vec<Read>,
    /// The read index requests in flight, each with its reads, oldest first.
    in_flight: VecDeque<ReadBatch>,
    /// The reads whose read index is confirmed but not applied yet, by that index.
    confirmed: BTreeMap<Index, Vec<Read>>,
    count: usize,
    /// A lower bound on the deadlines of all pending reads.
    next_deadline: Option<Time>,
}

impl PendingReads {
    /// Panics unless `count` matches the pending reads, and `next_deadline` is no later than any
    /// read's deadline.
    pub(crate) fn check_invariants(&self) {
        let in_flight = self.in_flight.iter().flat_map(|batch| &batch.reads);
        let reads = self.waiting.iter().chain(in_flight).chain(self.confirmed.values().flatten());
        assert_eq!(reads.clone().count(), self.count, "each read is in one stage");
        let is_timed = |read: &Read| self.next_deadline.is_some_and(|next| next <= read.deadline);
        assert!(reads.into_iter().all(is_timed), "no read outlasts its deadline");
        assert!(self.in_flight.len() <= MAX_IN_FLIGHT, "the read index requests are bounded");
        assert!(
            self.in_flight.iter().is_sorted_by_key(|batch| batch.asked_at),
            "a read index is used only for reads that arrived before its request"
        );
    }

    pub(crate) fn insert(&mut self, deadline: Time, request: RequestId) {
        self.waiting.push(Read { request, deadline });
        self.count += 1;
        self.next_deadline = Some(self.next_deadline.map_or(deadline, |next| next.min(deadline)));
    }

    /// The number of pending reads, in all stages.
    pub(crate) fn len(&self) -> usize {
        self.count
    }

    /// The earliest time to send the next read index request, for waiting reads or as a retry.
    /// `Time::NEVER` if no read needs an index.
    pub(crate) fn next_request_at(&self, options: &Options) -> Time {
        let Some(latest) = self.in_flight.back() else {
            return if self.waiting.is_empty() { Time::NEVER } else { Time(0) };
        };
        let mut delay_us = options.read_retry_us;
        // Beyond `max_waiting_reads`, Raft would drop the oldest request for each new request, and
        // none would ever complete.
        let has_space = self.in_flight.len() < MAX_IN_FLIGHT.min(options.raft.max_waiting_reads);
        if has_space && !self.waiting.is_empty() {
            delay_us = delay_us.min(options.raft.read_overlap_us);
        }
        latest.asked_at.after(delay_us)
    }

    /// Records that the read index request `read` was sent for all waiting reads.
    pub(crate) fn asked(&mut self, now: Time, read: ReadId) {
        // A retry replaces the latest request, since the older ones get their responses first.
        if self.in_flight.len() == MAX_IN_FLIGHT
            && let Some(batch) = self.in_flight.pop_back()
        {
            self.ask_again(batch);
        }
        let reads = std::mem::take(&mut self.waiting);
        self.in_flight.push_back(ReadBatch { read, asked_at: now, reads });
    }

    /// Forgets the requests whose responses would serve no read, so that they are not retried.
    fn drop_unneeded_requests(&mut self) {
        while self.in_flight.pop_front_if(|batch| batch.reads.is_empty()).is_some() {}
    }

    /// Records the leader's response to a read index request: its reads may be served once `index`
    /// is applied.
    pub(crate) fn on_ready(&mut self, read: ReadId, index: Index) {
        // The reads of earlier requests arrived before this request was sent, so this index is
        // valid for them too. They need not wait for their own response, which may be lost.
        if let Some(at) = self.position(read) {
            let reads = self.in_flight.drain(..=at).flat_map(|batch| batch.reads);
            self.confirmed.entry(index).or_default().extend(reads);
            self.drop_unneeded_requests();
        }
    }

    /// Records that a read index request has failed. Its reads join the next request, which may
    /// already be in flight.
    pub(crate) fn on_failed(&mut self, read: ReadId) {
        let Some(at) = self.position(read) else { return };
        let Some(batch) = self.in_flight.remove(at) else { return };
        match self.in_flight.get_mut(at) {
            Some(next) => drop(next.reads.splice(..0, batch.reads)),
            None => self.ask_again(batch),
        }
    }

    fn position(&self, read: ReadId) -> Option<usize> {
        self.in_flight.iter().position(|batch| batch.read == read)
    }

    fn ask_again(&mut self, mut batch: ReadBatch) {
        batch.reads.append(&mut self.waiting);
        self.waiting = batch.reads;
    }

    /// Removes and returns the reads whose confirmed read index is at most `applied`.
    pub(crate) fn take_ready(&mut self, applied: Index) -> Vec<RequestId> {
        let mut ready = Vec::new();
        while let Some(entry) = self.confirmed.first_entry()
            && *entry.key() <= applied
        {
            ready.extend(entry.remove().into_iter().map(|read| read.request));
        }
        self.count -= ready.len();
        ready
    }

    /// The earliest time at which a read may time out.
    pub(crate) fn next_deadline(&self) -> Time {
        if self.count == 0 { Time::NEVER } else { self.next_deadline.unwrap_or(Time::NEVER) }
    }

    /// Removes and returns the reads that have timed out.
    pub(crate) fn expire(&mut self, now: Time) -> Vec<RequestId> {
        if self.next_deadline.is_none_or(|deadline| deadline > now) {
            return Vec::new();
        }
        let mut expired = Vec::new();
        let mut next_deadline = None;
        let mut sort = |read: &Read| {
            let is_over = read.deadline <= now;
            if is_over {
                expired.push(read.request);
            } else {
                next_deadline =
                    Some(next_deadline.map_or(read.deadline, |next: Time| next.min(read.deadline)));
            }
            !is_over
        };
        self.waiting.retain(&mut sort);
        for batch in &mut self.in_flight {
            batch.reads.retain(&mut sort);
        }
        for reads in self.confirmed.values_mut() {
            reads.retain(&mut sort);
        }
        self.next_deadline = next_deadline;
        self.drop_unneeded_requests();
        self.count -= expired.len();
        expired
    }
}

#[cfg(test)]
mod tests;
