//! The errors of commands, and which of them occur on every member.

use std::fmt;
use std::ops::Deref;

use arrayvec::ArrayString;
use rusqlite::{ErrorCode, ffi};
use serde::{Deserialize, Serialize};

/// The capacity of a [`Message`]. It keeps results that contain one small.
const MAX_MESSAGE_BYTES: usize = 112;
/// SQLite reports `ON DELETE RESTRICT` like a `RAISE` with this message.
const FOREIGN_KEY_MESSAGE: &str = "FOREIGN KEY constraint failed";

/// An error from [`Application::apply`](crate::Application::apply), with the rejection type `R`.
#[derive(Debug, thiserror::Error)]
pub enum Error<R> {
    /// The application rejects the command.
    #[error("{0}")]
    Rejected(R),
    /// A statement has failed.
    #[error(transparent)]
    Sqlite(#[from] rusqlite::Error),
}

/// An error of SQLite that follows from a command and the data, and so occurs on every member.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
pub enum DataError {
    /// A `PRIMARY KEY` or `UNIQUE` constraint has failed.
    #[error("a key is taken")]
    Duplicate,
    /// A foreign key constraint has failed. A deferred one is checked at the end of its command.
    #[error("a foreign key refers to no row")]
    ForeignKey,
    /// Another constraint has failed, or a value has the wrong type.
    #[error("a constraint has failed")]
    Constraint,
    /// A query that must return a row has returned none.
    #[error("there is no such row")]
    NotFound,
    /// A value exceeds SQLite's limits, or the type that it is converted to.
    #[error("a value is out of range")]
    OutOfRange,
    /// A trigger has raised an error with this message. At library level 1, that is a `Constraint`.
    #[error("{0}")]
    Raised(Message),
    /// Any other mistake of a command, such as malformed JSON, a syntax error in `MATCH`, or SQL
    /// that cannot be deterministic. The message is for people, and varies with SQLite's version.
    #[error("{0}")]
    Invalid(Message),
}

/// The first 112 bytes of the message of an error. It dereferences to a `str`.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Message(ArrayString<MAX_MESSAGE_BYTES>);

impl From<&str> for Message {
    fn from(text: &str) -> Message {
        let text = &text[..text.floor_char_boundary(MAX_MESSAGE_BYTES)];
        Message(ArrayString::from(text).expect("the text fits"))
    }
}

impl Deref for Message {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self)
    }
}

impl fmt::Debug for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", &**self)
    }
}

impl DataError {
    pub(crate) fn invalid(message: &str) -> DataError {
        DataError::Invalid(message.into())
    }

    /// Returns `None` for an error that may be this member's own, or is unknown.
    pub(crate) fn of(error: &rusqlite::Error) -> Option<DataError> {
        use rusqlite::Error;
        Some(match error {
            Error::SqliteFailure(code, message) => {
                let text = || code.to_string();
                return DataError::of_sqlite(*code, &message.clone().unwrap_or_else(text));
            }
            Error::SqlInputError { error, msg, .. } => return DataError::of_sqlite(*error, msg),
            Error::QueryReturnedNoRows => DataError::NotFound,
            Error::IntegralValueOutOfRange(..) | Error::ToSqlConversionFailure(_) => {
                DataError::OutOfRange
            }
            // A sum that overflows becomes a floating-point number, for example.
            Error::InvalidColumnType(..) => DataError::Constraint,
            Error::FromSqlConversionFailure(..)
            | Error::Utf8Error(..)
            | Error::NulError(_)
            | Error::InvalidParameterName(_)
            | Error::InvalidParameterType(..)
            | Error::InvalidParameterCount(..)
            | Error::InvalidColumnIndex(_)
            | Error::InvalidColumnName(_)
            | Error::InvalidDatabaseIndex(_)
            | Error::ExecuteReturnedResults
            | Error::QueryReturnedMoreThanOneRow
            | Error::StatementChangedRows(_)
            | Error::UserFunctionError(_)
            | Error::UnwindingPanic
            | Error::GetAuxWrongType
            | Error::Empty
            | Error::InvalidQuery
            | Error::MultipleStatement => DataError::invalid(&error.to_string()),
            // These are about threads and paths, or belong to other features of rusqlite.
            _ => return None,
        })
    }

    fn of_sqlite(error: ffi::Error, message: &str) -> Option<DataError> {
        Some(match (error.code, error.extended_code.get()) {
            (
                _,
                ffi::SQLITE_CONSTRAINT_PRIMARYKEY
                | ffi::SQLITE_CONSTRAINT_ROWID
                | ffi::SQLITE_CONSTRAINT_UNIQUE,
            ) => DataError::Duplicate,
            (_, ffi::SQLITE_CONSTRAINT_FOREIGNKEY) => DataError::ForeignKey,
            (_, ffi::SQLITE_CONSTRAINT_TRIGGER) => DataError::Raised(message.into()),
            (ErrorCode::ConstraintViolation | ErrorCode::TypeMismatch, _) => DataError::Constraint,
            // An FTS table with external content reports this for rows that it has not indexed.
            (_, ffi::SQLITE_CORRUPT_VTAB) => {
                DataError::invalid("the index of a virtual table does not match its content")
            }
            (ErrorCode::TooBig, _) => DataError::OutOfRange,
            // Without a shared cache, only a statement of the same command can lock a table.
            (_, ffi::SQLITE_ERROR | ffi::SQLITE_LOCKED)
            | (
                ErrorCode::AuthorizationForStatementDenied
                | ErrorCode::ParameterOutOfRange
                | ErrorCode::OperationAborted
                | ErrorCode::ApiMisuse,
                _,
            ) => DataError::invalid(message),
            // The rest is about files, their locks and their corruption, memory and interruptions.
            _ => return None,
        })
    }

    /// Returns the error that the proposer gets, by the rules of the cluster's library level.
    pub(crate) fn at_level(self, is_strict: bool) -> DataError {
        match self {
            DataError::Raised(_) if !is_strict => DataError::Constraint,
            DataError::Raised(message) if &*message == FOREIGN_KEY_MESSAGE => DataError::ForeignKey,
            other => other,
        }
    }
}
