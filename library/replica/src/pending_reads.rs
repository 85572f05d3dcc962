//! Tracks clients' linearizable reads.
//!
//! Waiting reads share one read index request to the leader; reads that arrive while it is open
//! share the next one, which overlaps it if it takes long. A read has no effect, so a request that
//! was lost or refused is simply repeated.

use std::collections::{BTreeMap, VecDeque};

use tenure_raft::{Index, Options, ReadId, Time};

use crate::request::RequestId;

/// Bounds the requests to a leader that does not respond.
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
    /// Reads for the next request.
    waiting: Vec<Read>,
    /// The oldest first.
    in_flight: VecDeque<ReadBatch>,
    /// Reads whose index is confirmed, but not applied yet.
    confirmed: BTreeMap<Index, Vec<Read>>,
    count: usize,
    /// No deadline is earlier than this.
    next_deadline: Option<Time>,
}

impl PendingReads {
    /// Panics unless each read is counted, and has a timer.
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

    /// How many wait.
    pub(crate) fn len(&self) -> usize {
        self.count
    }

    /// From when the leader should be asked: at once, or when the latest request has been in flight
    /// for the time of an overlap.
    pub(crate) fn next_request_at(&self, options: &Options) -> Time {
        // With more, the core would give up the oldest request for each new one, and none would
        // ever complete.
        if self.waiting.is_empty()
            || self.in_flight.len() >= MAX_IN_FLIGHT.min(options.max_waiting_reads)
        {
            return Time::NEVER;
        }
        self.in_flight.back().map_or(Time(0), |batch| batch.asked_at.after(options.read_overlap_us))
    }

    /// A request for all waiting reads is being sent to the leader.
    pub(crate) fn asked(&mut self, now: Time, read: ReadId) {
        let reads = std::mem::take(&mut self.waiting);
        self.in_flight.push_back(ReadBatch { read, asked_at: now, reads });
    }

    /// The leader confirmed: the reads may be served once `index` is applied.
    pub(crate) fn on_ready(&mut self, read: ReadId, index: Index) {
        // The reads of earlier requests arrived before this one was sent, so they need not wait for
        // a response that may be lost.
        if let Some(at) = self.position(read) {
            let reads = self.in_flight.drain(..=at).flat_map(|batch| batch.reads);
            self.confirmed.entry(index).or_default().extend(reads);
        }
    }

    /// The request failed; it will be repeated.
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

    /// Removes and returns the reads that can be served now that `applied` is.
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

    /// When something is to be done next.
    pub(crate) fn next_deadline(&self, retry_us: u64) -> Time {
        let retry =
            self.in_flight.front().map_or(Time::NEVER, |batch| batch.asked_at.after(retry_us));
        if self.count == 0 { retry } else { self.next_deadline.unwrap_or(Time::NEVER).min(retry) }
    }

    /// Cancels the requests that were open too long. Removes and returns the reads that have timed
    /// out.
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
