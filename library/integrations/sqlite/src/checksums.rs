//! The checksums by which an edited schema or migration is noticed.
//!
//! A migration is code, so it is judged by the statements with which it changes a new database.
//! Comments and the amount of white space do not count.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Mutex};

use rusqlite::trace::{TraceEvent, TraceEventCodes};
use tenure_runtime::Context;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::application::Application;
use crate::connection::{Connector, Fallible, lock};
use crate::writer::Functions;

/// The first words of the statements that count. The queries and pragmas that rusqlite runs for
/// some of its methods may change with its version.
const CHANGES: [&str; 8] =
    ["ALTER", "CREATE", "DELETE", "DROP", "INSERT", "REPLACE", "UPDATE", "WITH"];

/// Returns a checksum for each feature level of `A`, or none if there is no memory for a database.
pub(crate) fn of<A: Application>() -> Vec<u64> {
    compute::<A>().unwrap_or_default()
}

fn compute<A: Application>() -> Fallible<Vec<u64>> {
    let mut connection = Connector::in_memory(A::configure).writer()?;
    Functions::install(&connection)?;
    connection.execute_batch("PRAGMA foreign_keys = OFF")?;
    let checksum = Arc::new(Mutex::new(0));
    let traced = checksum.clone();
    let trace = move |event: TraceEvent<'_>| {
        // SQLite's own statements, and triggers, are reported with another text.
        if let TraceEvent::Stmt(statement, text) = event
            && statement.sql() == text
        {
            let mut checksum = lock(&traced);
            *checksum = add_statement(*checksum, text);
        }
    };
    connection.trace_v2(TraceEventCodes::SQLITE_TRACE_STMT, Some(trace))?;
    let checksum_of = |level| {
        let mut context = Context::default();
        context.feature_level = level;
        // A migration may need imported data. It then counts up to its failure.
        let _ = catch_unwind(AssertUnwindSafe(|| match level {
            1 => connection.execute_batch(A::SCHEMA),
            _ => A::on_upgrade(&connection, &mut context),
        }));
        std::mem::take(&mut *lock(&checksum))
    };
    Ok((1..=A::FEATURE_LEVEL).map(checksum_of).collect())
}

/// Adds a statement to a checksum. Clusters store the result, so no release may change it.
fn add_statement(checksum: u64, sql: &str) -> u64 {
    let tokens = tokens(sql);
    let is_change = |word: &&str| CHANGES.iter().any(|it| it.eq_ignore_ascii_case(word));
    if !tokens.first().is_some_and(is_change) {
        return checksum;
    }
    let tokens = tokens.strip_suffix(&[";"]).unwrap_or(&tokens);
    // A string may span lines, which a checkout may end in another way.
    let add = |hash, token: &&str| xxh3_64_with_seed(token.replace("\r\n", "\n").as_bytes(), hash);
    tokens.iter().fold(checksum, add)
}

/// Splits SQL into words, quoted texts and single symbols, without comments and white space.
fn tokens(mut sql: &str) -> Vec<&str> {
    let is_word = |it: char| it.is_alphanumeric() || it == '_';
    let mut tokens = Vec::new();
    while let Some(first) = sql.chars().next() {
        let end_of = |from: usize, end: &str| {
            sql[from..].find(end).map_or(sql.len(), |position| from + position + end.len())
        };
        let (length, is_token) = match first {
            '-' if sql.starts_with("--") => (end_of(2, "\n"), false),
            '/' if sql.starts_with("/*") => (end_of(2, "*/"), false),
            '\'' | '"' | '`' => (end_of(1, &sql[..1]), true),
            '[' => (end_of(1, "]"), true),
            _ if is_word(first) => (sql.find(|it| !is_word(it)).unwrap_or(sql.len()), true),
            _ => (first.len_utf8(), !first.is_whitespace() && first != '\u{feff}'),
        };
        if is_token {
            tokens.push(&sql[..length]);
        }
        sql = &sql[length..];
    }
    tokens
}

#[cfg(test)]
mod tests {
    use super::add_statement;

    #[test]
    fn only_the_meaning_of_a_change_counts() {
        let of = |sql| add_statement(0, sql);
        let plain = of("CREATE TABLE t (a DEFAULT 'x -- y')");
        assert_eq!(
            of("\u{feff}-- note\r\nCREATE TABLE t(\r\n\ta /* it's */ DEFAULT 'x -- y');"),
            plain
        );
        assert_ne!(of("CREATE TABLE t (a DEFAULT 'x -- z')"), plain);
        assert_ne!(of("CREATE TABLE t (a UNIQUE DEFAULT 'x -- y')"), plain);
        assert_eq!(of("SELECT 1"), 0);
        // Clusters have stored this value.
        assert_eq!(plain, 2_518_351_616_235_853_940);
    }
}
