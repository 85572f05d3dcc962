//! Chooses the connection that is evicted when a port has no file descriptor for a new one.
//!
//! Anybody can open connections and leave them idle. So a new connection evicts one of a host that
//! has more of them, if possible one that has not sent a request yet. Only such idle ones are
//! evicted for others of the same host: an established client stays, however many connect later.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::oneshot;

/// A connection that has not asked for anything counts as much as so many that have: hardly any
/// client has more of them.
const IDLE_WEIGHT: usize = 8;

/// The connections at one port. The port enforces its limit with [`ConnectionLimiter::evict_for`].
#[derive(Default)]
pub struct ConnectionLimiter {
    /// Connections never become established: the one whose last request is the oldest may always
    /// have to go.
    is_for_probes: bool,
    slots: Mutex<Slots>,
}

#[derive(Default)]
struct Slots {
    last_number: u64,
    hosts: BTreeMap<Option<IpAddr>, Host>,
}

/// The connections of a host by age, each with a way to tell it to go.
#[derive(Default)]
struct Host {
    idle: BTreeMap<u64, oneshot::Sender<()>>,
    /// Those that have asked for something.
    established: BTreeMap<u64, oneshot::Sender<()>>,
}

/// The slot of a connection, until it is dropped.
pub struct ConnectionSlot {
    limiter: Arc<ConnectionLimiter>,
    host: Option<IpAddr>,
    number: AtomicU64,
    is_established: AtomicBool,
}

impl ConnectionLimiter {
    /// A limiter that evicts the least recently used connection, for ports with short-lived
    /// requests.
    pub fn for_probes() -> ConnectionLimiter {
        ConnectionLimiter { is_for_probes: true, ..ConnectionLimiter::default() }
    }

    fn lock(&self) -> MutexGuard<'_, Slots> {
        self.slots.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A slot for a new connection; and a future that ends when the connection has to be closed.
    pub fn join(
        self: &Arc<Self>,
        host: Option<IpAddr>,
    ) -> (Arc<ConnectionSlot>, impl Future<Output = ()> + use<>) {
        let (tells, told) = oneshot::channel();
        let number = self.lock().add(host, tells).into();
        let evicted = async {
            // It has left by itself.
            if told.await.is_err() {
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

    /// Like [`ConnectionLimiter::join`], but first evicts an idle connection if there are `limit`
    /// of them. Also returns whether it did. This is for ports whose connections give up their slot
    /// when they are established.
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

    /// Evicts a connection to make room for a new one from this host. Returns whether one was
    /// evicted.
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
        let told = host.idle.pop_first().or_else(|| host.established.pop_last());
        // If nobody listens, it has just ended by itself.
        told.map(|(_, tells)| tells.send(())).is_some()
    }
}

impl Slots {
    fn add(&mut self, host: Option<IpAddr>, tells: oneshot::Sender<()>) -> u64 {
        self.last_number += 1;
        self.hosts.entry(host).or_default().idle.insert(self.last_number, tells);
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
        // If it is not there, it has to go.
        let Some(tells) = host.idle.remove(&number) else { return };
        if self.limiter.is_for_probes {
            self.number.store(slots.add(self.host, tells), Ordering::Relaxed);
        } else {
            host.established.insert(number, tells);
            self.is_established.store(true, Ordering::Relaxed);
        }
    }

    /// Whether the client has sent a request, which makes the connection established. Never true on
    /// a port for probes.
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

    /// So many connections from the host 10.0.0.`from`, which have asked for something or not.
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

    /// Which of these connections have to go.
    fn gone(connections: &mut [Connection]) -> Vec<usize> {
        let mut cx = Context::from_waker(Waker::noop());
        let told = connections.iter_mut().map(|it| it.evicted.as_mut().poll(&mut cx).is_ready());
        told.enumerate().filter_map(|(number, is_told)| is_told.then_some(number)).collect()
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
