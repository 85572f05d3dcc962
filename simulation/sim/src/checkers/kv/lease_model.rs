//! A minimal reference model of leases, and of the leased keys with which clients queue for an etcd
//! lock.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use tenure_store::{Caller, Command, LeaseCommand};

use crate::workload::{CLAIMS, LockStep, PROTECTED};

const SECOND_US: u64 = 1_000_000;

/// A lease in the reference model.
#[derive(Clone, Debug)]
struct Lease {
    lasts_us: u64,
    end_us: u64,
    /// The user to whom the lease was granted; `None` if the grant named no user.
    owner: Option<String>,
}

/// The reason why a committed command should never have been in the log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Misplaced {
    /// No simulated client or member sends such a command.
    NobodySent,
    /// A client writes a key that is guarded by the workload's etcd lock, without holding that
    /// lock.
    NotHolder {
        /// The client's fencing token.
        token: i64,
        /// The fencing token of the lock's holder.
        holder: i64,
    },
}

/// A reference model of the leases, and of the etcd lock for which clients contend. Each contender
/// writes a key attached to its lease, and the model keeps that key's create revision.
#[derive(Clone, Default, Debug)]
pub(crate) struct LeaseModel {
    leases: BTreeMap<i64, Lease>,
    claims: BTreeMap<i64, i64>,
    /// The fencing token that is the value of the key that the lock protects.
    protected: Option<i64>,
    /// The ends of the grace periods of all terms since one began without leases.
    grace_ends_us: BTreeSet<u64>,
}

impl LeaseModel {
    /// Begins the grace period of a new leader: 3 s, rounded up to a tenth of a second.
    pub(crate) fn begin_term(&mut self, time_us: u64) {
        self.grace_ends_us.insert((time_us + 3 * SECOND_US).next_multiple_of(SECOND_US / 10));
        self.grace_ends_us.retain(|_| !self.leases.is_empty());
    }

    fn expiry_us(&self, lease: &Lease) -> u64 {
        *self.grace_ends_us.range(lease.end_us..).next().unwrap_or(&lease.end_us)
    }

    /// Executes a lease command or a transaction of etcd's lock recipe, and returns the store's new
    /// revision. `revision` is the revision before the command, and `time_us` is the time that the
    /// leader stamped on its entry.
    pub(crate) fn execute(
        &mut self,
        command: &Command,
        caller: Option<&Caller>,
        time_us: u64,
        revision: i64,
    ) -> Result<i64, Misplaced> {
        if let Command::Leases(command) = command {
            return Ok(revision + self.execute_lease(command, caller, time_us));
        }
        let (lease, step) = LockStep::from_command(command).ok_or(Misplaced::NobodySent)?;
        let claim = self.claims.get(&lease).copied();
        let is_done = match step {
            LockStep::Claim => {
                let is_possible = self.leases.contains_key(&lease);
                if is_possible {
                    self.claims.entry(lease).or_insert(revision + 1);
                }
                is_possible
            }
            LockStep::Write { token } if claim == Some(token) => {
                let holder = self.claims.values().copied().min().unwrap_or(token);
                if holder != token {
                    return Err(Misplaced::NotHolder { token, holder });
                }
                self.protected = Some(token);
                true
            }
            LockStep::Release { token } if claim == Some(token) => {
                self.claims.remove(&lease).is_some()
            }
            LockStep::Look | LockStep::Write { .. } | LockStep::Release { .. } => false,
        };
        Ok(revision + i64::from(is_done))
    }

    /// Executes a lease command, and returns the number of revisions that it creates.
    fn execute_lease(
        &mut self,
        command: &LeaseCommand,
        caller: Option<&Caller>,
        time_us: u64,
    ) -> i64 {
        match command {
            LeaseCommand::Grant { id, ttl_s } => {
                let lasts_us = *ttl_s as u64 * SECOND_US;
                let owner = caller.and_then(name_of).map(str::to_owned);
                self.leases.entry(*id).or_insert(Lease {
                    lasts_us,
                    end_us: time_us + lasts_us,
                    owner,
                });
                0
            }
            LeaseCommand::Renew { ids } => {
                for id in ids {
                    if let Some(lease) = self.leases.get_mut(id) {
                        lease.end_us = time_us + lease.lasts_us;
                    }
                }
                0
            }
            LeaseCommand::Revoke { id } => self.end(*id),
            LeaseCommand::Expire { ids } => {
                let is_over =
                    |id: &&i64| self.leases.get(id).is_some_and(|it| self.expiry_us(it) <= time_us);
                let over: Vec<i64> = ids.iter().filter(is_over).copied().collect();
                over.into_iter().map(|id| self.end(id)).sum()
            }
        }
    }

    /// The current keys of the lock, with the lengths of their values.
    pub(crate) fn pairs(&self) -> impl Iterator<Item = (Bytes, usize)> + Clone {
        let claims = self.claims.keys().map(|lease| (format!("{CLAIMS}{lease:x}").into(), 0));
        claims.chain(self.protected.iter().map(|token| (PROTECTED.into(), token.to_string().len())))
    }

    /// Whether the lease exists, and has an owner other than `caller`.
    pub(crate) fn is_foreign(&self, lease: i64, caller: Option<&Caller>) -> bool {
        self.leases
            .get(&lease)
            .is_some_and(|lease| lease.owner.as_deref() != caller.and_then(name_of))
    }

    /// Removes a lease, and the key with which its client has queued for the etcd lock. Returns the
    /// number of revisions that this creates: 1 if there was such a key, otherwise 0.
    fn end(&mut self, lease: i64) -> i64 {
        self.leases.remove(&lease);
        i64::from(self.claims.remove(&lease).is_some())
    }
}

fn name_of(caller: &Caller) -> Option<&str> {
    match caller {
        Caller::User { name, .. } => Some(name),
        Caller::Member | Caller::Etcd { .. } => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lock_claim_ends_with_its_lease_and_only_the_oldest_claim_may_write() {
        let mut model = LeaseModel::default();
        let grant = |id| Command::Leases(LeaseCommand::Grant { id, ttl_s: 1 });
        let lock = |lease, step: LockStep| step.to_command(lease).expect("it writes");
        let mut run = |command, time_us, revision| model.execute(&command, None, time_us, revision);
        assert_eq!(run(grant(1), 0, 1), Ok(1));
        assert_eq!(run(grant(2), 500_000, 1), Ok(1));
        assert_eq!(run(lock(1, LockStep::Claim), 0, 1), Ok(2));
        assert_eq!(run(lock(2, LockStep::Claim), 0, 2), Ok(3));
        assert_eq!(run(lock(2, LockStep::Claim), 0, 3), Ok(4), "it keeps its token");
        assert_eq!(run(lock(1, LockStep::Write { token: 2 }), 0, 3), Ok(4));
        let too_early = Misplaced::NotHolder { token: 3, holder: 2 };
        assert_eq!(run(lock(2, LockStep::Write { token: 3 }), 0, 4), Err(too_early));
        let expire = || Command::Leases(LeaseCommand::Expire { ids: vec![1, 2] });
        assert_eq!(run(expire(), 999_999, 4), Ok(4));
        assert_eq!(run(expire(), 1_000_000, 4), Ok(5));
        assert_eq!(run(lock(1, LockStep::Write { token: 2 }), 0, 5), Ok(5), "its claim is gone");
        assert_eq!(run(lock(2, LockStep::Write { token: 3 }), 0, 5), Ok(6));
        assert_eq!(run(lock(2, LockStep::Release { token: 3 }), 0, 6), Ok(7));
        assert_eq!(run(Command::compact(3), 0, 7), Err(Misplaced::NobodySent));
    }
}
