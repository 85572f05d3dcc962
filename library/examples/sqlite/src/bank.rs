//! The application: accounts, transfers, and holds that expire.

use serde::{Deserialize, Serialize};
use tenure_runtime::{ClusterTime, Context};
use tenure_sqlite::rusqlite::{self, Connection};
use tenure_sqlite::{Application, DataError, Deadline, Error};

/// The maximum length of an account's name, in bytes.
pub const MAX_NAME_BYTES: usize = 100;

/// A change to the database. The client chooses all ids.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the fields are the columns of the schema")]
pub enum Command {
    /// Opens an account, and returns its balance.
    Open { id: i64, name: String, balance: i64 },
    /// Adds an amount to an account, and returns the new balance. A negative amount is withdrawn.
    Deposit { account: i64, amount: i64 },
    /// Moves an amount between two accounts, and returns the payer's new balance.
    Transfer { id: i64, payer: i64, payee: i64, amount: i64 },
    /// Takes an amount from an account for some seconds, and returns the new balance. Since feature
    /// level 2.
    Hold { id: i64, account: i64, amount: i64, seconds: u32 },
    /// Returns the amount of a hold that has expired. The leader proposes this command.
    Release { hold: i64 },
}

/// The reason why a command has changed nothing.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum Rejection {
    #[error("a name must have 1 to {MAX_NAME_BYTES} bytes, and no control characters")]
    InvalidName,
    #[error("the id or the name is taken")]
    Duplicate,
    #[error("there is no such account")]
    NoAccount,
    #[error(
        "a balance cannot be negative, an amount must be above 0, and the accounts must differ"
    )]
    Constraint,
    #[error("the balance or the id is too large")]
    Overflow,
}

impl From<DataError> for Rejection {
    fn from(error: DataError) -> Rejection {
        match error {
            DataError::Duplicate => Rejection::Duplicate,
            DataError::ForeignKey | DataError::NotFound => Rejection::NoAccount,
            DataError::OutOfRange => Rejection::Overflow,
            _ => Rejection::Constraint,
        }
    }
}

/// The balance of an account: a row of a query, and the event of each change.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
pub struct Balance {
    /// The id of the account.
    pub account: i64,
    /// The amount that is available, without holds.
    pub balance: i64,
}

/// The application. Its state is in the database.
pub struct Bank;

impl Application for Bank {
    type Command = Command;
    type Output = i64;
    type Rejection = Rejection;
    type Event = Balance;
    const FEATURE_LEVEL: u8 = 2;
    const SCHEMA: &str = include_str!("../schema.sql");

    fn apply(
        db: &Connection,
        context: &mut Context<Balance>,
        command: &Command,
    ) -> Result<i64, Error<Rejection>> {
        match *command {
            Command::Open { id, ref name, balance } => {
                if !(1..=MAX_NAME_BYTES).contains(&name.len()) || name.contains(char::is_control) {
                    return Err(Error::Rejected(Rejection::InvalidName));
                }
                db.prepare_cached("INSERT INTO account VALUES (?, ?, 0)")?.execute((id, name))?;
                deposit(db, context, id, balance)
            }
            Command::Deposit { account, amount } => deposit(db, context, account, amount),
            Command::Transfer { id, payer, payee, amount } => {
                let mut insert = db.prepare_cached("INSERT INTO transfer VALUES (?, ?, ?, ?)")?;
                insert.execute([id, payer, payee, amount])?;
                deposit(db, context, payee, amount)?;
                deposit(db, context, payer, -amount)
            }
            Command::Hold { id, account, amount, seconds } => {
                let deadline_us = context.time.0.cast_signed() + i64::from(seconds) * 1_000_000;
                let balance = deposit(db, context, account, amount.saturating_neg())?;
                let mut insert = db.prepare_cached("INSERT INTO hold VALUES (?, ?, ?, ?)")?;
                insert.execute([id, account, amount, deadline_us])?;
                Ok(balance)
            }
            Command::Release { hold } => {
                let delete =
                    "DELETE FROM hold WHERE id = ? AND deadline_us <= ? RETURNING account, amount";
                let due = [hold, context.time.0.cast_signed()];
                let (account, amount) =
                    db.prepare_cached(delete)?.query_row(due, |row| row.try_into())?;
                deposit(db, context, account, amount)
            }
        }
    }

    fn on_upgrade(db: &Connection, _: &mut Context<Balance>) -> rusqlite::Result<()> {
        db.execute_batch(
            "CREATE TABLE hold (
                 id INTEGER PRIMARY KEY,
                 account INTEGER NOT NULL REFERENCES account,
                 amount INTEGER NOT NULL CHECK (amount > 0),
                 deadline_us INTEGER NOT NULL
             ) STRICT;
             CREATE INDEX hold_by_deadline ON hold (deadline_us);
             CREATE INDEX hold_by_account ON hold (account)",
        )
    }

    fn timers(db: &Connection, limit: usize) -> rusqlite::Result<Vec<(Deadline, Command)>> {
        if !db.table_exists(None, "hold")? {
            return Ok(Vec::new());
        }
        let mut select = db.prepare_cached("SELECT deadline_us, id FROM hold ORDER BY 1, 2")?;
        let timers = select.query_map([], |row| {
            let deadline = ClusterTime(row.get::<_, i64>(0)?.cast_unsigned());
            Ok((deadline.into(), Command::Release { hold: row.get(1)? }))
        })?;
        timers.take(limit).collect()
    }
}

/// Changes the balance of an account, and returns the new balance.
fn deposit(
    db: &Connection,
    context: &mut Context<Balance>,
    account: i64,
    amount: i64,
) -> Result<i64, Error<Rejection>> {
    let mut select = db.prepare_cached("SELECT balance FROM account WHERE id = ?")?;
    let old: i64 = select.query_row([account], |row| row.get(0))?;
    // The holds must still fit when they expire.
    let mut held = 0;
    if context.feature_level >= 2 {
        let sum = "SELECT coalesce(sum(amount), 0) FROM hold WHERE account = ?";
        held = db.prepare_cached(sum)?.query_row([account], |row| row.get(0))?;
    }
    let new = old.checked_add(amount).filter(|new| new.checked_add(held).is_some());
    let balance = new.ok_or(Error::Rejected(Rejection::Overflow))?;
    db.prepare_cached("UPDATE account SET balance = ? WHERE id = ?")?
        .execute([balance, account])?;
    context.notify(Balance { account, balance });
    Ok(balance)
}

/// Returns the balances of all accounts.
pub fn balances(db: &Connection) -> rusqlite::Result<Vec<Balance>> {
    let mut select = db.prepare_cached("SELECT id, balance FROM account ORDER BY id")?;
    select
        .query_map([], |row| Ok(Balance { account: row.get(0)?, balance: row.get(1)? }))?
        .collect()
}
