//! The writing connection, on which a batch of commands is one transaction.
//!
//! Each command runs in a savepoint, and must have the result that it would have alone, on any
//! member. [`guard`] watches its statements, [`functions`] replaces the clock and the random
//! numbers, and [`strict`] does what the end of a transaction would do.

mod functions;
mod guard;
mod migration;
mod strict;

use std::sync::Arc;

use rusqlite::{CachedStatement, Connection, ErrorCode};
use tenure_adapter::Deadline;
use tenure_runtime::Context;
use xxhash_rust::xxh3::xxh3_64;

pub(crate) use self::functions::Functions;
use self::guard::{Guard, Observed, Scope};
use self::strict::Strict;
use crate::application::Application;
use crate::connection::{Connector, Fallible, execute, exists};
use crate::error::{DataError, Error};
use crate::hash::{self, REJECTIONS, Tracker};

/// The library level from which SQL is deterministic by construction.
const STRICT_LEVEL: u8 = 2;
const GONE_ON: &str =
    "the command has not passed on the error with which SQLite has rolled it back";

// The application shares the cache of statements, and must not find these there by accident.
const BEGIN_WRITE: &str = "BEGIN IMMEDIATE -- tenure";
const BEGIN_READ: &str = "BEGIN -- tenure";
const COMMIT: &str = "COMMIT -- tenure";
const ROLLBACK: &str = "ROLLBACK -- tenure";
const SAVEPOINT: &str = "SAVEPOINT tenure_command";
const ROLLBACK_TO: &str = "ROLLBACK TO tenure_command";
const RELEASE: &str = "RELEASE tenure_command";
/// Sets `changes()` to 0. A temporary table would add a second database to each later savepoint.
const RESET_CHANGES: &str = "DELETE FROM main.tenure_rejections WHERE 0";

/// The writing connection, with its hooks and the state hash.
pub(crate) struct WriteConnection {
    pub(crate) connection: Connection,
    state: State,
}

/// The use of a [`WriteConnection`] for one batch.
pub(crate) struct Writer<'a> {
    pub(crate) connection: &'a Connection,
    state: &'a mut State,
    /// The statements around each command. To find them in the cache costs as much as to run them.
    savepoint: CachedStatement<'a>,
    release: CachedStatement<'a>,
    reset_changes: Option<CachedStatement<'a>>,
}

struct State {
    guard: Guard,
    tracker: Tracker,
    /// `None` until the first entry at [`STRICT_LEVEL`].
    strict: Option<Strict>,
    /// The sums for the state hash, including the open transaction, and without it.
    sums: Sums,
    committed: Sums,
    has_triggers: bool,
    /// Whether the open transaction may have changed the schema or the planner's statistics.
    has_changed_schema: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
struct Sums {
    rows: u64,
    /// The sum of the hashes of the rejected entries' indexes; `None` below [`STRICT_LEVEL`]. If a
    /// member's own fault is ever taken for a rejection, the members' hashes differ.
    rejections: Option<u64>,
}

/// The earliest timers of an application.
type Earliest<A> = Vec<(Deadline, <A as Application>::Command)>;

/// The result of a command.
pub(crate) struct Applied<A: Application> {
    pub(crate) output: Result<A::Output, A::Rejection>,
    /// Whether the command has rolled back the whole transaction, which has begun again.
    pub(crate) has_lost_batch: bool,
}

impl WriteConnection {
    /// Takes over a connection, and reads all rows. Writes nothing to the database.
    pub(crate) fn new(
        mut connection: Connection,
        connector: Arc<Connector>,
    ) -> Fallible<WriteConnection> {
        Strict::create_tables(&connection)?;
        let sums = Sums { rows: 0, rejections: hash::rejections(&connection)? };
        let tracker = Tracker::new(&mut connection, connector)?;
        let state = State {
            guard: Guard::install(&mut connection, tracker.observer())?,
            tracker,
            strict: None,
            sums,
            committed: sums,
            has_triggers: false,
            has_changed_schema: false,
        };
        let mut opened = WriteConnection { connection, state };
        let mut writer = opened.writer()?;
        writer.read_schema()?;
        writer.update_hash()?;
        writer.on_commit();
        drop(writer);
        Ok(opened)
    }

    pub(crate) fn writer(&mut self) -> rusqlite::Result<Writer<'_>> {
        let WriteConnection { connection, state } = self;
        let savepoint = connection.prepare_cached(SAVEPOINT)?;
        let release = connection.prepare_cached(RELEASE)?;
        Ok(Writer { connection, state, savepoint, release, reset_changes: None })
    }

    /// Undoes the open transaction, if there is one. The connection is then only good for reading.
    pub(crate) fn abandon(&mut self) {
        self.state.guard.state().scope = Scope::Adapter;
        // This fails if SQLite has rolled back by itself.
        let _ = execute(&self.connection, ROLLBACK, []);
    }
}

impl Writer<'_> {
    pub(crate) fn begin(&mut self) -> rusqlite::Result<()> {
        self.state.has_changed_schema = false;
        execute(self.connection, BEGIN_WRITE, [])
    }

    pub(crate) fn commit(&mut self) -> Fallible<()> {
        self.update_hash()?;
        if let Some(sum) = self.state.sums.rejections
            && self.state.sums.rejections != self.state.committed.rejections
        {
            let update = format!("UPDATE {REJECTIONS} SET hash = ?");
            execute(self.connection, &update, [sum.cast_signed()])?;
        }
        execute(self.connection, COMMIT, [])?;
        self.on_commit();
        Ok(())
    }

    fn on_commit(&mut self) {
        self.state.committed = self.state.sums;
        self.state.tracker.on_commit();
    }

    /// Brings the state hash up to date with the open transaction.
    pub(crate) fn update_hash(&mut self) -> Fallible<()> {
        self.state.sums.rows = self.state.tracker.hash(self.connection)?;
        Ok(())
    }

    /// The state hash as of [`Self::update_hash`]. Version 0.2 may compute a wrong one if there are
    /// triggers, so until all members have left that version, there is then nothing to compare.
    pub(crate) fn hash(&self) -> Option<u64> {
        let Sums { rows, rejections } = self.state.sums;
        let is_reliable = rejections.is_some() || !self.state.has_triggers;
        is_reliable.then(|| rows.wrapping_add(rejections.unwrap_or(0)))
    }

    /// Applies a command in the open transaction. An error is this member's own.
    pub(crate) fn apply<A: Application>(
        &mut self,
        context: &mut Context<A::Event>,
        command: &A::Command,
    ) -> Fallible<Applied<A>> {
        self.enter_level(context)?;
        let connection = self.connection;
        self.begin_entry(context)?;
        let call = || A::apply(connection, context, command);
        let (result, observed) = self.state.guard.run(self.scope(), call);
        let output = match result {
            // The rest of such a command may have run differently on each member.
            _ if observed.exhausts_rowids && self.state.strict.is_some() => {
                Err(DataError::OutOfRange.into())
            }
            _ if observed.has_rolled_back => {
                Err(self.reason_of_rollback(result, &observed)?.into())
            }
            Ok(output) => self.objection(&observed)?.map_or(Ok(output), |it| Err(it.into())),
            Err(Error::Rejected(rejection)) => Err(rejection),
            Err(Error::Sqlite(error)) => Err(self.classify(error, &observed)?.into()),
        };
        if output.is_err() {
            context.take_events();
            let term = xxh3_64(&context.index.0.to_le_bytes());
            self.state.sums.rejections =
                self.state.sums.rejections.map(|sum| sum.wrapping_add(term));
        }
        if observed.has_rolled_back {
            self.begin_again(&observed)?;
        } else {
            if output.is_err() {
                execute(connection, ROLLBACK_TO, [])?;
            }
            self.release.execute([])?;
            self.clean_up(&observed)?;
        }
        Ok(Applied { output, has_lost_batch: observed.has_rolled_back })
    }

    /// Returns the application's earliest timers, or the error that its data causes. No
    /// transaction may be open.
    pub(crate) fn timers<A: Application>(
        &mut self,
        limit: usize,
    ) -> Fallible<Result<Earliest<A>, String>> {
        let connection = self.connection;
        execute(connection, BEGIN_READ, [])?;
        let (timers, observed) =
            self.state.guard.run(self.scope(), || A::timers(connection, limit));
        if !connection.is_autocommit() {
            execute(connection, ROLLBACK, [])?;
        }
        self.clean_up(&observed)?;
        timers.map(Ok).or_else(|error| {
            let text = error.to_string();
            self.classify(error, &observed).map(|_| Err(text))
        })
    }

    /// Begins the savepoint of an entry, and then resets what the previous entry has left.
    fn begin_entry<E>(&mut self, context: &Context<E>) -> Fallible<()> {
        self.savepoint.execute([])?;
        let Some(strict) = &self.state.strict else { return Ok(()) };
        strict.begin(self.connection, context)?;
        if self.connection.changes() != 0 {
            let reset = match &mut self.reset_changes {
                Some(reset) => reset,
                none => none.insert(self.connection.prepare_cached(RESET_CHANGES)?),
            };
            reset.execute([])?;
        }
        Ok(())
    }

    fn scope(&self) -> Scope {
        if self.state.strict.is_some() { Scope::Command } else { Scope::Lenient }
    }

    /// Puts the rules of the entry's library level in force.
    fn enter_level<E>(&mut self, context: &Context<E>) -> Fallible<()> {
        if context.library_level < STRICT_LEVEL {
            return Ok(());
        }
        if self.state.strict.is_none() {
            let mut strict = Strict::install(self.connection)?;
            strict.read_schema(self.connection, &self.state.guard)?;
            self.state.strict = Some(strict);
            self.connection.flush_prepared_statement_cache();
        }
        if self.state.sums.rejections.is_none() {
            self.state.sums.rejections = Some(0);
            self.create_rejections()?;
        }
        Ok(())
    }

    fn create_rejections(&mut self) -> Fallible<()> {
        let create =
            format!("CREATE TABLE {REJECTIONS} (hash); INSERT INTO {REJECTIONS} VALUES (0)");
        self.connection.execute_batch(&create)?;
        self.state.has_changed_schema = true;
        self.read_schema()
    }

    /// Returns the rejection for an error, or the error itself if it may be this member's own.
    fn classify(&self, error: rusqlite::Error, observed: &Observed) -> Fallible<DataError> {
        let is_denied =
            error.sqlite_error_code() == Some(ErrorCode::AuthorizationForStatementDenied);
        let error = match &observed.refusal {
            Some(why) if is_denied => DataError::invalid(why),
            _ => DataError::of(&error).ok_or(error)?,
        };
        Ok(error.at_level(self.state.strict.is_some()))
    }

    /// Returns the rejection of a command that has rolled back the transaction. Whatever it has
    /// done after that has seen the state before its batch, so only the error itself may be passed
    /// on.
    fn reason_of_rollback<T, R>(
        &self,
        result: Result<T, Error<R>>,
        observed: &Observed,
    ) -> Fallible<DataError> {
        let gone_on = DataError::invalid(GONE_ON);
        let Err(Error::Sqlite(error)) = result else { return Ok(gone_on) };
        let is_cause = error.sqlite_error_code() == Some(ErrorCode::ConstraintViolation)
            && !observed.has_rolled_back_again
            && self.connection.is_autocommit();
        let error = self.classify(error, observed)?;
        Ok(if is_cause { error } else { gone_on })
    }

    /// Returns the reason to reject an entry that the application has completed without an error.
    fn objection(&self, observed: &Observed) -> Fallible<Option<DataError>> {
        match &self.state.strict {
            _ if observed.has_rolled_back => Ok(Some(DataError::invalid(GONE_ON))),
            Some(_) if observed.exhausts_rowids => Ok(Some(DataError::OutOfRange)),
            Some(strict) => strict.check(self.connection, observed),
            None => Ok(None),
        }
    }

    /// Follows what a call of the application has done to the connection and the schema.
    fn clean_up(&mut self, observed: &Observed) -> Fallible<()> {
        if let Some(strict) = &self.state.strict {
            strict.end(self.connection, &self.state.guard, observed)?;
        }
        if observed.changes_schema || observed.changes_statistics || observed.sets_pragma {
            // The guard sees a statement only when it is prepared.
            self.connection.flush_prepared_statement_cache();
        }
        self.state.has_changed_schema |= observed.changes_schema || observed.changes_statistics;
        if observed.changes_schema {
            self.read_schema()?;
        }
        Ok(())
    }

    /// Begins the transaction again after `OR ROLLBACK` or `RAISE(ROLLBACK)` has undone it.
    fn begin_again(&mut self, observed: &Observed) -> Fallible<()> {
        if !self.connection.is_autocommit() {
            execute(self.connection, ROLLBACK, [])?;
        }
        execute(self.connection, BEGIN_WRITE, [])?;
        self.state.tracker.on_rollback();
        if self.state.committed.rejections.is_none() && self.state.sums.rejections.is_some() {
            self.create_rejections()?;
        }
        if let Some(strict) = &mut self.state.strict {
            strict.read_schema(self.connection, &self.state.guard)?;
        }
        // An earlier command may have changed the statistics, which a rollback leaves in memory.
        let changes_schema = self.state.has_changed_schema || observed.changes_schema;
        let changes_statistics = changes_schema || observed.changes_statistics;
        let sets_pragma = observed.sets_pragma;
        self.clean_up(&Observed {
            changes_schema,
            changes_statistics,
            sets_pragma,
            ..Observed::default()
        })
    }

    fn read_schema(&mut self) -> Fallible<()> {
        let triggers = "SELECT 1 FROM sqlite_schema WHERE type = 'trigger'";
        self.state.has_triggers = exists(self.connection, triggers)?;
        if let Some(strict) = &mut self.state.strict {
            strict.read_schema(self.connection, &self.state.guard)?;
        }
        self.state.tracker.restart(self.connection)
    }
}

impl Drop for WriteConnection {
    /// A panic leaves the transaction open. If closing the connection rolled it back, SQLite would
    /// call a hook that rusqlite has freed by then.
    fn drop(&mut self) {
        self.abandon();
        let _ = self.connection.rollback_hook(None::<fn()>);
    }
}
