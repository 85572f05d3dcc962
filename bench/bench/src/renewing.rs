//! Clients that send keep-alives for their leases: `bench lease`.

use std::rc::Rc;

use prost::Message;
use tenure_api::pb::etcdserverpb as pb;
use tokio::task::JoinSet;

use super::connection::{Connection, Rpc, frame};
use super::pace::Pace;
use super::report::LoadResult;
use super::tally::Tally;
use super::target::Target;

/// The parameters of `bench lease`.
#[derive(Clone, Debug)]
pub(crate) struct LeaseLoad {
    pub(crate) target: Target,
    /// The number of clients. Each has its own lease and its own keep-alive stream.
    pub(crate) clients: usize,
    /// The total rate of all clients, in keep-alives per second. `None` means a closed loop.
    pub(crate) rate: Option<u32>,
}

/// Runs the load, and returns the measurement of the keep-alives.
pub(crate) async fn run(load: &LeaseLoad) -> Result<LoadResult, String> {
    let connections = load.target.connect().await?;
    let tally = Rc::new(Tally::new());
    let mut leases = Vec::new();
    for number in 0..load.clients {
        let connection = connections[number % connections.len()].clone();
        let lease = grant(&connection, &load.target).await?;
        leases.push((connection, lease));
    }
    let pace = Rc::new(Pace::start(load.rate)?);
    let mut clients = JoinSet::new();
    for (connection, lease) in leases {
        let pace = pace.clone();
        let tally = tally.clone();
        clients.spawn_local(async move {
            if let Err(error) = renew(&connection, lease, &pace, &tally).await {
                tally.on_error(error);
            }
        });
    }
    let [measurement] = load.target.measure(&pace, [&tally], clients).await?;
    let parameters = vec![("clients", load.clients.to_string())];
    Ok(LoadResult { what: "keep-alive", parameters, target: load.target.clone(), measurement })
}

/// Grants a lease whose TTL exceeds the load's duration by a minute, and returns its id.
pub(crate) async fn grant(connection: &Connection, target: &Target) -> Result<i64, String> {
    let ttl = (target.warm_up + target.duration).as_secs() as i64 + 60;
    let request = pb::LeaseGrantRequest { ttl, id: 0 };
    let response = connection.call(Rpc::LeaseGrant, frame(&request)).await;
    let response = response.map_err(|error| format!("cannot grant a lease: {error}"))?;
    let granted = pb::LeaseGrantResponse::decode(response);
    Ok(granted.map_err(|error| format!("cannot decode the lease grant response: {error}"))?.id)
}

async fn renew(
    connection: &Connection,
    lease: i64,
    pace: &Pace,
    tally: &Tally,
) -> Result<(), String> {
    let mut stream =
        connection.open_stream(Rpc::LeaseKeepAlive).await.map_err(|error| error.to_string())?;
    let request = frame(&pb::LeaseKeepAliveRequest { id: lease });
    while let Some(due) = pace.turn().await {
        stream.requests.send(request.clone()).map_err(|error| error.to_string())?;
        let response = stream.next().await.map_err(|error| error.to_string())?;
        let response = response.ok_or("the server closed a keep-alive stream")?;
        let renewed = pb::LeaseKeepAliveResponse::decode(response);
        if renewed.map_err(|error| format!("cannot decode a keep-alive response: {error}"))?.ttl
            == 0
        {
            return Err("a lease has expired".to_owned());
        }
        tally.on_done(due);
    }
    Ok(())
}
