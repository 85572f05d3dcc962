//! Watches what the application's SQL does on the writing connection, and refuses what would differ
//! between members or outlast its command.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard};

use rusqlite::Connection;
use rusqlite::hooks::{Action, AuthAction, AuthContext, Authorization, TransactionOperation};

use crate::connection::lock;

/// The pragmas whose results and effects are the same on all members.
const PRAGMAS: [&str; 14] = [
    "application_id",
    "defer_foreign_keys",
    "foreign_key_check",
    "foreign_key_list",
    "foreign_keys",
    "index_info",
    "index_list",
    "index_xinfo",
    "integrity_check",
    "legacy_alter_table",
    "quick_check",
    "table_info",
    "table_xinfo",
    "user_version",
];
/// The pragmas that virtual tables read for themselves, always with the name of the database.
const INTERNAL_PRAGMAS: [&str; 2] = ["data_version", "page_size"];
/// The virtual tables that show a member's own pages and statements.
const LOCAL_TABLES: [&str; 4] = ["dbstat", "sqlite_dbpage", "sqlite_stmt", "bytecode"];
/// The tables with the schema, and their columns that differ between members, and so read as NULL.
const SCHEMA_TABLES: [&str; 2] = ["sqlite_master", "sqlite_temp_master"];
const LOCAL_COLUMNS: [&str; 2] = ["rootpage", "rowid"];

/// The code that is using the connection.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(super) enum Scope {
    #[default]
    Adapter,
    /// The application at library level 1, where a member may still run version 0.2. Nothing is
    /// refused that such a member would execute.
    Lenient,
    Command,
    /// A migration, while foreign keys are enforced or after they were switched off for it.
    Migration {
        has_foreign_keys: bool,
    },
}

/// The things that the application has done in one call.
#[derive(Default, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "each is an observation of its own")]
pub(super) struct Observed {
    pub(super) changes_schema: bool,
    pub(super) changes_statistics: bool,
    /// Whether it has set a pragma that must be reset.
    pub(super) sets_pragma: bool,
    /// Whether a migration must begin again without foreign keys.
    pub(super) needs_no_foreign_keys: bool,
    /// Whether SQLite has rolled back the whole transaction.
    pub(super) has_rolled_back: bool,
    /// Whether it has done so again, for a later statement that has tried to write.
    pub(super) has_rolled_back_again: bool,
    /// Whether SQLite may have chosen a rowid at random, or may do so later.
    pub(super) exhausts_rowids: bool,
    /// The reason why a statement was refused last.
    pub(super) refusal: Option<String>,
}

/// The state that SQLite's hooks share with the writer.
#[derive(Default, Debug)]
pub(super) struct State {
    pub(super) scope: Scope,
    pub(super) observed: Observed,
    /// The tables that have a row with the largest rowid.
    pub(super) full_tables: BTreeSet<String>,
    /// The tables that foreign keys refer to, in lower case.
    pub(super) parent_tables: BTreeSet<String>,
    /// Whether the last action was SQLite's own update of the schema table.
    updates_schema_table: bool,
}

/// The hooks of the writing connection.
pub(super) struct Guard(Arc<Mutex<State>>);

impl Guard {
    /// Sets the hooks. `on_change` gets the table and the rowid of each row that changes.
    pub(super) fn install(
        connection: &mut Connection,
        on_change: impl Fn(&str, i64) + Send + 'static,
    ) -> rusqlite::Result<Guard> {
        let guard = Guard(Arc::default());
        let state = guard.0.clone();
        connection.authorizer(Some(move |it: AuthContext<'_>| lock(&state).authorize(it)))?;
        // After a rollback, each further statement of a command would be a transaction of its own.
        let state = guard.0.clone();
        connection.commit_hook(Some(move || lock(&state).scope != Scope::Adapter))?;
        let state = guard.0.clone();
        connection.rollback_hook(Some(move || {
            let observed = &mut lock(&state).observed;
            observed.has_rolled_back_again = observed.has_rolled_back;
            observed.has_rolled_back = true;
        }))?;
        let state = guard.0.clone();
        connection.update_hook(Some(move |action, _: &str, table: &str, rowid| {
            on_change(table, rowid);
            let mut state = lock(&state);
            if state.observed.has_rolled_back {
                return;
            }
            let is_full = state.full_tables.contains(table);
            state.observed.exhausts_rowids |= match action {
                Action::SQLITE_INSERT => is_full || rowid == i64::MAX,
                Action::SQLITE_UPDATE => !is_full && rowid == i64::MAX,
                _ => false,
            };
        }))?;
        Ok(guard)
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.0)
    }

    /// Runs the application's code in `scope`, and returns its result with what it has done.
    pub(super) fn run<T>(&self, scope: Scope, call: impl FnOnce() -> T) -> (T, Observed) {
        let mut state = self.state();
        state.scope = scope;
        state.observed = Observed::default();
        drop(state);
        let result = call();
        let mut state = self.state();
        state.scope = Scope::Adapter;
        (result, std::mem::take(&mut state.observed))
    }
}

impl State {
    fn authorize(&mut self, context: AuthContext<'_>) -> Authorization {
        self.observe(context.action);
        let is_update = matches!(context.action, AuthAction::Update { table_name, .. } if is_among(table_name, &SCHEMA_TABLES));
        let is_internal = std::mem::replace(&mut self.updates_schema_table, is_update);
        if matches!(self.scope, Scope::Adapter | Scope::Lenient) {
            return Authorization::Allow;
        }
        if let AuthAction::Read { table_name, column_name } = context.action
            && is_among(table_name, &SCHEMA_TABLES)
            && is_among(column_name, &LOCAL_COLUMNS)
            && !is_internal
        {
            return Authorization::Ignore;
        }
        self.judge(context).unwrap_or_else(|why| {
            self.observed.refusal = Some(why);
            Authorization::Deny
        })
    }

    fn observe(&mut self, action: AuthAction<'_>) {
        match action {
            AuthAction::Analyze { .. } => self.observed.changes_statistics = true,
            AuthAction::Insert { table_name }
            | AuthAction::Update { table_name, .. }
            | AuthAction::Delete { table_name } => {
                self.observed.changes_statistics |= table_name.starts_with("sqlite_stat");
            }
            AuthAction::Pragma { pragma_name, pragma_value: Some(_) } => {
                let lasting = ["defer_foreign_keys", "legacy_alter_table"];
                self.observed.sets_pragma |= is_among(pragma_name, &lasting);
            }
            _ => {}
        }
        self.observed.changes_schema |= changed_object(action).is_some();
    }

    fn judge(&mut self, context: AuthContext<'_>) -> Result<Authorization, String> {
        let is_migration = matches!(self.scope, Scope::Migration { .. });
        let name = match context.action {
            AuthAction::Select
            | AuthAction::Recursive
            | AuthAction::Function { .. }
            | AuthAction::Reindex { .. }
            // A table takes the triggers of the state hash with it.
            | AuthAction::DropTempTrigger { .. } => return Ok(Authorization::Allow),
            AuthAction::Analyze { table_name } if is_reserved(table_name) => {
                return Ok(Authorization::Ignore);
            }
            AuthAction::Transaction { operation }
                if is_migration && operation != TransactionOperation::Rollback =>
            {
                return Ok(Authorization::Ignore);
            }
            AuthAction::Transaction { .. } => {
                return Err("a command is a transaction already: use a savepoint".to_owned());
            }
            AuthAction::Pragma { pragma_name, pragma_value } => {
                return self.judge_pragma(pragma_name, pragma_value, context.database_name);
            }
            AuthAction::DropTable { table_name }
                if self.parent_tables.contains(&table_name.to_ascii_lowercase()) =>
            {
                self.require_no_foreign_keys()?;
                table_name
            }
            AuthAction::CreateVtable { module_name, .. } if is_among(module_name, &LOCAL_TABLES) => {
                module_name
            }
            AuthAction::Read { table_name, .. }
            | AuthAction::Insert { table_name }
            | AuthAction::Update { table_name, .. }
            | AuthAction::Delete { table_name }
            | AuthAction::Analyze { table_name } => table_name,
            AuthAction::Savepoint { savepoint_name, .. } => savepoint_name,
            other => changed_object(other)
                .ok_or("a command cannot attach a database, or run VACUUM: see Sqlite::vacuum")?,
        };
        if is_reserved(name) || is_among(name, &LOCAL_TABLES) {
            return Err(format!("{name} is reserved, or differs between members"));
        }
        Ok(Authorization::Allow)
    }

    fn judge_pragma(
        &mut self,
        name: &str,
        value: Option<&str>,
        database: Option<&str>,
    ) -> Result<Authorization, String> {
        let is_off = value.is_some_and(|it| is_among(it, &["off", "0", "false", "no"]));
        if is_off && name.eq_ignore_ascii_case("foreign_keys") {
            self.require_no_foreign_keys()?;
        }
        let is_internal =
            database.is_some() && value.is_none() && is_among(name, &INTERNAL_PRAGMAS);
        if is_internal || is_among(name, &PRAGMAS) {
            return Ok(Authorization::Allow);
        }
        Err(format!("PRAGMA {name} differs between members"))
    }

    /// Ends a migration that still has foreign keys. No pragma switches them off in a transaction.
    fn require_no_foreign_keys(&mut self) -> Result<(), String> {
        if self.scope != (Scope::Migration { has_foreign_keys: true }) {
            return Ok(());
        }
        self.observed.needs_no_foreign_keys = true;
        Err("the migration begins again without foreign keys".to_owned())
    }
}

/// Returns the table or view whose definition an action changes, if it is such an action.
fn changed_object(action: AuthAction<'_>) -> Option<&str> {
    match action {
        AuthAction::CreateIndex { table_name, .. }
        | AuthAction::CreateTable { table_name }
        | AuthAction::CreateTempIndex { table_name, .. }
        | AuthAction::CreateTempTable { table_name }
        | AuthAction::CreateTempTrigger { table_name, .. }
        | AuthAction::CreateTrigger { table_name, .. }
        | AuthAction::CreateVtable { table_name, .. }
        | AuthAction::AlterTable { table_name, .. }
        | AuthAction::DropIndex { table_name, .. }
        | AuthAction::DropTable { table_name }
        | AuthAction::DropTempIndex { table_name, .. }
        | AuthAction::DropTempTable { table_name }
        | AuthAction::DropTempTrigger { table_name, .. }
        | AuthAction::DropTrigger { table_name, .. }
        | AuthAction::DropVtable { table_name, .. } => Some(table_name),
        AuthAction::CreateTempView { view_name }
        | AuthAction::CreateView { view_name }
        | AuthAction::DropTempView { view_name }
        | AuthAction::DropView { view_name } => Some(view_name),
        _ => None,
    }
}

fn is_reserved(name: &str) -> bool {
    const PREFIX: &str = "tenure_";
    name.get(..PREFIX.len()).is_some_and(|start| start.eq_ignore_ascii_case(PREFIX))
}

fn is_among(name: &str, names: &[&str]) -> bool {
    names.iter().any(|other| other.eq_ignore_ascii_case(name))
}
