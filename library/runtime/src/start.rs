//! Starts the threads and tasks of a member, and supervises them until all have ended.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use tenure_disk::AnyDisk;
use tenure_net::tls::Tls;
use tenure_net::{Listener, Url};
use tenure_peer::Lane;
use tenure_raft::{Index, NodeId};
use tenure_replica::{AnyMachine, MemberInfo, OptionNames, Replica, Started, StateMachine};
use tokio::sync::{Mutex, broadcast, mpsc, watch};
use tokio::task::{JoinError, JoinHandle, JoinSet};
use tokio::time::{Instant, timeout_at};
use tracing::Instrument;

use crate::bootstrap::founders::report_awaited;
use crate::bootstrap::open::{Opened, open};
use crate::bootstrap::rejoin::discover_members;
use crate::bootstrap::rivals::Endpoint;
use crate::connections::Connections;
use crate::error::{StartError, StopError};
use crate::event_loop::requests::Callers;
use crate::event_loop::workers::{Ended, LOG_THREAD, Threads, Workers};
use crate::event_loop::{self, Context};
use crate::failed_entry::Recorder;
use crate::feed::EventHistory;
use crate::host::{Executor, Host, Work, first_panic, panicked};
use crate::input::{Input, MAX_WAITING, Stop};
use crate::member::Member;
use crate::metrics::Metrics;
use crate::observer::Observer;
use crate::options::Options;
use crate::predecessor::{HttpHandler, Predecessor};
use crate::replacement;
use crate::shared::Shared;
use crate::transport::acceptor::accept;
use crate::transport::member_list::{MemberList, TransportContext};
use crate::transport::mesh::Mesh;
use crate::transport::peers::Peers;
use crate::transport::relayed::accept_tunnels;
use crate::view::{ClusterMember, Leadership};

/// The time after which a worker thread that does not end is reported.
const DISK_TIMEOUT: Duration = Duration::from_secs(5);
const EVENT_LOOP_THREAD: &str = "event-loop";
const BULK_THREAD: &str = "peer-bulk";
const HANDSHAKE_THREAD: &str = "peer-handshakes";

type Starting = Pin<Box<dyn Future<Output = Result<Arc<Shared>, StartError>> + Send>>;

impl<M: StateMachine> Member<M> {
    /// Starts a member. The first start bootstraps or joins a cluster, and later starts recover
    /// from the data directory. `machine` must be in its initial state, which must be the same on
    /// all members. [A database](crate::Database) must be empty at the first start, and
    /// the member's own afterwards. To begin with existing data, see [`import`](crate::import).
    ///
    /// Must be called in a tokio runtime with I/O and timers enabled. The disk is read on the
    /// blocking pool. Returns without waiting for a quorum.
    ///
    /// # Errors
    ///
    /// See [`StartError`]. The error message tells the operator what to do.
    pub async fn start(options: Options, machine: M) -> Result<Member<M>, StartError> {
        Ok(Member::new(start(options, machine.into()).await?))
    }
}

/// Implements [`Member::start`]. The future is boxed, so that it is compiled in this crate, and not
/// in each one that awaits it.
fn start(options: Options, machine: AnyMachine) -> Starting {
    Box::pin(async move {
        let host = options.host.clone();
        let open = async move {
            options.check()?;
            check_explicit_bootstrap(&options)?;
            RecoveredMember::open(options, machine).await
        };
        let recovered = host.off_thread(Box::pin(open)).await?;
        RecoveredMember { waits_for_workers: true, ..recovered }
            .spawn(Box::new(()))
            .map_err(no_thread)
    })
}

fn no_thread(source: io::Error) -> StartError {
    StartError::Io { what: "cannot start a thread", source }
}

/// Refuses to create a cluster of one unless that was asked for. No peer could tell such a member
/// that it has only lost its data directory.
fn check_explicit_bootstrap(options: &Options) -> Result<(), StartError> {
    let is_founder = !options.is_bootstrapped() && !options.join_existing;
    if is_founder && !options.bootstrap_alone && options.founders()?.others_urls().next().is_none()
    {
        return Err(StartError::NotBootstrapped { data_dir: options.data_dir.clone() });
    }
    Ok(())
}

/// A member that has recovered its data directory and bound its ports, but is not running yet. This
/// type splits [`Member::start`] into two steps.
pub struct RecoveredMember {
    options: Options,
    opened: Opened,
    listeners: Vec<Listener>,
    tls: Arc<Tls>,
    http: Option<HttpHandler>,
    predecessor: Option<Box<dyn Predecessor>>,
    /// Whether a stop waits for all threads. Tenure's server exits instead of waiting for a long
    /// checkpoint.
    waits_for_workers: bool,
}

impl std::fmt::Debug for RecoveredMember {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RecoveredMember").finish_non_exhaustive()
    }
}

impl RecoveredMember {
    /// Binds the peer ports and recovers the data directory, without starting the member.
    ///
    /// # Errors
    ///
    /// Fails if the options or TLS files are invalid, a peer port cannot be bound, the data
    /// directory cannot be used, or a new member cannot join its cluster.
    pub async fn open(
        options: Options,
        machine: AnyMachine,
    ) -> Result<RecoveredMember, StartError> {
        options.check()?;
        // Bind before recovery, so that members that are all started with
        // `Options::force_new_cluster` detect each other.
        let endpoint = Endpoint::bind(&options).await?;
        let opened = Box::pin(open(&options, machine, &endpoint, None)).await?;
        let Endpoint { listeners, tls } = endpoint;
        Ok(RecoveredMember {
            options,
            opened,
            listeners,
            tls,
            http: None,
            predecessor: None,
            waits_for_workers: false,
        })
    }

    /// The replica, with the state of its last snapshot.
    pub fn replica(&self) -> &Replica {
        &self.opened.started.replica
    }

    /// Returns the commands in the log after the last snapshot, with their indexes.
    pub fn unapplied_commands<M: StateMachine>(&self) -> impl Iterator<Item = (Index, M::Command)> {
        self.opened.started.unapplied_commands::<M>()
    }

    /// The [`Host`] on which the member runs.
    pub fn host(&self) -> &Host {
        &self.options.host
    }

    /// The bound peer listeners.
    pub fn listeners(&self) -> &[Listener] {
        &self.listeners
    }

    /// The TLS configuration with which the member connects to peers.
    pub fn tls(&self) -> &Arc<Tls> {
        &self.tls
    }

    /// The member list that the cluster returned when this member joined.
    pub fn contacts(&self) -> &BTreeMap<NodeId, MemberInfo> {
        &self.replica().record().contacts
    }

    /// Sets the handler for HTTP connections on the peer port.
    pub fn serve_http(&mut self, handler: HttpHandler) {
        self.http = Some(handler);
    }

    /// Sets the transport that a member needs while it [migrates from another Raft
    /// implementation](tenure_raft::takeover).
    pub fn follow(&mut self, predecessor: Box<dyn Predecessor>) {
        self.predecessor = Some(predecessor);
    }

    /// Starts the recovered member.
    ///
    /// # Errors
    ///
    /// Fails if a thread cannot be started.
    pub fn start<M: StateMachine>(self, observer: impl Observer) -> Result<Member<M>, StartError> {
        assert!(self.replica().machine_type().is::<M>(), "the member was opened with this machine");
        self.spawn(Box::new(observer)).map(Member::new).map_err(no_thread)
    }

    #[expect(clippy::too_many_lines, reason = "it only connects the parts, in a fixed order")]
    fn spawn(self, observer: Box<dyn Observer>) -> io::Result<Arc<Shared>> {
        let RecoveredMember { options, opened, listeners, tls, http, predecessor, .. } = self;
        let Opened { started, member_disk } = opened;
        let Started { mut replica, log, checkpoints, .. } = started;
        let identity = *replica.identity();
        let connections = Connections::new(options.protocol_versions());
        let listen_urls = options.listen_urls().expect("the listeners were bound to them");
        let moved = moved_members(&options, &replica);
        let awaits_founders = !replica.awaited_founders().is_empty();
        let Options { name, client_urls, election_timeout, host, .. } = options;
        let directory_id = Some(identity.directory_id);
        replica.publish(MemberInfo { name, client_urls, directory_id, ..MemberInfo::default() });
        let metrics = Metrics::new(identity.member_id);
        let (inputs, queue) = mpsc::channel(MAX_WAITING);
        let (ends, ended) = mpsc::unbounded_channel();
        // The event loop gets a dedicated thread, regardless of the number of cores: the
        // application must never delay a heartbeat.
        let runtime = host.executor(Work::EventLoop, EVENT_LOOP_THREAD)?;
        let bulk = host.executor(Work::Bulk, BULK_THREAD)?;
        let (publish_leadership, leadership) = watch::channel(Leadership::default());
        let (publish_member_list, member_list) = watch::channel(MemberList::from_replica(&replica));
        let new_mesh = |lane| Mesh::new(identity.member_id, lane, options.peer_relay);
        let (urgent_mesh, urgent_tunnels) = new_mesh(Lane::Urgent);
        let (bulk_mesh, bulk_tunnels) = new_mesh(Lane::Bulk);
        let (lost_members, replacements) = mpsc::channel(1);
        let transport = Arc::new(TransportContext {
            host: host.clone(),
            inputs: inputs.clone(),
            member_list,
            leadership: leadership.clone(),
            tls,
            listen_urls,
            moved,
            lost_members,
            connections,
            urgent_mesh,
            bulk_mesh,
            was_dialed: false.into(),
            standing: Mutex::default(),
        });
        let limits = (options.max_handshakes, options.max_unknown_peers);
        let mut tasks = accept_peers(listeners, limits, http.as_ref(), &transport, &runtime)?;
        for (lane, tunnels) in [(Lane::Urgent, urgent_tunnels), (Lane::Bulk, bulk_tunnels)] {
            let accepting = accept_tunnels(tunnels, lane, bulk.handle(), transport.clone());
            tasks.spawn_on(accepting.instrument(host.span()), &runtime.handle());
        }
        let discovering = discover_members(transport.clone());
        tasks.spawn_on(discovering.instrument(host.span()), &runtime.handle());
        let (requests, callers) = Callers::start(&mut tasks);
        let (publish_members, members) =
            watch::channel(ClusterMember::all(replica.applied_configuration()));
        let (publish_led_term, led_term) = watch::channel(None);
        let (publish_applied, applied) = watch::channel(replica.node().log().last_applied());
        let publish_notices = broadcast::Sender::new(options.max_queued_events);
        let notices = publish_notices.downgrade();
        let history = Arc::new(EventHistory::new(options.max_retained_events, &replica));
        let member_disk = Arc::new(member_disk);
        let recorder = Recorder::new(&member_disk, replica.machine_type());
        if replica.machine_type().has_safeguards {
            replica.set_witness(recorder.clone());
            tasks.spawn(recorder.clone().watch(host.clone()).instrument(host.span()));
        }
        let threads = Threads {
            host: host.clone(),
            inputs: inputs.clone(),
            ends,
            metrics: metrics.clone(),
            member_disk: member_disk.clone(),
        };
        let context = Context {
            workers: Workers::start(log, checkpoints, identity, &threads)?,
            peers: Peers::new(transport, bulk.handle(), metrics.peers.clone()),
            inputs: queue,
            own_inputs: inputs.clone(),
            callers,
            member_list: publish_member_list,
            leadership: publish_leadership,
            members: publish_members,
            led_term: publish_led_term,
            applied: publish_applied,
            notices: publish_notices,
            history: history.clone(),
            host: host.clone(),
            metrics: metrics.clone(),
            observer,
            predecessor,
            option_names: options.option_names,
            check_invariants: host.is_simulated(),
        };
        let event_loop = host.clone().on_cpu(Box::pin(event_loop::run(replica, context)));
        let event_loop = runtime.handle().spawn(event_loop.instrument(host.span()));
        let (report, end) = watch::channel(None);
        let supervisor = Supervisor {
            event_loop,
            _runtimes: [runtime, bulk],
            inputs: inputs.clone(),
            ended,
            tasks,
            recorder,
            member_disk: Some(member_disk),
            waits_for_workers: self.waits_for_workers,
        };
        let running = supervisor.run(report, host.clone(), options.data_dir, options.option_names);
        tokio::spawn(running.instrument(host.span()));
        let shared = Shared {
            identity,
            host,
            election_timeout,
            requests,
            inputs,
            leadership,
            members,
            led_term,
            applied,
            notices,
            history,
            last_read: std::sync::Mutex::default(),
            metrics,
            backup_turn: Mutex::default(),
            end,
        };
        let shared = Arc::new(shared);
        if awaits_founders {
            let reporting = report_awaited(Arc::downgrade(&shared), options.option_names);
            tokio::spawn(reporting.instrument(shared.host.span()));
        }
        if options.replace_if_lost {
            let replacing = replacement::serve(Arc::downgrade(&shared), replacements);
            tokio::spawn(replacing.instrument(shared.host.span()));
        }
        Ok(shared)
    }
}

/// Returns the URLs that take the place of those in the member list.
fn moved_members(options: &Options, replica: &Replica) -> BTreeMap<NodeId, Vec<Url>> {
    if !options.members_have_moved {
        return BTreeMap::new();
    }
    let cluster = options.founders().expect("the options were checked");
    cluster.urls_of(&MemberList::from_replica(replica).members)
}

/// Spawns an accept task for each listener, on the event loop's executor.
fn accept_peers(
    listeners: Vec<Listener>,
    limits: (usize, usize),
    http: Option<&HttpHandler>,
    transport: &Arc<TransportContext>,
    event_loop: &Executor,
) -> io::Result<JoinSet<()>> {
    let mut tasks = JoinSet::new();
    for listener in listeners {
        // A TLS handshake takes milliseconds of CPU time, and anybody can start one. So handshakes
        // run on another thread, where they cannot delay the event loop.
        let own = if listener.tls.is_some() {
            transport.host.executor(Work::Bulk, HANDSHAKE_THREAD)?
        } else {
            event_loop.clone()
        };
        let accepting = accept(listener, limits, own.handle(), http.cloned(), transport.clone());
        let task = async move {
            let _own = own;
            accepting.await;
        };
        tasks.spawn_on(task.instrument(transport.host.span()), &event_loop.handle());
    }
    Ok(tasks)
}

/// The task that waits until a member must stop, then shuts down its tasks and threads, and reports
/// the result.
struct Supervisor {
    event_loop: JoinHandle<Result<(), Stop>>,
    _runtimes: [Executor; 2],
    inputs: mpsc::Sender<Input>,
    /// The reports of worker threads that have ended.
    ended: mpsc::UnboundedReceiver<Ended>,
    tasks: JoinSet<()>,
    recorder: Arc<Recorder>,
    /// The member's directory, which stays open until the recorder has used it.
    member_disk: Option<Arc<AnyDisk>>,
    waits_for_workers: bool,
}

impl Supervisor {
    async fn run(
        mut self,
        report: watch::Sender<Option<Result<(), StopError>>>,
        host: Host,
        data_dir: PathBuf,
        names: &'static OptionNames,
    ) {
        let mut ended = BTreeSet::new();
        let end = tokio::select! {
            result = &mut self.event_loop => joined(result),
            Some(Ended { name, result }) = self.ended.recv() => {
                ended.insert(name);
                match result {
                    // A worker ends without an error only after the event loop has ended, whose
                    // result has the reason.
                    Ok(()) => joined((&mut self.event_loop).await),
                    Err(why) => Err(Stop::Failed(why)),
                }
            }
            why = first_panic(&mut self.tasks) => Err(Stop::Failed(why)),
            () = host.crashed() => {
                Err(Stop::Failed("the simulated process has crashed".to_owned()))
            }
            () = report.closed() => {
                let _ = self.inputs.send(Input::Stop).await;
                joined((&mut self.event_loop).await)
            }
        };
        self.event_loop.abort();
        self.tasks.shutdown().await;
        let is_patient = self.waits_for_workers && end.is_ok();
        let end = end.and(self.join_threads(ended, is_patient).await.map_err(Stop::Failed));
        let recorder = self.recorder.clone();
        let end = match end {
            Err(Stop::Failed(why)) => {
                let advice = host.off_thread(async move { recorder.record_failure() }).await;
                Err(Stop::Failed(advice.map_or(why.clone(), |advice| format!("{why}. {advice}"))))
            }
            end => end,
        };
        self.member_disk = None;
        report.send_replace(Some(end.map_err(|stop| match stop {
            Stop::Removed => StopError::Removed { data_dir },
            Stop::Refused(fault) => StopError::Refused { fault, names },
            Stop::Failed(why) => StopError::Failed(why),
        })));
    }

    /// Waits for the worker threads to end, and returns the first error. `ended` names the threads
    /// that have already ended. After `DISK_TIMEOUT`, a log thread that still runs is an error, and
    /// the other threads are awaited only if `is_patient`.
    async fn join_threads(
        &mut self,
        mut ended: BTreeSet<&'static str>,
        is_patient: bool,
    ) -> Result<(), String> {
        let mut first = Ok(());
        let mut deadline = Instant::now() + DISK_TIMEOUT;
        loop {
            match timeout_at(deadline, self.ended.recv()).await {
                Ok(Some(Ended { name, result })) => {
                    tracing::debug!(name, "thread ended");
                    ended.insert(name);
                    first = first.and(result);
                }
                Ok(None) => return first,
                Err(_) if !ended.contains(LOG_THREAD) => {
                    let why = "the disk does not respond: stopped without closing the log";
                    return first.and(Err(why.to_owned()));
                }
                Err(_) if is_patient => {
                    tracing::warn!("waiting for the state machine before stopping");
                    deadline += DISK_TIMEOUT;
                }
                Err(_) => {
                    // This is safe: an incomplete checkpoint is ignored, and the thread keeps the
                    // data directory locked.
                    tracing::info!("stopping without waiting for background work");
                    return first;
                }
            }
        }
    }
}

/// Returns the result of the event loop's task, with a panic or a cancellation converted to
/// `Stop::Failed`.
fn joined(result: Result<Result<(), Stop>, JoinError>) -> Result<(), Stop> {
    result.unwrap_or_else(|error| {
        Err(Stop::Failed(
            error.try_into_panic().map_or_else(
                |error| error.to_string(),
                |panic| panicked(EVENT_LOOP_THREAD, &*panic),
            ),
        ))
    })
}
