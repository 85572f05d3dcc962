//! Decides the order in which waiting requests are admitted, by start-time fair queueing (Goyal et
//! al., 1996) on two levels: among hosts, and among the connections of each host. A client that has
//! used little capacity is admitted next, no matter how much other clients have queued.

use std::collections::BTreeMap;
use std::net::IpAddr;

use tokio::time::Instant;

use super::load_shedding::Backlog;
use super::memory_budget::ClientId;

/// Number of hosts or connections that a `VirtualClock` may track before it starts to forget the
/// idle ones.
const FEW_FLOWS: usize = 1024;

/// A fair queue of waiting requests, each of which carries a `T`.
pub(super) struct Scheduler<T> {
    /// The burst allowance of a host or connection: the total request cost that it may use beyond
    /// its fair share without losing priority. A client with cheap requests is thus not delayed by
    /// its own earlier requests.
    credit: u64,
    last_number: u64,
    len: usize,
    clock: VirtualClock<Option<IpAddr>>,
    hosts: BTreeMap<Option<IpAddr>, Host<T>>,
}

/// The queue of one host that has waiting requests, or had some recently.
struct Host<T> {
    /// The fair queueing state that orders requests among this host's connections.
    clock: VirtualClock<u64>,
    waiting: BTreeMap<Position, T>,
    backlog: Backlog,
}

/// The sort key of a waiting request among those of the same host: by its virtual start time in
/// fair queueing, then by cost, then by arrival.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Position {
    start: u64,
    cost: usize,
    number: u64,
    connection: u64,
}

/// A handle that identifies a waiting request.
#[derive(Clone, Copy)]
pub(super) struct Ticket {
    host: Option<IpAddr>,
    position: Position,
}

impl Ticket {
    pub(super) fn client(self) -> ClientId {
        ClientId { host: self.host, connection: self.position.connection }
    }

    pub(super) fn cost(self) -> usize {
        self.position.cost
    }
}

/// The amount of a resource that is in use by all clients, by one client's host, and by that client
/// itself.
#[derive(Clone, Copy, Default)]
pub(super) struct Shares {
    pub(super) all: usize,
    pub(super) of_host: usize,
    pub(super) own: usize,
}

impl Shares {
    /// Whether the client may take one more unit of a resource that has `limit` units. This is
    /// allowed while its host's usage plus its own usage is less than the number of free units.
    ///
    /// The client's own usage thus counts twice, so that one connection cannot take its host's
    /// whole share.
    pub(super) fn allow_more(self, limit: usize) -> bool {
        self.of_host + self.own < limit.saturating_sub(self.all)
    }
}

impl<T> Scheduler<T> {
    pub(super) fn new(credit: u64) -> Scheduler<T> {
        Scheduler {
            credit,
            last_number: 0,
            len: 0,
            clock: VirtualClock::new(),
            hosts: BTreeMap::new(),
        }
    }

    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// Counts the waiting requests of all clients, of `client`'s host and of `client` itself. The
    /// last number is the total cost of the client's requests, which equals their count only if
    /// each costs 1.
    pub(super) fn shares(&self, client: ClientId) -> Shares {
        let count = |host: &Host<T>| (host.waiting.len(), host.backlog.cost_of(client.connection));
        let (of_host, own) = self.hosts.get(&client.host).map_or((0, 0), count);
        Shares { all: self.len, of_host, own }
    }

    pub(super) fn backlog(&self, host: Option<IpAddr>) -> Option<&Backlog> {
        self.hosts.get(&host).map(|host| &host.backlog)
    }

    /// Queues a request and returns its ticket, or returns `None` if the request is shed.
    pub(super) fn push(
        &mut self,
        now: Instant,
        client: ClientId,
        cost: usize,
        item: T,
    ) -> Option<Ticket> {
        let new = || Host {
            clock: VirtualClock::new(),
            waiting: BTreeMap::new(),
            backlog: Backlog::default(),
        };
        let host = self.hosts.entry(client.host).or_insert_with(new);
        let connection = client.connection;
        if !host.backlog.admit(now, connection, cost) {
            return None;
        }
        self.last_number += 1;
        self.len += 1;
        let start = host.clock.start_of(&connection, self.credit);
        let position = Position { start, cost, number: self.last_number, connection };
        host.clock.charge(connection, cost);
        host.waiting.insert(position, item);
        Some(Ticket { host: client.host, position })
    }

    /// Returns the request to admit next, considering only the clients for which `is_eligible` is
    /// true.
    pub(super) fn peek(&self, is_eligible: impl Fn(ClientId) -> bool) -> Option<Ticket> {
        let firsts = self.hosts.iter().filter_map(|(&host, it)| {
            it.waiting
                .keys()
                .map(|&position| Ticket { host, position })
                .find(|it| is_eligible(it.client()))
        });
        firsts.min_by_key(|it| {
            (self.clock.start_of(&it.host, self.credit), it.cost(), it.position.number)
        })
    }

    /// Removes the request that [`Scheduler::peek`] has returned, charges its cost to its host, and
    /// returns its item.
    pub(super) fn pop(&mut self, now: Instant, Ticket { host: address, position }: Ticket) -> T {
        let host = self.hosts.get_mut(&address).expect("it is the next");
        let item = host.waiting.remove(&position).expect("it is the next");
        host.clock.advance(position.start);
        host.backlog.begin(now, position.connection, position.cost);
        let start = self.clock.start_of(&address, self.credit);
        self.clock.charge(address, position.cost);
        if self.clock.advance(start) {
            self.hosts.retain(|host, it| {
                !it.waiting.is_empty() || self.clock.finishes.contains_key(host)
            });
        }
        self.on_left();
        item
    }

    /// Removes a cancelled request if it is still waiting, and refunds its cost to its connection.
    pub(super) fn remove(&mut self, Ticket { host, position }: Ticket) {
        if let Some(host) = self.hosts.get_mut(&host)
            && host.waiting.remove(&position).is_some()
        {
            host.backlog.remove(position.connection, position.cost);
            host.clock.refund(&position.connection, position.cost);
            self.on_left();
        }
    }

    fn on_left(&mut self) {
        self.len -= 1;
        if self.len == 0 {
            self.hosts = BTreeMap::new();
            self.clock = VirtualClock::new();
        }
    }
}

/// The state of start-time fair queueing among flows (hosts or connections): the current virtual
/// time, and the virtual finish time of each flow. Virtual time is measured in units of request
/// cost.
struct VirtualClock<K> {
    /// The current virtual time, which is the latest start time of an admitted request.
    now: u64,
    finishes: BTreeMap<K, u64>,
    max_flows: usize,
}

impl<K: Ord> VirtualClock<K> {
    fn new() -> Self {
        VirtualClock { now: 0, finishes: BTreeMap::new(), max_flows: FEW_FLOWS }
    }

    /// Returns the virtual start time, in fair queueing, of the next request of `flow` (a host or
    /// connection). This is the flow's last finish time minus the burst allowance `credit`, but no
    /// earlier than the current virtual time.
    fn start_of(&self, flow: &K, credit: u64) -> u64 {
        self.finishes
            .get(flow)
            .map_or(self.now, |finish| finish.saturating_sub(credit).max(self.now))
    }

    fn charge(&mut self, flow: K, cost: usize) {
        let finish = self.finishes.entry(flow).or_default();
        *finish = self.now.max(*finish) + cost as u64;
    }

    fn refund(&mut self, flow: &K, cost: usize) {
        if let Some(finish) = self.finishes.get_mut(flow) {
            *finish = finish.saturating_sub(cost as u64);
        }
    }

    /// Advances the virtual time to `start`. If more than `max_flows` hosts or connections are
    /// tracked, also forgets those whose finish time has passed, and returns true.
    fn advance(&mut self, start: u64) -> bool {
        self.now = self.now.max(start);
        let are_many = self.finishes.len() > self.max_flows;
        if are_many {
            self.finishes.retain(|_, finish| *finish > self.now);
            self.max_flows = FEW_FLOWS.max(2 * self.finishes.len());
        }
        are_many
    }
}
