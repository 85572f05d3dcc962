//! The rates that are in force, and the bill that says which of them a write is charged to.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Included, Unbounded};
use std::sync::Arc;

use bytes::Bytes;
use tenure_store::znodes::{TreeCommand, Write};
use tenure_store::{Command, Cost, QuotaLimits, Quotas};

/// The client whose rate a write uses.
#[derive(Clone, Copy)]
pub struct Payer<'a> {
    /// The name under which root has set the rate.
    pub name: &'a str,
    /// A hash of the client's secret if any client can claim `name`, and otherwise 0. Clients with
    /// different secrets do not share a rate, so an impostor cannot use up the real user's.
    pub secret: u64,
}

/// The owner of a rate.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum AccountId {
    User { name: Arc<str>, secret: u64 },
    Prefix(Bytes),
}

/// The write rates of the users, and the growth rates of the prefixes that have a quota.
#[derive(Default)]
pub(super) struct RateTable {
    users: BTreeMap<Arc<str>, QuotaLimits>,
    /// The bytes per second by which each prefix may grow the state; `None` means no limit.
    prefixes: BTreeMap<Bytes, Option<u64>>,
}

/// The accounts that one write is charged to.
#[derive(Clone)]
pub(crate) struct Bill {
    pub(super) accounts: Vec<AccountId>,
    /// The number of requests that count towards a rate of writes.
    pub(super) writes: u64,
    /// The cost that follows from the request alone.
    pub(super) request: Cost,
    pub(super) needs_space: bool,
    pub(super) may_refuse: bool,
}

impl RateTable {
    /// Returns a table with the rates and prefixes of `quotas`, and the growth rates of this one.
    pub(super) fn with_quotas(&self, quotas: &Quotas) -> RateTable {
        let growth_of = |prefix| self.prefixes.get(prefix).copied().flatten();
        RateTable {
            users: quotas.rates().map(|(name, &limits)| (name.as_str().into(), limits)).collect(),
            prefixes: quotas.prefixes().map(|(key, _)| (key.clone(), growth_of(key))).collect(),
        }
    }

    /// Returns the same table with other growth rates.
    pub(super) fn with_growth(&self, rate_of: impl Fn(&Bytes) -> Option<u64>) -> RateTable {
        let prefixes = self.prefixes.keys().map(|prefix| (prefix.clone(), rate_of(prefix)));
        RateTable { users: self.users.clone(), prefixes: prefixes.collect() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.users.is_empty() && self.prefixes.is_empty()
    }

    pub(super) fn has_prefixes(&self) -> bool {
        !self.prefixes.is_empty()
    }

    pub(super) fn rate_of(&self, user: &str) -> Option<QuotaLimits> {
        self.users.get(user).copied()
    }

    /// Returns the limits of an account. One whose rate has been removed has none.
    pub(super) fn limits_of(&self, account: &AccountId) -> QuotaLimits {
        match account {
            AccountId::User { name, .. } => self.rate_of(name).unwrap_or_default(),
            AccountId::Prefix(prefix) => {
                QuotaLimits { count: None, bytes: self.prefixes.get(prefix).copied().flatten() }
            }
        }
    }

    /// Returns the bill for a command whose `request` has this cost; `None` if no rate applies.
    pub(super) fn bill(
        &self,
        payer: Option<Payer<'_>>,
        command: &Command,
        request: Cost,
    ) -> Option<Bill> {
        let user = payer.and_then(|Payer { name, secret }| {
            let (name, _) = self.users.get_key_value(name)?;
            Some(AccountId::User { name: name.clone(), secret })
        });
        let mut prefixes = BTreeSet::new();
        command.for_each_put(&mut |put| {
            let mut before = self.prefixes.range::<[u8], _>((Unbounded, Included(&put.key[..])));
            let last = before.next_back().map(|(prefix, _)| prefix);
            prefixes.extend(last.filter(|prefix| put.key.starts_with(prefix)));
        });
        let prefixes = prefixes.into_iter().cloned().map(AccountId::Prefix);
        let accounts: Vec<_> = user.into_iter().chain(prefixes).collect();
        (!accounts.is_empty()).then(|| Bill {
            accounts,
            writes: count_writes(command),
            request,
            needs_space: command.needs_space(),
            // A ZooKeeper connection has one batch at a time, and could only retry it out of turn.
            // Refusing a delete would leave a lock held, and block other users.
            may_refuse: command.needs_space() && !matches!(command, Command::Znodes(_)),
        })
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
