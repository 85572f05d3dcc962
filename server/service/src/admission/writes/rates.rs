//! Enforces the write rates that root has set for users, and the rates at which the history of a
//! prefix with a quota may grow.
//!
//! A write passes the accounts of its bill in turn. Each is charged the size of the request, which
//! is corrected when the outcome is known. A higher estimate from the state is never charged.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tenure_store::Cost;
use tokio::time::Instant;

use super::SMALL_BYTES;
use super::WriteId;
use super::account::{Account, Amount, MAX_BACKLOG};
use super::bill::{AccountId, Bill, RateTable};
use crate::admission::client_id::ClientId;
use crate::admission::scheduler::Ticket;

/// The accounts that have a debt, or writes that wait or are in flight.
#[derive(Default)]
pub(super) struct Rates {
    table: Arc<RateTable>,
    /// Each account with its entry in `deadlines`.
    accounts: BTreeMap<AccountId, (Account, Option<Instant>)>,
    deadlines: BTreeSet<(Instant, AccountId)>,
}

/// A bill, and what has been paid to its first accounts.
pub(super) struct Payment {
    bill: Bill,
    estimate: Cost,
    charges: Vec<Charge>,
}

#[derive(Clone, Copy)]
struct Charge {
    paid: Amount,
    uncertain_bytes: u64,
    /// Whether the allowance for releases has covered `paid`, which is then never refunded.
    is_free: bool,
}

/// The place of a write in the queue of an account.
pub(super) struct Wait {
    pub(super) ticket: Ticket,
    /// The time at which the write is refused, if it is in excess.
    pub(super) expires: Option<Instant>,
}

impl Payment {
    /// Returns `None` for a ping or a small administrative call. These are free, so that sessions
    /// do not expire, and root can always change a rate.
    pub(super) fn new(bill: Bill, estimate: Cost) -> Option<Payment> {
        let is_free = bill.writes == 0 && estimate.bytes() <= SMALL_BYTES;
        (!is_free).then(|| Payment { bill, estimate, charges: Vec::new() })
    }

    /// The cost that follows from the request alone.
    pub(super) fn request(&self) -> Cost {
        self.bill.request
    }

    fn next_account(&self) -> Option<&AccountId> {
        self.bill.accounts.get(self.charges.len())
    }

    fn amount(&self, account: &AccountId, cost: &Cost) -> Amount {
        match account {
            AccountId::User { .. } => Amount { writes: self.bill.writes, bytes: cost.bytes() },
            AccountId::Prefix(_) => Amount { writes: 0, bytes: cost.added_bytes() },
        }
    }
}

impl Rates {
    pub(super) fn table(&self) -> &Arc<RateTable> {
        &self.table
    }

    /// Adopts other rates. A user whose rate has changed starts afresh.
    pub(super) fn set_table(&mut self, now: Instant, table: RateTable) {
        self.table = Arc::new(table);
        for id in self.accounts.keys().cloned().collect::<Vec<_>>() {
            let limits = self.table.limits_of(&id);
            let keeps_debt = matches!(id, AccountId::Prefix(_));
            self.update(now, &id, |account| account.set_limits(now, limits, keeps_debt));
        }
    }

    /// Charges a write to its remaining accounts, or queues it at the first that it cannot pass.
    /// `has_turn` says that [`Self::pop`] has just returned it.
    pub(super) fn pay(
        &mut self,
        now: Instant,
        id: WriteId,
        client: ClientId,
        payment: &mut Payment,
        mut has_turn: bool,
    ) -> Result<(), Wait> {
        // Other users wait for this user's unlocks.
        let is_release = !payment.bill.needs_space && payment.estimate.bytes() <= SMALL_BYTES;
        while let Some(owner) = payment.next_account() {
            let paid = payment.amount(owner, &payment.bill.request);
            let estimated = payment.amount(owner, &payment.estimate);
            let uncertain_bytes = estimated.bytes.saturating_sub(paid.bytes);
            let charge = self.update(now, owner, |account| {
                if has_turn || !account.has_waiters() && account.is_solvent(now) {
                    account.settle(now, Amount::default(), paid);
                    account.uncertain_bytes += uncertain_bytes;
                    return Ok(Charge { paid, uncertain_bytes, is_free: false });
                }
                if is_release && account.try_release(now) {
                    return Ok(Charge { paid, uncertain_bytes: 0, is_free: true });
                }
                let expires = payment.bill.may_refuse && account.is_in_excess(now);
                let ticket = account.push(id, client, paid, expires);
                Err(Wait { ticket, expires: expires.then(|| now + MAX_BACKLOG) })
            })?;
            payment.charges.push(charge);
            has_turn = false;
        }
        Ok(())
    }

    /// Returns a write whose turn has come, which must then [pay](Self::pay).
    pub(super) fn pop(&mut self, now: Instant) -> Option<WriteId> {
        while let Some((_, owner)) = self.deadlines.first().filter(|(at, _)| *at <= now) {
            if let Some(id) = self.update(now, &owner.clone(), |account| account.pop(now)) {
                return Some(id);
            }
        }
        None
    }

    /// Removes a write from the queue of the account that it waits for.
    pub(super) fn withdraw(&mut self, now: Instant, payment: &Payment, ticket: Ticket) {
        let owner = payment.next_account().expect("the write waits for an account");
        self.update(now, owner, |account| account.remove(ticket));
    }

    /// Corrects the charges of a write to its final `cost`, or refunds them if it has none.
    pub(super) fn settle(&mut self, now: Instant, payment: &Payment, cost: Option<&Cost>) {
        for (owner, charge) in payment.bill.accounts.iter().zip(&payment.charges) {
            let mut due = cost.map(|cost| payment.amount(owner, cost)).unwrap_or_default();
            if charge.is_free {
                due = Amount { bytes: due.bytes.max(charge.paid.bytes), ..charge.paid };
            }
            self.update(now, owner, |account| {
                account.uncertain_bytes -= charge.uncertain_bytes;
                account.settle(now, charge.paid, due);
            });
        }
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        self.deadlines.first().map(|&(at, _)| at)
    }

    /// Changes an account, and then sets its deadline, or forgets it if it is like a new one.
    fn update<T>(
        &mut self,
        now: Instant,
        owner: &AccountId,
        change: impl FnOnce(&mut Account) -> T,
    ) -> T {
        let new = || (Account::new(now, self.table.limits_of(owner)), None);
        let (account, deadline) = self.accounts.entry(owner.clone()).or_insert_with(new);
        let result = change(account);
        if let Some(at) = std::mem::replace(deadline, account.next_deadline(now)) {
            self.deadlines.remove(&(at, owner.clone()));
        }
        match *deadline {
            Some(at) if at <= now && !account.has_waiters() => drop(self.accounts.remove(owner)),
            Some(at) => drop(self.deadlines.insert((at, owner.clone()))),
            None => {}
        }
        result
    }
}
