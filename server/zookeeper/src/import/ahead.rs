//! The requests of an import with sessions.
//!
//! The tree is imported ahead, while ZooKeeper serves. Once ZooKeeper has stopped, only the znodes
//! that differ are sent. All of it is one import, which only its last request completes.

use std::collections::BTreeMap;

use bytes::Bytes;
use tenure_store::znodes::{BUILT_IN, ImportStep, Record, Rehearsal};

use super::upload::{check_session_count, record_bytes, send, send_chunks, send_sessions};
use super::{Database, ImportError};
use crate::client::Client;

/// The znodes as they were when they were imported ahead.
#[derive(Default)]
pub struct Ahead(BTreeMap<Bytes, Record>);

/// The differences between the tree that was imported ahead and the final one.
struct Changes<'a> {
    /// The paths of the removed znodes, children first.
    removed: Vec<&'a Bytes>,
    /// The new and the changed znodes, parents first, without the built-in ones.
    updated: Vec<&'a Record>,
}

/// Whether a znode exists in every tree. Undoing an import does not restore the ACLs of these, so
/// they are sent with the last request.
pub(super) fn is_built_in(record: &Record) -> bool {
    BUILT_IN.contains(&&record.path[..])
}

fn built_in(database: &Database) -> Vec<Record> {
    BUILT_IN.iter().filter_map(|path| database.nodes.get(*path).cloned()).collect()
}

/// Begins an import, and sends the znodes.
pub(super) async fn begin(database: &Database, client: &mut Client) -> Result<(), ImportError> {
    send(client, &ImportStep::Begin { last_zxid: database.highest_zxid() }).await?;
    update(database, database.nodes.values().filter(|record| !is_built_in(record)), client).await
}

/// Makes the members serve the import, until the session ends.
pub(super) async fn rehearse(
    database: &Database,
    rehearsal: Rehearsal,
    client: &mut Client,
) -> Result<(), ImportError> {
    send_all_sessions(database, client).await?;
    let timeout_ms = database.max_timeout_ms;
    send(client, &ImportStep::Rehearse { rehearsal, timeout_ms, built_in: built_in(database) })
        .await
}

/// Completes the import. After any error, the outcome is unknown.
pub(super) async fn hand_over(database: &Database, client: &mut Client) -> Result<(), ImportError> {
    let step = ImportStep::HandOver {
        timeout_ms: database.max_timeout_ms,
        last_zxid: database.highest_zxid(),
        built_in: built_in(database),
    };
    send(client, &step).await
}

async fn send_all_sessions(database: &Database, client: &mut Client) -> Result<(), ImportError> {
    let sessions: Vec<_> = database.timeouts_ms.clone().into_iter().collect();
    check_session_count(sessions.len())?;
    send_sessions(client, &sessions).await
}

async fn update(
    database: &Database,
    records: impl IntoIterator<Item = &Record>,
    client: &mut Client,
) -> Result<(), ImportError> {
    let last_zxid = database.highest_zxid();
    let step = |records| ImportStep::Update { last_zxid, records };
    send_chunks(client, records, record_bytes, step).await
}

impl Ahead {
    pub(super) fn of(database: &Database) -> Ahead {
        Ahead(database.nodes.clone())
    }

    /// Returns the number of znodes in which `database` differs.
    pub fn change_count(&self, database: &Database) -> usize {
        let Changes { removed, updated } = self.changes(database);
        removed.len() + updated.len()
    }

    /// Sends the sessions of `database`, and the znodes in which it differs.
    pub(super) async fn send_rest(
        &self,
        database: &Database,
        client: &mut Client,
    ) -> Result<(), ImportError> {
        let Changes { removed, updated } = self.changes(database);
        send_all_sessions(database, client).await?;
        send_chunks(client, removed, |path| 8 + path.len(), ImportStep::Remove).await?;
        update(database, updated, client).await
    }

    fn changes<'a>(&'a self, database: &'a Database) -> Changes<'a> {
        let mut removed = Vec::new();
        let mut updated = Vec::new();
        let mut ahead = self.0.values().peekable();
        for record in database.nodes.values() {
            while let Some(gone) = ahead.next_if(|it| it.path < record.path) {
                removed.push(gone);
            }
            if ahead.next_if(|it| it.path == record.path) != Some(record) && !is_built_in(record) {
                updated.push(record);
            }
        }
        let removed = removed.into_iter().chain(ahead).filter(|record| !is_built_in(record));
        // A path sorts before all paths that begin with it.
        let mut removed: Vec<_> = removed.map(|record| &record.path).collect();
        removed.reverse();
        Changes { removed, updated }
    }
}
