//! Clients that hold leases. Each client renews its lease in time, lets it expire, or revokes it.
//! Meanwhile the clients contend for a lock.

use tenure_sim_cluster::{CERTAIN_PPM, Random};
use tenure_store::{Command, LeaseCommand};

use crate::workload::claims::{LockStep, QueuePosition};
use crate::workload::pace::Backoff;

/// The maximum TTL of a lease, in seconds.
const MAX_TTL_S: u64 = 3;
/// The probability that a client stops renewing its lease, at each of its actions.
const FORGETS_PPM: u32 = CERTAIN_PPM / 8;
/// The probability that a client revokes its lease, at each of its actions.
const REVOKES_PPM: u32 = CERTAIN_PPM / 16;
/// The probability that a client takes its next step of acquiring, using or releasing the shared
/// etcd lock, instead of renewing its lease.
const CONTENDS_PPM: u32 = CERTAIN_PPM * 2 / 3;
/// The probability that the holder of the shared etcd lock releases it, instead of writing the key
/// that it protects.
const RELEASES_PPM: u32 = CERTAIN_PPM / 4;
const SECOND_US: u64 = 1_000_000;

/// A client's request about a lease, or about the lock that it acquires with the lease.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LeaseAction {
    /// Grants a lease.
    Grant {
        /// The lease's id.
        id: i64,
        /// The lease's TTL, in seconds.
        ttl_s: i64,
    },
    /// Renews a lease.
    Renew {
        /// The lease's id.
        id: i64,
    },
    /// Revokes a lease.
    Revoke {
        /// The lease's id.
        id: i64,
    },
    /// Takes a step of etcd's lock recipe: queues for the lock, checks whether it is held, writes
    /// under it or releases it.
    Lock {
        /// The id of the client's lease.
        id: i64,
        /// The step to take.
        step: LockStep,
    },
}

impl LeaseAction {
    /// The id of the lease that the request concerns.
    pub fn id(self) -> i64 {
        match self {
            LeaseAction::Grant { id, .. }
            | LeaseAction::Renew { id }
            | LeaseAction::Revoke { id }
            | LeaseAction::Lock { id, .. } => id,
        }
    }

    /// Whether the request grants a lease.
    pub(crate) fn is_grant(self) -> bool {
        matches!(self, LeaseAction::Grant { .. })
    }

    /// Builds the request's store command. Returns `None` for a read, and for a renewal, which
    /// members propose in batches.
    pub(crate) fn to_command(self) -> Option<Command> {
        match self {
            LeaseAction::Grant { id, ttl_s } => {
                Some(Command::Leases(LeaseCommand::Grant { id, ttl_s }))
            }
            LeaseAction::Revoke { id } => Some(Command::Leases(LeaseCommand::Revoke { id })),
            LeaseAction::Renew { .. } => None,
            LeaseAction::Lock { id, step } => step.to_command(id),
        }
    }
}

/// A lease that a client has requested.
#[derive(Clone, Copy, Debug)]
struct Held {
    id: i64,
    /// The client's next step in acquiring, using or releasing the shared etcd lock.
    next: LockStep,
}

/// All clients with leases.
#[derive(Clone, Debug)]
pub(crate) struct LeaseClients {
    /// The lease of each client, if it has one.
    each: Vec<Option<Held>>,
    paces: Vec<Backoff>,
    random: Random,
    next_id: i64,
    /// Whether the clients have stopped making requests.
    pub(crate) is_over: bool,
}

impl LeaseClients {
    pub(crate) fn new(count: usize, random: Random) -> LeaseClients {
        LeaseClients {
            each: vec![None; count],
            paces: vec![Backoff::default(); count],
            random,
            next_id: 1,
            is_over: false,
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.each.len()
    }

    /// Draws the delay before a client's next action, in microseconds.
    pub(crate) fn next_in_us(&mut self, lease_client: usize) -> u64 {
        self.paces[lease_client].next_in_us(MAX_TTL_S * SECOND_US / 12, &mut self.random)
    }

    /// Resets a client's backoff after a successful request.
    pub(crate) fn on_success(&mut self, lease_client: usize) {
        self.paces[lease_client].on_effect();
    }

    /// Picks the machine to which a client sends its request.
    pub(crate) fn choose(&mut self, machines: &[usize]) -> usize {
        self.random.pick(machines)
    }

    /// Draws the next request of a client; `None` if the clients have stopped making requests.
    pub(crate) fn act(&mut self, lease_client: usize) -> Option<LeaseAction> {
        if self.is_over {
            return None;
        }
        let held = &mut self.each[lease_client];
        if self.random.chance(FORGETS_PPM) {
            *held = None;
        }
        if let Some(Held { id, next }) = held {
            let id = *id;
            if self.random.chance(REVOKES_PPM) {
                *held = None;
                return Some(LeaseAction::Revoke { id });
            }
            if !self.random.chance(CONTENDS_PPM) {
                return Some(LeaseAction::Renew { id });
            }
            let step = match *next {
                LockStep::Write { token } if self.random.chance(RELEASES_PPM) => {
                    LockStep::Release { token }
                }
                step => step,
            };
            // Until a release is acknowledged it may still be in flight, and is retried.
            *next = if step == LockStep::Claim { LockStep::Look } else { step };
            return Some(LeaseAction::Lock { id, step });
        }
        let id = self.next_id;
        let ttl_s = self.random.between(1, MAX_TTL_S) as i64;
        self.next_id += 1;
        *held = Some(Held { id, next: LockStep::Claim });
        Some(LeaseAction::Grant { id, ttl_s })
    }

    /// Makes a client forget the lease `id`, which it has found to be expired.
    pub(crate) fn on_ended(&mut self, lease_client: usize, id: i64) {
        self.each[lease_client].take_if(|held| held.id == id);
    }

    /// Records that a client has released the lock that it held with the lease `id` and the fencing
    /// token `token`. Its next step is to queue for the lock again.
    pub(crate) fn on_released(&mut self, lease_client: usize, id: i64, token: i64) {
        let held = self.each[lease_client].as_mut().filter(|held| held.id == id);
        if let Some(held) = held.filter(|held| held.next == LockStep::Release { token }) {
            held.next = LockStep::Claim;
        }
    }

    /// Chooses a client's next step after it has read the keys of all contenders for the etcd lock.
    /// `own` is the position of the client's own key among them, if that key exists.
    pub(crate) fn on_claims(&mut self, lease_client: usize, id: i64, own: Option<QueuePosition>) {
        let Some(held) = self.each[lease_client].as_mut().filter(|held| held.id == id) else {
            return;
        };
        if held.next == LockStep::Look {
            held.next = match own {
                // The claim was not executed, or is still in flight.
                None => LockStep::Claim,
                Some(QueuePosition { token, is_first: true }) => LockStep::Write { token },
                Some(QueuePosition { is_first: false, .. }) => LockStep::Look,
            };
        }
    }
}
