//! Enforces the write rates that root has set for users, and the rates at which the history of a
//! prefix with a quota may grow.
//!
//! Each write takes a share of a second, as in the generic cell rate algorithm. The share follows
//! from the write's estimated [`Cost`], and is corrected when its work has been counted. Writes
//! above the rate wait in a fair queue, which slows a client down without an error. A write is
//! rejected only if so many are waiting that the delay would be long.

mod account;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::ops::Bound::{Included, Unbounded};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use tenure_store::znodes::{TreeCommand, Write};
use tenure_store::{Command, Cost, QuotaLimits, Quotas};
use tokio::sync::Notify;

use self::account::{Account, Amount};
use crate::error::{Error, Limit};

/// The largest charge of a delete or an administrative call that counts as small, in bytes.
const SMALL_BYTES: u64 = 4 << 10;
/// Number of users' accounts from which the idle ones are dropped.
const FEW_ACCOUNTS: usize = 1024;

/// The client whose rate a write uses.
#[derive(Clone, Copy)]
pub struct Payer<'a> {
    /// The name under which root has set the rate.
    pub name: &'a str,
    /// A hash of the client's secret if any client can claim `name`, and otherwise 0. Clients with
    /// different secrets do not share a rate, so an impostor cannot use up the real user's.
    pub secret: u64,
}

/// The write rates of all users and prefixes at this member.
#[derive(Default)]
pub(crate) struct WriteRates {
    /// Whether there are any rates or quotas. Otherwise no write takes the lock.
    is_used: AtomicBool,
    table: Mutex<Table>,
    /// The signal that the rates or quotas have changed.
    pub(crate) changed: Notify,
    refusals: AtomicU64,
}

#[derive(Default)]
struct Table {
    users: BTreeMap<String, User>,
    /// The accounts for the history of the prefixes that have a quota.
    prefixes: BTreeMap<Bytes, Arc<Account>>,
}

struct User {
    limits: QuotaLimits,
    /// The user's accounts, by [`Payer::secret`].
    accounts: BTreeMap<u64, Arc<Account>>,
    max_accounts: usize,
}

impl User {
    fn account(&mut self, secret: u64) -> Arc<Account> {
        if self.accounts.len() > self.max_accounts {
            self.accounts.retain(|_, it| Arc::strong_count(it) > 1 || it.has_debt());
            self.max_accounts = FEW_ACCOUNTS.max(2 * self.accounts.len());
        }
        self.accounts.entry(secret).or_insert_with(|| Account::new(self.limits)).clone()
    }
}

impl WriteRates {
    fn lock(&self) -> MutexGuard<'_, Table> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adopts the rates and prefixes of `quotas`. A user whose rate has changed starts afresh.
    pub(crate) fn set(&self, quotas: &Quotas) {
        let mut table = self.lock();
        let mut old = std::mem::take(&mut *table);
        for (name, &limits) in quotas.rates() {
            let new = || User { limits, accounts: BTreeMap::new(), max_accounts: FEW_ACCOUNTS };
            let mut user = old.users.remove(name).unwrap_or_else(new);
            if std::mem::replace(&mut user.limits, limits) != limits {
                user.accounts.values().for_each(|account| account.restart(limits));
            }
            table.users.insert(name.clone(), user);
        }
        for (prefix, _) in quotas.prefixes() {
            let kept = old.prefixes.remove(prefix);
            let account = kept.unwrap_or_else(|| Account::new(QuotaLimits::default()));
            table.prefixes.insert(prefix.clone(), account);
        }
        // Release the writes that wait for a rate that no longer exists.
        let of_users = old.users.values().flat_map(|user| user.accounts.values());
        of_users.chain(old.prefixes.values()).for_each(|it| it.restart(QuotaLimits::default()));
        self.is_used.store(!table.users.is_empty() || !table.prefixes.is_empty(), Relaxed);
        self.changed.notify_one();
    }

    /// Whether any prefix has a quota.
    pub(crate) fn has_prefixes(&self) -> bool {
        !self.lock().prefixes.is_empty()
    }

    /// Sets the bytes per second by which each prefix with a quota may grow the state; `None` means
    /// no limit.
    pub(crate) fn set_growth_rates(&self, rate_of: impl Fn(&Bytes) -> Option<u64>) {
        for (prefix, account) in &self.lock().prefixes {
            account.set_byte_rate(rate_of(prefix));
        }
    }

    /// Returns the first of `names` that has a rate, and that rate.
    pub(crate) fn find<'a>(
        &self,
        mut names: impl Iterator<Item = &'a str>,
    ) -> Option<(&'a str, QuotaLimits)> {
        let table = self.is_used.load(Relaxed).then(|| self.lock())?;
        names.find_map(|name| Some((name, table.users.get(name)?.limits)))
    }

    /// Opens the bill for a command; `None` if no rate applies to it.
    pub(crate) fn bill(&self, payer: Option<Payer<'_>>, command: &Command) -> Option<Box<Bill>> {
        let mut table = self.is_used.load(Relaxed).then(|| self.lock())?;
        let user = payer.and_then(|it| Some(table.users.get_mut(it.name)?.account(it.secret)));
        let mut prefixes = BTreeMap::new();
        command.for_each_put(&mut |put| {
            let up_to_key = (Unbounded, Included(&put.key[..]));
            let last = table.prefixes.range::<[u8], _>(up_to_key).next_back();
            prefixes.extend(last.filter(|(prefix, _)| put.key.starts_with(prefix)));
        });
        let prefixes: Vec<_> = prefixes.into_values().cloned().map(Item::new).collect();
        (user.is_some() || !prefixes.is_empty()).then(|| {
            Box::new(Bill {
                user: user.map(Item::new),
                prefixes,
                writes: count_writes(command),
                needs_space: command.needs_space(),
                // A ZooKeeper connection has one batch at a time, and could only retry it out of
                // turn. Refusing a delete would leave a lock held, and block other users.
                may_refuse: command.needs_space() && !matches!(command, Command::Znodes(_)),
                first: None,
                is_proposed: false,
            })
        })
    }

    /// Waits until the rates allow a write with this estimate, and charges what the write has not
    /// paid yet. A write that is cancelled or rejected while it waits is charged no further.
    pub(crate) async fn pay(&self, bill: &mut Bill, cost: Cost) -> Result<(), Error> {
        let paid = bill.pay(cost).await;
        self.refusals.fetch_add(paid.is_err().into(), Relaxed);
        paid
    }

    pub(crate) fn refusals(&self) -> (Limit, u64) {
        (Limit::WriteRate, self.refusals.load(Relaxed))
    }
}

/// The accounts that one write is charged to, and what it has paid to each.
///
/// If the write is never proposed, dropping the bill refunds all but its first estimate. Estimates
/// from the state assume the worst, and would otherwise leave a debt of minutes.
pub(crate) struct Bill {
    user: Option<Item>,
    prefixes: Vec<Item>,
    writes: u64,
    needs_space: bool,
    may_refuse: bool,
    /// The first estimate that was paid in full.
    first: Option<Cost>,
    pub(crate) is_proposed: bool,
}

/// One write's charge to one account.
struct Item {
    account: Arc<Account>,
    paid: Amount,
    /// The bytes of `paid` that were free, and so are never refunded.
    free_bytes: u64,
}

impl Item {
    fn new(account: Arc<Account>) -> Item {
        Item { account, paid: Amount::default(), free_bytes: 0 }
    }

    async fn pay(&mut self, due: Amount, may_refuse: bool) -> Result<(), Error> {
        self.account.pay(self.paid, due, may_refuse).await?;
        self.paid = due;
        Ok(())
    }

    fn settle(&mut self, due: Amount) {
        let due = Amount { bytes: due.bytes.max(self.free_bytes), ..due };
        if due != self.paid {
            self.account.settle(std::mem::replace(&mut self.paid, due), due);
        }
    }
}

impl Bill {
    /// Whether the write's user has a rate.
    pub(crate) fn has_user(&self) -> bool {
        self.user.is_some()
    }

    async fn pay(&mut self, cost: Cost) -> Result<(), Error> {
        let is_small = cost.bytes() <= SMALL_BYTES;
        // Pings and administration are free unless they are large, so root can always change a
        // rate, and sessions do not expire.
        if self.writes == 0 && is_small {
            return Ok(());
        }
        if let Some(item) = &mut self.user {
            let due = Amount { writes: self.writes, bytes: cost.bytes() };
            // Other users wait for this user's unlocks.
            if is_small && !self.needs_space && item.account.try_release(item.paid, due) {
                item.paid = due;
                item.free_bytes = due.bytes;
            } else {
                item.pay(due, self.may_refuse).await?;
            }
        }
        for item in &mut self.prefixes {
            item.pay(Amount { writes: 0, bytes: cost.added_bytes() }, self.may_refuse).await?;
        }
        self.first.get_or_insert(cost);
        Ok(())
    }

    /// Corrects the charges to the counted `cost`. An estimate that was too low becomes a debt,
    /// which delays later writes.
    pub(crate) fn settle(&mut self, cost: Cost) {
        if self.first.is_none() {
            return;
        }
        if let Some(item) = &mut self.user {
            item.settle(Amount { writes: self.writes, bytes: cost.bytes() });
        }
        for item in &mut self.prefixes {
            item.settle(Amount { writes: 0, bytes: cost.added_bytes() });
        }
    }
}

impl Drop for Bill {
    fn drop(&mut self) {
        if let Some(first) = self.first.filter(|_| !self.is_proposed) {
            self.settle(first);
        }
    }
}

/// Returns the number of requests in a command that count towards a rate of writes.
fn count_writes(command: &Command) -> u64 {
    match command {
        Command::Keys(_) | Command::Leases(_) | Command::Sessions(_) | Command::Keyed(_) => 1,
        Command::Znodes(TreeCommand::Batch(batch)) => {
            let counts = |write: &&Write| !matches!(write, Write::Barrier | Write::Close);
            batch.writes.iter().filter(counts).count() as u64
        }
        Command::AsUser(wrapped) => count_writes(&wrapped.command),
        Command::Cluster(_) | Command::Users(_) | Command::Quotas(_) | Command::Znodes(_) => 0,
    }
}
