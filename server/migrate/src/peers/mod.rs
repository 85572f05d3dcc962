//! etcd's peer protocol: HTTP/1.1 at the peer port.
//!
//! Each member requests a stream from every other member, and receives that member's messages in
//! the response body. A member that has no stream to write to posts its messages, and a leader
//! always posts its snapshots. Tenure members recognise each other by the response to a stream
//! request.

mod client;
mod driver;
mod handler;
pub(crate) mod join;
mod leader;
mod pipeline;
mod settlement_log;
pub(crate) mod streams;
mod tokens;
mod verify;

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use tenure_kv::KvReplica;
use tenure_net::LogThrottle;
use tenure_net::Url;
use tenure_raft::NodeId;
use tenure_raft::takeover::follows_predecessor;
use tenure_replica::takeover;
use tenure_runtime::Options;
use tenure_runtime::unstable::RecoveredMember;
use tenure_service::{Predecessor, Service};
use tokio::sync::{Notify, Semaphore, mpsc, oneshot, watch};

use self::client::Client;
use self::driver::Driver;
use self::pipeline::Pipeline;
use self::tokens::Tokens;
use self::verify::Verifier;
use crate::bridge::Presence;
use crate::directory::layout::Layout;
use crate::format::raftpb;
use crate::translate::TxnChecks;

/// Maximum number of events that are queued for the event loop. Each may be a 1 MiB append.
const MAX_EVENTS: usize = 64;
/// Maximum number of Raft messages that are read concurrently from POST requests. etcd posts on
/// four connections.
const MAX_POSTS: usize = 4;

/// The settings that a migration needs in addition to the member's options.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// The time after which an unused auth token expires.
    pub auth_token_ttl: Duration,
    /// Whether the operator has accepted that the keys of etcd's v2 API are left out.
    pub skips_v2_keys: bool,
}

/// An input that the migration's tasks send to the member's event loop, such as a message from
/// etcd.
enum Event {
    /// A message, with the checks that its sender's release makes.
    Message(raftpb::Message, TxnChecks),
    /// A snapshot message whose database is already stored on disk. The reply says whether the
    /// member accepts the snapshot and restarts with it.
    Snapshot(raftpb::Message, oneshot::Sender<bool>),
    Presence(NodeId, Presence),
    /// An etcd member has reported that this member was removed from the cluster.
    Removed,
    /// This member's keys differ from those of etcd's leader.
    Differs,
    /// The etcd member whose keys appear to be wrong, if any. See
    /// [`Bridge::set_suspect`](crate::bridge::Bridge::set_suspect).
    Suspect(Option<NodeId>),
    Login {
        user: String,
        prefix: String,
    },
    Tick,
}

/// The state of the etcd cluster that the event loop publishes to the migration's tasks.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
struct View {
    is_following: bool,
    leader_id: Option<NodeId>,
    /// The peer URLs of etcd's leader.
    leader: Vec<Url>,
    /// One peer URL of each member other than the leader and this member.
    others: Vec<Url>,
    /// The etcd member whose database this member's state was derived from: this member itself, or
    /// a leader that has sent a snapshot.
    origin: Option<NodeId>,
}

/// The state that the migration's tasks share.
struct Shared {
    cluster_id: u64,
    member_id: NodeId,
    layout: Layout,
    client: Client,
    /// The time for which a call to etcd's leader is retried.
    request_timeout: Duration,
    events: mpsc::Sender<Event>,
    view: watch::Sender<View>,
    /// The queues of the outgoing message streams that etcd members have requested, by member.
    streams: Mutex<BTreeMap<NodeId, mpsc::Sender<Bytes>>>,
    /// The queues for the etcd members that this member has reached, in case they have no stream.
    pipelines: Mutex<BTreeMap<NodeId, Pipeline>>,
    /// The body of the latest response from an etcd member's `/version`.
    version: Mutex<Option<Bytes>>,
    tokens: Tokens,
    /// A single permit that is held while a snapshot is received.
    receiving: Arc<Semaphore>,
    /// The permits that limit how many Raft messages are read concurrently from etcd's POST
    /// requests.
    posts: Semaphore,
    /// The signal that the member must restart, because a snapshot is ready to be installed or has
    /// replaced the state.
    restart: Notify,
    /// Whether the member's data has been verified, so that it may accept clients. While etcd
    /// leads, the data must match an etcd member's. After the switch to Tenure's protocol, the
    /// members must have compared their data without rejecting this member's.
    is_verified: watch::Sender<bool>,
    /// The etcd leader whose keys this member has found equal to its own. It is `None` if this
    /// member's state is a copy of that leader's, since the match then proves nothing.
    vouched: Mutex<Option<NodeId>>,
    /// The current membership, which is served at `/members`. It is set once the member runs, and
    /// is only a receiver so that it does not keep the member alive.
    members: OnceLock<watch::Receiver<Vec<tenure_runtime::ClusterMember>>>,
    stranded: Mutex<LogThrottle>,
    started: Instant,
}

impl Shared {
    fn is_following(&self) -> bool {
        self.view.borrow().is_following
    }

    /// Returns the queue of the stream that the etcd member `peer` has requested, while it is open.
    fn stream_to(&self, peer: NodeId) -> Option<mpsc::Sender<Bytes>> {
        lock(&self.streams).get(&peer).filter(|stream| !stream.is_closed()).cloned()
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A member's side of etcd's peer protocol.
///
/// Every member responds to `/version` and `/members`. A member that has taken over from etcd also
/// follows etcd's leader until the switch to Tenure's protocol.
#[derive(Clone)]
pub struct Migration {
    shared: Arc<Shared>,
    /// The store's revision when the member starts.
    revision: i64,
}

impl Migration {
    /// Creates the handler of etcd's peer protocol, and attaches it to a member that is about to
    /// start.
    pub fn attach(
        recovered: &mut RecoveredMember,
        options: &Options,
        settings: Settings,
    ) -> Migration {
        let replica = recovered.replica();
        let identity = *replica.identity();
        let is_following = follows_predecessor(replica.node());
        let is_inheriting = takeover::is_inheriting(replica);
        let revision = replica.store().revision();
        let (events, queue) = mpsc::channel(MAX_EVENTS);
        let shared = Arc::new(Shared {
            cluster_id: identity.cluster_id,
            member_id: identity.member_id,
            layout: Layout::from_options(options),
            client: Client::new(
                recovered.tls().clone(),
                options.host.local_address(),
                options.election_timeout,
            ),
            request_timeout: options.request_timeout + 2 * options.election_timeout,
            events,
            view: watch::Sender::new(View { is_following, ..View::default() }),
            streams: Mutex::default(),
            pipelines: Mutex::default(),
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
            let driver = Driver::new(shared.clone(), queue, options, settings, recovered);
            recovered.follow(Box::new(driver));
        }
        Migration { shared, revision }
    }

    /// Returns the handle through which the member forwards client calls to etcd's leader, or
    /// `None` if the member does not follow etcd.
    pub fn predecessor(&self) -> Option<Arc<dyn Predecessor>> {
        self.shared.is_following().then(|| self.shared.clone() as Arc<dyn Predecessor>)
    }

    /// Returns the task that compares this member's keys with etcd's until the member switches to
    /// Tenure's protocol. The caller must run the task.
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

    /// Resolves when the member's data has been verified, so that it may accept clients. While etcd
    /// leads, the data must match an etcd member's. After the switch to Tenure's protocol, the
    /// members must have compared their data without rejecting this member's.
    pub async fn verified(&self) {
        let _ = self.shared.is_verified.subscribe().wait_for(|&is_verified| is_verified).await;
    }

    /// Resolves when the member has received a snapshot. The caller must then stop the member, call
    /// [`finish_snapshot`](crate::finish_snapshot), and start the member again.
    pub async fn needs_restart(&self) {
        self.shared.restart.notified().await;
    }
}
