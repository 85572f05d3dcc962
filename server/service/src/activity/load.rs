//! The recent load by client and prefix, for `tenure top`.
//!
//! The table is bounded by getting coarser: a request without a row of its own counts for a shorter
//! prefix, then for its host, then for its user, and at last for all other clients. So no request
//! is lost, and nothing is evicted. Each user and host has its own share of the rows at each of
//! these levels. A new table begins every period.

use std::hash::BuildHasher;

use hashbrown::{DefaultHashBuilder, HashTable};
use tokio::time::{Duration, Instant};

use super::load_shares::{Level, Shares};
use super::origin::{Address, Origin};

/// The time after which a new table begins. A report covers the current and the previous period.
const PERIOD: Duration = Duration::from_secs(30);
/// The maximum length of a prefix, in bytes.
const MAX_PREFIX_BYTES: usize = 128;

/// The requests of a period, and the watches and leases that exist now.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct Load {
    /// The number of requests.
    pub requests: u64,
    /// The number of those requests that were writes.
    pub writes: u64,
    /// The number of those requests that were refused for lack of permission, or at a limit.
    pub refused: u64,
    /// The bytes of requests.
    pub received_bytes: u64,
    /// The bytes of responses and watch events.
    pub sent_bytes: u64,
    /// The number of watches.
    pub watches: u64,
    /// The number of leases and ZooKeeper sessions.
    pub leases: u64,
}

impl Load {
    fn add(&mut self, other: &Load) {
        self.requests += other.requests;
        self.writes += other.writes;
        self.refused += other.refused;
        self.received_bytes += other.received_bytes;
        self.sent_bytes += other.sent_bytes;
        self.watches += other.watches;
        self.leases += other.leases;
    }
}

/// The load that one client puts on one prefix.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LoadRow {
    /// The client.
    pub origin: Origin,
    /// The prefix; empty for requests without a key.
    pub prefix: Box<[u8]>,
    /// The load, which no other row includes.
    pub load: Load,
    /// Whether the row includes load of a longer prefix, or of a more specific client.
    pub is_coarse: bool,
}

/// The load by client and prefix, in fewer than 18,000 rows.
#[derive(Default)]
pub struct LoadTable {
    rows: Vec<LoadRow>,
    /// The position of each row in `rows`, by its client and prefix.
    positions: HashTable<usize>,
    hasher: DefaultHashBuilder,
    /// The position of the row that was used last. Pipelined requests mostly need it again.
    last_used: usize,
    shares: Shares,
}

impl LoadTable {
    /// Adds `load` to the most precise row for `origin` and `key` that exists or has room.
    pub fn add(&mut self, origin: &Origin, key: &[u8], load: &Load) {
        let key = &key[..key.len().min(MAX_PREFIX_BYTES)];
        let [one, two, three] = directories(key);
        let precise = if three.is_empty() { key } else { three };
        // A coarse row shows that its client gets no further precise ones.
        if !(self.find(origin, precise)
            || self.find(origin, two) && self.rows[self.last_used].is_coarse)
        {
            self.find_or_insert(origin, [one, two, precise], load.refused > 0);
        }
        self.rows[self.last_used].load.add(load);
    }

    /// Points `last_used` to the row for `origin` and `prefix`, and returns whether it exists.
    fn find(&mut self, origin: &Origin, prefix: &[u8]) -> bool {
        let LoadTable { rows, positions, hasher, last_used, .. } = self;
        let matches = |row: &LoadRow| row.origin == *origin && *row.prefix == *prefix;
        if !rows.get(*last_used).is_some_and(matches) {
            let hash = hasher.hash_one((origin, prefix));
            let Some(&at) = positions.find(hash, |&at| matches(&rows[at])) else { return false };
            *last_used = at;
        }
        true
    }

    /// Points `last_used` to the most precise row that exists, or for which `client` has a share.
    #[cold]
    fn find_or_insert(&mut self, client: &Origin, prefixes: [&[u8]; 3], is_refused: bool) {
        let [one, two, precise] = prefixes;
        let host = Origin { address: client.address.host(), ..client.clone() };
        let user = Origin { address: Address::Unknown, ..client.clone() };
        let others = Origin::new(Address::Unknown, client.protocol);
        let candidates = [
            (Level::Precise, client, precise),
            (Level::Connection, client, two),
            (Level::HostDirectory, &host, one),
            (Level::Host, &host, b""),
            (Level::UserDirectory, &user, one),
            (Level::User, &user, b""),
            (Level::Directory, &others, one),
            (Level::Rest, &others, b""),
        ];
        for (level, origin, prefix) in candidates {
            if !self.find(origin, prefix) {
                if !self.shares.take(level, client, is_refused) {
                    continue;
                }
                self.insert(origin, prefix);
            }
            self.rows[self.last_used].is_coarse |= origin != client || prefix != precise;
            return;
        }
        unreachable!("the last level has no limit");
    }

    fn insert(&mut self, origin: &Origin, prefix: &[u8]) {
        let LoadTable { rows, positions, hasher, last_used, .. } = self;
        *last_used = rows.len();
        rows.push(LoadRow {
            origin: origin.clone(),
            prefix: prefix.into(),
            load: Load::default(),
            is_coarse: false,
        });
        let hash = |&at: &usize| hasher.hash_one((&rows[at].origin, &*rows[at].prefix));
        positions.insert_unique(hash(last_used), *last_used, hash);
    }

    /// The rows, in no particular order.
    pub(crate) fn rows(&self) -> impl Iterator<Item = &LoadRow> {
        self.rows.iter()
    }
}

/// Returns the prefixes of `key` with up to one, two and three directories, and the final slash.
fn directories(key: &[u8]) -> [&[u8]; 3] {
    let extend = |end: usize| {
        let from = end.max(1).min(key.len());
        key[from..].iter().position(|&byte| byte == b'/').map(|at| from + at + 1)
    };
    let one = extend(0);
    let two = one.and_then(extend);
    let three = two.and_then(extend);
    [one, two.or(one), three.or(two).or(one)].map(|end| &key[..end.unwrap_or(0)])
}

/// The load of the last 30 to 60 seconds.
pub(super) struct RecentLoad {
    previous: LoadTable,
    current: LoadTable,
    /// The start of the time that the two tables cover.
    since: Instant,
    period_end: Instant,
}

impl RecentLoad {
    pub(super) fn new(now: Instant) -> RecentLoad {
        RecentLoad {
            previous: LoadTable::default(),
            current: LoadTable::default(),
            since: now,
            period_end: now + PERIOD,
        }
    }

    /// Returns the table of the period that contains `now`.
    pub(super) fn at(&mut self, now: Instant) -> &mut LoadTable {
        while now >= self.period_end {
            self.previous = std::mem::take(&mut self.current);
            self.since = self.period_end - PERIOD;
            self.period_end += PERIOD;
        }
        &mut self.current
    }

    /// Returns the rows of both periods, and the time that they cover.
    pub(super) fn report(&mut self, now: Instant) -> (Vec<LoadRow>, Duration) {
        self.at(now);
        (self.previous.rows().chain(self.current.rows()).cloned().collect(), now - self.since)
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;
    use crate::activity::origin::Protocol;

    fn add(table: &mut LoadTable, host: u32, key: &str) {
        add_as(table, host, None, 0, key);
    }

    fn add_as(table: &mut LoadTable, host: u32, user: Option<&str>, refused: u64, key: &str) {
        let address = Address::Connection(Ipv4Addr::from(host).into(), 1);
        let origin = Origin { user: user.map(Into::into), ..Origin::new(address, Protocol::Grpc) };
        table.add(&origin, key.as_bytes(), &Load { requests: 1, refused, ..Load::default() });
    }

    fn requests(table: &LoadTable, matches: impl Fn(&LoadRow) -> bool) -> u64 {
        table.rows().filter(|row| matches(row)).map(|row| row.load.requests).sum()
    }

    #[test]
    fn a_client_with_many_prefixes_hides_neither_itself_nor_a_later_client() {
        let mut table = LoadTable::default();
        (0..20_000).for_each(|number| add(&mut table, 1, &format!("/app/{number}/key")));
        add(&mut table, 2, "/other/key");
        let is_from = |row: &LoadRow, host| row.origin.address.host().to_string() == host;
        assert_eq!(
            requests(&table, |it| is_from(it, "0.0.0.1") && it.prefix.starts_with(b"/app/")),
            20_000
        );
        assert_eq!(requests(&table, |it| is_from(it, "0.0.0.2") && *it.prefix == *b"/other/"), 1);
    }

    #[test]
    fn no_flood_takes_the_precise_row_of_another_client() {
        // The flood's number of hosts, its user, whether it is refused, and the victim's user.
        for (hosts, user, refused, victim) in [
            (1, None, 0, None),
            (1, Some("app"), 0, Some("app")),
            (20_000, None, 1, None),
            (20_000, Some("noisy"), 0, Some("quiet")),
            (20_000, None, 0, Some("quiet")),
        ] {
            let mut table = LoadTable::default();
            for number in 0..20_000 {
                add_as(&mut table, 1 + number % hosts, user, refused, &format!("/{number}/a/b/c"));
            }
            assert!(table.rows().any(|row| row.is_coarse));
            add_as(&mut table, 0, victim, 0, "/app/a/b/c");
            let is_precise = |it: &LoadRow| *it.prefix == *b"/app/a/b/" && !it.is_coarse;
            assert_eq!(requests(&table, is_precise), 1, "{hosts} {user:?} {refused}");
        }
    }

    #[test]
    fn any_number_of_clients_and_prefixes_is_counted_in_bounded_rows() {
        let mut table = LoadTable::default();
        for number in 0..60_000 {
            let user = (number % 2 == 0).then(|| number.to_string());
            let refused = (number % 3 == 0).into();
            add_as(&mut table, number, user.as_deref(), refused, &format!("/{number}/a/b/key"));
        }
        assert!(table.rows().count() < 18_000);
        assert_eq!(requests(&table, |_| true), 60_000);
    }

    #[test]
    fn a_request_is_reported_for_one_to_two_periods() {
        let start = Instant::now();
        let mut recent = RecentLoad::new(start);
        add(recent.at(start), 1, "key");
        let (rows, window) = recent.report(start + PERIOD * 3 / 2);
        assert_eq!((rows.len(), window), (1, PERIOD * 3 / 2));
        assert_eq!(recent.report(start + PERIOD * 2), (Vec::new(), PERIOD));
    }
}
