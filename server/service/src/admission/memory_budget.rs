//! The clients that are connected, and the memory that is taken for each of them.
//!
//! Anybody may send the first half of any number of requests, leave any number of responses unread,
//! or open any number of streams. So whatever is kept for a client is counted, with a few atomic
//! additions for each request. When all of the memory is taken, connections are closed: of the host
//! that takes the most, those that take the most. (If requests were refused instead, a client that
//! has filled the memory could keep it; and fixed shares would be too small for honest clients.)
//!
//! What a connection needs in any case is not part of that memory: ten thousand honest clients are
//! served, if there are descriptors for them. Only if there are even more connections, the further
//! ones count whole.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use bytes::Bytes;
use tenure_net::LogThrottle;
use tenure_net::socket::RemoteAddr;
use tokio::sync::Notify;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::error::{Error, Limit};

/// The most memory for all clients together, besides [`FREE_BYTES`] for each connection.
const MAX_BYTES: usize = 512 << 20;
/// Enough for a connection with a small request.
const FREE_BYTES: usize = 64 << 10;
/// How many connections have free bytes.
const MAX_FREE: usize = 16 << 10;
/// Every connection may take this much, if need be at the expense of those that take the most.
/// Until these are closed, others may take this much in addition to the limit.
const RESERVED_BYTES: usize = 64 << 20;
/// So much is free when connections have been closed for lack of memory.
const FREED_BYTES: usize = 16 << 20;
/// After this time others are closed, even if what was kept for the last ones is still needed.
const FREED_AFTER: Duration = Duration::from_secs(1);
/// How much unread request data a request may have in flight.
pub const STREAM_WINDOW_BYTES: u32 = 1 << 20;
/// The cost of a connection: its buffers, its task.
const CONNECTION_BYTES: usize = 36 << 10;
/// The cost of a request in addition to its headers and messages: its tasks, what the libraries
/// remember of it.
const REQUEST_BYTES: usize = 24 << 10;
/// The cost of a header in addition to its name and value.
const HEADER_BYTES: usize = 128;

/// Where something comes from.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ClientId {
    /// The client's machine; none if it is this one, through a Unix socket.
    pub host: Option<IpAddr>,
    /// The number of the connection.
    pub connection: u64,
}

impl ClientId {
    /// The current client, or the member itself if there is none.
    pub fn current() -> ClientId {
        CURRENT_CLIENT
            .try_with(|client| client.origin)
            .unwrap_or(ClientId { host: None, connection: 0 })
    }
}

tokio::task_local! {
    /// The client that is served. That is known where a request arrives, and needed only deep
    /// below.
    static CURRENT_CLIENT: Arc<Client>;
}

/// Starts a task in the name of the client that is served, if this is called for one. The task may
/// outlast the request.
pub fn spawn(task: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
    match CURRENT_CLIENT.try_with(Arc::clone) {
        Ok(client) => tokio::spawn(CURRENT_CLIENT.scope(client, task)),
        Err(_) => tokio::spawn(task),
    }
}

/// Counts what the client that is served may send of a request while nobody reads it, which the
/// library keeps. Needed wherever a stream of requests is held up.
pub fn unread() -> Result<Option<Reservation>, Error> {
    let reserved = Reservation::for_current_client();
    reserved.as_ref().map_or(Ok(()), |reserved| reserved.take(STREAM_WINDOW_BYTES as usize))?;
    Ok(reserved)
}

/// The usage of a limited resource.
pub struct Usage {
    /// What is in use.
    pub used: usize,
    /// The limit.
    pub limit: usize,
}

/// All clients.
pub struct MemoryBudget {
    max_bytes: usize,
    /// What connections have taken beyond their [`FREE_BYTES`].
    reserved_bytes: AtomicUsize,
    connected: Mutex<Connected>,
    refusals: AtomicU64,
    stalls: AtomicU64,
}

#[derive(Default)]
struct Connected {
    last_number: u64,
    clients: BTreeMap<u64, Arc<Client>>,
    /// Those that were told to go.
    leaving: Vec<Weak<Client>>,
    last_told: Option<Instant>,
    told: LogThrottle,
}

/// A connection.
pub struct Client {
    all: Arc<MemoryBudget>,
    origin: ClientId,
    free_bytes: usize,
    reserved_bytes: AtomicUsize,
    evicted: Notify,
}

impl Default for MemoryBudget {
    fn default() -> MemoryBudget {
        MemoryBudget::within(MAX_BYTES)
    }
}

impl MemoryBudget {
    /// A budget of at most this size, unless that is too small for the largest requests.
    pub fn within(bytes: usize) -> MemoryBudget {
        let (reserved_bytes, connected, refusals, stalls) = Default::default();
        MemoryBudget {
            max_bytes: bytes.clamp(RESERVED_BYTES, MAX_BYTES),
            reserved_bytes,
            connected,
            refusals,
            stalls,
        }
    }

    fn lock(&self) -> MutexGuard<'_, Connected> {
        self.connected.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The memory that all of them take.
    pub fn usage(&self) -> Usage {
        Usage { used: self.reserved_bytes.load(Ordering::Relaxed), limit: self.max_bytes }
    }

    /// How many reservations were refused, and how many stalled transfers were ended.
    pub(crate) fn refusals(&self) -> [(Limit, u64); 2] {
        [(Limit::ClientMemory, &self.refusals), (Limit::Stall, &self.stalls)]
            .map(|(limit, count)| (limit, count.load(Ordering::Relaxed)))
    }

    /// Serves a client until its connection ends, or has to be closed because it takes too much
    /// memory. Returns whether it was evicted for that.
    pub async fn serve_connection<F>(
        self: &Arc<Self>,
        remote: RemoteAddr,
        serve: impl FnOnce(Arc<Client>) -> F,
    ) -> bool
    where
        F: Future<Output = ()>,
    {
        let connection = self.connect(remote.host());
        let client = connection.0.clone();
        tokio::select! {
            () = serve(client.clone()) => false,
            () = client.evicted.notified() => true,
        }
    }

    /// A client without a connection, which cannot be evicted: for callers in the same process.
    pub fn client(self: &Arc<Self>, host: Option<IpAddr>) -> Arc<Client> {
        self.connect(host).0.clone()
    }

    fn connect(self: &Arc<Self>, host: Option<IpAddr>) -> Connection {
        let mut connected = self.lock();
        connected.last_number += 1;
        let number = connected.last_number;
        let client = Arc::new(Client {
            all: self.clone(),
            origin: ClientId { host, connection: number },
            free_bytes: if connected.clients.len() < MAX_FREE { FREE_BYTES } else { 0 },
            reserved_bytes: 0.into(),
            evicted: Notify::new(),
        });
        connected.clients.insert(number, client.clone());
        drop(connected);
        if client.count(CONNECTION_BYTES).1 > self.max_bytes && client.free_bytes == 0 {
            self.evict(Instant::now());
        }
        Connection(client)
    }

    /// Has connections closed, unless some are being closed already.
    fn evict(&self, now: Instant) {
        let mut connected = self.lock();
        let is_recent = connected.last_told.is_some_and(|told| now - told < FREED_AFTER);
        if is_recent && connected.leaving.iter().any(|client| client.strong_count() > 0) {
            return;
        }
        connected.last_told = Some(now);
        let mut hosts = BTreeMap::<_, usize>::new();
        for client in connected.clients.values() {
            *hosts.entry(client.origin.host).or_default() +=
                client.beyond_free(0, client.reserved());
        }
        let Some((largest, _)) = hosts.into_iter().max_by_key(|&(_, bytes)| bytes) else { return };
        let of_largest = connected.clients.values().filter(|client| client.origin.host == largest);
        let mut clients: Vec<_> = of_largest
            .map(|client| (client.beyond_free(0, client.reserved()), client.clone()))
            .collect();
        // Of those that take the same, the newest go: who was there before is not to blame.
        clients.sort_unstable_by_key(|(bytes, client)| Reverse((*bytes, client.origin.connection)));
        let mut bytes = 0;
        connected.leaving.clear();
        for (reserved, client) in clients {
            if bytes >= FREED_BYTES {
                break;
            }
            bytes += reserved;
            client.evicted.notify_one();
            connected.leaving.push(Arc::downgrade(&client));
        }
        let connections = connected.leaving.len();
        if let Some(times) = connected.told.again() {
            let host = largest.map_or_else(|| "this machine".to_owned(), |host| host.to_string());
            tracing::warn!(%host, connections, bytes, times, "client memory limit reached; closed the largest connections");
        }
    }
}

/// An open connection.
struct Connection(Arc<Client>);

impl Drop for Connection {
    fn drop(&mut self) {
        let Client { all, origin, .. } = &*self.0;
        all.lock().clients.remove(&origin.connection);
        self.0.release(CONNECTION_BYTES);
    }
}

impl Client {
    /// Calls a function with this client as the current client.
    pub fn serve<T>(self: &Arc<Self>, work: impl FnOnce() -> T) -> T {
        CURRENT_CLIENT.sync_scope(self.clone(), work)
    }

    /// The bytes that are reserved for it.
    pub fn reserved(&self) -> usize {
        self.reserved_bytes.load(Ordering::Relaxed)
    }

    /// Takes this many more bytes, if there are enough, or will be in a moment.
    fn take(&self, bytes: usize) -> Result<(), Error> {
        let (own, all) = self.count(bytes);
        let max_bytes = self.all.max_bytes;
        // A client with much may have no more than it leaves to others.
        if own + all <= max_bytes || own <= RESERVED_BYTES && all <= max_bytes {
            return Ok(());
        }
        if own <= RESERVED_BYTES && all <= max_bytes + RESERVED_BYTES {
            self.all.evict(Instant::now());
            return Ok(());
        }
        self.release(bytes);
        self.all.refusals.fetch_add(1, Ordering::Relaxed);
        Err(Error::Overloaded(Limit::ClientMemory))
    }

    /// Adds this many bytes, and returns the sums for this client and for all.
    fn count(&self, bytes: usize) -> (usize, usize) {
        let before = self.reserved_bytes.fetch_add(bytes, Ordering::Relaxed);
        let own = before + bytes;
        let counted = self.beyond_free(before, own);
        (own, self.all.reserved_bytes.fetch_add(counted, Ordering::Relaxed) + counted)
    }

    fn release(&self, bytes: usize) {
        let before = self.reserved_bytes.fetch_sub(bytes, Ordering::Relaxed);
        self.all
            .reserved_bytes
            .fetch_sub(self.beyond_free(before - bytes, before), Ordering::Relaxed);
    }

    /// How many of the bytes between these two counts are beyond the free ones.
    fn beyond_free(&self, from: usize, to: usize) -> usize {
        to.max(self.free_bytes) - from.max(self.free_bytes)
    }
}

/// Memory reserved for one purpose; released on drop.
pub struct Reservation {
    client: Arc<Client>,
    bytes: AtomicUsize,
}

impl Reservation {
    /// An empty reservation.
    pub fn new(client: Arc<Client>) -> Reservation {
        Reservation { client, bytes: AtomicUsize::new(0) }
    }

    /// An empty reservation for the client that the current task serves, if any.
    pub fn for_current_client() -> Option<Reservation> {
        CURRENT_CLIENT.try_with(|client| Reservation::new(client.clone())).ok()
    }

    /// A request begins, with headers of these lengths.
    pub fn begin(
        client: &Arc<Client>,
        headers: impl IntoIterator<Item = usize>,
    ) -> Result<Arc<Reservation>, Error> {
        let reserved = Reservation::new(client.clone());
        reserved.take(
            REQUEST_BYTES + headers.into_iter().map(|bytes| HEADER_BYTES + bytes).sum::<usize>(),
        )?;
        Ok(Arc::new(reserved))
    }

    /// Counts that a transfer of this client was ended by its
    /// [`StallTimeout`](super::stall_timeout::StallTimeout).
    pub fn on_stall(&self) {
        self.client.all.stalls.fetch_add(1, Ordering::Relaxed);
    }

    /// The client that owns the reservation.
    pub fn client(&self) -> &Arc<Client> {
        &self.client
    }

    /// Grows the reservation by this many bytes.
    pub fn take(&self, bytes: usize) -> Result<(), Error> {
        self.client.take(bytes)?;
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
        Ok(())
    }

    /// Releases this many reserved bytes.
    pub fn release(&self, bytes: usize) {
        self.bytes.fetch_sub(bytes, Ordering::Relaxed);
        self.client.release(bytes);
    }

    /// Grows or shrinks the reservation to this size.
    pub fn set(&mut self, bytes: usize) -> Result<(), Error> {
        let before = *self.bytes.get_mut();
        if bytes > before {
            return self.take(bytes - before);
        }
        self.release(before - bytes);
        Ok(())
    }

    /// Data that counts as this many bytes until it is dropped, and keeps the rest from being given
    /// back.
    pub fn hold<T>(self: &Arc<Self>, data: T, bytes: usize) -> Result<Bytes, Error>
    where
        T: AsRef<[u8]> + Send + 'static,
    {
        if bytes > 0 {
            self.take(bytes)?;
        }
        Ok(Bytes::from_owner(Held { data, reserved: self.clone(), bytes }))
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.client.release(*self.bytes.get_mut());
    }
}

/// See [`Reservation::hold`].
struct Held<T> {
    data: T,
    reserved: Arc<Reservation>,
    bytes: usize,
}

impl<T: AsRef<[u8]>> AsRef<[u8]> for Held<T> {
    fn as_ref(&self) -> &[u8] {
        self.data.as_ref()
    }
}

impl<T> Drop for Held<T> {
    fn drop(&mut self) {
        if self.bytes > 0 {
            self.reserved.release(self.bytes);
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::net::SocketAddr;
    use std::task::{Context, Waker};

    use super::*;

    const MIB: usize = 1 << 20;

    /// A connection from the host 10.0.0.`host`, which is never closed.
    pub(crate) fn client(all: &Arc<MemoryBudget>, host: u8) -> Arc<Client> {
        all.client(Some([10, 0, 0, host].into()))
    }

    fn reserved_bytes(all: &MemoryBudget) -> usize {
        all.reserved_bytes.load(Ordering::Relaxed)
    }

    /// Takes so many mebibytes, one at a time.
    fn hold(client: &Arc<Client>, count: usize) -> Vec<Reservation> {
        let reserved = std::iter::repeat_with(|| Reservation::new(client.clone())).take(count);
        reserved.take_while(|reserved| reserved.take(MIB).is_ok()).collect()
    }

    fn evicted(client: &Client) -> bool {
        let told = std::pin::pin!(client.evicted.notified());
        told.poll(&mut Context::from_waker(Waker::noop())).is_ready()
    }

    #[test]
    fn exhausted_budget_evicts_the_largest_connections_of_the_largest_host() {
        let all = Arc::new(MemoryBudget::default());
        let connect = |host: u8| all.connect(Some([10, 0, 0, host].into()));
        // The largest connection is not one of the largest host.
        let honest = connect(1);
        let other = connect(2);
        let greedy: Vec<Connection> = (0..9).map(|_| connect(3)).collect();
        let of_honest = hold(&honest.0, 60);
        let mut held: Vec<_> = greedy.iter().map(|greedy| hold(&greedy.0, 49)).collect();
        held[4].extend(hold(&greedy[4].0, 5));
        assert!(reserved_bytes(&all) < MAX_BYTES);
        let of_other = hold(&other.0, 20);
        assert_eq!(of_other.len(), 20, "there will be space in a moment");
        let told: Vec<bool> = greedy.iter().map(|greedy| evicted(&greedy.0)).collect();
        assert_eq!(told.iter().position(|told| *told), Some(4));
        assert_eq!(told.iter().filter(|told| **told).count(), 1, "one is enough");
        assert!(!evicted(&honest.0) && !evicted(&other.0));
        drop((held, greedy, of_honest, of_other, honest, other));
        assert_eq!((reserved_bytes(&all), all.lock().clients.len()), (0, 0));
    }

    #[test]
    fn any_number_of_clients_may_have_a_small_request() {
        let all = Arc::new(MemoryBudget::default());
        let clients: Vec<_> = (0..MAX_FREE).map(|_| all.connect(None)).collect();
        let requests = clients.iter().map(|client| Reservation::begin(&client.0, []));
        let requests: Vec<_> = requests.map(|request| request.expect("within the limit")).collect();
        assert!(clients.iter().all(|client| !evicted(&client.0)));
        requests[0].take(MAX_BYTES / 4).expect("nothing is taken yet");
        drop((requests, clients));
        assert_eq!(reserved_bytes(&all), 0);
    }

    #[test]
    fn a_host_with_many_small_clients_is_not_the_largest() {
        let all = Arc::new(MemoryBudget::default());
        let honest: Vec<_> = (0..10_000).map(|_| all.connect(Some([10, 0, 0, 1].into()))).collect();
        let requests = honest.iter().map(|client| Reservation::begin(&client.0, []));
        let _requests: Vec<_> =
            requests.map(|request| request.expect("within the limit")).collect();
        let greedy: Vec<_> = (0..9).map(|_| all.connect(Some([10, 0, 0, 2].into()))).collect();
        let _held: Vec<_> = greedy.iter().map(|greedy| hold(&greedy.0, 60)).collect();
        assert!(greedy.iter().any(|greedy| evicted(&greedy.0)));
        assert!(honest.iter().all(|honest| !evicted(&honest.0)));
    }

    #[test]
    fn idle_connections_are_evicted_before_they_exhaust_memory() {
        let all = Arc::new(MemoryBudget::default());
        let mut connections: Vec<_> = (0..MAX_FREE).map(|_| all.connect(None)).collect();
        while !connections.iter().any(|connection| evicted(&connection.0)) {
            connections.extend((0..1000).map(|_| all.connect(None)));
            assert!(connections.len() * CONNECTION_BYTES < 3 * MAX_BYTES);
        }
        assert!(connections[..MAX_FREE].iter().all(|first| !evicted(&first.0)));
    }

    #[test]
    fn every_client_gets_a_fair_share_and_a_minimum() {
        let all = Arc::new(MemoryBudget::default());
        let greedy: Vec<_> = (0..8).map(|host| client(&all, host)).collect();
        let held: Vec<_> = greedy.iter().map(|client| hold(client, 1000)).collect();
        let counts: Vec<usize> = held.iter().map(Vec::len).collect();
        assert_eq!(counts[..3], [256, 128, 64]);
        assert!(reserved_bytes(&all) <= MAX_BYTES + RESERVED_BYTES);
    }

    #[test]
    fn a_host_is_an_ipv4_address_or_an_ipv6_prefix() {
        let host = |text: &str| {
            let address: SocketAddr = text.parse().expect("an address");
            RemoteAddr::Address(address).host()
        };
        assert_eq!(host("[2001:db8::1]:1"), host("[2001:db8::2:0:0:1]:2"));
        assert_ne!(host("[2001:db8::1]:1"), host("[2001:db8:0:1::1]:1"));
        assert_eq!(host("[::ffff:10.0.0.1]:1"), Some([10, 0, 0, 1].into()));
        assert_eq!(RemoteAddr::Local.host(), None);
    }
}
