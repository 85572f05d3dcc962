//! Notices incremental BLOB I/O, which changes a row without any trigger or hook.
//!
//! Opening a BLOB runs a program without SQL that returns a row, and the trace reports that.
//! Virtual tables open BLOBs too, but within a statement.

use rusqlite::Connection;
use rusqlite::trace::{StmtRef, TraceEvent, TraceEventCodes};

/// Calls `on_open` whenever the application may have opened a BLOB.
pub(super) fn watch(
    connection: &mut Connection,
    on_open: impl Fn() + Send + 'static,
) -> rusqlite::Result<()> {
    // The trace slows down every statement, so it is left out where no program can need it.
    if connection.blob_open("main", "", "", 0, true).is_ok() {
        return Ok(());
    }
    // The statement that has begun, and has neither returned a row nor ended.
    let mut running = None;
    let id = |statement: &StmtRef<'_>| Some(statement.sql().as_ptr().addr());
    let trace = move |event: TraceEvent<'_>| match event {
        TraceEvent::Stmt(statement, _) if running.is_none() => running = id(&statement),
        TraceEvent::Row(statement) if running.is_none() && statement.sql().is_empty() => on_open(),
        TraceEvent::Row(statement) | TraceEvent::Profile(statement, _)
            if running == id(&statement) =>
        {
            running = None;
        }
        _ => {}
    };
    let events = TraceEventCodes::SQLITE_TRACE_STMT
        | TraceEventCodes::SQLITE_TRACE_ROW
        | TraceEventCodes::SQLITE_TRACE_PROFILE;
    connection.trace_v2(events, Some(trace))
}

/// Stands in for the method of rusqlite's feature `blob`, which any crate of a program may enable.
/// Rust prefers that method if it exists, and it fails for a table without a name.
#[allow(dead_code, reason = "it is used only without that feature")]
trait WithoutBlobs {
    fn blob_open(&self, _: &str, _: &str, _: &str, _: i64, _: bool) -> rusqlite::Result<()> {
        Ok(())
    }
}

impl WithoutBlobs for Connection {}
