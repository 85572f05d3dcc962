//! Tracks clients' writes: what each of them waits for, and what is known of its outcome.
//!
//! A write is *parked* while no leader is known, or after the last leader refused it. It is
//! *proposed* while it is in the leader's log or on its way there. It is finished when this member
//! applies it. Each time it is offered to a leader it becomes a new *attempt*, for one term only.
//! Only two events prove that an attempt will never be executed: the leader refuses it, or an entry
//! of a later term is applied before it. (Terms in a log never decrease, so no entry of the
//! attempt's term can follow.) Only then is the write parked again. Losing the leader proves
//! nothing.
//!
//! A message with attempts may be lost with a connection. So if the leader stays the same and no
//! attempt finishes for long, it is asked which of them it lacks. Only those are sent again,
//! unchanged; the leader knows what became of each (see [`crate::proposal::forward_dedup`]). An old
//! attempt is not necessarily lost: on a slow link it waits behind others.

use std::collections::BTreeMap;

use bytes::Bytes;
use tenure_raft::{NodeId, Term, Time};

use crate::proposal::command::{ProposalId, with_id};
use crate::request::{Failure, RequestId};

/// The stage of a write.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stage {
    /// In no log. It may be offered to a leader from `not_before` on, or at once to a leader of a
    /// later term than `refused_in`.
    Parked { not_before: Time, refused_in: Term },
    /// Offered to the leader of `term`. After a resend (`is_repeated`), "not sent" no longer proves
    /// that no copy left.
    Proposed { term: Term, attempt: u64, is_repeated: bool },
}

#[derive(Clone, PartialEq, Eq, Debug)]
struct Write {
    /// The command, with the id of the latest attempt.
    command: Bytes,
    deadline: Time,
    stage: Stage,
    /// A leader that had the write was replaced before the write was committed.
    lost_leader: bool,
}

/// An attempt to offer a write to a leader.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Attempt {
    pub(crate) request: RequestId,
    pub(crate) number: u64,
    pub(crate) command: Bytes,
}

/// The writes that this member's clients wait for.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct PendingProposals {
    member: NodeId,
    boot: u64,
    next_attempt: u64,
    /// In order of arrival, which is also the order of their deadlines.
    writes: BTreeMap<RequestId, Write>,
    /// The attempts that a leader may have.
    attempts: BTreeMap<u64, RequestId>,
    /// How many are parked: usually none, and then no search is needed.
    parked: usize,
    /// The sum of the commands' lengths.
    bytes: usize,
    /// The sum for those that a leader may have.
    offered_bytes: usize,
    /// When an attempt was last offered while there was no other, was finished, or was asked about.
    silent_since: Time,
    /// How many questions in a row were followed by no finished attempt.
    retries: u32,
    /// The latest term of which an entry was applied.
    applied_term: Term,
}

impl PendingProposals {
    /// Panics unless the counters and the index of attempts agree with the writes.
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
        let offered_bytes =
            self.attempts.values().map(|request| self.writes[request].command.len()).sum();
        let bytes = self.writes.values().map(|write| write.command.len()).sum();
        assert_eq!(
            (self.bytes, self.offered_bytes),
            (bytes, offered_bytes),
            "the sizes are those of the writes"
        );
    }

    pub(crate) fn new(member: NodeId, boot: u64) -> PendingProposals {
        PendingProposals {
            member,
            boot,
            next_attempt: 1,
            writes: BTreeMap::new(),
            attempts: BTreeMap::new(),
            parked: 0,
            bytes: 0,
            offered_bytes: 0,
            silent_since: Time(0),
            retries: 0,
            applied_term: Term(0),
        }
    }

    /// Adds a new write, encoded with any proposal id; it is parked.
    pub(crate) fn insert(&mut self, now: Time, deadline: Time, request: RequestId, command: Bytes) {
        self.bytes += command.len();
        let stage = Stage::Parked { not_before: now, refused_in: Term(0) };
        self.writes.insert(request, Write { command, deadline, stage, lost_leader: false });
        self.parked += 1;
    }

    /// The command of a write that waits.
    pub(crate) fn command(&self, request: RequestId) -> Option<&Bytes> {
        self.writes.get(&request).map(|write| &write.command)
    }

    /// Gives a write that was never offered another encoding.
    pub(crate) fn replace_parked(&mut self, request: RequestId, command: Bytes) {
        let write = self.writes.get_mut(&request).expect("it waits");
        assert!(matches!(write.stage, Stage::Parked { .. }), "a leader has no other encoding");
        self.bytes = self.bytes - write.command.len() + command.len();
        write.command = command;
    }

    /// How many writes wait.
    pub(crate) fn len(&self) -> usize {
        self.writes.len()
    }

    /// The sum of the lengths of the commands that wait.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The first attempt that is not finished.
    pub(crate) fn oldest_attempt(&self) -> u64 {
        self.attempts.first_key_value().map_or(self.next_attempt, |(&attempt, _)| attempt)
    }

    /// When the first write times out.
    pub(crate) fn next_deadline(&self) -> Time {
        self.writes.first_key_value().map_or(Time::NEVER, |(_, write)| write.deadline)
    }

    /// When a parked write may next be offered. While the leader has `max_offered_bytes`, parked
    /// writes wait.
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

    /// The parked writes that may be offered now, oldest first, each as a new attempt for `term`,
    /// until a leader may have `max_offered_bytes` (and one more). A write that is not sent after
    /// all must be returned with [`PendingProposals::refused`].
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

    /// The parked writes that may be offered now, oldest first.
    fn offerable(&self, now: Time, term: Term) -> Vec<RequestId> {
        let mut offered = Vec::new();
        // New writes are at the end, so a search from there finds the usual few quickly.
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
        let boot = self.boot;
        let number = self.next_attempt;
        self.next_attempt += 1;
        self.parked -= 1;
        let write = self.writes.get_mut(&request).expect("it is parked");
        let command = std::mem::take(&mut write.command);
        write.command = with_id(command, ProposalId { member, boot, attempt: number });
        write.stage = Stage::Proposed { term, attempt: number, is_repeated: false };
        self.offered_bytes += write.command.len();
        self.attempts.insert(number, request);
        Attempt { request, number, command: write.command.clone() }
    }

    /// When the leader may next have to be asked which attempts it lacks.
    pub(crate) fn next_probe(&self, after_us: u64) -> Time {
        /// The maximum number of times that the wait is doubled.
        const MAX_BACK_OFF: u32 = 5;
        if self.attempts.is_empty() {
            return Time::NEVER;
        }
        self.silent_since.after(after_us << self.retries.min(MAX_BACK_OFF))
    }

    /// The attempts that the leader of `term` is to be asked about now, oldest first, a limited
    /// number at a time.
    pub(crate) fn ask(&mut self, now: Time, term: Term, after_us: u64) -> Vec<u64> {
        const MAX_ASKED: usize = 4_096;
        if self.next_probe(after_us) > now {
            return Vec::new();
        }
        (self.silent_since, self.retries) = (now, self.retries + 1);
        let is_of_term = |&(_, request): &(&u64, &RequestId)| {
            let stage = self.writes.get(request).map(|write| write.stage);
            matches!(stage, Some(Stage::Proposed { term: offered_in, .. }) if offered_in == term)
        };
        let attempts = self.attempts.iter().filter(is_of_term).map(|(&number, _)| number);
        attempts.take(MAX_ASKED).collect()
    }

    /// The leader of `term` lacks these attempts: those that still wait are sent to it again.
    pub(crate) fn repeat(&mut self, term: Term, lacked: &[u64]) -> Vec<Attempt> {
        let mut repeated = Vec::new();
        for &number in lacked {
            let Some(&request) = self.attempts.get(&number) else { continue };
            let Some(write) = self.writes.get_mut(&request) else { continue };
            if let Stage::Proposed { term: offered_in, is_repeated, .. } = &mut write.stage
                && *offered_in == term
            {
                *is_repeated = true;
                repeated.push(Attempt { request, number, command: write.command.clone() });
            }
        }
        repeated
    }

    /// The connection to the leader broke: messages may be lost, so the leader is asked soon.
    pub(crate) fn on_unreachable(&mut self) {
        self.retries = 0;
    }

    /// A message with the attempt was not sent. If there was no other, the write may be offered
    /// again.
    pub(crate) fn not_sent(&mut self, attempt: u64, not_before: Time) {
        let write = self.attempts.get(&attempt).and_then(|request| self.writes.get(request));
        if write
            .is_some_and(|write| !matches!(write.stage, Stage::Proposed { is_repeated: true, .. }))
        {
            self.refused(attempt, not_before);
        }
    }

    /// The leader did not take the attempt, and never will: the write may be offered again.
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

    /// Gives up a write; its attempt, if it has one, may still be executed.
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

    /// The request that this attempt belongs to.
    pub(crate) fn request_of(&self, attempt: u64) -> Option<RequestId> {
        self.attempts.get(&attempt).copied()
    }

    /// Whether a client waits for the attempt.
    pub(crate) fn awaits(&self, proposal: ProposalId) -> bool {
        proposal.member == self.member
            && proposal.boot == self.boot
            && self.request_of(proposal.attempt).is_some()
    }

    /// An entry was applied. Removes and returns the request that waited for it. (M4: found by its
    /// proposal id, so that no client gets another's response.)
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
        let proposal = proposal
            .filter(|proposal| proposal.member == self.member && proposal.boot == self.boot)?;
        let request = self.request_of(proposal.attempt)?;
        self.remove(request);
        (self.silent_since, self.retries) = (now, 0);
        Some(request)
    }

    /// An entry of `term` is applied: attempts of earlier terms that were not applied never will
    /// be.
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

    /// A snapshot replaced entries up to one of `term`. It cannot be known whether they included
    /// attempts of that term or earlier ones. Removes and returns those requests.
    pub(crate) fn on_snapshot_installed(&mut self, term: Term) -> Vec<RequestId> {
        self.applied_term = self.applied_term.max(term);
        let unknown: Vec<RequestId> = self
            .writes
            .iter()
            .filter(|(_, write)| matches!(write.stage, Stage::Proposed { term: proposed, .. } if proposed <= term))
            .map(|(&request, _)| request)
            .collect();
        for &request in &unknown {
            self.remove(request);
        }
        unknown
    }

    /// Removes and returns the writes that have timed out, with what is known of each.
    pub(crate) fn expire(&mut self, now: Time, has_leader: bool) -> Vec<(RequestId, Failure)> {
        let mut expired = Vec::new();
        while let Some((&request, write)) = self.writes.first_key_value()
            && write.deadline <= now
        {
            let failure = match write.stage {
                Stage::Parked { .. } if write.lost_leader => Failure::LeaderChanged,
                // The leader never had space for it.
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
