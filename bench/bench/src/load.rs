//! The loads of unary key-value requests: `bench put`, `get`, `range`, `mixed` and `txn`.

use std::rc::Rc;
use std::time::Instant;

use tokio::task::JoinSet;

use super::connection::{CallError, Connection};
use super::pace::Pace;
use super::report::LoadResult;
use super::tally::{Measurement, Tally};
use super::target::Target;
use super::workload::{Distribution, Keys, Operation, Requests, Sizes, Values, scattered};

/// The number of requests in flight while the key space is filled.
const FILL_CLIENTS: usize = 256;

/// The parameters of a load of unary key-value requests.
#[derive(Clone, Debug)]
pub(crate) struct Load {
    pub(crate) operation: Operation,
    pub(crate) target: Target,
    pub(crate) clients: usize,
    pub(crate) value_bytes: Sizes,
    pub(crate) key_space: u32,
    pub(crate) distribution: Distribution,
    /// The total rate of all clients, in requests per second. `None` means a closed loop.
    pub(crate) rate: Option<u32>,
}

/// Runs the load, and returns its measurement.
pub(crate) async fn run(load: &Load) -> Result<LoadResult, String> {
    let connections = load.target.connect().await?;
    let tally = Rc::new(Tally::new());
    let pace = Rc::new(Pace::start(load.rate)?);
    let values = Values::new(load.value_bytes);
    let mut clients = JoinSet::new();
    for number in 0..load.clients {
        // A client that has several connections uses them in turn, so that a single one measures
        // all members, not only the leader or one follower.
        let connections = connections.iter().skip(number % connections.len()).step_by(load.clients);
        let keys = Keys::new(load.key_space, load.distribution, number, load.clients);
        let requests = Requests::new(load.operation, keys, values.clone(), number as u64);
        clients.spawn_local(client(
            connections.cloned().collect(),
            requests,
            pace.clone(),
            tally.clone(),
        ));
    }
    let [measurement] = load.target.measure(&pace, [&tally], clients).await?;
    let mut parameters = vec![
        ("clients", load.clients.to_string()),
        ("value_bytes", load.value_bytes.to_string()),
        ("keys", load.key_space.to_string()),
    ];
    parameters.extend(load.rate.map(|rate| ("rate", rate.to_string())));
    Ok(LoadResult {
        what: load.operation.name(),
        parameters,
        target: load.target.clone(),
        measurement,
    })
}

/// Runs one client until the load ends or a connection breaks. The client sends a request whenever
/// `pace` gives it a turn, and waits for the response.
async fn client(
    connections: Vec<Rc<Connection>>,
    mut requests: Requests,
    pace: Rc<Pace>,
    tally: Rc<Tally>,
) {
    for connection in connections.iter().cycle() {
        let Some(due) = pace.turn().await else { return };
        let request = requests.next();
        let sent = Instant::now();
        match connection.skim(request.rpc, request.frame.clone()).await {
            Ok(response) => match request.response_error(&response) {
                None => tally.on_done(due),
                Some(complaint) => tally.on_error(complaint.to_owned()),
            },
            Err(error @ CallError::Refused(_)) => tally.on_refused(sent, error.to_string()),
            Err(error @ CallError::Broken(_)) => {
                tally.on_error(error.to_string());
                return;
            }
        }
    }
}

/// Fills the key space by putting its keys in a scattered order. `puts` is the total number of
/// puts, which wrap around the key space; `None` puts every key once.
pub(crate) async fn fill(load: &Load, puts: Option<u64>) -> Result<Measurement, String> {
    let connections = load.target.connect().await?;
    let tally = Rc::new(Tally::new());
    let key_space = load.key_space;
    let values = Values::new(load.value_bytes);
    let puts = puts.unwrap_or(key_space.into());
    let mut clients = JoinSet::new();
    for first in 0..FILL_CLIENTS {
        let connection = connections[first % connections.len()].clone();
        let keys = Keys::new(key_space, load.distribution, 0, 1);
        let mut requests = Requests::new(Operation::Put, keys, values.clone(), first as u64);
        let tally = tally.clone();
        clients.spawn_local(async move {
            for position in (first as u64..puts).step_by(FILL_CLIENTS) {
                let due = Instant::now();
                let put = requests.put(scattered(position, key_space));
                match connection.call(put.rpc, put.frame).await {
                    Ok(_) => tally.on_done(due),
                    Err(error) => return tally.on_error(error.to_string()),
                }
            }
        });
    }
    let measurement = load.target.measure_all(&tally, clients).await?;
    match measurement.errors.keys().next() {
        Some(error) => Err(format!("cannot fill the key space: {error}")),
        None => Ok(measurement),
    }
}
