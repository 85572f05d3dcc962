//! The ledger on redb.

use std::path::Path;

use tenure_redb::redb::{ReadableTable, TableDefinition};
use tenure_redb::{AnyTable, Application, Error, Redb, Tables};
use tenure_runtime::{Context, Sessions};

use super::{Deposit, FEATURE_LEVEL, Machine, Output, Rejection, SESSIONS};
use crate::Fallible;

const BALANCES: TableDefinition<&str, i64> = TableDefinition::new("balances");
/// The deposits, by the indexes of their entries.
const JOURNAL: TableDefinition<u64, (&str, i64)> = TableDefinition::new("journal");

pub(crate) type OnRedb = Redb<Ledger>;

pub(crate) struct Ledger;

impl Application for Ledger {
    type Command = Deposit;
    type Output = i64;
    type Rejection = Rejection;
    type Event = ();
    const FEATURE_LEVEL: u8 = FEATURE_LEVEL;
    const SESSIONS: Sessions<Output> = SESSIONS;
    const TABLES: &[&dyn AnyTable] = &[&BALANCES, &JOURNAL];

    fn apply(
        tables: &Tables,
        context: &mut Context,
        deposit: &Deposit,
    ) -> Result<i64, Error<Rejection>> {
        let account = deposit.account.as_str();
        let mut balances = tables.open(BALANCES)?;
        let old = balances.get(account)?.map_or(0, |it| it.value());
        let balance = deposit.added_to(old).map_err(Error::Rejected)?;
        balances.insert(account, balance)?;
        tables.open(JOURNAL)?.insert(context.index.0, (account, deposit.amount))?;
        Ok(balance)
    }
}

impl Machine for OnRedb {
    const DIRECTORY: &str = "redb";

    fn open_in(directory: &Path) -> Fallible<OnRedb> {
        Ok(Redb::open(directory.join("ledger.redb"))?)
    }

    fn rows(&self) -> Fallible<Vec<String>> {
        let db = self.snapshot()?;
        let mut lines = Vec::new();
        for row in db.open_table(BALANCES)?.iter()? {
            let (account, balance) = row?;
            lines.push(format!("balance {:?}", (account.value(), balance.value())));
        }
        for row in db.open_table(JOURNAL)?.iter()? {
            let (index, deposit) = row?;
            lines.push(format!("journal {:?}", (index.value(), deposit.value())));
        }
        Ok(lines)
    }
}
