//! Tracks clients' linearizable reads.
//!
//! All waiting reads share one read index request to the leader. Reads that arrive while it is in
//! flight share the next request, which is sent early if the first takes long. A read has no
//! effect, so a request that was lost or rejected is simply retried.

use std::collections::{BTreeMap, VecDeque};

use tenure_raft::{Index, Options, ReadId, Time};

use crate::request::RequestId;

/// The maximum number of read index requests in flight, which limits the requests to a leader that
/// does not respond.
const MAX_IN_FLIGHT: usize = 16;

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

    /// The earliest time to send the next read index request: immediately if none is in flight,
    /// otherwise `read_overlap_us` after the latest request. `Time::NEVER` if no read waits, or too
    /// many requests are in flight.
    pub(crate) fn next_request_at(&self, options: &Options) -> Time {
        // Beyond `max_waiting_reads`, Raft would drop the oldest request for each new request, and
        // none would ever complete.
        if self.waiting.is_empty()
            || self.in_flight.len() >= MAX_IN_FLIGHT.min(options.max_waiting_reads)
        {
            return Time::NEVER;
        }
        self.in_flight.back().map_or(Time(0), |batch| batch.asked_at.after(options.read_overlap_us))
    }

    /// Records that the read index request `read` was sent for all waiting reads.
    pub(crate) fn asked(&mut self, now: Time, read: ReadId) {
        let reads = std::mem::take(&mut self.waiting);
        self.in_flight.push_back(ReadBatch { read, asked_at: now, reads });
    }

    /// Records the leader's response to a read index request: its reads may be served once `index`
    /// is applied.
    pub(crate) fn on_ready(&mut self, read: ReadId, index: Index) {
        // The reads of earlier requests arrived before this request was sent, so this index is
        // valid for them too. They need not wait for their own response, which may be lost.
        if let Some(at) = self.position(read) {
            let reads = self.in_flight.drain(..=at).flat_map(|batch| batch.reads);
            self.confirmed.entry(index).or_default().extend(reads);
        }
    }

    /// Records that a read index request has failed. Its reads wait for the next request.
    pub(crate) fn on_failed(&mut self, read: ReadId) {
        if let Some(batch) = self.position(read).and_then(|at| self.in_flight.remove(at)) {
            self.ask_again(batch);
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

    /// The earliest time at which a read may time out, or a read index request must be retried.
    pub(crate) fn next_deadline(&self, retry_us: u64) -> Time {
        let retry =
            self.in_flight.front().map_or(Time::NEVER, |batch| batch.asked_at.after(retry_us));
        if self.count == 0 { retry } else { self.next_deadline.unwrap_or(Time::NEVER).min(retry) }
    }

    /// Cancels the read index requests that have been in flight for `retry_us`, so that their reads
    /// are retried. Removes and returns the reads that have timed out.
    pub(crate) fn expire(&mut self, now: Time, retry_us: u64) -> Vec<RequestId> {
        while let Some(batch) =
            self.in_flight.pop_front_if(|batch| batch.asked_at.after(retry_us) <= now)
        {
            self.ask_again(batch);
        }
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
        self.count -= expired.len();
        expired
    }
}

#[cfg(test)]
mod tests;
