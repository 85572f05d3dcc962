//! Tracks clients' pending writes: the stage of each write, and whether it may have been executed.
//!
//! A write is *parked* while no leader is known, or after the last leader rejected it. It is
//! *proposed* while it is in the leader's log or in flight to the leader. It is finished when this
//! member applies it. Each time that a write is offered to a leader, it becomes a new *attempt*,
//! which is valid for one term only.
//!
//! Only two events prove that an attempt will never be executed: the leader rejects it, or an entry
//! of a later term is applied before it. (Terms in a log never decrease, so no entry of the
//! attempt's term can follow.) Only then is the write parked again. Losing the leader proves
//! nothing.
//!
//! Forwarded attempts may be lost when a connection breaks. If the leader stays the same and the
//! oldest attempt does not finish for a while, this member sends a *probe* to find out which ones
//! the leader lacks. Only those attempts are resent, unchanged, and the leader deduplicates them
//! (see [`crate::proposal::forward_dedup`]). An old attempt is not necessarily lost: on a slow link
//! it may be queued behind others.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use tenure_raft::{NodeId, Term, Time};

use crate::proposal::command::{ProposalId, with_id};
use crate::request::{Failure, RequestId};

/// Whether a pending write waits to be submitted to a leader, or has been submitted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stage {
    /// The write is in no log, and waits to be submitted to a leader. That may happen from
    /// `not_before` on, or immediately if the leader's term is later than `refused_in`.
    Parked { not_before: Time, refused_in: Term },
    /// The write was submitted to the leader of `term`, under the number `attempt`. If it has been
    /// resent (`is_repeated`), a failure to send one copy does not prove that the leader has
    /// received none.
    Proposed { term: Term, attempt: u64, is_repeated: bool },
}

#[derive(Clone, PartialEq, Eq, Debug)]
struct Write {
    /// The encoded command, with the proposal id of its latest submission to a leader.
    command: Bytes,
    deadline: Time,
    stage: Stage,
    /// Whether the write was submitted to a leader that was replaced before it committed the write.
    lost_leader: bool,
}

/// One submission of a write to the leader of one term. Each submission has a new number.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Attempt {
    pub(crate) request: RequestId,
    pub(crate) number: u64,
    pub(crate) command: Bytes,
}

/// The times from which the latency of this member's writes follows.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) struct WriteTimes {
    /// The deadline of the oldest pending write.
    pub(crate) oldest_deadline: Option<Time>,
    /// The deadline of the write that was applied last, and the time of that.
    pub(crate) finished: Option<(Time, Time)>,
}

/// The writes that this member's clients wait for.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct PendingProposals {
    member: NodeId,
    incarnation: u64,
    next_attempt: u64,
    /// The pending writes in order of arrival, which is also the order of their deadlines.
    writes: BTreeMap<RequestId, Write>,
    /// The writes that are submitted to a leader and not finished yet, by the number of their
    /// submission (attempt).
    attempts: BTreeMap<u64, RequestId>,
    /// The number of writes that wait to be submitted to a leader. It is usually 0, which saves
    /// searching `writes`.
    parked: usize,
    /// The total size of the commands of all pending writes, in bytes.
    bytes: usize,
    /// The total size of the commands that are submitted to a leader and not finished yet, in
    /// bytes.
    offered_bytes: usize,
    /// The start of the timeout after which this member asks the leader whether forwarded writes
    /// were lost. The timeout restarts when the oldest attempt is applied, the leader is asked, or
    /// a write is submitted while none is in flight.
    silent_since: Time,
    /// The number of consecutive queries to the leader about lost writes, since the oldest attempt
    /// was last applied. It determines the backoff of those queries.
    retries: u32,
    /// The attempts that have been resent since the latest query. Earlier queries may still be
    /// queued ahead of these copies, and will report the same attempts as missing.
    resent: BTreeSet<u64>,
    /// The highest term of any applied entry.
    applied_term: Term,
    /// See [`WriteTimes::finished`].
    finished: Option<(Time, Time)>,
}

impl PendingProposals {
    /// Panics unless the counters and the map `attempts` agree with the pending writes.
    pub(crate) fn check_invariants(&self) {
        let attempt = |(&request, write): (&RequestId, &Write)| match write.stage {
            Stage::Parked { .. } => None,
            Stage::Proposed { attempt, .. } => Some((attempt, request)),
        };
        assert_eq!(
            self.attempts,
            self.writes.iter().filter_map(attempt).collect(),
            "each proposed write has its attempt"
        );
        assert_eq!(
            self.parked + self.attempts.len(),
            self.writes.len(),
            "every other write is parked"
        );
        assert!(
            self.attempts.keys().all(|&attempt| attempt < self.next_attempt),
            "no attempt number is used twice"
        );
        assert!(
            self.writes.values().is_sorted_by_key(|write| write.deadline),
            "the oldest write times out first"
        );
        let offered_bytes =
            self.attempts.values().map(|request| self.writes[request].command.len()).sum();
        let bytes = self.writes.values().map(|write| write.command.len()).sum();
        assert_eq!(
            (self.bytes, self.offered_bytes),
            (bytes, offered_bytes),
            "the sizes are those of the writes"
        );
    }

    pub(crate) fn new(member: NodeId, incarnation: u64) -> PendingProposals {
        PendingProposals {
            member,
            incarnation,
            next_attempt: 1,
            writes: BTreeMap::new(),
            attempts: BTreeMap::new(),
            parked: 0,
            bytes: 0,
            offered_bytes: 0,
            silent_since: Time(0),
            retries: 0,
            resent: BTreeSet::new(),
            applied_term: Term(0),
            finished: None,
        }
    }

    /// Adds a new write, which waits to be submitted to a leader. The proposal id in `command` is
    /// replaced at each submission.
    pub(crate) fn insert(&mut self, now: Time, deadline: Time, request: RequestId, command: Bytes) {
        self.bytes += command.len();
        let stage = Stage::Parked { not_before: now, refused_in: Term(0) };
        let write = Write { command, deadline, stage, lost_leader: false };
        let replaced = self.writes.insert(request, write);
        assert!(replaced.is_none(), "no request id is used twice");
        self.parked += 1;
    }

    /// Returns the encoded command of a pending write.
    pub(crate) fn command(&self, request: RequestId) -> Option<&Bytes> {
        self.writes.get(&request).map(|write| &write.command)
    }

    /// Replaces the encoded command of a write that has never been offered to a leader.
    pub(crate) fn replace_parked(&mut self, request: RequestId, command: Bytes) {
        let write = self.writes.get_mut(&request).expect("it waits");
        assert!(matches!(write.stage, Stage::Parked { .. }), "a leader has no other encoding");
        self.bytes = self.bytes - write.command.len() + command.len();
        write.command = command;
    }

    /// The number of pending writes.
    pub(crate) fn len(&self) -> usize {
        self.writes.len()
    }

    /// The total size of the commands of all pending writes, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The lowest attempt number among the writes that are submitted to a leader and not finished;
    /// the next unused number if there are none.
    pub(crate) fn oldest_attempt(&self) -> u64 {
        self.attempts.first_key_value().map_or(self.next_attempt, |(&attempt, _)| attempt)
    }

    /// The number of the oldest unfinished attempt, if it was submitted to the leader of `term`.
    pub(crate) fn oldest_attempt_in(&self, term: Term) -> Option<u64> {
        let (&attempt, request) = self.attempts.first_key_value()?;
        let Stage::Proposed { term: proposed, .. } = self.writes[request].stage else {
            return None;
        };
        (proposed == term).then_some(attempt)
    }

    pub(crate) fn times(&self) -> WriteTimes {
        let oldest = self.writes.values().next();
        WriteTimes { oldest_deadline: oldest.map(|write| write.deadline), finished: self.finished }
    }

    /// The deadline of the oldest pending write.
    pub(crate) fn next_deadline(&self) -> Time {
        self.writes.first_key_value().map_or(Time::NEVER, |(_, write)| write.deadline)
    }

    /// The earliest time at which a waiting write may be submitted to a leader. `Time::NEVER` if no
    /// write waits, or `max_offered_bytes` are already in flight.
    pub(crate) fn next_offer(&self, max_offered_bytes: usize) -> Time {
        if self.parked == 0 || self.offered_bytes >= max_offered_bytes {
            return Time::NEVER;
        }
        let parked = self.writes.values().filter_map(|write| match write.stage {
            Stage::Parked { not_before, .. } => Some(not_before),
            Stage::Proposed { .. } => None,
        });
        parked.min().unwrap_or(Time::NEVER)
    }

    /// Marks the waiting writes that are due as submitted to the leader of `term`, oldest first,
    /// and returns them, each with a new attempt number.
    ///
    /// Stops once `max_offered_bytes` are in flight; the last write may exceed the limit. An
    /// attempt that is not sent after all must be passed to [`PendingProposals::refused`].
    pub(crate) fn offer(
        &mut self,
        now: Time,
        term: Term,
        max_offered_bytes: usize,
    ) -> Vec<Attempt> {
        let mut offered = self.offerable(now, term);
        let mut space = max_offered_bytes.saturating_sub(self.offered_bytes);
        let mut fits = |request: &RequestId| {
            let has_space = space > 0;
            space = space
                .saturating_sub(self.writes.get(request).map_or(0, |write| write.command.len()));
            has_space
        };
        let count = offered.iter().take_while(|request| fits(request)).count();
        offered.truncate(count);
        if !offered.is_empty() && self.attempts.is_empty() {
            (self.silent_since, self.retries) = (now, 0);
        }
        offered.into_iter().map(|request| self.begin_attempt(request, term)).collect()
    }

    /// Returns the waiting writes that may now be submitted to the leader of `term`, oldest first.
    fn offerable(&self, now: Time, term: Term) -> Vec<RequestId> {
        let mut offered = Vec::new();
        // New writes are at the end, so a backward search usually finds the few parked writes
        // quickly.
        let mut left = self.parked;
        for (&request, write) in self.writes.iter().rev() {
            if left == 0 {
                break;
            }
            let Stage::Parked { not_before, refused_in } = write.stage else { continue };
            left -= 1;
            if not_before <= now || refused_in < term {
                offered.push(request);
            }
        }
        offered.reverse();
        offered
    }

    fn begin_attempt(&mut self, request: RequestId, term: Term) -> Attempt {
        let member = self.member;
        let incarnation = self.incarnation;
        let number = self.next_attempt;
        self.next_attempt += 1;
        self.parked -= 1;
        let write = self.writes.get_mut(&request).expect("it is parked");
        assert!(
            matches!(write.stage, Stage::Parked { .. }),
            "a write has one attempt at a time, or it could be executed twice"
        );
        let command = std::mem::take(&mut write.command);
        write.command = with_id(command, ProposalId { member, incarnation, attempt: number });
        write.stage = Stage::Proposed { term, attempt: number, is_repeated: false };
        self.offered_bytes += write.command.len();
        self.attempts.insert(number, request);
        Attempt { request, number, command: write.command.clone() }
    }

    /// The time at which the leader must next be asked whether forwarded writes were lost:
    /// `after_us` after the last progress, with exponential backoff.
    pub(crate) fn next_probe(&self, after_us: u64) -> Time {
        /// The maximum number of times that the interval between queries about lost writes doubles.
        const MAX_BACK_OFF: u32 = 5;
        if self.attempts.is_empty() {
            return Time::NEVER;
        }
        self.silent_since.after(after_us << self.retries.min(MAX_BACK_OFF))
    }

    /// Returns the attempt numbers of the forwarded writes to list in a `ForwardProbe` to the
    /// leader of `term`, oldest first and limited in number, and restarts the probe timer. Returns
    /// an empty list if no probe is due.
    pub(crate) fn ask(&mut self, now: Time, term: Term, after_us: u64) -> Vec<u64> {
        const MAX_ASKED: usize = 4_096;
        if self.next_probe(after_us) > now {
            return Vec::new();
        }
        (self.silent_since, self.retries) = (now, self.retries + 1);
        self.resent.clear();
        let is_of_term = |&(_, request): &(&u64, &RequestId)| {
            let stage = self.writes.get(request).map(|write| write.stage);
            matches!(stage, Some(Stage::Proposed { term: offered_in, .. }) if offered_in == term)
        };
        let attempts = self.attempts.iter().filter(is_of_term).map(|(&number, _)| number);
        attempts.take(MAX_ASKED).collect()
    }

    /// Returns the forwarded writes to resend, after the leader of `term` has reported the attempt
    /// numbers `lacked` as missing. Writes that are no longer pending are skipped.
    pub(crate) fn repeat(&mut self, term: Term, lacked: &[u64]) -> Vec<Attempt> {
        let mut repeated = Vec::new();
        for &number in lacked {
            let Some(&request) = self.attempts.get(&number) else { continue };
            let Some(write) = self.writes.get_mut(&request) else { continue };
            if let Stage::Proposed { term: offered_in, is_repeated, .. } = &mut write.stage
                && *offered_in == term
                && self.resent.insert(number)
            {
                *is_repeated = true;
                repeated.push(Attempt { request, number, command: write.command.clone() });
            }
        }
        repeated
    }

    /// Resets the backoff of the queries about lost writes, because the connection to the leader
    /// broke, and messages may have been lost.
    pub(crate) fn on_unreachable(&mut self) {
        self.retries = 0;
    }

    /// Handles a forwarded write whose message was not sent: the write is submitted again from
    /// `not_before` on. Does nothing if that message was a resend, because the first copy may have
    /// arrived.
    pub(crate) fn not_sent(&mut self, attempt: u64, not_before: Time) {
        let write = self.attempts.get(&attempt).and_then(|request| self.writes.get(request));
        if write
            .is_some_and(|write| !matches!(write.stage, Stage::Proposed { is_repeated: true, .. }))
        {
            self.refused(attempt, not_before);
        }
    }

    /// Handles a submission (`attempt`) that the leader has not appended, and never will: its write
    /// is submitted again from `not_before` on.
    pub(crate) fn refused(&mut self, attempt: u64, not_before: Time) {
        let Some(request) = self.attempts.remove(&attempt) else { return };
        if let Some(write) = self.writes.get_mut(&request)
            && let Stage::Proposed { term: refused_in, .. } = write.stage
        {
            write.stage = Stage::Parked { not_before, refused_in };
            self.parked += 1;
            self.offered_bytes -= write.command.len();
        }
    }

    /// Removes a pending write. If it has been submitted to a leader, it may still be executed.
    pub(crate) fn remove(&mut self, request: RequestId) {
        let Some(write) = self.writes.remove(&request) else { return };
        self.bytes -= write.command.len();
        match write.stage {
            Stage::Parked { .. } => self.parked -= 1,
            Stage::Proposed { attempt, .. } => {
                self.attempts.remove(&attempt);
                self.offered_bytes -= write.command.len();
            }
        }
    }

    /// Returns the request whose write is in flight to the leader, or in its log, under this
    /// attempt number.
    pub(crate) fn request_of(&self, attempt: u64) -> Option<RequestId> {
        self.attempts.get(&attempt).copied()
    }

    /// Whether a client of this member waits for the given proposal.
    pub(crate) fn awaits(&self, proposal: ProposalId) -> bool {
        proposal.member == self.member
            && proposal.incarnation == self.incarnation
            && self.request_of(proposal.attempt).is_some()
    }

    /// Handles an applied entry: removes and returns the request that waited for it, if any. The
    /// request is matched by proposal id, so that no client gets another client's response
    /// (invariant M4).
    pub(crate) fn on_applied(
        &mut self,
        now: Time,
        term: Term,
        proposal: Option<ProposalId>,
    ) -> Option<RequestId> {
        if term > self.applied_term {
            self.applied_term = term;
            self.park_overtaken(now, term);
        }
        let proposal = proposal.filter(|proposal| {
            proposal.member == self.member && proposal.incarnation == self.incarnation
        })?;
        let request = self.request_of(proposal.attempt)?;
        // A steady flow of later writes must not postpone the probe for a lost one.
        if proposal.attempt == self.oldest_attempt() {
            (self.silent_since, self.retries) = (now, 0);
        }
        if let Some(write) = self.writes.get(&request) {
            self.finished = Some((write.deadline, now));
        }
        self.remove(request);
        Some(request)
    }

    /// Queues for resubmission all writes that were submitted in a term before `term`. An entry of
    /// `term` has been applied, and terms in the log never decrease, so the earlier submissions can
    /// no longer be applied.
    fn park_overtaken(&mut self, now: Time, term: Term) {
        for write in self.writes.values_mut() {
            if let Stage::Proposed { term: proposed, attempt, .. } = write.stage
                && proposed < term
            {
                write.stage = Stage::Parked { not_before: now, refused_in: proposed };
                write.lost_leader = true;
                self.attempts.remove(&attempt);
                self.parked += 1;
                self.offered_bytes -= write.command.len();
            }
        }
    }

    /// Removes and returns the writes whose outcome is unknown after installing a snapshot that
    /// ends in `term`. The snapshot may include any write that was submitted in that or an earlier
    /// term.
    pub(crate) fn on_snapshot_installed(&mut self, term: Term) -> Vec<RequestId> {
        self.applied_term = self.applied_term.max(term);
        let unknown: Vec<RequestId> = self
            .writes
            .iter()
            .filter(|(_, write)| match write.stage {
                Stage::Proposed { term: proposed, .. } => proposed <= term,
                Stage::Parked { .. } => false,
            })
            .map(|(&request, _)| request)
            .collect();
        for &request in &unknown {
            self.remove(request);
        }
        unknown
    }

    /// Removes and returns the writes that have timed out, each with a failure that shows whether
    /// it may have been executed.
    pub(crate) fn expire(&mut self, now: Time, has_leader: bool) -> Vec<(RequestId, Failure)> {
        let mut expired = Vec::new();
        while let Some((&request, write)) = self.writes.first_key_value()
            && write.deadline <= now
        {
            let failure = match write.stage {
                Stage::Parked { .. } if write.lost_leader => Failure::LeaderChanged,
                // There is a leader, so backpressure has kept the write parked.
                Stage::Parked { .. } if has_leader => Failure::TooManyRequests,
                Stage::Parked { .. } => Failure::NoLeader,
                Stage::Proposed { .. } => Failure::TimedOut,
            };
            self.remove(request);
            expired.push((request, failure));
        }
        expired
    }
}

#[cfg(test)]
mod tests;
