//! The trait that an application implements, and the errors of its commands.

use rusqlite::{Connection, ErrorCode, ffi};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tenure_runtime::{ClusterTime, Codec, Context, Sessions};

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
    /// [`on_upgrade`](Self::on_upgrade), also in a new cluster.
    const SCHEMA: &'static str;

    /// Applies a committed command, in a savepoint. The method must be deterministic.
    ///
    /// # Errors
    ///
    /// A rejection, or an error of SQLite that is a [`DataError`], undoes the command's changes and
    /// events, and is returned to the proposer. Any other error, such as a full disk or invalid
    /// SQL, stops the member.
    fn apply(
        connection: &Connection,
        context: &mut Context<Self::Event>,
        command: &Self::Command,
    ) -> Result<Self::Output, Error<Self::Rejection>>;

    /// Migrates the schema and the data to [`Context::feature_level`], once for each level from 2
    /// on. An error stops the member, and undoes the migration.
    fn on_upgrade(
        connection: &Connection,
        context: &mut Context<Self::Event>,
    ) -> rusqlite::Result<()> {
        Ok(())
    }

    /// Returns the cluster time of the next timer, and the command that the leader proposes then.
    /// The method runs after each transaction, so it should use an index.
    ///
    /// The command must move or remove the timer. Other commands may be applied first, so `apply`
    /// must check against [`Context::time`] what is still due.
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
        let path = std::any::type_name::<Self>().split('<').next().unwrap_or_default();
        path.rsplit("::").next().unwrap_or(path).to_owned()
    }
}

/// An error from [`Application::apply`], with the rejection type `R`.
#[derive(Debug, thiserror::Error)]
pub enum Error<R> {
    /// The application rejects the command.
    #[error("{0}")]
    Rejected(R),
    /// A statement has failed.
    #[error(transparent)]
    Sqlite(#[from] rusqlite::Error),
}

/// An error of SQLite that follows from a command and the data, and so occurs on every member. It
/// has none of SQLite's messages, which vary with the version.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
pub enum DataError {
    /// A `PRIMARY KEY` or `UNIQUE` constraint has failed.
    #[error("a key is taken")]
    Duplicate,
    /// A foreign key constraint has failed.
    #[error("a foreign key refers to no row")]
    ForeignKey,
    /// Another constraint has failed, a trigger has raised an error, or a value has the wrong type.
    #[error("a constraint has failed")]
    Constraint,
    /// A query that must return a row has returned none.
    #[error("there is no such row")]
    NotFound,
    /// A value exceeds SQLite's limits, or the type that it is converted to.
    #[error("a value is out of range")]
    OutOfRange,
}

impl DataError {
    /// Returns `None` for an error that may be this member's own.
    pub(crate) fn of(error: &rusqlite::Error) -> Option<DataError> {
        use rusqlite::Error;
        let error = match error {
            Error::QueryReturnedNoRows => return Some(DataError::NotFound),
            Error::IntegralValueOutOfRange(..) | Error::ToSqlConversionFailure(_) => {
                return Some(DataError::OutOfRange);
            }
            // A sum that overflows becomes a floating-point number, for example.
            Error::InvalidColumnType(..) => return Some(DataError::Constraint),
            error => error.sqlite_error()?,
        };
        match (error.code, error.extended_code.get()) {
            (
                _,
                ffi::SQLITE_CONSTRAINT_PRIMARYKEY
                | ffi::SQLITE_CONSTRAINT_ROWID
                | ffi::SQLITE_CONSTRAINT_UNIQUE,
            ) => Some(DataError::Duplicate),
            (_, ffi::SQLITE_CONSTRAINT_FOREIGNKEY) => Some(DataError::ForeignKey),
            (ErrorCode::ConstraintViolation | ErrorCode::TypeMismatch, _) => {
                Some(DataError::Constraint)
            }
            (ErrorCode::TooBig, _) => Some(DataError::OutOfRange),
            _ => None,
        }
    }
}
