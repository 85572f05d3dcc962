//! Sends znodes and sessions to a cluster, as the steps of an import.

use tenure_store::znodes::{Code, ImportStep, MAX_SESSIONS, Record};

use super::{Database, ImportError};
use crate::client::{Client, ClientError};

/// Maximum size of the znodes in one import request. A request with a single znode may be larger.
const CHUNK_BYTES: usize = 128 << 10;
/// Maximum number of sessions in one import request.
const CHUNK_SESSIONS: usize = 4096;

/// Loads the znodes and their sessions into a running cluster. After a failure, ending the client's
/// session undoes the partial import.
///
/// # Errors
///
/// Returns [`ImportError::Cluster`] if the cluster already has znodes or other sessions, if the
/// client lacks the permission ADMIN on `/`, if the data exceeds the cluster's limits, or if the
/// connection fails.
pub async fn load(database: &Database, client: &mut Client) -> Result<(), ImportError> {
    let owners = database.owners();
    check_session_count(owners.len())?;
    send(client, &ImportStep::Begin { last_zxid: database.highest_zxid() }).await?;
    send_sessions(client, &owners).await?;
    // A path sorts before all paths that begin with it, so parents come first. The root is sent
    // last, because undoing an import does not restore the root's ACL.
    let root = database.nodes.values().take(1);
    let others = database.nodes.values().skip(1);
    send_chunks(client, others.chain(root), record_bytes, ImportStep::Nodes).await?;
    send(client, &ImportStep::End { timeout_ms: database.max_timeout_ms }).await
}

pub(super) fn check_session_count(count: usize) -> Result<(), ImportError> {
    if count >= MAX_SESSIONS {
        let why = format!("there are {count} sessions, and a cluster has at most {MAX_SESSIONS}");
        return Err(ImportError::Cluster(why));
    }
    Ok(())
}

/// Sends sessions, as ids with timeouts in milliseconds.
pub(super) async fn send_sessions(
    client: &mut Client,
    sessions: &[(i64, u32)],
) -> Result<(), ImportError> {
    for chunk in sessions.chunks(CHUNK_SESSIONS) {
        send(client, &ImportStep::Sessions(chunk.to_vec())).await?;
    }
    Ok(())
}

/// Returns an upper bound on the encoded size of a znode.
pub(super) fn record_bytes(record: &Record) -> usize {
    let acl_bytes: usize = record.acl.entries().map(|entry| 16 + entry.id.len()).sum();
    96 + record.path.len() + record.data.as_ref().map_or(0, bytes::Bytes::len) + acl_bytes
}

/// Sends `items` in at least one request. `step` makes a request of some items.
pub(super) async fn send_chunks<'a, T: Clone + 'a>(
    client: &mut Client,
    items: impl IntoIterator<Item = &'a T>,
    size_bytes: impl Fn(&T) -> usize,
    step: impl Fn(Vec<T>) -> ImportStep,
) -> Result<(), ImportError> {
    let mut chunk = Vec::new();
    let mut chunk_bytes = 0;
    for item in items {
        let item_bytes = size_bytes(item);
        if chunk_bytes + item_bytes > CHUNK_BYTES {
            send(client, &step(std::mem::take(&mut chunk))).await?;
            chunk_bytes = 0;
        }
        chunk_bytes += item_bytes;
        chunk.push(item.clone());
    }
    send(client, &step(chunk)).await
}

pub(super) async fn send(client: &mut Client, step: &ImportStep) -> Result<(), ImportError> {
    client.import(step).await.map_err(|error| explain(&error))
}

fn explain(error: &ClientError) -> ImportError {
    let code =
        if let ClientError::Refused(number) = *error { Code::from_number(number) } else { None };
    ImportError::Cluster(match code {
        Some(Code::NotEmpty) => {
            "the cluster has znodes already; an import needs an empty tree".to_owned()
        }
        Some(Code::NodeExists) => {
            "the cluster has other sessions: stop its ZooKeeper clients, and wait for their \
                 timeout, which is eleven seconds for an interrupted command"
                .to_owned()
        }
        Some(Code::QuotaExceeded) => "the tree does not fit: raise --quota-backend-bytes or \
                 --memory-budget-bytes"
            .to_owned(),
        Some(Code::NoAuth) => "an import needs the permission ADMIN on / (see --digest)".to_owned(),
        Some(Code::InvalidAcl) => "a rehearsal would reset the ACL that this cluster has on / or \
                 /zookeeper: use a new cluster, or pass --skip-rehearsal"
            .to_owned(),
        Some(Code::Unimplemented) => "this server is not Tenure".to_owned(),
        _ => format!("the import failed: {error}"),
    })
}
