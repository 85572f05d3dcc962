//! Decides the order in which waiting requests are admitted, by start-time fair queueing (Goyal et
//! al., 1996) on three levels: among tenants, among the hosts of each tenant, and among the
//! connections of each host. A tenant is a user, or else a host. A client that has used little
//! capacity is admitted next, no matter how much other clients have queued.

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
    /// The state of fair queueing among the tenants.
    clock: VirtualClock<Source>,
    /// For each user, the state of fair queueing among that user's hosts.
    users: BTreeMap<u64, VirtualClock<Option<IpAddr>>>,
    hosts: BTreeMap<Source, Host<T>>,
}

/// The clients of one host that have the same user, or none.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Source {
    user: Option<u64>,
    host: Option<IpAddr>,
}

impl Source {
    pub(super) fn of(client: ClientId) -> Source {
        Source { user: client.user, host: client.host }
    }

    /// Returns the tenant: the user on any host, or this host if there is no user.
    fn tenant(self) -> Source {
        Source { host: self.host.filter(|_| self.user.is_none()), ..self }
    }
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
    source: Source,
    position: Position,
}

impl Ticket {
    pub(super) fn client(self) -> ClientId {
        ClientId {
            user: self.source.user,
            host: self.source.host,
            connection: self.position.connection,
        }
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
            users: BTreeMap::new(),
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
        let (of_host, own) = self.hosts.get(&Source::of(client)).map_or((0, 0), count);
        Shares { all: self.len, of_host, own }
    }

    pub(super) fn backlog(&self, client: ClientId) -> Option<&Backlog> {
        self.hosts.get(&Source::of(client)).map(|host| &host.backlog)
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
        let host = self.hosts.entry(Source::of(client)).or_insert_with(new);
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
        Some(Ticket { source: Source::of(client), position })
    }

    /// Returns the request to admit next, considering only the clients for which `is_eligible` is
    /// true.
    pub(super) fn peek(&self, is_eligible: impl Fn(ClientId) -> bool) -> Option<Ticket> {
        let firsts = self.hosts.iter().filter_map(|(&source, it)| {
            it.waiting
                .keys()
                .map(|&position| Ticket { source, position })
                .find(|it| is_eligible(it.client()))
        });
        // The hosts of a tenant are adjacent. Each tenant competes with its own next request.
        let mut firsts = firsts.peekable();
        let of_tenants = std::iter::from_fn(|| {
            let tenant = firsts.peek()?.source.tenant();
            let clock = tenant.user.and_then(|user| self.users.get(&user));
            std::iter::from_fn(|| firsts.next_if(|it| it.source.tenant() == tenant)).min_by_key(
                |it| {
                    (
                        clock.map(|clock| clock.start_of(&it.source.host, self.credit)),
                        it.cost(),
                        it.position.number,
                    )
                },
            )
        });
        of_tenants.min_by_key(|it| {
            (self.clock.start_of(&it.source.tenant(), self.credit), it.cost(), it.position.number)
        })
    }

    /// Removes the request that [`Scheduler::peek`] has returned, charges its cost to its host and
    /// its tenant, and returns its item.
    pub(super) fn pop(&mut self, now: Instant, Ticket { source, position }: Ticket) -> T {
        let host = self.hosts.get_mut(&source).expect("it is the next");
        let item = host.waiting.remove(&position).expect("it is the next");
        host.clock.advance(position.start);
        host.backlog.begin(now, position.connection, position.cost);
        let mut has_forgotten = self.clock.serve(source.tenant(), position.cost, self.credit);
        if let Some(user) = source.user {
            let clock = self.users.entry(user).or_insert_with(VirtualClock::new);
            has_forgotten |= clock.serve(source.host, position.cost, self.credit);
        }
        if has_forgotten {
            let is_tenant = |source: &Source| self.clock.finishes.contains_key(source);
            self.hosts.retain(|source, it| !it.waiting.is_empty() || is_tenant(source));
            self.users.retain(|&user, _| is_tenant(&Source { user: Some(user), host: None }));
        }
        self.on_left();
        item
    }

    /// Removes a cancelled request if it is still waiting, and refunds its cost to its connection.
    pub(super) fn remove(&mut self, Ticket { source, position }: Ticket) {
        if let Some(host) = self.hosts.get_mut(&source)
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
            self.users = BTreeMap::new();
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

    /// Charges an admitted request to `flow`, and [advances](Self::advance) to its start.
    fn serve(&mut self, flow: K, cost: usize, credit: u64) -> bool {
        let start = self.start_of(&flow, credit);
        self.charge(flow, cost);
        self.advance(start)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn users_get_equal_shares_and_divide_them_among_their_hosts() {
        let mut scheduler = Scheduler::new(0);
        let now = Instant::now();
        let clients = [(1, 1), (1, 2), (1, 3), (2, 1)];
        for (number, (user, host)) in clients.into_iter().enumerate() {
            let host = Some([10, 0, 0, host].into());
            let client = ClientId { user: Some(user), host, connection: number as u64 };
            (0..100).for_each(|_| _ = scheduler.push(now, client, 1, number));
        }
        let mut admitted = [0; 4];
        for _ in 0..60 {
            let next = scheduler.peek(|_| true).expect("requests wait");
            admitted[scheduler.pop(now, next)] += 1;
        }
        assert_eq!(admitted, [10, 10, 10, 30]);
    }
}
