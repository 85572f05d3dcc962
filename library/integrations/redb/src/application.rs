//! The trait that an application implements, and the errors of its commands.

use redb::ReadTransaction;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tenure_adapter::Deadline;
use tenure_runtime::{ClusterTime, Codec, Context, Sessions};

use crate::tables::{AnyTable, Tables};

/// The tables and the commands of a replicated redb database. All state is in the database, so no
/// method takes `self`.
#[expect(unused_variables, reason = "the defaults ignore their arguments")]
pub trait Application: 'static {
    /// A request to change the data, usually an enum with serde's traits.
    type Command: Codec + Clone + Send;
    /// The result of a command that succeeds.
    type Output: Serialize + DeserializeOwned + Send;
    /// The reason why a command has changed nothing.
    type Rejection: Serialize + DeserializeOwned + Send;
    /// The type of the events that `apply` passes to [`Context::notify`], or `()`.
    type Event: Send + Sync + 'static;

    /// The version of the commands and the data: see
    /// [`StateMachine::FEATURE_LEVEL`](tenure_runtime::StateMachine::FEATURE_LEVEL).
    const FEATURE_LEVEL: u8 = 1;
    /// The limits of sessions and idempotency keys, which are enabled by default.
    const SESSIONS: Sessions<Result<Self::Output, Self::Rejection>> = Sessions::ENABLED;
    /// The definitions of all tables, such as `&[&USERS, &ORDERS]`. A later release may add tables,
    /// but must not write to them before the cluster has its feature level.
    const TABLES: &'static [&'static dyn AnyTable];

    /// Applies a committed command. The method must be deterministic.
    ///
    /// # Errors
    ///
    /// A rejection undoes the command's changes and events, and is returned to the proposer. So
    /// does an error of redb that follows from the command, such as opening a table twice: the
    /// proposer gets [`Failure::Invalid`](tenure_runtime::Failure::Invalid). Any other error, such
    /// as a full disk, stops the member.
    fn apply(
        tables: &Tables<'_>,
        context: &mut Context<Self::Event>,
        command: &Self::Command,
    ) -> Result<Self::Output, Error<Self::Rejection>>;

    /// Migrates the data to [`Context::feature_level`], once for each level from 2 on. After
    /// an error, the migration is undone, and the cluster stays at its level.
    fn on_upgrade(
        tables: &Tables<'_>,
        context: &mut Context<Self::Event>,
    ) -> Result<(), redb::Error> {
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
        transaction: &ReadTransaction,
        limit: usize,
    ) -> Result<Vec<(Deadline, Self::Command)>, redb::Error> {
        let next = Self::next_timer(transaction)?;
        Ok(Vec::from_iter(next.map(|(time, command)| (time.into(), command))))
    }

    /// Returns the earliest timer in cluster time. This is a short form of
    /// [`timers`](Self::timers), for timers whose commands are never rejected.
    fn next_timer(
        transaction: &ReadTransaction,
    ) -> Result<Option<(ClusterTime, Self::Command)>, redb::Error> {
        Ok(None)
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

/// An error from [`Application::apply`], with the rejection type `R`.
#[derive(Debug, thiserror::Error)]
pub enum Error<R> {
    /// The application rejects the command.
    #[error("{0}")]
    Rejected(R),
    /// The database has failed.
    #[error(transparent)]
    Redb(#[from] redb::Error),
}

impl<R> From<redb::StorageError> for Error<R> {
    fn from(error: redb::StorageError) -> Self {
        Error::Redb(error.into())
    }
}

impl<R> From<redb::TableError> for Error<R> {
    fn from(error: redb::TableError) -> Self {
        Error::Redb(error.into())
    }
}

/// Whether an error follows from a command and the data, and so occurs on every member. An error
/// that is not listed may be this member's own.
pub(crate) fn is_data_error(error: &redb::Error) -> bool {
    use redb::Error;
    matches!(
        error,
        Error::ValueTooLarge(_)
            | Error::TableTypeMismatch(_)
            | Error::TypeDefinitionChanged(_)
            | Error::TableDoesNotExist(_)
            | Error::TableAlreadyOpen(..)
    )
}
