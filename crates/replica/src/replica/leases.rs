//! Leases: clients' renewals go into the log in batches, and the leader expires leases.
//!
//! Nothing here shortens a lease. The leader proposes an entry with the leases that it believes to be expired. When the
//! entry is applied, only those expire that are over by the entry's own time. So a renewal that comes earlier in the
//! log counts, whichever member proposed it. An entry of a deposed leader does not get into the log.

use tenure_raft::{EntryId, RoleKind, Time};
use tenure_store::{Command, LeaseCommand, LeaseResponse, Response};

use super::Replica;
use crate::renewals::Batch;
use crate::request::{Failure, KeptAlive, Reply, RequestId, Written};

/// Renewals that arrive within this time share an entry.
const RENEWAL_INTERVAL_US: u64 = 20_000;
/// While there are leases, an entry with the current time is written at least this often: a restart of all members
/// loses the time since the last entry.
const CLOCK_INTERVAL_US: u64 = 1_000_000;
/// A failed proposal is repeated after this time.
const RETRY_US: u64 = 10_000;

/// The leader's work on leases.
#[derive(Clone, Copy, Debug)]
pub(super) struct LeaseKeeping {
    /// The last entry that expires leases; it may not be applied yet.
    ending: EntryId,
    /// Nothing is proposed before this time.
    not_before: Time,
}

impl Default for LeaseKeeping {
    fn default() -> LeaseKeeping {
        LeaseKeeping { ending: EntryId::ZERO, not_before: Time(0) }
    }
}

/// What is due next.
enum Due {
    /// A lease expires.
    End,
    /// The log needs an entry with the current time.
    Clock,
}

impl Replica {
    /// Takes the renewal of a lease. Always answered by a [`Job::Reply`](crate::Job::Reply).
    pub fn keep_alive(&mut self, now: Time, lease: i64) -> RequestId {
        self.observe(now);
        let request = self.next_request();
        if self.renewals.len() >= self.options.max_requests {
            self.reply(request, Reply::KeepAlive(Err(Failure::TooManyRequests)));
        } else {
            self.renewals.insert(request, lease);
        }
        request
    }

    /// Whether renewals wait for their entry. Further ones then lose no time if they are passed in only with the next input or
    /// deadline.
    pub fn collects_renewals(&self) -> bool {
        self.renewals.are_collected()
    }

    /// Proposes an entry with the collected renewals, if it is due.
    pub(super) fn renew_leases(&mut self) {
        if self.renewals.next_deadline() > self.now {
            return;
        }
        let request = self.next_request();
        let Some(ids) = self.renewals.begin(self.now, request, RENEWAL_INTERVAL_US) else { return };
        if let Err(failure) = self.take_write(request, &Command::Leases(LeaseCommand::Renew { ids })) {
            self.end_write(request, Err(failure));
        }
    }

    /// Answers the renewals that a write contained.
    pub(super) fn answer_renewals(&mut self, batch: Batch, outcome: Result<Written, Failure>) {
        let Batch { renewals, ids, .. } = batch;
        let renewed = outcome.map(|written| match written.result {
            Ok(Response::Leases(LeaseResponse::Renewed(ttls))) => (ttls, written.revision, written.raft_term),
            other => panic!("a renewal is executed as one: {other:?}"),
        });
        for (request, lease) in renewals {
            let place = ids.binary_search(&lease).expect("the batch has its leases");
            let answer = match &renewed {
                Ok((ttls, revision, raft_term)) => {
                    Ok(KeptAlive { ttl_s: ttls[place], revision: *revision, raft_term: *raft_term })
                }
                Err(failure) => Err(*failure),
            };
            self.reply(request, Reply::KeepAlive(answer));
        }
    }

    /// As the leader, expires leases and makes sure that the log contains the current time. Returns whether the core
    /// may have something to do.
    pub(super) fn look_after_leases(&mut self) -> bool {
        if self.lease_keeping.not_before > self.now {
            return false;
        }
        let now_us = self.node.cluster_time_at(self.now).0;
        let proposed = match self.lease_due() {
            Some((at_us, Due::End)) if at_us <= now_us => {
                let ids = self.store.leases_over(now_us);
                let proposed = self.propose_own(&Command::Leases(LeaseCommand::Expire { ids }));
                if let Ok(entry) = proposed {
                    self.lease_keeping.ending = entry;
                }
                proposed
            }
            Some((at_us, Due::Clock)) if at_us <= now_us => self.node.propose_nothing(self.now),
            Some(_) | None => return false,
        };
        if proposed.is_err() {
            self.lease_keeping.not_before = self.now.after(RETRY_US);
        }
        proposed.is_ok()
    }

    /// When [`Replica::look_after_leases`] has something to do.
    pub(super) fn next_lease_deadline(&self) -> Time {
        let Some((at_us, _)) = self.lease_due() else { return Time::NEVER };
        let now_us = self.node.cluster_time_at(self.now).0;
        self.now.after(at_us.saturating_sub(now_us)).max(self.lease_keeping.not_before)
    }

    /// What is due next, and at which time of the cluster's clock.
    fn lease_due(&self) -> Option<(u64, Due)> {
        if self.node.role() != RoleKind::Leader {
            return None;
        }
        let end_us = self.store.next_lease_end_us()?;
        let clock_us = self.node.log().last_time().0 + CLOCK_INTERVAL_US;
        let EntryId { term, index } = self.lease_keeping.ending;
        let is_ending = term == self.node.current_term() && index > self.node.log().last_applied();
        if is_ending || clock_us < end_us { Some((clock_us, Due::Clock)) } else { Some((end_us, Due::End)) }
    }
}
