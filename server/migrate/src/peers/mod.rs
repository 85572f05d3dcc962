//! etcd's peer protocol: HTTP/1.1 at the peer port.
//!
//! Each member requests a stream from every other one, and receives that member's messages in the
//! response. A member that has no stream to write to posts its messages, and a leader always posts
//! its snapshots. Tenure members find each other by the same request.

mod client;
mod driver;
mod handler;
pub(crate) mod join;
mod leader;
mod settlement_log;
pub(crate) mod streams;
mod tokens;
mod verify;

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use tenure_kv::{Kv, KvReplica};
use tenure_net::LogThrottle;
use tenure_net::Url;
use tenure_raft::NodeId;
use tenure_runtime::Options;
use tenure_runtime::unstable::Recovered;
use tenure_service::{Predecessor, Service};
use tokio::sync::{Notify, Semaphore, mpsc, oneshot, watch};

use self::client::Client;
use self::driver::Driver;
use self::tokens::Tokens;
use self::verify::Verifier;
use crate::bridge::Presence;
use crate::directory::layout::Layout;
use crate::format::raftpb;

/// How many inputs may wait for the event loop. Each may be an append of a megabyte.
const MAX_EVENTS: usize = 64;
/// How many posted messages are read at a time. An etcd posts on four connections.
const MAX_POSTS: usize = 4;

/// What a migration needs to know besides the member's options.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// How long an unused token lasts.
    pub auth_token_ttl: Duration,
}

/// An input for the bridge.
enum Event {
    Message(raftpb::Message),
    /// Its database is on the disk. The reply says whether the member restarts with it.
    Snapshot(raftpb::Message, oneshot::Sender<bool>),
    Presence(NodeId, Presence),
    /// An etcd says that this member was removed.
    Removed,
    /// This member's keys differ from the leader's.
    Differs,
    /// See [`Bridge::set_suspect`](crate::bridge::Bridge::set_suspect).
    Suspect(Option<NodeId>),
    Login {
        user: String,
        prefix: String,
    },
    Tick,
}

/// What the event loop publishes.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
struct View {
    is_following: bool,
    leader_id: Option<NodeId>,
    /// The peer URLs of etcd's leader.
    leader: Vec<Url>,
    /// A peer URL of each remaining member.
    others: Vec<Url>,
    /// The member whose database this member's state descends from.
    origin: Option<NodeId>,
}

/// What the tasks of a member have in common.
struct Shared {
    cluster_id: u64,
    member_id: NodeId,
    layout: Layout,
    client: Client,
    /// How long a call to the leader is retried.
    request_timeout: Duration,
    events: mpsc::Sender<Event>,
    view: watch::Sender<View>,
    /// The streams that etcd members have requested.
    streams: Mutex<BTreeMap<NodeId, mpsc::Sender<Bytes>>>,
    /// What an etcd has last responded at `/version`.
    version: Mutex<Option<Bytes>>,
    tokens: Tokens,
    /// Held while a snapshot is received.
    receiving: Arc<Semaphore>,
    /// For the messages that are posted.
    posts: Semaphore,
    /// A snapshot is ready to be installed, or has replaced the state.
    restart: Notify,
    /// Whether the member may accept clients: its keys are those of an etcd, or of the state that
    /// was chosen at the switch.
    is_verified: watch::Sender<bool>,
    /// The leader whose keys this member has found equal to its own, unless they are a copy.
    vouched: Mutex<Option<NodeId>>,
    /// For the members at `/members`; set when the member runs. It must not keep the member alive.
    members: OnceLock<watch::Receiver<Vec<tenure_runtime::ClusterMember>>>,
    stranded: Mutex<LogThrottle>,
    started: Instant,
}

impl Shared {
    fn is_following(&self) -> bool {
        self.view.borrow().is_following
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A member's part in etcd's peer protocol. Every member responds to `/version` and `/members`; one
/// that has taken over from etcd follows it until the switch.
#[derive(Clone)]
pub struct Migration {
    shared: Arc<Shared>,
    /// That of the state with which the member starts.
    revision: i64,
}

impl Migration {
    /// Attaches it to a member that is about to start.
    pub fn attach(
        recovered: &mut Recovered<Kv>,
        options: &Options,
        settings: Settings,
    ) -> Migration {
        let replica = recovered.replica();
        let identity = *replica.identity();
        let is_following = replica.node().follows_predecessor();
        let is_inheriting = replica.is_inheriting();
        let revision = replica.store().revision();
        let (events, queue) = mpsc::channel(MAX_EVENTS);
        let shared = Arc::new(Shared {
            cluster_id: identity.cluster_id,
            member_id: identity.member_id,
            layout: Layout::of(options),
            client: Client::new(recovered.tls().clone(), options.election_timeout),
            request_timeout: options.request_timeout + 2 * options.election_timeout,
            events,
            view: watch::Sender::new(View { is_following, ..View::default() }),
            streams: Mutex::default(),
            version: Mutex::default(),
            tokens: Tokens::new(settings.auth_token_ttl),
            receiving: Arc::new(Semaphore::new(1)),
            posts: Semaphore::new(MAX_POSTS),
            restart: Notify::new(),
            is_verified: watch::Sender::new(!is_inheriting),
            vouched: Mutex::default(),
            members: OnceLock::new(),
            stranded: Mutex::default(),
            started: Instant::now(),
        });
        recovered.serve_http(handler::new(shared.clone()));
        if is_following {
            tracing::info!("following etcd until no etcd member is the leader");
        }
        if is_inheriting {
            let driver = Driver::new(shared.clone(), queue, options, recovered);
            recovered.follow(Box::new(driver));
        }
        Migration { shared, revision }
    }

    /// What the service forwards to etcd; none if the member does not follow one.
    pub fn predecessor(&self) -> Option<Arc<dyn Predecessor>> {
        self.shared.is_following().then(|| self.shared.clone() as Arc<dyn Predecessor>)
    }

    /// The task that compares the keys with etcd's until the switch.
    pub fn verifier(&self, service: &Service) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        let _ = self.shared.members.set(service.member().membership());
        let verifier = Verifier::new(self.shared.clone(), service.clone(), self.revision);
        let mut view = self.shared.view.subscribe();
        Box::pin(async move {
            tokio::select! {
                biased;
                () = async { drop(view.wait_for(|view| !view.is_following).await) } => {}
                () = verifier.run() => {}
            }
        })
    }

    /// Resolves when the member may accept clients: its keys are those of an etcd, or its state is
    /// settled.
    pub async fn verified(&self) {
        let _ = self.shared.is_verified.subscribe().wait_for(|&is_verified| is_verified).await;
    }

    /// Resolves when the member has received a snapshot, and is to be started again after
    /// [`finish_snapshot`](crate::finish_snapshot).
    pub async fn needs_restart(&self) {
        self.shared.restart.notified().await;
    }
}
