//! Runs a migration in the open transaction.

use rusqlite::Connection;
use rusqlite::config::DbConfig;
use tenure_runtime::Context;

use super::guard::{Observed, Scope};
use super::{RELEASE, ROLLBACK_TO, SAVEPOINT, Writer};
use crate::application::Application;
use crate::connection::{Fallible, execute};

impl Writer {
    /// Migrates the database to the feature level of `context`. After an error, the writer must
    /// not be used again.
    pub(crate) fn migrate<A: Application>(
        &mut self,
        context: &mut Context<A::Event>,
    ) -> Fallible<()> {
        self.enter_level(context)?;
        self.has_changed_schema = true;
        self.tracker.stop(&self.connection)?;
        let mut observed = self.attempt::<A>(context, true)?;
        if observed.needs_no_foreign_keys {
            let connection = &self.connection;
            context.take_events();
            // Imported data may have violations already, which the migration need not repair.
            let before = count_violations(connection)?;
            connection.set_db_config(DbConfig::SQLITE_DBCONFIG_ENABLE_FKEY, false)?;
            observed = self.attempt::<A>(context, false)?;
            connection.set_db_config(DbConfig::SQLITE_DBCONFIG_ENABLE_FKEY, true)?;
            if count_violations(connection)? > before {
                return Err("PRAGMA foreign_key_check finds rows that refer to no row".into());
            }
        }
        self.clean_up(&Observed { changes_schema: true, ..observed })
    }

    /// Runs the migration once. It is undone if it turns out to need no foreign keys.
    fn attempt<A: Application>(
        &self,
        context: &mut Context<A::Event>,
        has_foreign_keys: bool,
    ) -> Fallible<Observed> {
        let connection = &self.connection;
        execute(connection, SAVEPOINT, [])?;
        // A cached statement has passed the rules of another scope.
        connection.flush_prepared_statement_cache();
        let mut scope = Scope::Lenient;
        if let Some(strict) = &self.strict {
            strict.begin(connection, context)?;
            scope = Scope::Migration { has_foreign_keys };
        }
        let (result, observed) = self.guard.run(scope, || A::on_upgrade(connection, context));
        if observed.needs_no_foreign_keys && !observed.has_rolled_back {
            execute(connection, ROLLBACK_TO, [])?;
        } else {
            if let Err(error) = result {
                return Err(observed.refusal.map_or(error.into(), Into::into));
            }
            if let Some(error) = self.objection(&observed)? {
                return Err(error.into());
            }
        }
        execute(connection, RELEASE, [])?;
        Ok(observed)
    }
}

fn count_violations(connection: &Connection) -> rusqlite::Result<i64> {
    connection.query_row("SELECT count(*) FROM pragma_foreign_key_check", [], |row| row.get(0))
}
