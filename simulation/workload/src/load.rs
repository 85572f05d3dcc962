//! Clients that continuously read and write on all members, and record the history.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tenure_random::Random;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Interval, MissedTickBehavior, sleep};

use crate::checkers::Violation;
use crate::client::{Attempt, Client, Failure, Members};
use crate::environment::RETRY_DELAY;
use crate::history::{ClientResponse, GroupRequest, Guard, KEYS, Origin, Recorder, Scope};

/// The request timeouts of the clients. The short timeout leaves more operations with an unknown
/// outcome. The long one lets a client wait for the server's own response.
const TIMEOUTS: [Duration; 2] = [Duration::from_secs(2), Duration::from_secs(9)];
/// The number of three-key groups that the clients use at the same time. Such a set of groups is
/// called a generation.
const GROUPS: u32 = 6;
/// The time for which the clients use one set of keys (a generation) before they move on to fresh
/// keys.
pub const GENERATION: Duration = Duration::from_secs(8);
/// The maximum number of retries of a write with an idempotency key.
const MAX_RETRIES: u32 = 4;
/// The interval between compactions.
const COMPACTION_INTERVAL: Duration = Duration::from_secs(3);

/// The longest request timeout of any client. This long after the clients have moved on to fresh
/// keys, none of them still waits for a request on the old keys.
pub const MAX_TIMEOUT: Duration = TIMEOUTS[1];

/// The parameters that set the intensity of the workload.
#[derive(Clone, Copy, Debug)]
pub struct Intensity {
    /// The number of clients.
    pub clients: u64,
    /// The minimum interval between two requests of one client. A client also waits for each
    /// response before it sends the next request.
    pub pace: Duration,
    /// The number of recent revisions that a compaction keeps.
    pub kept_revisions: i64,
}

/// A handle to the running clients of the workload.
pub struct Load {
    stop: watch::Sender<bool>,
    clients: JoinSet<()>,
}

/// The state that all clients share.
#[derive(Clone)]
struct Common {
    recorder: Arc<Recorder>,
    members: Members,
    intensity: Intensity,
    is_over: watch::Receiver<bool>,
    violations: mpsc::UnboundedSender<Violation>,
}

/// Returns the numbers of the key groups (three keys each) that the clients use in the period
/// numbered `generation`. The clients move on to fresh keys in each period.
pub fn groups_of(generation: u32) -> std::ops::Range<u32> {
    generation * GROUPS..(generation + 1) * GROUPS
}

/// Returns the number of the generation (the set of keys that the clients use) at the time `now_us`
/// on the clock of the [`Recorder`].
pub fn generation_at(now_us: u64) -> u32 {
    (now_us / GENERATION.as_micros() as u64) as u32
}

impl Load {
    /// Starts the clients, and a task that compacts periodically. Invalid responses are reported to
    /// `violations`.
    pub fn start(
        recorder: &Arc<Recorder>,
        members: &Members,
        intensity: Intensity,
        random: &mut Random,
        violations: &mpsc::UnboundedSender<Violation>,
    ) -> Load {
        Load::start_with_keys(recorder, members, intensity, random, violations, 0)
    }

    /// Like [`Self::start`], but `key_percent` of the writes have an idempotency key. Such a write
    /// is retried after an unknown outcome, and all its attempts are one operation of the history.
    pub fn start_with_keys(
        recorder: &Arc<Recorder>,
        members: &Members,
        intensity: Intensity,
        random: &mut Random,
        violations: &mpsc::UnboundedSender<Violation>,
        key_percent: u64,
    ) -> Load {
        let (stop, is_over) = watch::channel(false);
        let recorder = recorder.clone();
        let violations = violations.clone();
        let common = Common { recorder, members: members.clone(), intensity, is_over, violations };
        let mut clients = JoinSet::new();
        for number in 0..intensity.clients {
            let timeout = TIMEOUTS[number as usize / members.count % TIMEOUTS.len()];
            let member = number as usize % members.count;
            let common = common.clone();
            let random = random.split();
            let worker = Worker {
                common,
                random,
                number,
                member,
                timeout,
                key_percent,
                connections: 0,
                seen: BTreeMap::new(),
            };
            clients.spawn(worker.run());
        }
        clients.spawn(compact(common, random.split()));
        Load { stop, clients }
    }

    /// Stops the clients, and waits for the operations in flight. Fails if a client has panicked,
    /// which is a bug in the client.
    pub async fn finish(mut self) -> Result<(), String> {
        self.stop.send_replace(true);
        while let Some(end) = self.clients.join_next().await {
            end.map_err(|error| format!("a client: {error}"))?;
        }
        Ok(())
    }
}

/// The state of one client of the workload.
struct Worker {
    common: Common,
    random: Random,
    number: u64,
    member: usize,
    timeout: Duration,
    key_percent: u64,
    connections: u64,
    /// For each key that the client has seen, a transaction condition that matches the key's last
    /// seen state. Transactions use the condition even if it is out of date.
    seen: BTreeMap<(u32, u8), Guard>,
}

impl Worker {
    async fn run(mut self) {
        let mut pace = interval(self.common.intensity.pace);
        while !*self.common.is_over.borrow() {
            pace.tick().await;
            let Some(client) = (self.common.members.connect)(self.member, self.timeout).await
            else {
                self.member = self.random.below(self.common.members.count as u64) as usize;
                continue;
            };
            self.connections += 1;
            self.use_connection(&client, &mut pace).await;
            if self.random.percent(50) {
                self.member = self.random.below(self.common.members.count as u64) as usize;
            }
        }
    }

    /// Sends requests on one connection until the load stops, or a request fails.
    async fn use_connection(&mut self, client: &Client, pace: &mut Interval) {
        while !*self.common.is_over.borrow() {
            pace.tick().await;
            let recorder = self.common.recorder.clone();
            let group =
                self.random.pick(&groups_of(generation_at(recorder.now_us())).collect::<Vec<_>>());
            self.seen.retain(|(seen, _), _| *seen + 2 * GROUPS > group);
            let ask = self.draw(group);
            let is_linearizable = ask.is_write() || self.random.percent(70);
            // This number is unique among the connections of all clients.
            let connection = self.number + self.connections * (self.common.intensity.clients + 1);
            let asker = Origin { client: self.number, member: self.member, connection };
            let id = recorder.invoke(asker, group, ask, is_linearizable);
            let has_key =
                self.key_percent > 0 && ask.is_write() && self.random.percent(self.key_percent);
            let key = has_key.then(|| format!("{:x}", self.random.next_u64()));
            let attempt = key.as_deref().map(|key| Attempt { key, is_retry: false });
            let mut result = client.execute(group, ask, id, is_linearizable, attempt).await;
            let is_broken = result.is_err();
            if let (Err(Failure::Unknown), Some(key)) = (&result, &key) {
                result = self.retry(group, ask, id, key).await;
            }
            match result {
                Ok(response) => {
                    self.remember(group, &response);
                    recorder.complete(id, response);
                    // The member of this connection may be behind the one that has responded.
                    if is_broken {
                        return;
                    }
                }
                // A member that drains also closes the connection. The outcome of a further request
                // would be unknown, and many such writes exhaust the linearizability checker.
                Err(Failure::Refused | Failure::Unauthenticated) => return recorder.refuse(id),
                Err(Failure::Unknown) => return,
                Err(Failure::Invalid(what)) => {
                    let what = format!("op {id}, {ask:?} of group {group}, has {what}");
                    // The receiver is gone once the run has ended.
                    let _ = self.common.violations.send(Violation::new("valid-responses", what));
                    return;
                }
            }
        }
    }

    /// Retries a write whose outcome is unknown, at random members.
    async fn retry(
        &mut self,
        group: u32,
        ask: GroupRequest,
        id: u64,
        key: &str,
    ) -> Result<ClientResponse, Failure> {
        for _ in 0..MAX_RETRIES {
            if *self.common.is_over.borrow() {
                break;
            }
            let member = self.random.below(self.common.members.count as u64) as usize;
            let Some(client) = (self.common.members.connect)(member, TIMEOUTS[0]).await else {
                continue;
            };
            match client.execute(group, ask, id, true, Some(Attempt { key, is_retry: true })).await
            {
                // A refusal says nothing about the earlier attempts.
                Err(Failure::Refused | Failure::Unauthenticated | Failure::Unknown) => {
                    sleep(RETRY_DELAY).await;
                }
                result => return result,
            }
        }
        Err(Failure::Unknown)
    }

    fn remember(&mut self, group: u32, response: &ClientResponse) {
        for seen in &response.seen {
            let by_writer = self.random.percent(30);
            let guard = match seen.pair {
                Some(pair) if by_writer => Guard::Writer(pair.writer),
                Some(pair) => Guard::ModRevision(pair.mod_revision),
                None => Guard::ModRevision(0),
            };
            self.seen.insert((group, seen.key), guard);
        }
    }

    fn draw(&mut self, group: u32) -> GroupRequest {
        let key = self.random.below(u64::from(KEYS)) as u8;
        let scope = if self.random.percent(40) { Scope::All } else { Scope::One(key) };
        match self.random.below(100) {
            0..35 => GroupRequest::Put(key),
            35..70 => GroupRequest::Get(scope),
            70..78 => GroupRequest::Delete(scope),
            _ => {
                let guard = self.seen.get(&(group, key)).copied().unwrap_or(Guard::ModRevision(0));
                GroupRequest::Swap { key, guard, also: (key + 1) % KEYS }
            }
        }
    }
}

/// Periodically compacts the key history through a random member. This bounds the history's size,
/// and exercises compaction.
async fn compact(mut common: Common, mut random: Random) {
    let mut pace = interval(COMPACTION_INTERVAL);
    loop {
        tokio::select! {
            _ = common.is_over.wait_for(|is_over| *is_over) => return,
            _ = pace.tick() => {}
        }
        let revision = common.recorder.floor() - common.intensity.kept_revisions;
        let member = random.below(common.members.count as u64) as usize;
        if let Some(client) = (common.members.connect)(member, TIMEOUTS[0]).await
            && revision > 0
        {
            // A failure is harmless, since the next compaction covers this one.
            let _ = client.compact(revision).await;
        }
    }
}

fn interval(pace: Duration) -> Interval {
    let mut interval = tokio::time::interval(pace);
    interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
    interval
}
