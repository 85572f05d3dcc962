//! The supervisor's handle to the server that runs in its process.

use std::panic::resume_unwind;
use std::sync::Arc;
use std::time::Duration;

use tenure_replica::MemberChange;
use tenure_replica::identity::History;
use tenure_runtime::raft::Learner;
use tenure_runtime::{ClusterMember, NodeId};
use tenure_server::{Config, OnLogLevel, OnPhase, OnStart, ServeError, serve_with};
use tenure_service::{Phase, Service};
use tenure_store::Caller;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

use crate::decision::Change;
use crate::ports::Probes;
use crate::status::{Digest, ListedMember, View};

/// The timeout of the linearizable read that tests for a quorum.
const READ_TIMEOUT: Duration = Duration::from_secs(2);
/// The time without a quorum after which a member no longer defers its shutdown. It is long enough
/// for several elections.
const NO_QUORUM_TIMEOUT: Duration = Duration::from_secs(15);

/// The facts about a running member that stay true when it stops.
pub(crate) struct Confirmed {
    pub(crate) history: History,
    /// The ids of the members that the cluster has removed.
    pub(crate) removed: Vec<u64>,
}

/// A server that has been started. Dropping the handle aborts the server.
pub(crate) struct RunningMember {
    task: JoinSet<Result<(), ServeError>>,
    stop: Option<oneshot::Sender<()>>,
    /// The server's service; `None` while the server reads its data directory.
    service: watch::Receiver<Option<Service>>,
    serves_clients: watch::Sender<bool>,
    /// The time of the last successful linearizable read.
    had_quorum_at: Option<Instant>,
}

impl RunningMember {
    /// Starts a server, which accepts no clients until [`Self::serve_clients`] is called. It then
    /// takes over the ports of `probes`.
    pub(crate) fn start(
        config: Config,
        probes: Probes,
        on_phase: OnPhase,
        on_log_level: OnLogLevel,
    ) -> Self {
        let (stop, stopped) = oneshot::channel();
        let (publish_service, service) = watch::channel(None);
        let (serves_clients, gate) = watch::channel(false);
        let on_start: OnStart = Box::new(move |service| {
            publish_service.send_replace(Some(service.with_caller(Some(Caller::Member))));
            let mut gate = gate.clone();
            let probes = probes.clone();
            Box::pin(async move {
                _ = gate.wait_for(|&is_open| is_open).await;
                probes.close().await;
            })
        });
        // The process outlives its member, so only the supervisor reports a shutdown.
        let on_phase: OnPhase = Arc::new(move |phase| {
            if !matches!(phase, Phase::Stopping) {
                on_phase(phase);
            }
        });
        let shutdown = Box::pin(async { _ = stopped.await });
        let mut task = JoinSet::new();
        task.spawn_local(serve_with(config, shutdown, on_phase, on_log_level, Some(on_start)));
        RunningMember { task, stop: Some(stop), service, serves_clients, had_quorum_at: None }
    }

    pub(crate) fn serve_clients(&self) {
        self.serves_clients.send_replace(true);
    }

    /// Returns the member's current view, which is empty while the member starts or stops. With a
    /// quorum, also returns the facts that are worth storing.
    pub(crate) async fn view(&mut self) -> (View, Option<Confirmed>) {
        let Some(service) = self.service.borrow().clone() else { return (View::default(), None) };
        let member = service.member();
        let read = member.read_replica(|replica| Confirmed {
            history: replica.record().history.clone(),
            removed: replica.removed_members().iter().map(|id| id.as_u64()).collect(),
        });
        let confirmed = timeout(READ_TIMEOUT, read).await.ok().and_then(Result::ok);
        if confirmed.is_some() {
            self.had_quorum_at = Some(Instant::now());
        }
        let inspect = member.inspect(|replica| {
            (replica.node().configuration().clone(), replica.log_digest().cloned())
        });
        let Ok((configuration, applied)) = inspect.await else { return (View::default(), None) };
        let listed = |member: ClusterMember| ListedMember {
            id: member.id.as_u64(),
            name: member.name,
            peer_urls: member.peer_urls,
            is_voter: !member.is_learner,
            priority: member.election_priority,
        };
        // The operator manages read replicas, so no decision may see them.
        let managed = member.members().into_iter().filter(|member| !member.is_read_replica);
        let members: Vec<_> = managed.map(listed).collect();
        let awaits_member = members.iter().any(|member| !member.has_started());
        let view = View {
            is_leader: service.leadership().borrow().is_leader,
            has_quorum: confirmed.is_some(),
            members,
            applied: Digest(if awaits_member { applied } else { None }),
            configuration,
        };
        (view, confirmed)
    }

    pub(crate) fn had_quorum_recently(&self) -> bool {
        self.had_quorum_at.is_some_and(|at| at.elapsed() < NO_QUORUM_TIMEOUT)
    }

    /// Makes a membership change, and logs it. Returns the reason if it fails.
    pub(crate) async fn change_members(&self, change: &Change) -> Result<(), String> {
        let service = self.service.borrow().clone().expect("a change is derived from a view");
        let node = |id| NodeId::new(id).expect("a member id is not zero");
        let (request, description) = match change {
            Change::Add { peer_url, votes } => {
                let id = node(service.host().random().max(1));
                let peer_urls = vec![peer_url.clone()];
                let request =
                    MemberChange::Add { id, peer_urls, learner: Learner::Joins { votes: *votes } };
                (request, format!("add a member at {peer_url}"))
            }
            Change::Update { id, peer_url } => {
                let request =
                    MemberChange::Update { id: node(*id), peer_urls: vec![peer_url.clone()] };
                (request, format!("set the peer URL of member {id:x} to {peer_url}"))
            }
            Change::SetPriority { id, priority } => {
                let request = MemberChange::SetPriority { id: node(*id), priority: *priority };
                (request, format!("set the election priority of member {id:x} to {priority}"))
            }
            Change::Remove { id, name, reason } => {
                let request = MemberChange::Remove { id: node(*id) };
                (request, format!("remove member {id:x} ({name}), because {reason}"))
            }
        };
        let result = service.change_members(request, false).await;
        result.map_err(|error| format!("cannot {description}: {error}"))?;
        tracing::info!("changed the membership: {description}");
        Ok(())
    }

    /// Asks the server to shut down gracefully.
    pub(crate) fn stop(&mut self) {
        self.stop = None;
    }

    /// Waits until the server has ended, and returns its result. This method is cancel safe.
    pub(crate) async fn ended(&mut self) -> Result<(), ServeError> {
        let joined = self.task.join_next().await.expect("the handle is dropped after the end");
        joined.unwrap_or_else(|error| resume_unwind(error.into_panic()))
    }
}
