//! One client of the fault map, and what it holds throughout a run: a session like the Go client's
//! `concurrency.Session`, a lock, a wait for another client's lock, and an idle watch.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use tenure_api::pb::etcdserverpb::watch_request::RequestUnion;
use tenure_api::pb::etcdserverpb::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest, LeaseKeepAliveResponse,
    WatchCreateRequest, WatchRequest, WatchResponse,
};
use tenure_api::pb::v3lockpb::{LockRequest, LockResponse};
use tenure_runtime::Host;
use tokio::sync::mpsc;
use tokio::task::spawn_local;
use tokio::time::{Instant, interval, sleep, timeout};
use tonic::{Code, Status};

use super::channel::{Channel, RETRY_DELAY, Retry};

/// The key that all clients watch. It changes only at the end of the run.
pub(super) const IDLE_KEY: &str = "idle";
const TTL: Duration = Duration::from_secs(10);
/// The interval at which the Go client sends the renewals that are due, and reopens their stream.
const RENEWAL_TICK: Duration = Duration::from_millis(500);
/// The timeout of a call that is meant to wait; longer than any run.
const NO_LIMIT: Duration = Duration::from_hours(1);

/// The state of a watch or of a wait for a lock.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Wait {
    Pending,
    /// The event has arrived, or the lock was granted, at this time.
    Served(Instant),
    Failed,
}

/// The times at which the calls of one kind have succeeded, and the number of all calls.
#[derive(Default)]
pub(super) struct Calls {
    pub(super) sent: usize,
    pub(super) successes: Vec<Instant>,
}

/// A client, and the record of what it has seen.
pub(super) struct Client {
    pub(super) name: String,
    pub(super) channel: Rc<Channel>,
    pub(super) writes: RefCell<Calls>,
    pub(super) reads: RefCell<Calls>,
    pub(super) session_lost_at: Cell<Option<Instant>>,
    pub(super) watch: Cell<Wait>,
    pub(super) lock_wait: Cell<Wait>,
    lease: i64,
    /// The wait's lease. It outlasts the run, so that a lost session is not also an ended wait.
    waiter_lease: i64,
}

impl Client {
    /// Connects to `endpoints`, starts the session and the watch, and takes the client's own lock.
    pub(super) async fn start(
        host: &Host,
        name: String,
        endpoints: &[usize],
    ) -> Result<Rc<Client>, Status> {
        let channel = Channel::connect(host, endpoints).await;
        let waiter_lease = grant(&channel, NO_LIMIT).await?;
        let lease = grant(&channel, TTL).await?;
        let client = Rc::new(Client {
            name,
            channel,
            writes: RefCell::default(),
            reads: RefCell::default(),
            session_lost_at: None.into(),
            watch: Wait::Pending.into(),
            lock_wait: Wait::Pending.into(),
            lease,
            waiter_lease,
        });
        client.lock(&client.name, lease).await?;
        spawn_local(client.clone().keep_session());
        spawn_local(client.clone().keep_watching());
        Ok(client)
    }

    /// Waits for the lock that `holder` has taken.
    pub(super) async fn wait_for_lock(self: Rc<Self>, holder: Rc<Client>) {
        let result = self.lock(&holder.name, self.waiter_lease).await;
        self.lock_wait.set(self.outcome("wait for a lock", result));
    }

    /// The key with which the client holds its own lock.
    pub(super) fn lock_key(&self) -> String {
        format!("locks/{}/{:x}", self.name, self.lease)
    }

    async fn lock(&self, name: &str, lease: i64) -> Result<(), Status> {
        let request = LockRequest { name: format!("locks/{name}").into(), lease };
        let method = "v3lockpb.Lock/Lock";
        self.channel.call::<LockResponse>(method, &request, Retry::Write, NO_LIMIT).await.map(drop)
    }

    fn outcome(&self, what: &str, result: Result<(), Status>) -> Wait {
        let Err(status) = result else { return Wait::Served(Instant::now()) };
        tracing::info!("client: the {what} of {} has failed: {}", self.name, status.message());
        Wait::Failed
    }

    async fn keep_session(self: Rc<Self>) {
        // As in the Go client, the TTL counts from the arrival of the response.
        let (responses, mut ttls) = mpsc::unbounded_channel();
        let expiry = async {
            let mut ttl = TTL;
            while let Ok(Some(next)) = timeout(ttl, ttls.recv()).await {
                ttl = next;
            }
        };
        tokio::select! {
            biased;
            () = expiry => {}
            never = self.renew(&responses) => never,
        }
        tracing::info!("client: {} has lost its session", self.name);
        self.session_lost_at.set(Some(Instant::now()));
    }

    /// Renews the lease, and passes on the TTL of each response.
    async fn renew(&self, ttls: &mpsc::UnboundedSender<Duration>) -> ! {
        let mut due = Instant::now();
        loop {
            let method = "etcdserverpb.Lease/LeaseKeepAlive";
            let mut stream = self.channel.open(method, None, true).await;
            let mut ticks = interval(RENEWAL_TICK);
            loop {
                tokio::select! {
                    biased;
                    response = stream.receive::<LeaseKeepAliveResponse>() => {
                        let Ok(response) = response else { break };
                        let ttl = Duration::from_secs(response.ttl.max(0) as u64);
                        if ttl < TTL {
                            tracing::info!("client: {} has got a TTL of {ttl:?}", self.name);
                        }
                        due = Instant::now() + ttl / 3;
                        let _ = ttls.send(ttl);
                    }
                    now = ticks.tick() => if now >= due {
                        stream.send(&LeaseKeepAliveRequest { id: self.lease }, false);
                    }
                }
            }
            sleep(RENEWAL_TICK).await;
        }
    }

    async fn keep_watching(self: Rc<Self>) {
        let mut next_revision = 0;
        let result = loop {
            match self.watch_from(&mut next_revision).await {
                Err(status) if matches!(status.code(), Code::Unavailable | Code::Internal) => {
                    sleep(RETRY_DELAY).await;
                }
                result => break result,
            }
        };
        self.watch.set(self.outcome("watch", result));
    }

    /// Watches on one stream until an event arrives, and keeps the revision to resume at current.
    async fn watch_from(&self, next_revision: &mut i64) -> Result<(), Status> {
        let mut stream = self.channel.open("etcdserverpb.Watch/Watch", None, false).await;
        let create = WatchCreateRequest {
            key: IDLE_KEY.into(),
            start_revision: *next_revision,
            ..WatchCreateRequest::default()
        };
        let request = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        stream.send(&request, false);
        loop {
            let response: WatchResponse = stream.receive().await?;
            if response.canceled || response.compact_revision != 0 {
                let WatchResponse { compact_revision, cancel_reason, .. } = response;
                let why = format!("cancelled (compacted at {compact_revision}) {cancel_reason}");
                return Err(Status::cancelled(why));
            }
            if !response.events.is_empty() {
                return Ok(());
            }
            let revision = response.header.map_or(0, |header| header.revision);
            if !response.created {
                *next_revision = revision + 1;
            } else if *next_revision == 0 {
                *next_revision = revision;
            }
        }
    }
}

async fn grant(channel: &Channel, ttl: Duration) -> Result<i64, Status> {
    let request = LeaseGrantRequest { ttl: ttl.as_secs() as i64, id: 0 };
    let response = channel.call("etcdserverpb.Lease/LeaseGrant", &request, Retry::Read, TTL).await;
    response.map(|it: LeaseGrantResponse| it.id)
}
