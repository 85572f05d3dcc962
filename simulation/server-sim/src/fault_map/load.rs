//! The two groups of clients, their open-loop load, and the figures that they yield.
//!
//! Each group has one client for each member. A client waits for the lock of a client in the other
//! group. At the end, the watched key changes and all locks are released, so that a watch or a wait
//! which hangs without an error is noticed too.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use prost::Message;
use tenure_api::pb::etcdserverpb::{
    CompactionRequest, CompactionResponse, DeleteRangeRequest, DeleteRangeResponse, PutRequest,
    PutResponse, RangeResponse, ResponseHeader,
};
use tenure_random::Random;
use tenure_runtime::Host;
use tenure_workload::{RETRY_DELAY, get, put};
use tokio::task::{JoinSet, spawn_local};
use tokio::time::{Instant, interval, sleep, timeout};
use tonic::Status;

use super::channel::{Channel, Retry};
use super::client::{Calls, Client, IDLE_KEY, Wait};
use super::verdict::{Figures, GroupFigures};

const CALL_TIMEOUT: Duration = Duration::from_secs(3);
/// The interval between compactions. They are the entries that go to the apply worker, and they
/// keep an idle watch from resuming at an old revision.
const COMPACTION_INTERVAL: Duration = Duration::from_secs(2);
/// The time that the watches and waits get to notice the end of the run. A member that still has a
/// backlog on a thin link has not ended them.
const FINAL_TIMEOUT: Duration = Duration::from_mins(1);
const PUT: &str = "etcdserverpb.KV/Put";

/// The puts and reads of a run.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Traffic {
    /// Nine puts of 4 kB and nine reads a second, from all clients in turn.
    Spread,
    /// Five puts of 16 kB and five reads a second, from the client that has only the first leader.
    LargePutsAtLeader,
}

/// The clients of a run.
pub(super) struct Load {
    /// The clients that have all endpoints, and those that have one, by the rank of their first.
    groups: [Vec<Rc<Client>>; 2],
    /// The channel for compactions and for the final writes, whose results are not counted.
    operator: Rc<Channel>,
    /// The highest revision and the highest term in any response.
    revision: Cell<i64>,
    term: Cell<u64>,
}

impl Load {
    /// Starts the clients. `members` are the indexes of the servers, the leader's first.
    pub(super) async fn start(host: &Host, members: &[usize]) -> Result<Rc<Load>, Status> {
        let mut groups = [Vec::new(), Vec::new()];
        for (rank, member) in members.iter().enumerate() {
            // The rotation spreads the streams of these clients evenly over the members.
            let all = [&members[rank..], &members[..rank]].concat();
            groups[0].push(Client::start(host, format!("all-{rank}"), &all).await?);
            groups[1].push(Client::start(host, format!("only-n{}", member + 1), &[*member]).await?);
        }
        let operator = Channel::connect(host, members).await;
        let load = Load { groups, operator, revision: 0.into(), term: 0.into() };
        for (waiter, holder) in (0..2).flat_map(|group| load.waiters_and_holders(group)) {
            spawn_local(waiter.clone().wait_for_lock(holder.clone()));
        }
        Ok(Rc::new(load))
    }

    /// Pairs each client of a group with the holder of the lock that it waits for, whose first
    /// endpoint is the next member.
    fn waiters_and_holders(
        &self,
        group: usize,
    ) -> impl Iterator<Item = (&Rc<Client>, &Rc<Client>)> {
        self.groups[group].iter().zip(self.groups[1 - group].iter().cycle().skip(1))
    }

    /// Sends `traffic` until `script` ends, and returns what the clients have seen.
    pub(super) async fn run(
        self: &Rc<Self>,
        traffic: Traffic,
        random: Random,
        script: impl Future<Output = ()>,
    ) -> Figures {
        let began = Instant::now();
        let mut calls = JoinSet::new();
        tokio::select! {
            biased;
            () = script => {}
            never = self.send(traffic, random, &mut calls) => never,
            never = self.compact() => never,
        }
        let ended = Instant::now();
        calls.join_all().await;
        let released = Instant::now();
        let _ = timeout(FINAL_TIMEOUT, self.end_waits()).await;
        let groups = [0, 1].map(|group| self.figures(group, [began, ended], released));
        Figures { groups, term: self.term.get() }
    }

    async fn send(
        self: &Rc<Self>,
        traffic: Traffic,
        mut random: Random,
        calls: &mut JoinSet<()>,
    ) -> ! {
        let (clients, per_s, bytes) = match traffic {
            Traffic::Spread => (self.groups.concat(), 9, 4000),
            Traffic::LargePutsAtLeader => (self.groups[1][..1].to_vec(), 5, 16_000),
        };
        let mut ticks = interval(Duration::from_secs(1) / per_s);
        loop {
            for client in &clients {
                ticks.tick().await;
                // In a fixed order, two ready connections would get only puts and only reads.
                let write_first = random.percent(50);
                for is_write in [write_first, !write_first] {
                    calls.spawn_local(self.clone().call(client.clone(), is_write.then_some(bytes)));
                }
            }
        }
    }

    /// Makes a put of `put_bytes`, or else a linearizable read, and records the result.
    async fn call(self: Rc<Self>, client: Rc<Client>, put_bytes: Option<usize>) {
        let Client { name, channel, writes, reads, .. } = &*client;
        let (what, calls, result) = if let Some(bytes) = put_bytes {
            let request = PutRequest { value: vec![b'v'; bytes].into(), ..put(name, "") };
            let response = channel.call(PUT, &request, Retry::Write, CALL_TIMEOUT).await;
            ("put", writes, response.map(|it: PutResponse| it.header))
        } else {
            let method = "etcdserverpb.KV/Range";
            let response = channel.call(method, &get(IDLE_KEY), Retry::Read, CALL_TIMEOUT).await;
            ("read", reads, response.map(|it: RangeResponse| it.header))
        };
        calls.borrow_mut().sent += 1;
        match result {
            Ok(header) => {
                calls.borrow_mut().successes.push(Instant::now());
                self.observe(header);
            }
            Err(status) => {
                tracing::info!("client: a {what} of {name} has failed: {}", status.message());
            }
        }
    }

    fn observe(&self, header: Option<ResponseHeader>) {
        let header = header.unwrap_or_default();
        self.revision.update(|revision| revision.max(header.revision));
        self.term.update(|term| term.max(header.raft_term));
    }

    /// Compacts regularly, each time up to the revision of one interval ago.
    async fn compact(&self) -> ! {
        let mut calls = JoinSet::new();
        loop {
            let request = CompactionRequest { revision: self.revision.get(), physical: false };
            sleep(COMPACTION_INTERVAL).await;
            let channel = self.operator.clone();
            calls.spawn_local(async move {
                let method = "etcdserverpb.KV/Compact";
                channel
                    .call::<CompactionResponse>(method, &request, Retry::Write, CALL_TIMEOUT)
                    .await
            });
        }
    }

    /// Changes the watched key, releases the holders' locks, and waits until the clients notice.
    async fn end_waits(&self) {
        let change: PutResponse = self.write(PUT, &put(IDLE_KEY, "")).await;
        self.observe(change.header);
        let clients = self.groups.concat();
        for client in &clients {
            let request =
                DeleteRangeRequest { key: client.lock_key().into(), ..Default::default() };
            self.write::<DeleteRangeResponse>("etcdserverpb.KV/DeleteRange", &request).await;
        }
        while clients.iter().any(|it| [it.watch.get(), it.lock_wait.get()].contains(&Wait::Pending))
        {
            sleep(RETRY_DELAY).await;
        }
    }

    /// Repeats an idempotent write until it succeeds.
    async fn write<R: Message + Default>(&self, method: &str, request: &impl Message) -> R {
        loop {
            match self.operator.call(method, request, Retry::Read, CALL_TIMEOUT).await {
                Ok(response) => return response,
                Err(_) => sleep(RETRY_DELAY).await,
            }
        }
    }

    /// Sums up a group. `period` is that of the traffic, and `released` is the time until which the
    /// holders have wanted their locks.
    fn figures(&self, group: usize, period: [Instant; 2], released: Instant) -> GroupFigures {
        let clients = &self.groups[group];
        let count = |holds: &dyn Fn(&Client) -> bool| clients.iter().filter(|it| holds(it)).count();
        let is_unserved = |wait: &Cell<Wait>| !matches!(wait.get(), Wait::Served(_));
        let writes: Vec<_> = clients.iter().map(|it| it.writes.take()).collect();
        let reads: Vec<_> = clients.iter().map(|it| it.reads.take()).collect();
        let gaps = writes.iter().chain(&reads).map(|calls| longest_gap(calls, period));
        let overlaps = self.waiters_and_holders(group).filter_map(|(waiter, holder)| {
            let Wait::Served(granted) = waiter.lock_wait.get() else { return None };
            let held_until = holder.session_lost_at.get().map_or(released, |at| at.min(released));
            Some(held_until.saturating_duration_since(granted))
        });
        GroupFigures {
            writes_percent: percent(&writes),
            reads_percent: percent(&reads),
            longest_gap: gaps.max().unwrap_or_default(),
            lost_sessions: count(&|it| it.session_lost_at.get().is_some()),
            ended_watches: count(&|it| is_unserved(&it.watch)),
            ended_waits: count(&|it| is_unserved(&it.lock_wait)),
            overlap: overlaps.max().unwrap_or_default(),
        }
    }
}

/// Returns the share of the calls that have succeeded; 100 if there were none.
fn percent(calls: &[Calls]) -> usize {
    let successes: usize = calls.iter().map(|it| it.successes.len()).sum();
    (100 * successes).checked_div(calls.iter().map(|it| it.sent).sum()).unwrap_or(100)
}

/// Returns the longest time without a success, for a client that has made calls.
fn longest_gap(calls: &Calls, [began, ended]: [Instant; 2]) -> Duration {
    if calls.sent == 0 {
        return Duration::ZERO;
    }
    let times = [&[began], &calls.successes[..], &[ended]].concat();
    let gaps = times.windows(2).map(|pair| pair[1].saturating_duration_since(pair[0]));
    gaps.max().unwrap_or_default()
}
