//! Runs a migration in the open transaction.

use rusqlite::Connection;
use rusqlite::config::DbConfig;
use tenure_runtime::Context;

use super::guard::{Observed, Scope};
use super::{ROLLBACK_TO, Writer};
use crate::application::Application;
use crate::connection::{Fallible, execute};

impl Writer<'_> {
    /// Migrates the database to the feature level of `context`. After an error, the writer must
    /// not be used again.
    pub(crate) fn migrate<A: Application>(
        &mut self,
        context: &mut Context<A::Event>,
    ) -> Fallible<()> {
        self.enter_level(context)?;
        self.state.has_changed_schema = true;
        self.state.tracker.stop(self.connection)?;
        let mut observed = self.attempt::<A>(context, true)?;
        if observed.needs_no_foreign_keys {
            let connection = self.connection;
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
        &mut self,
        context: &mut Context<A::Event>,
        has_foreign_keys: bool,
    ) -> Fallible<Observed> {
        let connection = self.connection;
        self.begin_entry(context)?;
        // A cached statement has passed the rules of another scope.
        connection.flush_prepared_statement_cache();
        let is_strict = self.state.strict.is_some();
        let scope = if is_strict { Scope::Migration { has_foreign_keys } } else { Scope::Lenient };
        let (result, observed) = self.state.guard.run(scope, || A::on_upgrade(connection, context));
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
        self.release.execute([])?;
        Ok(observed)
    }
}

fn count_violations(connection: &Connection) -> rusqlite::Result<i64> {
    connection.query_row("SELECT count(*) FROM pragma_foreign_key_check", [], |row| row.get(0))
}
