//! The clients' writes that are under way, and those that wait for their turn.
//!
//! Writes are executed in the order of the leader's log, and the leader takes only so many bytes of them at a time. A client with
//! many large ones would take all of that: others' would be refused, or would have to wait behind them. So each member has only a
//! little under way, and the rest waits here. The hosts have their turns, and at each host the connections, by bytes and not by
//! requests (start-time fair queueing): who writes little is next, however much others have waiting.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tenure_api::ApiError;
use tenure_store::{Command, KeyCommand, RequestOp, TxnRequest};
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};

use crate::admission::load_shedding::Backlog;
use crate::admission::memory_budget::{ClientId, Usage};

/// How much may be under way; one write may be larger. Eight members together stay below the leader's limit for uncommitted
/// entries.
const MAX_BYTES: usize = 15 << 19;
/// The cost of a write in addition to its bytes.
const WRITE_BYTES: usize = 1 << 10;
/// The cost of a range that a write compares or deletes: it may have many keys, and meanwhile no other write is executed.
const RANGE_BYTES: usize = 64 << 10;
/// So much may be written before those have their turn that wait since then: a client with small writes is not held up by its own.
const CREDIT_BYTES: u64 = 1 << 20;
/// After this time a write is refused: it is certainly not done.
const MAX_WAIT: Duration = Duration::from_secs(5);
/// A transaction of this size is taken for a write before that can be known.
const LARGE_BYTES: usize = 256 << 10;
/// How many shares are remembered before those are looked for that are no longer needed.
const FEW_SHARES: usize = 1024;

/// What a command costs that took so many bytes on the wire.
pub(crate) fn cost(command: &Command, size_bytes: usize) -> usize {
    let ranges = match command {
        Command::Keys(KeyCommand::Txn(txn)) => ranges(txn),
        Command::Keys(KeyCommand::DeleteRange(delete)) => usize::from(!delete.range_end.is_empty()),
        _ => 0,
    };
    WRITE_BYTES + size_bytes + (ranges * RANGE_BYTES).min(MAX_BYTES / 2)
}

/// How many ranges a transaction compares or deletes. (What it reads is read later, and holds up nobody.)
fn ranges(txn: &TxnRequest) -> usize {
    let compared = txn.compare.iter().filter(|compare| !compare.range_end.is_empty()).count();
    let in_operation = |operation: &RequestOp| match operation {
        RequestOp::DeleteRange(delete) => usize::from(!delete.range_end.is_empty()),
        RequestOp::Txn(txn) => ranges(txn),
        RequestOp::Range(_) | RequestOp::Put(_) | RequestOp::Unset => 0,
    };
    compared + txn.success.iter().chain(&txn.failure).map(in_operation).sum::<usize>()
}

/// The writes of all clients.
#[derive(Clone, Default)]
pub(crate) struct Writes(Arc<Desk>);

/// As long as nobody waits, a write costs a few atomic operations and no lock.
#[derive(Default)]
struct Desk {
    under_way_bytes: AtomicUsize,
    /// How many wait. It is changed with the lock.
    waiting: AtomicUsize,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    last_number: u64,
    shares: Shares<Option<IpAddr>>,
    hosts: BTreeMap<Option<IpAddr>, Host>,
}

/// A host whose writes wait, or did a moment ago.
#[derive(Default)]
struct Host {
    /// By connection.
    shares: Shares<u64>,
    waiting: BTreeMap<Position, oneshot::Sender<WritePermit>>,
    backlog: Backlog,
}

/// The order at a host: of those whose turn begins at the same time, the smallest is first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Position {
    begin: u64,
    bytes: usize,
    number: u64,
    connection: u64,
}

/// How much each of several has had. The time is measured in bytes.
struct Shares<K> {
    /// When the last turn began.
    now: u64,
    /// The end of what each has had.
    ends: BTreeMap<K, u64>,
    max_ends: usize,
}

impl<K> Default for Shares<K> {
    fn default() -> Self {
        Shares { now: 0, ends: BTreeMap::new(), max_ends: FEW_SHARES }
    }
}

impl<K: Ord> Shares<K> {
    /// When the next turn of `who` begins.
    fn begin(&self, who: &K) -> u64 {
        self.ends.get(who).map_or(self.now, |end| end.saturating_sub(CREDIT_BYTES).max(self.now))
    }

    fn give(&mut self, who: K, bytes: usize) {
        let end = self.ends.entry(who).or_default();
        *end = self.now.max(*end) + bytes as u64;
    }

    /// A turn that was given is not used.
    fn take_back(&mut self, who: &K, bytes: usize) {
        if let Some(end) = self.ends.get_mut(who) {
            *end = end.saturating_sub(bytes as u64);
        }
    }

    /// A turn has begun. Returns whether shares were forgotten that make no difference any more.
    fn go_on(&mut self, begin: u64) -> bool {
        self.now = self.now.max(begin);
        let are_many = self.ends.len() > self.max_ends;
        if are_many {
            self.ends.retain(|_, end| *end > self.now);
            self.max_ends = FEW_SHARES.max(2 * self.ends.len());
        }
        are_many
    }
}

/// A write that may be made, until it is answered or was refused.
pub(crate) struct WritePermit {
    writes: Writes,
    bytes: usize,
}

impl Writes {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// How much is under way.
    pub(crate) fn used(&self) -> Usage {
        Usage { bytes: self.0.under_way_bytes.load(SeqCst), max_bytes: MAX_BYTES }
    }

    /// Refuses a large request that is still arriving, if as a write it would be refused now. Receiving all of them whole would
    /// take the processors, and with that a refusal seconds (ADR 28).
    ///
    /// After its first piece it is refused only if other writes of its connection wait: an overloaded host is over its limit
    /// at some moment of every slow upload.
    pub(crate) fn check_arriving(&self, size_bytes: usize, is_first_piece: bool) -> Result<(), ApiError> {
        if size_bytes < LARGE_BYTES || self.0.waiting.load(SeqCst) == 0 {
            return Ok(());
        }
        let ClientId { host, connection } = ClientId::current();
        let refuses = |Host { backlog, .. }: &Host| {
            (is_first_piece || backlog.has(connection)) && backlog.refuses(connection, size_bytes)
        };
        if self.lock().hosts.get(&host).is_some_and(refuses) {
            Err(ApiError::TooManyRequests)
        } else {
            Ok(())
        }
    }

    /// Waits until a write that costs this much may be made.
    pub(crate) async fn begin(&self, bytes: usize) -> Result<WritePermit, ApiError> {
        if let Some(in_flight) = self.begin_at_once(bytes) {
            return Ok(in_flight);
        }
        // Boxed: hardly any write needs space for this.
        Box::pin(self.wait(bytes)).await
    }

    fn begin_at_once(&self, bytes: usize) -> Option<WritePermit> {
        if self.0.waiting.load(SeqCst) == 0 { self.take(bytes) } else { None }
    }

    /// Takes so many bytes, if there is room for them.
    fn take(&self, bytes: usize) -> Option<WritePermit> {
        let more = |before| (before == 0 || before + bytes <= MAX_BYTES).then_some(before + bytes);
        let reserved = self.0.under_way_bytes.fetch_update(SeqCst, SeqCst, more);
        reserved.is_ok().then(|| WritePermit { writes: self.clone(), bytes })
    }

    async fn wait(&self, bytes: usize) -> Result<WritePermit, ApiError> {
        let mut place = self.join(ClientId::current(), bytes).ok_or(ApiError::TooManyRequests)?;
        match timeout(MAX_WAIT, &mut place.permit).await {
            Ok(permit) => permit.map_err(|_| ApiError::Stopped),
            Err(_) => Err(ApiError::TooManyRequests),
        }
    }

    /// A place among those that wait, unless the wait would be too long.
    fn join(&self, origin: ClientId, bytes: usize) -> Option<Place> {
        let mut state = self.lock();
        state.last_number += 1;
        let (number, connection) = (state.last_number, origin.connection);
        let host = state.hosts.entry(origin.host).or_default();
        if !host.backlog.admit(Instant::now(), connection, bytes) {
            return None;
        }
        // Before room is looked for: if there is none then, the next write that ends finds that somebody waits.
        self.0.waiting.fetch_add(1, SeqCst);
        let position = Position { begin: host.shares.begin(&connection), bytes, number, connection };
        host.shares.give(connection, bytes);
        let (sender, permit) = oneshot::channel();
        host.waiting.insert(position, sender);
        self.hand_out(&mut state);
        Some(Place { writes: self.clone(), host: origin.host, position, permit })
    }

    /// Lets those begin whose turn it is.
    fn hand_out(&self, state: &mut State) {
        while let Some((begin, bytes, host)) = state.next()
            && let Some(in_flight) = self.take(bytes)
        {
            let permit = state.hosts.get_mut(&host).and_then(Host::pop).expect("its write is the next");
            self.0.waiting.fetch_sub(1, SeqCst);
            state.shares.give(host, bytes);
            if state.shares.go_on(begin) {
                let State { hosts, shares, .. } = state;
                hosts.retain(|host, it| !it.waiting.is_empty() || shares.ends.contains_key(host));
            }
            let given = permit.send(in_flight);
            assert!(given.is_ok(), "who gives up leaves first");
        }
        if self.0.waiting.load(SeqCst) == 0 {
            (state.hosts, state.shares) = Default::default();
        }
    }
}

impl State {
    /// When the next turn begins, of which length and whose it is.
    fn next(&self) -> Option<(u64, usize, Option<IpAddr>)> {
        let first = |(host, it): (&Option<IpAddr>, &Host)| {
            let (position, _) = it.waiting.first_key_value()?;
            Some((self.shares.begin(host), position.bytes, *host))
        };
        self.hosts.iter().filter_map(first).min()
    }
}

impl Host {
    fn pop(&mut self) -> Option<oneshot::Sender<WritePermit>> {
        let (Position { begin, bytes, connection, .. }, permit) = self.waiting.pop_first()?;
        self.shares.go_on(begin);
        self.backlog.begin(Instant::now(), connection, bytes);
        Some(permit)
    }
}

impl Drop for WritePermit {
    fn drop(&mut self) {
        let Desk { under_way_bytes, waiting, .. } = &*self.writes.0;
        under_way_bytes.fetch_sub(self.bytes, SeqCst);
        if waiting.load(SeqCst) > 0 {
            self.writes.hand_out(&mut self.writes.lock());
        }
    }
}

/// A place among those that wait, which is left however the wait ends.
struct Place {
    writes: Writes,
    host: Option<IpAddr>,
    position: Position,
    permit: oneshot::Receiver<WritePermit>,
}

impl Drop for Place {
    /// The receiver is dropped after this, and with it a turn that has come too late.
    fn drop(&mut self) {
        let mut state = self.writes.lock();
        if let Some(host) = state.hosts.get_mut(&self.host)
            && host.waiting.remove(&self.position).is_some()
        {
            let Position { connection, bytes, .. } = self.position;
            host.backlog.remove(connection, bytes);
            host.shares.take_back(&connection, bytes);
            self.writes.0.waiting.fetch_sub(1, SeqCst);
            // It may have been too large for what is free.
            self.writes.hand_out(&mut state);
        }
    }
}

#[cfg(test)]
mod tests {
    use tenure_store::{Compare, Operand, PutRequest, Relation};

    use super::*;

    const LARGE: usize = 1_500_000;

    fn from(host: u8, connection: u64) -> ClientId {
        ClientId { host: Some([10, 0, 0, host].into()), connection }
    }

    fn join(writes: &Writes, origin: ClientId, bytes: usize) -> Place {
        writes.join(origin, bytes).expect("it may wait")
    }

    /// Lets writes end, the first first, until the one of this place begins. Returns how many bytes have begun until then.
    fn bytes_before(place: &mut Place, in_flight: &mut Vec<WritePermit>, others: &mut [Place]) -> usize {
        let mut bytes = 0;
        loop {
            if place.permit.try_recv().is_ok() {
                return bytes;
            }
            drop(in_flight.remove(0));
            for other in others.iter_mut() {
                if let Ok(begun) = other.permit.try_recv() {
                    bytes += begun.bytes;
                    in_flight.push(begun);
                }
            }
        }
    }

    /// A greedy host has filled everything: so many connections with so many writes each wait.
    fn flood(writes: &Writes, connections: u64, each: usize) -> (Vec<WritePermit>, Vec<Place>) {
        let in_flight = std::iter::from_fn(|| writes.begin_at_once(LARGE)).collect();
        let requests = (0..connections).flat_map(|connection| std::iter::repeat_n(connection, each));
        (in_flight, requests.map(|connection| join(writes, from(1, connection), LARGE)).collect())
    }

    #[test]
    fn a_small_write_is_next_whoever_has_much_waiting() {
        for (connections, each) in [(1, 300), (300, 1)] {
            for host in [1, 2] {
                let writes = Writes::default();
                let (mut in_flight, mut others) = flood(&writes, connections, each);
                for _ in 0..100 {
                    let mut small = join(&writes, from(host, 1000), 2000);
                    let bytes = bytes_before(&mut small, &mut in_flight, &mut others);
                    assert!(bytes <= LARGE, "{connections} connections, host {host}: {bytes}");
                }
            }
        }
    }

    #[test]
    fn a_transaction_that_compares_much_is_as_dear_as_a_large_one() {
        let range = Compare {
            key: "a".into(),
            range_end: "b".into(),
            relation: Relation::Equal,
            operand: Operand::Version(1),
        };
        let inner = TxnRequest { compare: vec![range.clone(); 10], ..TxnRequest::default() };
        let txn = TxnRequest {
            compare: vec![range; 10],
            failure: vec![RequestOp::Txn(inner)],
            ..TxnRequest::default()
        };
        assert_eq!(cost(&txn.into(), 100), WRITE_BYTES + 100 + 20 * RANGE_BYTES);
        assert_eq!(cost(&PutRequest::default().into(), 100), WRITE_BYTES + 100);
    }

    #[test]
    fn writes_that_were_given_up_do_not_count_against_their_connection() {
        let writes = Writes::default();
        let (mut in_flight, mut others) = flood(&writes, 3, 100);
        (0..50).for_each(|_| drop(join(&writes, from(1, 1000), LARGE)));
        let mut small = join(&writes, from(1, 1000), 2000);
        assert_eq!(bytes_before(&mut small, &mut in_flight, &mut others), 0);
    }

    #[test]
    fn hosts_write_as_much_as_each_other() {
        let writes = Writes::default();
        let (mut in_flight, mut others) = flood(&writes, 300, 1);
        let mut honest: Vec<Place> = (0..20).map(|_| join(&writes, from(2, 1000), LARGE)).collect();
        let mut last = honest.pop().expect("there are several");
        others.append(&mut honest);
        let bytes = bytes_before(&mut last, &mut in_flight, &mut others);
        assert!((37..=41).contains(&(bytes / LARGE)), "{bytes}");
    }

    #[test]
    fn a_large_write_does_not_wait_forever_for_small_ones() {
        let writes = Writes::default();
        let (mut in_flight, _) = flood(&writes, 0, 0);
        let (mut first, mut next) = (join(&writes, from(1, 1), LARGE), join(&writes, from(1, 1), LARGE));
        drop(in_flight.remove(0));
        in_flight.push(first.permit.try_recv().expect("there is room"));
        let mut small: Vec<Place> = (2..12).map(|number| join(&writes, from(1, number), 2000)).collect();
        let mut bytes = 0;
        while let Some(place) = small.iter_mut().find(|place| !place.permit.is_empty()) {
            bytes += place.permit.try_recv().expect("it is there").bytes;
            *place = join(&writes, from(1, 2 + bytes as u64 % 10), 2000);
            assert!(bytes < 100 * LARGE);
        }
        assert!(bytes > LARGE, "they do not wait for it either");
        drop(in_flight.remove(0));
        assert!(next.permit.try_recv().is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn a_connection_that_is_far_behind_is_refused_at_once_and_no_other() {
        let writes = Writes::default();
        let _full = writes.begin(MAX_BYTES).await.expect("there is room");
        for (behind, waits) in [(ClientId::current(), Duration::ZERO), (from(1, 7), MAX_WAIT)] {
            let _place = join(&writes, behind, MAX_BYTES);
            tokio::time::advance(crate::admission::load_shedding::PERIOD).await;
            let asked = Instant::now();
            assert_eq!(writes.begin(1).await.err(), Some(ApiError::TooManyRequests));
            assert_eq!(asked.elapsed(), waits);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_upload_that_has_begun_is_refused_only_behind_others_of_its_connection() {
        let own = ClientId::current();
        for (behind, goes_on) in [(own, false), (ClientId { connection: own.connection + 1, ..own }, true)] {
            let writes = Writes::default();
            let _full = writes.begin(MAX_BYTES).await.expect("there is room");
            let _place = join(&writes, behind, 2 * MAX_BYTES);
            tokio::time::advance(crate::admission::load_shedding::PERIOD).await;
            assert!(writes.join(behind, LARGE).is_none());
            assert!(writes.check_arriving(MAX_BYTES, true).is_err());
            assert_eq!(writes.check_arriving(MAX_BYTES, false).is_ok(), goes_on);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn who_waits_too_long_or_gives_up_leaves_nothing_behind() {
        let writes = Writes::default();
        let in_flight = writes.begin(2 * MAX_BYTES).await.expect("the first may be larger");
        assert_eq!(writes.begin(1).await.err(), Some(ApiError::TooManyRequests));
        let mut place = join(&writes, from(1, 1), LARGE);
        drop(join(&writes, from(1, 2), 1));
        drop(in_flight);
        let begun = place.permit.try_recv().expect("its turn");
        drop((place, join(&writes, from(1, 3), 1), begun));
        let Desk { under_way_bytes, waiting, .. } = &*writes.0;
        assert_eq!((under_way_bytes.load(SeqCst), waiting.load(SeqCst)), (0, 0));
        assert!(writes.lock().hosts.is_empty());
    }
}
