//! The key-value clients. Each makes one request at a time, to any member. A client retries a write
//! only if it was certainly not executed, or if it has a serial number or an idempotency key.
//!
//! Requests are random. Each client remembers the latest revision and the last state of each key
//! that it has seen, which makes comparisons succeed often enough to matter.

use tenure_sim_cluster::{CERTAIN_PPM, Random};
use tenure_store::{Command, Relation};

use super::action::Action;
use super::attempt::WriteName;
use super::callers::ClientCredentials;
use super::expected::{Expected, Side};
use super::keys::{KeyState, MAX_KEYS, OperationId};
use super::naming::{Session, draw_key, pick_recent};
use super::operations::Operations;
use super::response::ClientResponse;
use super::selection::Selection;
use crate::plan::{ClientPlan, Plan, RetryPlan, Weights};

/// The probability that a client retries a write that is safe to retry. The value is also reused
/// for unrelated random choices, such as whether a read of all keys gets a filter.
const AGAIN_PPM: u32 = CERTAIN_PPM / 2;
/// The probability that a comparison uses a relation other than equality.
const OTHER_RELATION_PPM: u32 = CERTAIN_PPM / 4;
/// The probability that a client repeats one of its earlier exactly-once writes, and that it gives
/// a new write the name of another one.
const REPEAT_PPM: u32 = CERTAIN_PPM / 10;
/// The maximum delay, in microseconds, before a retry by a probe: a client that tests whether one
/// member serves requests after the faults have ended.
const PROBE_AGAIN_US: u64 = 20_000;
/// The number of wasted attempts after which a probe backs off, and stops the random load. Such
/// attempts cost the cluster work, so clients that retry at once can keep it overloaded.
const MAX_WASTED_ATTEMPTS: u32 = 16;

/// The event that a client is waiting for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Waiting {
    /// The client has no operation in progress, and waits to begin the next one.
    Idle,
    /// The client waits for the response to this operation.
    ClientResponse(OperationId),
    /// The client waits to retry this operation.
    Again(OperationId),
}

/// The role of a client: random load, a scripted request, or a stage of a probe. A probe is a
/// client that stays with one member, to test whether that member serves requests after the faults
/// have ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Purpose {
    /// The client makes random requests.
    Load,
    /// The client is a probe, which tests a member after the faults. In a run with a quota it first
    /// deletes all keys, to free space.
    ProbeDelete,
    /// The client is a probe, which tests a member after the faults, and is compacting the history
    /// to free space.
    ProbeCompact,
    /// The client is a probe, which tests a member after the faults, and retries a write until it
    /// is acknowledged.
    ProbeWrite,
    /// The client is a probe, which tests a member after the faults, and retries a read until it
    /// gets a result.
    ProbeRead,
    /// The client is a probe that has finished testing its member: its write and its read have
    /// completed.
    Completed,
    /// The client is a probe (a test of one member) that was cancelled, because its result is not
    /// needed any more.
    GivenUp,
    /// The client makes only this request, which was scripted with an `Intervention`.
    Errand(Action),
}

/// A client's request.
#[derive(Clone, Debug)]
pub(crate) struct Request {
    pub(crate) operation: OperationId,
    pub(crate) action: Action,
    /// The store command, if the request is a write.
    pub(crate) command: Option<Command>,
    /// The machine to which the request is sent.
    pub(crate) member: usize,
}

/// The TTL, in seconds, of the lease that identifies a client's session for deduplicating retries.
/// It is longer than any run.
pub(crate) const SESSION_TTL_S: i64 = 100_000;
/// The id of the lease with which the first client's retried writes are deduplicated. Further
/// clients use consecutive ids.
const FIRST_SESSION: i64 = 1 << 40;
/// The lowest id of the leases that deduplicate the retried writes of scripted clients.
/// `Intervention::Send` starts such clients.
const FIRST_SENT_SESSION: i64 = 1 << 41;

/// The state of one key-value client.
#[derive(Clone, Debug)]
pub(crate) struct Client {
    pub(crate) waiting: Waiting,
    /// The machine to which the client sends its requests.
    pub(crate) member: usize,
    pub(crate) purpose: Purpose,
    pub(crate) session: Option<Session>,
    uses_keys: bool,
    /// The client's exactly-once writes so far.
    named: Vec<OperationId>,
    /// The client's credentials, in runs with users.
    pub(crate) badge: Option<ClientCredentials>,
    /// The number of times that a request of a probe has timed out, or the probe has had to free
    /// space again.
    wasted_attempts: u32,
    seen_revision: i64,
    seen: [Option<KeyState>; MAX_KEYS as usize],
}

/// All key-value clients of a run.
#[derive(Clone, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
pub(crate) struct Clients {
    pub(crate) each: Vec<Client>,
    pub(crate) operations: Operations,
    plan: ClientPlan,
    retries: RetryPlan,
    /// The names of all clients' writes that have a fingerprint.
    names: Vec<WriteName>,
    random: Random,
    has_users: bool,
    has_quota: bool,
    /// The machines to which clients may send requests.
    pub(crate) reachable: Vec<usize>,
    /// Whether the random load has stopped. Scripted clients, and those that test members after the
    /// faults, still make requests.
    pub(crate) closed: bool,
    /// Whether the random load was stopped because a probe kept timing out.
    pub(crate) is_load_abandoned: bool,
    pub(crate) completed: u64,
}

impl Clients {
    /// Creates the clients of `plan`. The first `plan.sessions` clients have a session, and the
    /// last ones may use idempotency keys. In a run with authentication, all have credentials.
    pub(crate) fn new(plan: &Plan, mut random: Random) -> Clients {
        let Plan { sessions, users, retries, .. } = *plan;
        let members = plan.cluster.machines();
        let has_users = users > 0;
        let has_quota = plan.cluster.replica.quota_bytes.is_some();
        let plan = plan.clients.clone();
        let each = (0..plan.count).map(|number| {
            let session = (number < sessions).then(|| Session::new(FIRST_SESSION + number as i64));
            let uses_keys = plan.count - number <= retries.key_clients;
            let client = Client::new(random.below(members as u64) as usize, Purpose::Load);
            let badge = has_users.then(|| ClientCredentials::for_client(number, users));
            Client { session, uses_keys, badge, ..client }
        });
        let each = each.collect();
        let reachable = (0..members).collect();
        let operations = Operations::new(plan.value_bytes);
        Clients {
            each,
            operations,
            plan,
            retries,
            names: Vec::new(),
            random,
            has_users,
            has_quota,
            reachable,
            closed: false,
            is_load_abandoned: false,
            completed: 0,
        }
    }

    /// Replaces the clients' random number generator.
    pub(crate) fn reseed(&mut self, random: Random) {
        self.random = random;
    }

    /// Adds a probe: a client that sends requests to `member` until a write and a read have
    /// completed. Returns the client's number.
    pub(crate) fn add_probe(&mut self, member: usize) -> usize {
        let purpose = if self.has_quota { Purpose::ProbeDelete } else { Purpose::ProbeWrite };
        let probe = Client::new(member, purpose);
        self.each.push(Client { badge: self.has_users.then(ClientCredentials::root), ..probe });
        self.each.len() - 1
    }

    /// Adds a client that sends one request to `member`. Returns the client's number.
    pub(crate) fn add_errand(&mut self, member: usize, action: Action) -> usize {
        let client = Client::new(member, Purpose::Errand(action));
        self.each.push(Client { badge: self.has_users.then(ClientCredentials::root), ..client });
        self.each.len() - 1
    }

    /// Prepares the scripted client `name` to send `action` to `member` as a write whose retries
    /// are deduplicated, and creates the client if it is new. Returns the client's number.
    pub(crate) fn send(&mut self, member: usize, name: u16, action: Action) -> usize {
        let number = self.sent(name).unwrap_or_else(|| {
            let lease = FIRST_SENT_SESSION + i64::from(name);
            let number = self.add_errand(member, action);
            self.each[number].session = Some(Session::new(lease));
            number
        });
        let client = &mut self.each[number];
        (client.member, client.purpose, client.waiting) =
            (member, Purpose::Errand(action), Waiting::Idle);
        number
    }

    /// Prepares the scripted client `name` to send its last write again, to `member`. Returns the
    /// client's number, or `None` if it has made no write.
    pub(crate) fn send_again(&mut self, member: usize, name: u16) -> Option<usize> {
        let number = self.sent(name)?;
        let last = self.operations.last_of(FIRST_SENT_SESSION + i64::from(name))?;
        let client = &mut self.each[number];
        (client.member, client.waiting) = (member, Waiting::Again(last));
        Some(number)
    }

    fn sent(&self, name: u16) -> Option<usize> {
        let lease = FIRST_SENT_SESSION + i64::from(name);
        self.each.iter().position(|client| {
            client.session.as_ref().is_some_and(|session| session.lease == lease)
        })
    }

    /// Stops the clients numbered `probes`, which were testing whether members serve requests.
    pub(crate) fn give_up(&mut self, probes: &[usize]) {
        for &probe in probes {
            self.each[probe].purpose = Purpose::GivenUp;
        }
    }

    /// The clients' request timeout, in microseconds.
    pub(crate) fn timeout_us(&self) -> u64 {
        self.plan.timeout_us
    }

    /// Draws the delay before a client's first operation, in microseconds.
    pub(crate) fn first_act_us(&mut self) -> u64 {
        self.random.below(self.plan.think_us + 1)
    }

    /// Begins or retries an operation of `client`, and returns the request to send. Returns `None`
    /// if the client is waiting for a response, or has nothing to send.
    pub(crate) fn act(&mut self, client: usize) -> Option<Request> {
        let (operation, command) = match self.each[client].waiting {
            Waiting::ClientResponse(_) => return None,
            Waiting::Again(operation) => (operation, self.operations.again(operation)),
            Waiting::Idle => {
                if let Some(operation) = self.late_retry(client) {
                    (operation, self.operations.again(operation))
                } else {
                    let action = self.next_action(client)?;
                    let name = if action.is_unique() { self.next_name(client) } else { None };
                    self.operations.begin(action, name)
                }
            }
        };
        let it = &mut self.each[client];
        it.waiting = Waiting::ClientResponse(operation);
        Some(Request {
            operation,
            action: self.operations.action(operation),
            command,
            member: it.member,
        })
    }

    /// Now and then picks an earlier write for `client` to send again, however long ago it ended.
    fn late_retry(&mut self, client: usize) -> Option<OperationId> {
        let named = &self.each[client].named;
        if self.closed || named.is_empty() || !self.random.chance(REPEAT_PPM) {
            return None;
        }
        let operation = pick_recent(named, &mut self.random)?;
        self.choose_member(client);
        Some(operation)
    }

    /// Chooses the key or the serial number for the next write of `client`, if it uses either.
    fn next_name(&mut self, client: usize) -> Option<WriteName> {
        let Client { session, uses_keys, named, purpose, .. } = &mut self.each[client];
        let session = session.as_mut().filter(|session| session.is_granted);
        if *purpose != Purpose::Load || session.is_none() && !*uses_keys {
            return session.map(Session::next_in_order);
        }
        let id = OperationId(self.operations.count() as u32);
        named.push(id);
        let random = &mut self.random;
        if random.chance(REPEAT_PPM) && !self.names.is_empty() {
            return pick_recent(&self.names, random);
        }
        let name = match session.filter(|_| !*uses_keys || random.chance(AGAIN_PPM)) {
            Some(session) => session.draw(&self.retries, random),
            None => draw_key(id, &self.retries, random),
        };
        self.names.extend(name.has_fingerprint().then_some(name));
        Some(name)
    }

    /// Chooses a client's next operation and, for random load, the member that receives it. Returns
    /// `None` if the client has nothing to send.
    fn next_action(&mut self, client: usize) -> Option<Action> {
        match self.each[client].purpose {
            Purpose::ProbeDelete => {
                return Some(Action::DeleteSome { first: 0, last: MAX_KEYS - 1 });
            }
            Purpose::ProbeCompact => {
                return Some(Action::Compact { revision: self.each[client].seen_revision });
            }
            Purpose::ProbeWrite => return Some(Action::Put { key: 0 }),
            Purpose::ProbeRead => return Some(Action::Get { key: 0 }),
            // A scripted write with a session has to wait until the session is granted.
            Purpose::Errand(action) => {
                let session = self.each[client].session.as_ref();
                return session.is_none_or(|session| session.is_granted).then_some(action);
            }
            Purpose::Completed | Purpose::GivenUp => return None,
            Purpose::Load => {}
        }
        if self.closed {
            return None;
        }
        self.choose_member(client);
        let keys = u64::from(self.plan.keys.min(MAX_KEYS));
        let key = self.random.below(keys) as u8;
        let random = &mut self.random;
        let seen = &self.each[client];
        let old = |random: &mut Random| random.between(1, seen.seen_revision.max(1) as u64) as i64;
        Some(match kind_of(&self.plan.weights, random) {
            // With `PutIf`, a user may lack only the permission for the comparison, or only the
            // permission for the branch that is not taken.
            Kind::CompareTwo | Kind::PutTwo
                if keys > 1 && self.has_users && random.chance(AGAIN_PPM) =>
            {
                let other = another(key, keys, random);
                Action::PutIf {
                    key,
                    other,
                    expected: expectation(seen.seen[usize::from(other)], random),
                }
            }
            Kind::PutTwo if keys > 1 => {
                Action::PutTwo { first: key, second: another(key, keys, random) }
            }
            Kind::Touch if keys > 1 => Action::Touch { key, other: another(key, keys, random) },
            Kind::CompareTwo if keys > 1 => {
                let keys = [key, another(key, keys, random)];
                let expected = keys.map(|key| expectation(seen.seen[usize::from(key)], random));
                Action::CompareTwo { keys, expected }
            }
            Kind::Put | Kind::PutTwo | Kind::CompareTwo | Kind::Touch => Action::Put { key },
            Kind::CompareSome => {
                let last = random.between(u64::from(key), keys - 1) as u8;
                let expected = expectation(seen.seen[usize::from(key)], random);
                Action::CompareSome { first: key, last, expected }
            }
            Kind::CompareAndSwap => {
                let expected = expectation(seen.seen[usize::from(key)], random);
                Action::CompareAndSwap { key, expected }
            }
            Kind::Delete if random.chance(AGAIN_PPM / 2) => {
                let last = random.between(u64::from(key), keys - 1) as u8;
                Action::DeleteSome { first: key, last }
            }
            Kind::Delete => Action::Delete { key },
            Kind::Get => Action::Get { key },
            Kind::GetAll if random.chance(AGAIN_PPM) => {
                let revision = old(random);
                Action::GetSome { selection: Selection::draw(random, keys, revision) }
            }
            Kind::GetAll => Action::GetAll,
            Kind::GetOld => Action::GetOld { revision: old(random) },
            Kind::GetStale => Action::GetStale { key },
            Kind::Compact => Action::Compact { revision: old(random) },
        })
    }

    fn choose_member(&mut self, client: usize) {
        let stays = self.random.chance(self.plan.loyalty_ppm);
        let client = &mut self.each[client];
        if !stays || !self.reachable.contains(&client.member) {
            client.member = self.random.pick(&self.reachable);
        }
    }

    /// Passes the outcome of an operation to its client. Returns the delay before the client's next
    /// action, in microseconds, or `None` if the client is done.
    pub(crate) fn on_response(
        &mut self,
        client: usize,
        id: OperationId,
        response: ClientResponse,
    ) -> Option<u64> {
        if let Purpose::Errand(_) = self.each[client].purpose {
            self.each[client].waiting = Waiting::Idle;
            return None;
        }
        let action = self.operations.action(id);
        let think_us = self.random.exponential(self.plan.think_us);
        let again = self.random.chance(AGAIN_PPM);
        let it = &mut self.each[client];
        it.waiting = Waiting::Idle;
        let mut is_wasted = response == ClientResponse::Unknown;
        match response {
            ClientResponse::Done { revision, pair } => {
                self.completed += 1;
                it.seen_revision = it.seen_revision.max(revision);
                if let Some(key) = action.key() {
                    it.seen[usize::from(key)] = pair;
                }
                it.purpose = match it.purpose {
                    Purpose::ProbeDelete => Purpose::ProbeCompact,
                    Purpose::ProbeCompact => Purpose::ProbeWrite,
                    Purpose::ProbeWrite => Purpose::ProbeRead,
                    Purpose::ProbeRead => Purpose::Completed,
                    other => other,
                };
                match it.purpose {
                    Purpose::Completed => return None,
                    Purpose::Load | Purpose::GivenUp => {}
                    _ => return Some(0),
                }
            }
            // Other writes have filled the quota again.
            ClientResponse::NotDone if self.has_quota && it.purpose == Purpose::ProbeWrite => {
                it.purpose = Purpose::ProbeDelete;
                is_wasted = true;
            }
            ClientResponse::NotDone => {
                if again && action.is_write() && !self.closed && it.purpose != Purpose::GivenUp {
                    it.waiting = Waiting::Again(id);
                    self.choose_member_for_again(client);
                }
            }
            ClientResponse::Refused => it.badge.iter_mut().for_each(ClientCredentials::forget),
            // With a name, it is safe to retry a write that may have been executed.
            ClientResponse::Unknown => {
                if again && self.operations.name(id).is_some() && !self.closed {
                    it.waiting = Waiting::Again(id);
                    self.choose_member_for_again(client);
                }
            }
        }
        let it = &mut self.each[client];
        if matches!(it.purpose, Purpose::Load | Purpose::GivenUp | Purpose::Completed) {
            return Some(think_us);
        }
        it.wasted_attempts += u32::from(is_wasted);
        if is_wasted && it.wasted_attempts > MAX_WASTED_ATTEMPTS {
            self.is_load_abandoned |= !self.closed;
            self.closed = true;
            return Some(2 * self.plan.timeout_us);
        }
        // A probe only tests whether a member responds: it does not wait long.
        Some(think_us.min(PROBE_AGAIN_US))
    }

    fn choose_member_for_again(&mut self, client: usize) {
        let client = &mut self.each[client];
        if client.purpose == Purpose::Load {
            client.member = self.random.pick(&self.reachable);
        }
    }

    /// Whether no client has an operation in progress at any of these machines.
    pub(crate) fn are_idle(&self, members: &[usize]) -> bool {
        self.each
            .iter()
            .all(|client| client.waiting == Waiting::Idle || !members.contains(&client.member))
    }
}

impl Client {
    fn new(member: usize, purpose: Purpose) -> Client {
        Client {
            waiting: Waiting::Idle,
            member,
            purpose,
            session: None,
            uses_keys: false,
            named: Vec::new(),
            badge: None,
            wasted_attempts: 0,
            seen_revision: 1,
            seen: [None; MAX_KEYS as usize],
        }
    }
}

/// Picks a random key other than `key`, among the first `keys` keys.
fn another(key: u8, keys: u64, random: &mut Random) -> u8 {
    ((u64::from(key) + random.between(1, keys - 1)) % keys) as u8
}

/// Draws a condition on a key whose last state seen by the client is `pair`. The condition usually
/// requires that state, and sometimes a different one.
fn expectation(pair: Option<KeyState>, random: &mut Random) -> Expected {
    let side = match pair {
        None => random.pick(&[Side::ModRevision(0), Side::Version(0)]),
        Some(pair) => random.pick(&[
            Side::ModRevision(pair.mod_revision),
            Side::CreateRevision(pair.create_revision),
            Side::Version(pair.version),
            Side::Writer(pair.writer),
        ]),
    };
    let relation = if random.chance(OTHER_RELATION_PPM) {
        random.pick(&[Relation::Less, Relation::Greater, Relation::NotEqual])
    } else {
        Relation::Equal
    };
    Expected { relation, side }
}

#[derive(Clone, Copy)]
enum Kind {
    Put,
    PutTwo,
    CompareAndSwap,
    CompareTwo,
    CompareSome,
    Touch,
    Delete,
    Get,
    GetAll,
    GetOld,
    GetStale,
    Compact,
}

fn kind_of(weights: &Weights, random: &mut Random) -> Kind {
    let kinds = [
        (weights.put, Kind::Put),
        (weights.put_two, Kind::PutTwo),
        (weights.compare_and_swap, Kind::CompareAndSwap),
        (weights.compare_two, Kind::CompareTwo),
        (weights.compare_some, Kind::CompareSome),
        (weights.touch, Kind::Touch),
        (weights.delete, Kind::Delete),
        (weights.get, Kind::Get),
        (weights.get_all, Kind::GetAll),
        (weights.get_old, Kind::GetOld),
        (weights.get_stale, Kind::GetStale),
        (weights.compact, Kind::Compact),
    ];
    let mut drawn = random.below(kinds.iter().map(|(weight, _)| weight).sum());
    for (weight, kind) in kinds {
        if drawn < weight {
            return kind;
        }
        drawn -= weight;
    }
    Kind::Get
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Requests that time out still cost the cluster work, so clients that retry them at once can
    /// keep a slow cluster overloaded.
    #[test]
    fn a_probe_whose_requests_time_out_backs_off_and_stops_the_load() {
        let plan = Plan::typical(1);
        let mut clients = Clients::new(&plan, Random::new(1));
        let probe = clients.add_probe(0);
        let time_out = |clients: &mut Clients| {
            let operation = clients.act(probe).expect("the probe tries again").operation;
            clients.on_response(probe, operation, ClientResponse::Unknown).unwrap()
        };
        for _ in 0..MAX_WASTED_ATTEMPTS {
            assert!(time_out(&mut clients) <= PROBE_AGAIN_US && !clients.closed);
        }
        assert!(time_out(&mut clients) > plan.clients.timeout_us && clients.closed);
    }
}
