//! `bench watch`: puts keys that are watched, and measures the latency of the events.
//!
//! Each value begins with the time at which its put was due, so the latency of an event can be
//! computed from the event alone.

use std::cell::Cell;
use std::rc::Rc;
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use fastrand::Rng;
use prost::Message;
use tenure_api::pb::etcdserverpb::{self as pb, watch_request::RequestUnion};
use tokio::sync::Notify;
use tokio::task::JoinSet;

use super::connection::{Connection, ResponseStream, Rpc, frame};
use super::pace::Pace;
use super::report::LoadResult;
use super::tally::Tally;
use super::target::Target;
use super::workload::key;

/// The number of undelivered watch events above which the writing clients pause, if they have no
/// fixed rate. Without this limit, the measured latency would be that of an ever-growing queue.
const MAX_IN_FLIGHT: i64 = 50_000;
/// The maximum time to wait, at the end of the load, for the watch events of the last puts.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);

/// The parameters of `bench watch`.
#[derive(Clone, Debug)]
pub(crate) struct WatchLoad {
    pub(crate) target: Target,
    /// The number of watches. Each watches one key, and the watches of one connection share a
    /// stream.
    pub(crate) watches: usize,
    pub(crate) key_space: u32,
    pub(crate) value_bytes: usize,
    /// The number of clients that send puts.
    pub(crate) clients: usize,
    /// The total rate of all clients, in puts per second. `None` means a closed loop.
    pub(crate) rate: Option<u32>,
}

/// The state that the writing clients and the watch streams share.
struct Shared {
    began: Instant,
    events: Tally,
    puts: Tally,
    pace: Pace,
    /// The number of events that the puts sent so far should cause, and that have not arrived yet.
    in_flight: Cell<i64>,
    progress: Notify,
}

/// Runs the load. Returns the measurement of the events, and then the measurement of the puts that
/// caused them.
pub(crate) async fn run(load: &WatchLoad) -> Result<[LoadResult; 2], String> {
    let connections = load.target.connect().await?;
    let mut streams = Vec::new();
    for (number, connection) in connections.iter().enumerate() {
        let keys = (number..load.watches)
            .step_by(connections.len())
            .map(|watch| watch as u32 % load.key_space);
        streams.push(watch(connection, keys.map(key)).await?);
    }
    let shared = Rc::new(Shared {
        began: Instant::now(),
        events: Tally::new(),
        puts: Tally::new(),
        pace: Pace::start(load.rate)?,
        in_flight: Cell::new(0),
        progress: Notify::new(),
    });
    let mut watchers = JoinSet::new();
    for stream in streams {
        watchers.spawn_local(receive(stream, shared.clone()));
    }
    let mut clients = JoinSet::new();
    for number in 0..load.clients {
        let connection = connections[number % connections.len()].clone();
        clients.spawn_local(put(load.clone(), number, connection, shared.clone()));
    }
    let [events, puts] =
        load.target.measure(&shared.pace, [&shared.events, &shared.puts], clients).await?;
    let delivered = async {
        while shared.in_flight.get() > 0 {
            shared.progress.notified().await;
        }
    };
    if tokio::time::timeout(DRAIN_TIMEOUT, delivered).await.is_err() {
        return Err(format!("{} events have not arrived", shared.in_flight.get()));
    }
    let mut common =
        vec![("keys", load.key_space.to_string()), ("value_bytes", load.value_bytes.to_string())];
    common.extend(load.rate.map(|rate| ("rate", rate.to_string())));
    let reported = |what, (name, count): (_, usize), measurement| LoadResult {
        what,
        parameters: [(name, count.to_string())].into_iter().chain(common.clone()).collect(),
        target: load.target.clone(),
        measurement,
    };
    Ok([
        reported("event", ("watches", load.watches), events),
        reported("put", ("clients", load.clients), puts),
    ])
}

/// Opens a watch stream with one watch for each key, and waits until all watches are created.
async fn watch(
    connection: &Connection,
    keys: impl Iterator<Item = Bytes>,
) -> Result<ResponseStream, String> {
    let mut stream = connection.open_stream(Rpc::Watch).await.map_err(|error| error.to_string())?;
    let mut pending = 0;
    for key in keys {
        let create = pb::WatchCreateRequest { key, ..pb::WatchCreateRequest::default() };
        let request = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        stream.requests.send(frame(&request)).map_err(|error| error.to_string())?;
        pending += 1;
    }
    while pending > 0 {
        let response = next_response(&mut stream).await?;
        if response.canceled {
            return Err(format!("a watch was canceled: {}", response.cancel_reason));
        }
        pending -= u32::from(response.created);
    }
    Ok(stream)
}

async fn next_response(stream: &mut ResponseStream) -> Result<pb::WatchResponse, String> {
    let message = stream.next().await.map_err(|error| error.to_string())?;
    let message = message.ok_or("the server ended a watch stream")?;
    pb::WatchResponse::decode(message)
        .map_err(|error| format!("cannot decode a watch response: {error}"))
}

/// Receives the events of one watch stream and records their latencies, until the stream fails.
async fn receive(mut stream: ResponseStream, shared: Rc<Shared>) {
    loop {
        let response = match next_response(&mut stream).await {
            Ok(response) => response,
            Err(error) => return shared.events.on_error(error),
        };
        let now = Instant::now();
        for event in &response.events {
            let value = event.kv.as_ref().and_then(|kv| kv.value.first_chunk::<8>());
            let after = value.map(|bytes| Duration::from_micros(u64::from_be_bytes(*bytes)));
            match after.and_then(|after| shared.began.checked_add(after)).filter(|&due| due <= now)
            {
                Some(due) => shared.events.on_done_at(due, now),
                None => shared.events.on_error("unexpected event: no matching put".to_owned()),
            }
        }
        shared.in_flight.set(shared.in_flight.get() - response.events.len() as i64);
        shared.progress.notify_waiters();
    }
}

/// Runs one client that puts random keys, until the load ends or a put fails.
async fn put(load: WatchLoad, number: usize, connection: Rc<Connection>, shared: Rc<Shared>) {
    let mut random = Rng::with_seed(number as u64);
    loop {
        while load.rate.is_none() && shared.in_flight.get() > MAX_IN_FLIGHT {
            shared.progress.notified().await;
        }
        let Some(due) = shared.pace.turn().await else { return };
        let chosen = random.u32(..load.key_space);
        let after_us = due.saturating_duration_since(shared.began).as_micros() as u64;
        let mut value = BytesMut::from(&after_us.to_be_bytes()[..]);
        value.resize(load.value_bytes.max(value.len()), b'x');
        let request =
            pb::PutRequest { key: key(chosen), value: value.freeze(), ..pb::PutRequest::default() };
        shared.in_flight.set(shared.in_flight.get() + watches_of(chosen, &load));
        match connection.call(Rpc::Put, frame(&request)).await {
            Ok(_) => shared.puts.on_done(due),
            // The outcome of the put is unknown, so its events may or may not arrive.
            Err(error) => return shared.puts.on_error(error.to_string()),
        }
    }
}

/// Returns the number of watches on the key with the given number.
fn watches_of(key: u32, load: &WatchLoad) -> i64 {
    let watches = load.watches as i64;
    let keys = i64::from(load.key_space);
    watches / keys + i64::from(i64::from(key) < watches % keys)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn watches_per_key_add_up_to_the_total() {
        let target = Target {
            endpoints: Vec::new(),
            connections: 1,
            pids: Vec::new(),
            warm_up: Duration::ZERO,
            duration: Duration::ZERO,
        };
        for (watches, key_space) in [(1000, 1), (10, 3), (2, 5), (0, 1)] {
            let load = WatchLoad {
                target: target.clone(),
                watches,
                key_space,
                value_bytes: 8,
                clients: 1,
                rate: None,
            };
            let sum: i64 = (0..key_space).map(|key| watches_of(key, &load)).sum();
            assert_eq!(sum, watches as i64);
        }
    }
}
