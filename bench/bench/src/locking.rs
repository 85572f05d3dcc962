//! Clients that contend for one lock: `bench lock`.

use std::rc::Rc;

use prost::Message;
use tenure_api::pb::v3lockpb;
use tokio::task::JoinSet;

use super::connection::{Connection, Rpc, frame};
use super::pace::Pace;
use super::renewing::grant;
use super::report::LoadResult;
use super::tally::Tally;
use super::target::Target;

/// The parameters of `bench lock`.
#[derive(Clone, Debug)]
pub(crate) struct LockLoad {
    pub(crate) target: Target,
    /// The number of clients that contend for the lock. Each has its own lease.
    pub(crate) clients: usize,
}

/// Runs the load, and returns the measurement of the lock acquisitions.
pub(crate) async fn run(load: &LockLoad) -> Result<LoadResult, String> {
    let connections = load.target.connect().await?;
    let tally = Rc::new(Tally::new());
    let pace = Rc::new(Pace::start(None)?);
    let mut clients = JoinSet::new();
    for number in 0..load.clients {
        let connection = connections[number % connections.len()].clone();
        let lease = grant(&connection, &load.target).await?;
        let pace = pace.clone();
        let tally = tally.clone();
        clients.spawn_local(async move {
            if let Err(error) = contend(&connection, lease, &pace, &tally).await {
                tally.on_error(error);
            }
        });
    }
    let [measurement] = load.target.measure(&pace, [&tally], clients).await?;
    let parameters = vec![("clients", load.clients.to_string())];
    Ok(LoadResult { what: "lock", parameters, target: load.target.clone(), measurement })
}

/// Repeatedly acquires the lock and releases it at once, until the load ends.
async fn contend(
    connection: &Connection,
    lease: i64,
    pace: &Pace,
    tally: &Tally,
) -> Result<(), String> {
    let request = frame(&v3lockpb::LockRequest { name: "bench/lock".into(), lease });
    while let Some(due) = pace.turn().await {
        let response =
            connection.call(Rpc::Lock, request.clone()).await.map_err(|error| error.to_string())?;
        let held = v3lockpb::LockResponse::decode(response);
        let key = held.map_err(|error| format!("cannot decode the lock response: {error}"))?.key;
        tally.on_done(due);
        let release = frame(&v3lockpb::UnlockRequest { key });
        connection.call(Rpc::Unlock, release).await.map_err(|error| error.to_string())?;
    }
    Ok(())
}
