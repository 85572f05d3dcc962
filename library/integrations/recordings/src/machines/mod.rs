//! One application, a ledger, on each kind of state machine.
//!
//! The archives hold its names, types and tables, so it may change only as a deployed application
//! may.

mod in_memory;
mod on_redb;
mod on_sqlite;

use std::path::Path;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tenure_runtime::{Sessions, StateMachine};

pub(crate) use self::in_memory::InMemory;
pub(crate) use self::on_redb::OnRedb;
pub(crate) use self::on_sqlite::OnSqlite;
use crate::Fallible;

/// The archive of 0.1.0 has level 1. The limits of sessions and the adapters' hashes need a higher
/// one.
const FEATURE_LEVEL: u8 = 2;
const YEAR: Duration = Duration::from_hours(365 * 24);
/// No limit has its default, so a member that loses one finds that the limits have changed.
const SESSIONS: Sessions<Output> = Sessions::ENABLED
    .expire_after(YEAR.saturating_mul(2))
    .expire_keys_after(YEAR)
    .max_keys(1_000)
    .max_output_bytes(100_000);

/// A command that changes a balance, and adds a row to the journal. So each execution is visible.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Deposit {
    pub(crate) account: String,
    pub(crate) amount: i64,
}

/// The reason why a deposit has changed nothing.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Rejection {
    Overdrawn { balance: i64 },
    Database,
}

/// The new balance.
pub(crate) type Output = Result<i64, Rejection>;

impl Deposit {
    fn added_to(&self, balance: i64) -> Output {
        Some(balance + self.amount).filter(|&new| new >= 0).ok_or(Rejection::Overdrawn { balance })
    }
}

/// A state machine of the ledger.
pub(crate) trait Machine: StateMachine<Command = Deposit, Output = Output> {
    /// The name of the machine's directory in an archive.
    const DIRECTORY: &str;

    /// Opens the machine of the member whose files are in `directory`.
    fn open_in(directory: &Path) -> Fallible<Self>;

    /// Returns all data, with one line for each row.
    fn rows(&self) -> Fallible<Vec<String>>;
}
