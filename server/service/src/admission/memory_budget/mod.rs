//! Accounts for the memory that the member holds for each connected client.
//!
//! Any client can send the first half of any number of requests, leave any number of responses
//! unread, or open any number of streams. So all memory that is held for a client is counted, at
//! the cost of a few atomic additions per request. When the budget is exhausted, the largest
//! connections of the user, or else the host, that uses the most memory are closed. (Rejecting new
//! requests instead would let a client that has filled the budget keep it, and fixed shares would
//! be too small for well-behaved clients.)
//!
//! Each connection has a small free allowance that does not count against the budget, so ten
//! thousand well-behaved clients are served if there are enough descriptors. Connections beyond a
//! maximum number get no allowance, and count in full.

mod registry;

use std::future::poll_fn;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};

use bytes::Bytes;
use tenure_net::socket::RemoteAddr;
use tokio::sync::Notify;
use tokio::time::Instant;

use self::registry::Connected;
use super::client_id::{AtomicUser, ClientId, UserId};
use super::runtime_time::{RuntimeTime, Turn};
use crate::activity::Address;
use crate::error::{Error, Limit};

/// The memory that each connection may use without counting against the budget that all clients
/// share. This allowance covers the connection itself and one small request.
const FREE_BYTES: usize = 64 << 10;
/// Maximum number of connections whose first `FREE_BYTES` of memory do not count against the
/// budget. Further connections count in full.
const MAX_FREE: usize = 16 << 10;
/// The memory that any one connection can reserve even when the shared budget is exhausted. The
/// connections that use the most memory are then closed to make room.
///
/// Until those connections have closed, the total may exceed the budget by this amount. This is
/// also the minimum budget.
const RESERVED_BYTES: usize = 64 << 20;
/// When the memory budget is exhausted, connections are closed until their memory adds up to this
/// many bytes.
const FREED_BYTES: usize = 16 << 20;
/// The flow control window of a request stream: the number of bytes that a client may send before
/// the server reads them.
pub const STREAM_WINDOW_BYTES: u32 = 1 << 20;
/// Estimated memory of a connection itself: its buffers and its task.
const CONNECTION_BYTES: usize = 36 << 10;
/// Estimated memory of a request apart from its headers and messages: its tasks, and its state in
/// the protocol libraries.
const REQUEST_BYTES: usize = 24 << 10;
/// Estimated memory of a header apart from its name and value.
const HEADER_BYTES: usize = 128;

const _: () = assert!(CONNECTION_BYTES + REQUEST_BYTES < FREE_BYTES);
const _: () = assert!(FREED_BYTES < RESERVED_BYTES);
const _: () = assert!((STREAM_WINDOW_BYTES as usize) < RESERVED_BYTES);

/// The usage of a limited resource.
pub struct Usage {
    /// The amount in use.
    pub used: usize,
    /// The limit on the amount in use, in the same unit.
    pub limit: usize,
}

/// The memory budget that all clients share, and the registry of their connections.
pub struct MemoryBudget {
    max_bytes: AtomicUsize,
    /// The total memory that all connections have reserved, not counting the first [`FREE_BYTES`]
    /// of each connection.
    reserved_bytes: AtomicUsize,
    connected: Mutex<Connected>,
    /// Maximum number of connections of one user.
    max_user_connections: AtomicUsize,
    runtime_time: Arc<RuntimeTime>,
    refusals: AtomicU64,
    stalls: AtomicU64,
}

/// The memory account of one client connection.
pub struct Client {
    all: Arc<MemoryBudget>,
    /// The client's host and connection.
    id: ClientId,
    /// The user of the connection's latest authenticated request, who is charged for its memory.
    user: AtomicUser,
    address: Address,
    free_bytes: usize,
    /// The client's total. Its lock is held until the shared total is updated too: otherwise a
    /// release could subtract bytes there before another thread has added them.
    reserved_bytes: Mutex<usize>,
    evicted: Notify,
    /// The signal that an operator wants the connection closed.
    disconnected: Notify,
}

impl MemoryBudget {
    /// Creates a budget of `bytes`, but at least 64 MiB, which the largest requests need.
    pub fn new(bytes: usize) -> MemoryBudget {
        MemoryBudget {
            max_bytes: bytes.max(RESERVED_BYTES).into(),
            reserved_bytes: AtomicUsize::new(0),
            connected: Mutex::default(),
            max_user_connections: usize::MAX.into(),
            runtime_time: Arc::default(),
            refusals: AtomicU64::new(0),
            stalls: AtomicU64::new(0),
        }
    }

    /// Changes the budget to `bytes`, with the same minimum. If the clients use more, evicts
    /// connections of one user or host, so call it periodically.
    pub(crate) fn resize(&self, bytes: usize) {
        self.max_bytes.store(bytes.max(RESERVED_BYTES), Ordering::Relaxed);
        let Usage { used, limit } = self.usage();
        if used > limit {
            self.evict(Instant::now(), used - limit);
        }
    }

    /// Closes a connection from now on if its user has more than `count` of them.
    pub(super) fn limit_user_connections(&self, count: usize) {
        self.max_user_connections.store(count, Ordering::Relaxed);
    }

    fn max_bytes(&self) -> usize {
        self.max_bytes.load(Ordering::Relaxed)
    }

    fn lock(&self) -> MutexGuard<'_, Connected> {
        self.connected.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The usage and the limit of the budget, in bytes. A small allowance for each connection is
    /// not counted.
    pub fn usage(&self) -> Usage {
        Usage { used: self.reserved_bytes.load(Ordering::Relaxed), limit: self.max_bytes() }
    }

    /// Returns the number of reservations that were rejected, and the number of transfers that were
    /// aborted because they stalled.
    pub(crate) fn refusals(&self) -> [(Limit, u64); 2] {
        [(Limit::ClientMemory, &self.refusals), (Limit::Stall, &self.stalls)]
            .map(|(limit, count)| (limit, count.load(Ordering::Relaxed)))
    }

    /// Registers a connection, and runs `serve` until it returns or the connection is evicted for
    /// using too much memory. Returns whether the connection was evicted.
    pub async fn serve_connection<F>(
        self: &Arc<Self>,
        remote: RemoteAddr,
        serve: impl FnOnce(Arc<Client>) -> F,
    ) -> bool
    where
        F: Future<Output = ()>,
    {
        let connection = self.connect_from(remote.host(), remote.into());
        let client = connection.0.clone();
        tokio::select! {
            () = serve(client.clone()) => false,
            () = client.evicted.notified() => true,
            () = client.disconnected.notified() => false,
        }
    }

    /// Creates a client that has no connection and cannot be evicted, for callers in the same
    /// process.
    pub fn client(self: &Arc<Self>, host: Option<IpAddr>) -> Arc<Client> {
        self.connect(host).0.clone()
    }

    fn connect(self: &Arc<Self>, host: Option<IpAddr>) -> Connection {
        self.connect_from(host, host.map_or(Address::Local, Address::Host))
    }

    fn connect_from(self: &Arc<Self>, host: Option<IpAddr>, address: Address) -> Connection {
        let mut connected = self.lock();
        connected.last_number += 1;
        let number = connected.last_number;
        let client = Arc::new(Client {
            all: self.clone(),
            id: ClientId { user: None, host, connection: number },
            user: AtomicUser::default(),
            address,
            free_bytes: if connected.len() < MAX_FREE { FREE_BYTES } else { 0 },
            reserved_bytes: 0.into(),
            evicted: Notify::new(),
            disconnected: Notify::new(),
        });
        connected.insert(client.clone());
        drop(connected);
        if client.count(CONNECTION_BYTES).1 > self.max_bytes() && client.free_bytes == 0 {
            self.evict(Instant::now(), FREED_BYTES);
        }
        Connection(client)
    }
}

/// A guard that keeps a client registered in the budget while its connection is open.
struct Connection(Arc<Client>);

impl Drop for Connection {
    fn drop(&mut self) {
        self.0.all.lock().remove(&self.0);
        self.0.release(CONNECTION_BYTES);
    }
}

impl Client {
    /// The client's address.
    pub fn address(&self) -> Address {
        self.address
    }

    /// The identity of this connection, with the user of its latest authenticated request.
    pub fn id(&self) -> ClientId {
        self.id_for(self.user.get())
    }

    /// Returns the identity of a request of `user` on this connection.
    pub(crate) fn id_for(&self, user: Option<UserId>) -> ClientId {
        ClientId { user, ..self.id }
    }

    /// Calls `poll` within the [share of the runtime](super::runtime_time) of this connection's
    /// user or host. Otherwise returns `Pending`, and wakes the task in its `turn`.
    #[inline]
    pub fn poll_fairly<T>(
        &self,
        turn: &mut Turn,
        context: &mut Context<'_>,
        poll: impl FnOnce(&mut Context<'_>) -> Poll<T>,
    ) -> Poll<T> {
        let time = &self.all.runtime_time;
        if !time.is_shared() {
            return poll(context);
        }
        time.poll(self.id().tenant(), turn, context, poll)
    }

    /// Runs `task`, with each poll as in [`Self::poll_fairly`].
    pub async fn run_fairly<T>(&self, mut task: impl Future<Output = T> + Unpin) -> T {
        let mut turn = Turn::default();
        poll_fn(|context| self.poll_fairly(&mut turn, context, |it| Pin::new(&mut task).poll(it)))
            .await
    }

    /// The number of bytes that are reserved for this client.
    pub fn reserved(&self) -> usize {
        *self.lock()
    }

    fn lock(&self) -> MutexGuard<'_, usize> {
        self.reserved_bytes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Reserves `bytes` more for this client. This succeeds if the budget has room, or will have
    /// room once other connections have been evicted.
    fn take(&self, bytes: usize) -> Result<(), Error> {
        let (own, all) = self.count(bytes);
        let max_bytes = self.all.max_bytes();
        // Beyond `RESERVED_BYTES`, a client may use no more memory than it leaves free for others.
        if own + all <= max_bytes || own <= RESERVED_BYTES && all <= max_bytes {
            return Ok(());
        }
        if own <= RESERVED_BYTES && all <= max_bytes + RESERVED_BYTES {
            self.all.evict(Instant::now(), FREED_BYTES);
            return Ok(());
        }
        self.release(bytes);
        self.all.refusals.fetch_add(1, Ordering::Relaxed);
        Err(Error::Overloaded(Limit::ClientMemory))
    }

    /// Charges `bytes` more to this client without checking any limit. Returns this client's new
    /// total, and the new total that all clients have charged to the shared budget.
    fn count(&self, bytes: usize) -> (usize, usize) {
        let mut own = self.lock();
        let counted = self.beyond_free(*own, *own + bytes);
        *own += bytes;
        (*own, self.all.reserved_bytes.fetch_add(counted, Ordering::Relaxed) + counted)
    }

    fn release(&self, bytes: usize) {
        let mut own = self.lock();
        let counted = self.beyond_free(*own - bytes, *own);
        *own -= bytes;
        self.all.reserved_bytes.fetch_sub(counted, Ordering::Relaxed);
    }

    /// Returns how much of a growth in this client's usage, from `from` to `to` bytes, counts
    /// against the shared budget. The client's first `free_bytes` do not count.
    fn beyond_free(&self, from: usize, to: usize) -> usize {
        to.max(self.free_bytes) - from.max(self.free_bytes)
    }
}

/// Memory that is charged to a client for one purpose, and released on drop.
pub struct Reservation {
    client: Arc<Client>,
    bytes: AtomicUsize,
}

impl Reservation {
    /// Creates an empty reservation for `client`.
    pub fn new(client: Arc<Client>) -> Reservation {
        Reservation { client, bytes: AtomicUsize::new(0) }
    }

    /// Creates the reservation for a new request, which covers its fixed overhead and its headers.
    /// `headers` yields the length of each header in bytes.
    ///
    /// # Errors
    ///
    /// [`Error::Overloaded`] if the client may not use that much more memory.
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

    /// Records in the metrics that a transfer of this client was aborted by its
    /// [`StallTimeout`](super::stall_timeout::StallTimeout).
    pub fn on_stall(&self) {
        self.client.all.stalls.fetch_add(1, Ordering::Relaxed);
    }

    /// The client that owns the reservation.
    pub fn client(&self) -> &Arc<Client> {
        &self.client
    }

    /// Grows the reservation by `bytes`. Fails with [`Error::Overloaded`] if the client may not use
    /// that much more memory.
    pub fn take(&self, bytes: usize) -> Result<(), Error> {
        self.client.take(bytes)?;
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
        Ok(())
    }

    /// Shrinks the reservation by `bytes`.
    pub fn release(&self, bytes: usize) {
        self.bytes.fetch_sub(bytes, Ordering::Relaxed);
        self.client.release(bytes);
    }

    /// Grows or shrinks the reservation to `bytes`. Growing fails like [`Self::take`].
    pub fn set(&mut self, bytes: usize) -> Result<(), Error> {
        let before = *self.bytes.get_mut();
        if bytes > before {
            return self.take(bytes - before);
        }
        self.release(before - bytes);
        Ok(())
    }

    /// Wraps `data` in a buffer that adds `bytes` to this reservation until the buffer is dropped.
    /// Fails like [`Self::take`].
    ///
    /// The buffer also keeps the reservation alive, so everything else that the reservation covers
    /// stays charged too.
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

/// The owner of a buffer from [`Reservation::hold`], which releases its bytes on drop.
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
pub(crate) mod tests;
