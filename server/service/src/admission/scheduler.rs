//! Decides the order in which waiting requests are admitted, by start-time fair queueing (Goyal et
//! al., 1996) on three levels: among [tenants](Tenant), among the hosts of each tenant, and among
//! the connections of each host. A client that has used little capacity is admitted next, no matter
//! how much other clients have queued.
//!
//! Past usage counts only while requests wait: an empty scheduler forgets it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::client_id::{ClientId, Tenant};

/// Number of flows that a `VirtualClock` may track before it starts to forget the idle ones.
const FEW_FLOWS: usize = 1024;

/// A fair queue of waiting requests, each of which carries a `T`. All operations take logarithmic
/// time.
pub(crate) struct Scheduler<T> {
    /// The burst allowance of a flow: the total request cost that it may use beyond its fair share
    /// without losing priority. A client with cheap requests is thus not delayed by its own earlier
    /// requests.
    credit: u64,
    last_number: u64,
    len: usize,
    order: Level<Tenant>,
    tenants: BTreeMap<Tenant, TenantQueue<T>>,
}

/// The queues of one tenant that has waiting requests, or had some recently.
struct TenantQueue<T> {
    len: usize,
    order: Level<Option<IpAddr>>,
    hosts: BTreeMap<Option<IpAddr>, HostQueue<T>>,
}

/// The queue of one host of a tenant.
struct HostQueue<T> {
    /// The fair queueing state that orders requests among this host's connections.
    clock: VirtualClock<u64>,
    waiting: BTreeMap<Position, T>,
}

/// The sort key of a waiting request among those of the same host.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Position {
    rank: Rank,
    connection: u64,
}

/// The sort key of a flow's next request.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    /// The virtual start time.
    start: u64,
    cost: usize,
    /// The flow's last virtual finish time, so that the flow that has been idle longest wins a tie.
    finish: u64,
    /// The order of arrival.
    number: u64,
}

/// A handle that identifies a waiting request.
#[derive(Clone, Copy)]
pub(crate) struct Ticket {
    client: ClientId,
    position: Position,
}

impl Ticket {
    pub(crate) fn client(self) -> ClientId {
        self.client
    }
}

impl<T> Scheduler<T> {
    pub(crate) fn new(credit: u64) -> Scheduler<T> {
        Scheduler { credit, last_number: 0, len: 0, order: Level::new(), tenants: BTreeMap::new() }
    }

    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// Queues a request.
    pub(crate) fn push(&mut self, client: ClientId, cost: usize, item: T) -> Ticket {
        self.last_number += 1;
        self.len += 1;
        let Scheduler { credit, last_number, .. } = *self;
        let connection = client.connection;
        let host = self.host_mut(client);
        let rank = host.clock.rank(&connection, credit, cost, last_number);
        let position = Position { rank, connection };
        host.clock.charge(connection, cost);
        host.waiting.insert(position, item);
        self.tenant_mut(client).len += 1;
        self.reorder(client);
        Ticket { client, position }
    }

    /// Returns the request to admit next.
    pub(crate) fn peek(&self) -> Option<(Ticket, &T)> {
        let tenant = self.order.first()?;
        let user = if let Tenant::User(user) = tenant { Some(user) } else { None };
        let queue = &self.tenants[&tenant];
        let host = queue.order.first()?;
        let (&position, item) = queue.hosts[&host].waiting.first_key_value()?;
        let client = ClientId { user, host, connection: position.connection };
        Some((Ticket { client, position }, item))
    }

    /// Removes the request that [`Scheduler::peek`] has returned, charges its cost to its host and
    /// its tenant, and returns its item.
    pub(crate) fn pop(&mut self, Ticket { client, position }: Ticket) -> T {
        let credit = self.credit;
        let cost = position.rank.cost;
        let host = self.host_mut(client);
        let item = host.waiting.remove(&position).expect("it is the next");
        host.clock.advance(position.rank.start);
        let TenantQueue { order, hosts, .. } = self.tenant_mut(client);
        if order.clock.serve(client.host, cost, credit) {
            hosts.retain(|host, it| !it.waiting.is_empty() || order.clock.knows(host));
        }
        let has_forgotten = self.order.clock.serve(client.tenant(), cost, credit);
        self.on_left(client);
        if has_forgotten {
            self.tenants.retain(|tenant, it| it.len > 0 || self.order.clock.knows(tenant));
        }
        item
    }

    /// Removes a cancelled request if it is still waiting, and refunds its cost to its connection.
    pub(super) fn remove(&mut self, Ticket { client, position }: Ticket) -> Option<T> {
        let host = self.tenants.get_mut(&client.tenant())?.hosts.get_mut(&client.host)?;
        let item = host.waiting.remove(&position)?;
        host.clock.refund(&position.connection, position.rank.cost);
        self.on_left(client);
        Some(item)
    }

    /// Replaces the `estimated` cost of an admitted request by the `counted` one.
    pub(crate) fn settle(&mut self, client: ClientId, estimated: usize, counted: usize) {
        if self.len > 0 && estimated != counted {
            self.host_mut(client).clock.settle(client.connection, estimated, counted);
            self.tenant_mut(client).order.clock.settle(client.host, estimated, counted);
            self.order.clock.settle(client.tenant(), estimated, counted);
            self.reorder(client);
        }
    }

    fn tenant_mut(&mut self, client: ClientId) -> &mut TenantQueue<T> {
        let new = || TenantQueue { len: 0, order: Level::new(), hosts: BTreeMap::new() };
        self.tenants.entry(client.tenant()).or_insert_with(new)
    }

    fn host_mut(&mut self, client: ClientId) -> &mut HostQueue<T> {
        self.tenant_mut(client)
            .hosts
            .entry(client.host)
            .or_insert_with(|| HostQueue { clock: VirtualClock::new(), waiting: BTreeMap::new() })
    }

    /// Moves the client's host and tenant to the places that their next requests deserve.
    fn reorder(&mut self, client: ClientId) {
        let credit = self.credit;
        let TenantQueue { order, hosts, .. } = self.tenant_mut(client);
        let next = hosts.get(&client.host).and_then(|host| host.waiting.keys().next());
        order.set_next(client.host, next.map(|position| position.rank), credit);
        let next = order.ranked.first().map(|&(rank, _)| rank);
        self.order.set_next(client.tenant(), next, credit);
    }

    fn on_left(&mut self, client: ClientId) {
        self.len -= 1;
        if self.len == 0 {
            self.tenants.clear();
            self.order = Level::new();
        } else {
            self.tenant_mut(client).len -= 1;
            self.reorder(client);
        }
    }
}

/// The order of the flows (tenants, or one tenant's hosts) that have waiting requests.
struct Level<K> {
    clock: VirtualClock<K>,
    ranks: BTreeMap<K, Rank>,
    ranked: BTreeSet<(Rank, K)>,
}

impl<K: Copy + Ord> Level<K> {
    fn new() -> Self {
        Level { clock: VirtualClock::new(), ranks: BTreeMap::new(), ranked: BTreeSet::new() }
    }

    fn first(&self) -> Option<K> {
        self.ranked.first().map(|&(_, flow)| flow)
    }

    /// Ranks `flow` by its `next` request, which has that rank on the level below.
    fn set_next(&mut self, flow: K, next: Option<Rank>, credit: u64) {
        if let Some(old) = self.ranks.remove(&flow) {
            self.ranked.remove(&(old, flow));
        }
        if let Some(Rank { cost, number, .. }) = next {
            let rank = self.clock.rank(&flow, credit, cost, number);
            self.ranks.insert(flow, rank);
            self.ranked.insert((rank, flow));
        }
    }
}

/// The state of start-time fair queueing among flows: the current virtual time, and the virtual
/// finish time of each flow. Virtual time is measured in units of request cost.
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

    fn knows(&self, flow: &K) -> bool {
        self.finishes.contains_key(flow)
    }

    /// Returns the rank of the next request of `flow`. It starts at the flow's last finish time
    /// minus the burst allowance `credit`, but no earlier than the current virtual time.
    fn rank(&self, flow: &K, credit: u64, cost: usize, number: u64) -> Rank {
        let finish = self.finishes.get(flow).copied().unwrap_or(0);
        Rank { start: finish.saturating_sub(credit).max(self.now), cost, finish, number }
    }

    /// Charges an admitted request to `flow`, and [advances](Self::advance) to its start.
    fn serve(&mut self, flow: K, cost: usize, credit: u64) -> bool {
        let start = self.rank(&flow, credit, cost, 0).start;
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

    fn settle(&mut self, flow: K, estimated: usize, counted: usize) {
        self.refund(&flow, estimated.saturating_sub(counted));
        self.charge(flow, counted.saturating_sub(estimated));
    }

    /// Advances the virtual time to `start`. If more than `max_flows` flows are tracked, also
    /// forgets those whose finish time has passed, and returns true.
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
    use crate::admission::client_id::UserId;

    /// Queues 100 requests for each client, given as a user and a host.
    fn backlogged(clients: &[(&str, u8)]) -> Scheduler<usize> {
        let mut scheduler = Scheduler::new(0);
        for (number, &(user, host)) in clients.iter().enumerate() {
            let host = Some([10, 0, 0, host].into());
            let client = ClientId { user: Some(UserId::of(user)), host, connection: number as u64 };
            (0..100).for_each(|_| _ = scheduler.push(client, 1, number));
        }
        scheduler
    }

    #[test]
    fn users_get_equal_shares_and_divide_them_among_their_hosts() {
        let mut scheduler = backlogged(&[("a", 1), ("a", 2), ("a", 3), ("b", 1)]);
        let mut admitted = [0; 4];
        for _ in 0..60 {
            let (next, _) = scheduler.peek().expect("requests wait");
            admitted[scheduler.pop(next)] += 1;
        }
        assert_eq!(admitted, [10, 10, 10, 30]);
    }

    #[test]
    fn a_user_whose_requests_exceed_their_estimates_gets_fewer_of_them() {
        let mut scheduler = backlogged(&[("a", 1), ("b", 1)]);
        let mut admitted = [0; 2];
        for _ in 0..55 {
            let (next, _) = scheduler.peek().expect("requests wait");
            let number = scheduler.pop(next);
            scheduler.settle(next.client(), 1, [10, 1][number]);
            admitted[number] += 1;
        }
        assert_eq!(admitted, [5, 50]);
    }
}
