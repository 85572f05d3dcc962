//! The application: accounts, and transfers between them.

use std::io;
use std::num::Wrapping;
use std::path::Path;

use rusqlite::{Connection, OptionalExtension, Params, Row, ffi};
use serde::{Deserialize, Serialize};
use tenure_runtime::{
    Context, Receipt, Sessions, SnapshotReader, SnapshotWriter, StateMachine, View,
};
use xxhash_rust::xxh3::xxh3_64;

use crate::database::Database;

/// The statements that create the application's tables.
pub const SCHEMA: &str = include_str!("../schema.sql");
/// The maximum length of an account's name, in bytes.
pub const MAX_NAME_BYTES: usize = 100;

/// A change to the database. The client chooses all ids: once a table has the largest rowid, SQLite
/// would choose them at random.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the fields are the columns of the schema")]
pub enum Command {
    /// Opens an account, and returns its balance.
    Open { id: i64, name: String, balance: i64 },
    /// Adds an amount to an account, and returns the new balance. A negative amount is withdrawn.
    Deposit { account: i64, amount: i64 },
    /// Moves an amount between two accounts, and returns the payer's new balance.
    Transfer { id: i64, payer: i64, payee: i64, amount: i64 },
}

/// The reason why a command has changed nothing. Sessions replicate it, so it contains none of
/// SQLite's messages, which vary with the version.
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
        "a balance cannot be negative, and a transfer needs two accounts and an amount above 0"
    )]
    Constraint,
    #[error("the balance would overflow")]
    Overflow,
}

#[derive(Debug, thiserror::Error)]
enum CommandError {
    /// An error that follows from the command and the data, and so occurs on every member.
    #[error(transparent)]
    Rejected(#[from] Rejection),
    /// A failure of this member, such as a full disk. The others apply the command, so this member
    /// must stop rather than skip it.
    #[error(transparent)]
    Local(rusqlite::Error),
}

impl From<rusqlite::Error> for CommandError {
    fn from(error: rusqlite::Error) -> CommandError {
        let Some(code) = error.sqlite_error() else { return CommandError::Local(error) };
        CommandError::Rejected(match code.extended_code {
            ffi::SQLITE_CONSTRAINT_PRIMARYKEY | ffi::SQLITE_CONSTRAINT_UNIQUE => {
                Rejection::Duplicate
            }
            ffi::SQLITE_CONSTRAINT_FOREIGNKEY => Rejection::NoAccount,
            _ if code.code == ffi::ErrorCode::ConstraintViolation => Rejection::Constraint,
            _ => return CommandError::Local(error),
        })
    }
}

/// The state machine.
pub struct Bank {
    database: Database,
    /// The sum of the hashes of all rows, which a command can update without reading the other
    /// rows. Each batch stores it, so that a restart does not read them either.
    hash: Wrapping<u64>,
}

impl Bank {
    /// Opens the database at `path`, or creates it.
    pub fn open(path: &Path) -> io::Result<Bank> {
        let database = Database::open(path, SCHEMA)?;
        // With an unknown trigger or column type, a command could fail on all members.
        if !database.has_expected_schema()? {
            return Err(io::Error::other("the database was not created with schema.sql"));
        }
        Ok(Bank { hash: read_hash(&database)?, database })
    }

    /// The underlying database.
    pub fn database(&self) -> &Database {
        &self.database
    }

    fn store_hash(&self) -> rusqlite::Result<()> {
        let connection = self.database.connection();
        connection.prepare_cached("CREATE TABLE IF NOT EXISTS tenure_hash (hash)")?.execute([])?;
        let replace = "REPLACE INTO tenure_hash (rowid, hash) VALUES (1, ?)";
        connection.prepare_cached(replace)?.execute([self.hash.0.to_le_bytes()]).map(drop)
    }
}

impl StateMachine for Bank {
    type Command = Command;
    type Output = Result<i64, Rejection>;
    const SESSIONS: Sessions<Self::Output> = Sessions::ENABLED;
    const HAS_DATABASE: bool = true;

    fn try_apply(&mut self, _: &mut Context, command: &Command) -> io::Result<Self::Output> {
        let result = self.database.savepoint(|connection| {
            let mut tables = Tables { connection, hash: self.hash };
            let balance = tables.apply(command)?;
            self.hash = tables.hash;
            Ok(balance)
        })?;
        match result {
            Ok(balance) => Ok(Ok(balance)),
            Err(CommandError::Rejected(rejection)) => Ok(Err(rejection)),
            Err(CommandError::Local(error)) => Err(io::Error::other(error)),
        }
    }

    fn apply(&mut self, context: &mut Context, command: &Command) -> Self::Output {
        self.try_apply(context, command).expect("the database can be written")
    }

    fn state_hash(&self) -> Option<u64> {
        Some(self.hash.0)
    }

    fn begin(&mut self) -> io::Result<()> {
        self.database.begin()
    }

    fn commit(&mut self, receipt: &Receipt) -> io::Result<()> {
        self.store_hash().map_err(io::Error::other)?;
        self.database.commit(receipt)
    }

    fn receipts(&self) -> io::Result<Vec<Vec<u8>>> {
        self.database.receipts()
    }

    fn is_empty(&self) -> io::Result<bool> {
        self.database.is_empty()
    }

    fn sync(&mut self) -> io::Result<()> {
        self.database.sync()
    }

    fn view(&self) -> io::Result<View> {
        self.database.view()
    }

    fn save(&self, out: &mut SnapshotWriter<'_>) -> io::Result<()> {
        self.view()?(out)
    }

    fn load(&mut self, input: &mut SnapshotReader<'_>) -> io::Result<()> {
        self.database.load(input)?;
        // Unlike the sender's stored hash, a computed one reveals rows that were changed behind the
        // sender's back.
        self.hash = Wrapping(compute_hash(self.database.connection()).map_err(io::Error::other)?);
        Ok(())
    }
}

/// The tables and their hash, during one command.
struct Tables<'a> {
    connection: &'a Connection,
    hash: Wrapping<u64>,
}

impl Tables<'_> {
    fn apply(&mut self, command: &Command) -> Result<i64, CommandError> {
        match *command {
            Command::Open { id, ref name, balance } => {
                if !(1..=MAX_NAME_BYTES).contains(&name.len()) || name.contains(char::is_control) {
                    return Err(Rejection::InvalidName.into());
                }
                let insert = "INSERT INTO account VALUES (?, ?, ?) RETURNING *";
                self.write(insert, (id, name, balance), hash_account)?;
                Ok(balance)
            }
            Command::Deposit { account, amount } => self.deposit(account, amount),
            Command::Transfer { id, payer, payee, amount } => {
                let insert = "INSERT INTO transfer VALUES (?, ?, ?, ?) RETURNING *";
                self.write(insert, [id, payer, payee, amount], hash_transfer)?;
                self.deposit(payee, amount)?;
                self.deposit(payer, amount.checked_neg().ok_or(Rejection::Overflow)?)
            }
        }
    }

    fn deposit(&mut self, account: i64, amount: i64) -> Result<i64, CommandError> {
        let mut select = self.connection.prepare_cached("SELECT * FROM account WHERE id = ?")?;
        let found = select.query_row([account], |row| Ok((row.get(2)?, hash_account(row)?)));
        let (old_balance, old_hash) = found.optional()?.ok_or(Rejection::NoAccount)?;
        // In SQL, a sum that overflows becomes a floating-point number.
        let balance = amount.checked_add(old_balance).ok_or(Rejection::Overflow)?;
        self.hash -= old_hash;
        let update = "UPDATE account SET balance = ? WHERE id = ? RETURNING *";
        self.write(update, [balance, account], hash_account)?;
        Ok(balance)
    }

    /// Runs a statement that returns the rows that it writes, and adds them to the hash.
    fn write(&mut self, sql: &str, parameters: impl Params, hash: HashRow) -> rusqlite::Result<()> {
        self.hash += sum_hashes(self.connection, sql, parameters, hash)?;
        Ok(())
    }
}

// ---- The state hash -----------------------------------------------------------------------------

type HashRow = fn(&Row) -> rusqlite::Result<u64>;

/// Computes the state hash from all rows.
pub fn compute_hash(connection: &Connection) -> rusqlite::Result<u64> {
    let accounts = sum_hashes(connection, "SELECT * FROM account", [], hash_account)?;
    let transfers = sum_hashes(connection, "SELECT * FROM transfer", [], hash_transfer)?;
    Ok((accounts + transfers).0)
}

/// Returns the stored hash, or computes it for a database that is new or about to be imported. This
/// also refuses the import of a row that a command could not read.
fn read_hash(database: &Database) -> io::Result<Wrapping<u64>> {
    let connection = database.connection();
    let hash = if database.receipts()?.is_empty() {
        compute_hash(connection)
    } else {
        let select = "SELECT hash FROM tenure_hash";
        connection.query_row(select, [], |row| row.get(0).map(u64::from_le_bytes))
    };
    hash.map(Wrapping).map_err(io::Error::other)
}

fn sum_hashes(
    connection: &Connection,
    sql: &str,
    parameters: impl Params,
    hash: HashRow,
) -> rusqlite::Result<Wrapping<u64>> {
    connection.prepare_cached(sql)?.query_map(parameters, |row| hash(row).map(Wrapping))?.sum()
}

fn hash_account(row: &Row) -> rusqlite::Result<u64> {
    let (id, name, balance): (i64, String, i64) = row.try_into()?;
    Ok(xxh3_64(format!("account {id} {balance} {name}").as_bytes()))
}

fn hash_transfer(row: &Row) -> rusqlite::Result<u64> {
    let (id, payer, payee, amount): (i64, i64, i64, i64) = row.try_into()?;
    Ok(xxh3_64(format!("transfer {id} {payer} {payee} {amount}").as_bytes()))
}
