//! The trait that an application implements.

use rusqlite::Connection;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tenure_adapter::Deadline;
use tenure_runtime::{ClusterTime, Codec, Context, Sessions};

use crate::error::{DataError, Error};

/// The schema and the commands of a replicated SQLite database. All state is in the database, so no
/// method takes `self`.
#[expect(unused_variables, reason = "the defaults ignore their arguments")]
pub trait Application: 'static {
    /// A request to change the data, usually an enum with serde's traits.
    type Command: Codec + Clone + Send;
    /// The result of a command that succeeds.
    type Output: Serialize + DeserializeOwned + Send;
    /// The reason why a command has changed nothing. It may be [`DataError`] itself.
    type Rejection: From<DataError> + Serialize + DeserializeOwned + Send;
    /// The type of the events that `apply` passes to [`Context::notify`], or `()`.
    type Event: Send + Sync + 'static;

    /// The version of the commands and the data: see
    /// [`StateMachine::FEATURE_LEVEL`](tenure_runtime::StateMachine::FEATURE_LEVEL).
    const FEATURE_LEVEL: u8 = 1;
    /// The limits of sessions and idempotency keys, which are enabled by default.
    const SESSIONS: Sessions<Result<Self::Output, Self::Rejection>> = Sessions::ENABLED;
    /// The statements that create the tables of feature level 1. Later levels change them in
    /// [`on_upgrade`](Self::on_upgrade), also in a new cluster. A release that edits the statements
    /// of a level which the cluster has reached does not start.
    const SCHEMA: &'static str;

    /// Applies a committed command, in a savepoint. Its SQL is deterministic by construction, and
    /// its Rust code must be so too.
    ///
    /// # Errors
    ///
    /// A rejection, or an error of SQLite that is a [`DataError`], undoes the command's changes and
    /// events, and is returned to the proposer. Any other error, such as a full disk, stops the
    /// member, so pass on the errors that you do not expect.
    fn apply(
        connection: &Connection,
        context: &mut Context<Self::Event>,
        command: &Self::Command,
    ) -> Result<Self::Output, Error<Self::Rejection>>;

    /// Migrates the schema and the data to [`Context::feature_level`], once for each level from 2
    /// on. After an error, the migration is undone, and the cluster stays at its level.
    ///
    /// A migration that drops a table to which others refer, or has `PRAGMA foreign_keys = OFF`, is
    /// begun again without foreign keys, and ends with `PRAGMA foreign_key_check`. Its own `BEGIN`
    /// and `COMMIT` have no effect.
    fn on_upgrade(
        connection: &Connection,
        context: &mut Context<Self::Event>,
    ) -> rusqlite::Result<()> {
        Ok(())
    }

    /// Returns the earliest timers, each with the command that the leader proposes at its deadline:
    /// the first `limit` in cluster time, and the first `limit` in wall-clock time. The method runs
    /// after each transaction, so it should use an index.
    ///
    /// A command must name its timer, and move or remove it. Other commands may be applied first,
    /// so `apply` must check that the timer is still due. If the command is rejected, later timers
    /// go first, and it is retried after a second, and then up to a minute. Each such timer raises
    /// `limit`, so remove a timer that cannot succeed.
    fn timers(
        connection: &Connection,
        limit: usize,
    ) -> rusqlite::Result<Vec<(Deadline, Self::Command)>> {
        look_ahead::<Self>(connection, limit)
    }

    /// Returns the earliest timer in cluster time. This is a short form of
    /// [`timers`](Self::timers), for commands that remove their timer before anything can fail.
    fn next_timer(
        connection: &Connection,
    ) -> rusqlite::Result<Option<(ClusterTime, Self::Command)>> {
        Ok(None)
    }

    /// Prepares each new connection, for example with the functions and collations of the schema.
    fn configure(connection: &Connection) -> rusqlite::Result<()> {
        Ok(())
    }

    /// See [`StateMachine::command_level`](tenure_runtime::StateMachine::command_level).
    fn command_level(command: &Self::Command) -> Option<u8> {
        None
    }

    /// Returns the application's name, which is that of its type by default. Members with different
    /// names reject each other, and each other's data.
    fn name() -> String {
        tenure_adapter::short_name::<Self>()
    }
}

/// Returns the first `limit` timers of an application that only tells the first. The one after it
/// shows once the first one's command has removed that, even if the command then fails. The caller
/// undoes all changes.
fn look_ahead<A: Application + ?Sized>(
    connection: &Connection,
    limit: usize,
) -> rusqlite::Result<Vec<(Deadline, A::Command)>> {
    let mut timers = Vec::new();
    while let Some((time, command)) = A::next_timer(connection)? {
        timers.push((time.into(), command.clone()));
        if timers.len() >= limit {
            break;
        }
        let mut context = Context::default();
        context.time = time;
        context.feature_level = A::FEATURE_LEVEL;
        let _ = A::apply(connection, &mut context, &command);
    }
    Ok(timers)
}
