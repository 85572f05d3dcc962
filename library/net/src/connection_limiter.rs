//! Chooses the connection to evict when a port has reached its connection limit.
//!
//! Anybody can open connections and leave them idle. A new connection therefore evicts a connection
//! of a host that holds a larger share, preferably an *idle* one, which has not sent a request yet.
//! A connection that has sent a request is *established*. It is never evicted for a new connection
//! from its own host, however many connect later.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::oneshot;

/// The number of times that an idle connection (one that has not sent a request yet) counts when
/// hosts are ranked for eviction. Other connections count once, and hardly any client has more than
/// this many of them.
const IDLE_WEIGHT: usize = 8;

/// Tracks the connections of one port by remote host, and chooses which to evict. The port enforces
/// its own limit by calling [`ConnectionLimiter::evict_for`].
#[derive(Default)]
pub struct ConnectionLimiter {
    /// Whether the limiter is for a port with short requests, such as health probes. A request then
    /// does not protect its connection from eviction, but only makes it the most recently used one.
    is_for_probes: bool,
    slots: Mutex<Slots>,
}

#[derive(Default)]
struct Slots {
    last_number: u64,
    hosts: BTreeMap<Option<IpAddr>, Host>,
}

/// The connections from one host, oldest first, each with the channel that signals its eviction.
#[derive(Default)]
struct Host {
    idle: BTreeMap<u64, oneshot::Sender<()>>,
    /// The connections that have sent a request.
    established: BTreeMap<u64, oneshot::Sender<()>>,
}

/// The registration of a connection with a [`ConnectionLimiter`]. Dropping the slot removes the
/// registration.
pub struct ConnectionSlot {
    limiter: Arc<ConnectionLimiter>,
    host: Option<IpAddr>,
    number: AtomicU64,
    is_established: AtomicBool,
}

impl ConnectionLimiter {
    /// Creates a limiter for ports with short requests, such as health probes. Sending a request
    /// does not protect a connection from eviction: a host's least recently used connection is
    /// evicted first.
    pub fn for_probes() -> ConnectionLimiter {
        ConnectionLimiter { is_for_probes: true, ..ConnectionLimiter::default() }
    }

    fn lock(&self) -> MutexGuard<'_, Slots> {
        self.slots.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Registers a new connection from `host`. Returns its slot, and a future that completes when
    /// the connection is evicted and must be closed.
    pub fn join(
        self: &Arc<Self>,
        host: Option<IpAddr>,
    ) -> (Arc<ConnectionSlot>, impl Future<Output = ()> + use<>) {
        let (sender, receiver) = oneshot::channel();
        let number = self.lock().add(host, sender).into();
        let evicted = async {
            // The slot was dropped without an eviction.
            if receiver.await.is_err() {
                std::future::pending::<()>().await;
            }
        };
        (
            Arc::new(ConnectionSlot {
                limiter: self.clone(),
                host,
                number,
                is_established: false.into(),
            }),
            evicted,
        )
    }

    /// Registers a new connection like [`ConnectionLimiter::join`], but first tries to evict a
    /// connection if at least `limit` connections have not sent a request yet. Also returns whether
    /// a connection was evicted.
    ///
    /// This is for callers that never report a request with `ConnectionSlot::on_request`, so that
    /// every registered connection counts towards `limit`. For example, a caller may keep a
    /// connection registered only during its handshake.
    pub fn admit(
        self: &Arc<Self>,
        host: Option<IpAddr>,
        limit: usize,
    ) -> (Arc<ConnectionSlot>, impl Future<Output = ()> + use<>, bool) {
        let idle: usize = self.lock().hosts.values().map(|host| host.idle.len()).sum();
        let has_evicted = idle >= limit && self.evict_for(host);
        let (slot, evicted) = self.join(host);
        (slot, evicted, has_evicted)
    }

    /// Evicts a connection to make room for a new connection from the host `newcomer`. Returns
    /// whether a connection was evicted.
    ///
    /// A connection is *idle* until it sends its first request. A host's share is its number of
    /// connections, in which each idle one counts `IDLE_WEIGHT` times. The victim's host has a
    /// larger share than `newcomer` would have, or an equal share and an idle connection. That host
    /// loses its oldest idle connection or, if it has none, its newest connection.
    pub fn evict_for(&self, newcomer: Option<IpAddr>) -> bool {
        let mut slots = self.lock();
        let own = slots.hosts.get(&newcomer).map_or(0, Host::weight) + IDLE_WEIGHT;
        let rank = |host: &Option<IpAddr>, it: &Host| {
            let weight = if *host == newcomer { own } else { it.weight() };
            let oldest = it.idle.first_key_value().map(|(&number, _)| Reverse(number));
            (weight > own || weight == own && oldest.is_some()).then_some((
                weight > own,
                oldest.is_some(),
                weight,
                oldest,
            ))
        };
        let hosts = slots.hosts.iter_mut().filter_map(|(host, it)| Some((rank(host, it)?, it)));
        let Some((_, host)) = hosts.max_by_key(|(rank, _)| *rank) else { return false };
        let victim = host.idle.pop_first().or_else(|| host.established.pop_last());
        // Sending fails only if the connection has just ended, which also makes room.
        victim.map(|(_, sender)| sender.send(())).is_some()
    }
}

impl Slots {
    fn add(&mut self, host: Option<IpAddr>, sender: oneshot::Sender<()>) -> u64 {
        self.last_number += 1;
        self.hosts.entry(host).or_default().idle.insert(self.last_number, sender);
        self.last_number
    }
}

impl Host {
    fn weight(&self) -> usize {
        self.established.len() + IDLE_WEIGHT * self.idle.len()
    }
}

impl ConnectionSlot {
    /// Records that the client has sent a request.
    pub fn on_request(&self) {
        if !self.is_established.load(Ordering::Relaxed) {
            self.establish();
        }
    }

    fn establish(&self) {
        let mut slots = self.limiter.lock();
        let number = self.number.load(Ordering::Relaxed);
        let Some(host) = slots.hosts.get_mut(&self.host) else { return };
        // A connection that is not in the map has already been evicted.
        let Some(sender) = host.idle.remove(&number) else { return };
        if self.limiter.is_for_probes {
            self.number.store(slots.add(self.host, sender), Ordering::Relaxed);
        } else {
            host.established.insert(number, sender);
            self.is_established.store(true, Ordering::Relaxed);
        }
    }

    /// Whether the client has sent a request on this connection. Always false if the limiter was
    /// created with `ConnectionLimiter::for_probes`.
    pub fn is_established(&self) -> bool {
        self.is_established.load(Ordering::Relaxed)
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        let mut slots = self.limiter.lock();
        let Some(host) = slots.hosts.get_mut(&self.host) else { return };
        let number = self.number.load(Ordering::Relaxed);
        host.idle.remove(&number);
        host.established.remove(&number);
        if host.weight() == 0 {
            slots.hosts.remove(&self.host);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::Pin;
    use std::task::{Context, Waker};

    use super::*;

    struct Connection {
        slot: Arc<ConnectionSlot>,
        evicted: Pin<Box<dyn Future<Output = ()>>>,
    }

    fn host(number: u8) -> IpAddr {
        [10, 0, 0, number].into()
    }

    /// Opens `count` connections from the host 10.0.0.`from`. With `is_established`, each sends a
    /// request.
    fn connect(
        limiter: &Arc<ConnectionLimiter>,
        from: u8,
        count: usize,
        is_established: bool,
    ) -> Vec<Connection> {
        let connect = || {
            let (slot, evicted) = limiter.join(Some(host(from)));
            if is_established {
                slot.on_request();
            }
            Connection { slot, evicted: Box::pin(evicted) }
        };
        std::iter::repeat_with(connect).take(count).collect()
    }

    /// Returns the positions of the connections that have been evicted.
    fn gone(connections: &mut [Connection]) -> Vec<usize> {
        let mut cx = Context::from_waker(Waker::noop());
        let ready = connections.iter_mut().map(|it| it.evicted.as_mut().poll(&mut cx).is_ready());
        ready.enumerate().filter_map(|(number, is_evicted)| is_evicted.then_some(number)).collect()
    }

    #[test]
    fn connections_without_requests_are_evicted_first() {
        let limiter = Arc::new(ConnectionLimiter::default());
        let mut greedy = connect(&limiter, 1, 20, true);
        greedy.extend(connect(&limiter, 1, 2, false));
        let mut honest = connect(&limiter, 2, 3, true);
        for (newcomer, goes) in
            [(1, Some(20)), (3, Some(20)), (1, None), (3, Some(19)), (2, Some(18))]
        {
            assert_eq!(limiter.evict_for(Some(host(newcomer))), goes.is_some(), "{newcomer}");
            assert_eq!(gone(&mut greedy), Vec::from_iter(goes), "{newcomer}");
            goes.map(|at| greedy.remove(at));
        }
        assert!(gone(&mut honest).is_empty());
        drop((greedy, honest));
        assert!(limiter.lock().hosts.is_empty());
    }

    #[test]
    fn a_host_that_connects_again_and_again_evicts_only_its_own_connections() {
        let limiter = Arc::new(ConnectionLimiter::default());
        let mut member = connect(&limiter, 1, 1, false);
        let admit = |_| {
            let (slot, evicted, _) = limiter.admit(Some(host(2)), 4);
            Connection { slot, evicted: Box::pin(evicted) }
        };
        let mut flood: Vec<_> = (0..100).map(admit).collect();
        assert_eq!((gone(&mut member), gone(&mut flood)), (vec![], (0..97).collect()));
    }

    #[test]
    fn active_connections_are_not_evicted_when_hosts_have_equal_shares() {
        let limiter = Arc::new(ConnectionLimiter::default());
        let mut connections: Vec<_> =
            (1..=10).flat_map(|from| connect(&limiter, from, 8, true)).collect();
        assert!(!limiter.evict_for(Some(host(11))));
        connections.extend(connect(&limiter, 11, 1, false));
        assert!(
            limiter.evict_for(Some(host(12))),
            "one that says nothing is no more than a new one"
        );
        assert_eq!(gone(&mut connections), [80]);
    }

    #[test]
    fn least_recently_used_probe_connection_is_evicted() {
        let limiter = Arc::new(ConnectionLimiter::for_probes());
        let mut probes: Vec<_> =
            (1..=3).flat_map(|from| connect(&limiter, from, 1, true)).collect();
        probes[0].slot.on_request();
        assert!(limiter.evict_for(Some(host(4))));
        assert_eq!(gone(&mut probes), [1]);
        probes.remove(1);
        probes[1].slot.on_request();
        assert!(limiter.evict_for(Some(host(4))));
        assert_eq!(gone(&mut probes), [0]);
    }
}
