//! The trait for a state machine whose state is in a transactional database.

use std::{fmt, io};

use tenure_codec::Codec;
use tenure_raft::ClusterTime;

use super::{StateMachine, short_type_name};
use crate::machine::context::Context;
use crate::machine::receipt::Receipt;
use crate::machine::sessions::Sessions;
use crate::machine::snapshot::{SnapshotReader, SnapshotWriter, View};
use crate::machine::wall_time::WallTime;

/// A state machine whose state is in a transactional database on each member's disk. The crates
/// `tenure-sqlite` and `tenure-redb` implement this trait; implement it yourself only for another
/// database.
///
/// The database serves as the member's checkpoint, and is copied only for a follower or a backup.
/// Besides the application's data, it stores [receipts](Receipt).
///
/// Every `Database` is a [`StateMachine`], whose documentation explains the items that both have.
/// Its [`apply`](StateMachine::apply) is for unit tests: it writes one command with an empty
/// receipt, and panics if that fails. A later release cannot change from one trait to the other.
///
/// The methods that return an `io::Result` may block. An error from them stops the member, or keeps
/// it from starting. The other methods run in the event loop, and must not wait for the disk.
#[expect(unused_variables, reason = "the defaults ignore their arguments")]
pub trait Database: Send + Sized + 'static {
    /// See [`StateMachine::Command`].
    type Command: Codec + Send;
    /// See [`StateMachine::Output`].
    type Output: Send;
    /// See [`StateMachine::Event`]. Subscribers get the events after the commit.
    type Event: Send + Sync + 'static;

    /// See [`StateMachine::FEATURE_LEVEL`]. Also raise it when the way of computing the state hash
    /// changes.
    const FEATURE_LEVEL: u8 = 1;
    /// See [`StateMachine::SESSIONS`].
    const SESSIONS: Sessions<Self::Output> = Sessions::DISABLED;

    /// Begins a transaction, passes it to [`Batch::apply`], stores the returned receipt, deletes
    /// the receipts that are obsolete, and commits.
    ///
    /// The commit must be atomic, but need not be durable: a crash may undo the latest transactions
    /// since [`sync`](Self::sync), whose entries are then applied again.
    ///
    /// # Errors
    ///
    /// After any error, including one from the batch, the transaction must be rolled back. The
    /// database must then accept further calls, because that is how a leader tries a migration.
    fn write(&mut self, batch: Batch<'_, Self>) -> io::Result<()>;

    /// Makes all committed transactions, and the last [`load`](Self::load), durable. The member
    /// then deletes their entries from its log. Commands and reads wait meanwhile.
    fn sync(&mut self) -> io::Result<()>;

    /// Returns the [`bytes`](Receipt::bytes) of all stored receipts, in any order.
    fn receipts(&self) -> io::Result<Vec<Vec<u8>>>;

    /// Whether the database has only the content of a newly created one. The method is called if
    /// there are no receipts, because data that was not imported would never reach other members.
    fn is_empty(&self) -> io::Result<bool>;

    /// Opens a read transaction, and returns a function that writes everything that the transaction
    /// sees, including the receipts.
    ///
    /// This method must be quick. The function runs on another thread while further commands are
    /// applied, or is dropped without a call. If the function fails, the copy is retried later.
    fn view(&self) -> io::Result<View>;

    /// Replaces all data and receipts with the output of a [`view`](Self::view), possibly of
    /// another member. The method must read `input` to its end.
    ///
    /// The old receipts must remain until the new data is complete, and be replaced atomically. A
    /// load that a crash interrupts is then repeated.
    fn load(&mut self, input: &mut SnapshotReader<'_>) -> io::Result<()>;

    /// Returns a hash of the application's data, or `None` to disable all checks of the data.
    ///
    /// Compute the hash from the rows when the database is opened and after a load, and update it
    /// in each transaction. The member compares it with the hash in the newest receipt before it
    /// serves, and so detects rows that were lost or changed. See also
    /// [`StateMachine::state_hash`].
    fn state_hash(&self) -> Option<u64>;

    /// See [`StateMachine::next_timer`]. Keep the value in memory, and update it after opening the
    /// database, after each transaction, and after a load.
    fn next_timer(&self) -> Option<ClusterTime> {
        None
    }

    /// See [`StateMachine::on_timer`].
    fn on_timer(&self, now: ClusterTime) -> Option<Self::Command> {
        None
    }

    /// See [`StateMachine::next_wall_timer`], and keep the value like that of
    /// [`next_timer`](Self::next_timer).
    fn next_wall_timer(&self) -> Option<WallTime> {
        None
    }

    /// See [`StateMachine::on_wall_timer`].
    fn on_wall_timer(&self, now: WallTime) -> Option<Self::Command> {
        None
    }

    /// Returns the reason why the timers could not be read from the data, so that none fires. The
    /// member logs it, and reports it in its status and metrics.
    fn timer_failure(&self) -> Option<&str> {
        None
    }

    /// See [`StateMachine::migration_checksums`].
    fn migration_checksums() -> Vec<u64> {
        Vec::new()
    }

    /// See [`StateMachine::command_level`].
    fn command_level(command: &Self::Command) -> Option<u8> {
        None
    }

    /// See [`StateMachine::name`].
    fn name() -> String {
        short_type_name::<Self>()
    }
}

/// An open transaction of the [`Database`] `D`. The type may borrow, and need not be `Send`.
#[expect(unused_variables, reason = "the default ignores its argument")]
pub trait Transaction<D: StateMachine> {
    /// Applies a committed command, by the rules of [`StateMachine::apply`].
    ///
    /// # Errors
    ///
    /// An error is a failure of this member, such as a full disk, and stops it. To reject a
    /// command, undo its changes, and return the reason as its output, or else [`InvalidCommand`].
    fn apply(
        &mut self,
        context: &mut Context<D::Event>,
        command: &D::Command,
    ) -> io::Result<D::Output>;

    /// Migrates the schema and the data: see [`StateMachine::on_upgrade`].
    fn on_upgrade(&mut self, context: &mut Context<D::Event>) -> io::Result<()> {
        Ok(())
    }

    /// Returns the [hash of the data](Database::state_hash), including this transaction's changes.
    fn state_hash(&self) -> io::Result<Option<u64>>;

    /// Whether the batch should end now, and leave its other entries to the next transaction. No
    /// result may depend on that.
    fn is_full(&self) -> bool {
        false
    }
}

/// The error with which [`Transaction::apply`] rejects a command that it has no output for. The
/// command must fail on every member, and its changes must be undone. Its proposer gets
/// [`Failure::Invalid`](crate::Failure::Invalid).
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the command is invalid")]
pub struct InvalidCommand;

impl InvalidCommand {
    pub(crate) fn is(error: &io::Error) -> bool {
        error.get_ref().is_some_and(<dyn std::error::Error + Send + Sync>::is::<InvalidCommand>)
    }
}

impl From<InvalidCommand> for io::Error {
    fn from(error: InvalidCommand) -> io::Error {
        io::Error::other(error)
    }
}

type ApplyBatch<'a, D> = dyn FnOnce(&mut dyn Transaction<D>) -> io::Result<Receipt> + 'a;

/// Committed entries that [`Database::write`] must apply in one transaction.
#[must_use = "a batch must be applied"]
pub struct Batch<'a, D: StateMachine>(Box<ApplyBatch<'a, D>>);

impl<'a, D: StateMachine> Batch<'a, D> {
    /// Creates a batch for testing a database. `apply` implements [`Batch::apply`].
    pub fn new(apply: impl FnOnce(&mut dyn Transaction<D>) -> io::Result<Receipt> + 'a) -> Self {
        Batch(Box::new(apply))
    }

    /// Applies the entries, and returns the receipt to store in the same transaction.
    ///
    /// # Errors
    ///
    /// Fails if a method of `transaction` does, or this release cannot execute an entry.
    pub fn apply(self, transaction: &mut impl Transaction<D>) -> io::Result<Receipt> {
        (self.0)(transaction)
    }
}

impl<D: StateMachine> fmt::Debug for Batch<'_, D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Batch").finish_non_exhaustive()
    }
}

/// The methods of a [`Database`], for code that knows it only as a [`StateMachine`].
#[derive(Debug)]
pub struct DatabaseMethods<M: StateMachine> {
    /// [`Database::write`].
    pub write: fn(&mut M, Batch<'_, M>) -> io::Result<()>,
    /// [`Database::sync`].
    pub sync: fn(&mut M) -> io::Result<()>,
    /// [`Database::receipts`].
    pub receipts: fn(&M) -> io::Result<Vec<Vec<u8>>>,
    /// [`Database::is_empty`].
    pub is_empty: fn(&M) -> io::Result<bool>,
    /// [`Database::view`].
    pub view: fn(&M) -> io::Result<View>,
}

#[diagnostic::do_not_recommend]
impl<D: Database> StateMachine for D {
    type Command = D::Command;
    type Output = D::Output;
    type Event = D::Event;

    const FEATURE_LEVEL: u8 = <D as Database>::FEATURE_LEVEL;
    const SESSIONS: Sessions<D::Output> = <D as Database>::SESSIONS;
    const DATABASE: Option<DatabaseMethods<D>> = Some(DatabaseMethods {
        write: D::write,
        sync: D::sync,
        receipts: D::receipts,
        is_empty: D::is_empty,
        view: D::view,
    });

    fn apply(&mut self, context: &mut Context<D::Event>, command: &D::Command) -> D::Output {
        self.try_apply(context, command).expect("the database can be written")
    }

    fn try_apply(
        &mut self,
        context: &mut Context<D::Event>,
        command: &D::Command,
    ) -> io::Result<D::Output> {
        write_alone(self, |transaction| transaction.apply(context, command))
    }

    fn on_upgrade(&mut self, context: &mut Context<D::Event>) -> io::Result<()> {
        write_alone(self, |transaction| transaction.on_upgrade(context))
    }

    fn save(&self, out: &mut SnapshotWriter<'_>) -> io::Result<()> {
        self.view()?(out)
    }

    fn load(&mut self, input: &mut SnapshotReader<'_>) -> io::Result<()> {
        Database::load(self, input)
    }

    fn state_hash(&self) -> Option<u64> {
        Database::state_hash(self)
    }

    fn next_timer(&self) -> Option<ClusterTime> {
        Database::next_timer(self)
    }

    fn on_timer(&self, now: ClusterTime) -> Option<D::Command> {
        Database::on_timer(self, now)
    }

    fn next_wall_timer(&self) -> Option<WallTime> {
        Database::next_wall_timer(self)
    }

    fn on_wall_timer(&self, now: WallTime) -> Option<D::Command> {
        Database::on_wall_timer(self, now)
    }

    fn timer_failure(&self) -> Option<&str> {
        Database::timer_failure(self)
    }

    fn migration_checksums() -> Vec<u64> {
        <D as Database>::migration_checksums()
    }

    fn command_level(command: &D::Command) -> Option<u8> {
        <D as Database>::command_level(command)
    }

    fn name() -> String {
        <D as Database>::name()
    }
}

/// Makes one change outside any cluster. Its receipt is empty, so no member accepts the database.
fn write_alone<D: Database, T>(
    database: &mut D,
    change: impl FnOnce(&mut dyn Transaction<D>) -> io::Result<T>,
) -> io::Result<T> {
    let number = database.receipts()?.len() as u64 + 1;
    let mut result = None;
    database.write(Batch::new(|transaction| {
        result = Some(change(transaction)?);
        Ok(Receipt::new(number, Vec::new(), 0))
    }))?;
    result.ok_or_else(|| io::Error::other("`write` has not applied its batch"))
}
