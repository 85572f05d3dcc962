//! The shared state of a run: its servers, and the helpers with which clients and the operator
//! connect to them.

use std::cell::{Cell, RefCell, RefMut};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tenure_api::ApiError;
use tenure_backup::Timestamp;
use tenure_net::socket::Socket;
use tenure_random::Random;
use tenure_runtime::Host;
use tenure_runtime::simulation::{Machine, SimulatedWorld};
use tenure_workload::{Client, Environment, Members, RETRY_DELAY, Report, Rule, TIMEOUT, error_of};
use tokio::time::{Instant, sleep, timeout};

use crate::bucket::FaultyBucket;
use crate::coverage::Event;
use crate::firewall::Firewall;
use crate::plan::{Feature, Plan};
use crate::platform::ControlPlane;
use crate::server::{CLIENT_PORT, ROOT, Server, ZOOKEEPER_PORT, url};

/// The maximum time that an operation may take when there are no faults.
pub(crate) const LIVENESS_BOUND: Duration = Duration::from_mins(1);
/// The time for which new connections reuse root's token instead of logging in again.
pub(crate) const TOKEN_REUSE: Duration = Duration::from_secs(2);

/// A put of the key `name`, which is its idempotency key too.
#[derive(Clone)]
pub(crate) struct KeyedWrite {
    pub(crate) name: String,
    pub(crate) began_at: Instant,
}

pub(crate) struct Cluster {
    pub(crate) plan: Rc<Plan>,
    pub(crate) simulation: SimulatedWorld,
    pub(crate) servers: Vec<Rc<Server>>,
    pub(crate) firewall: Firewall,
    /// A spare machine that is not a member of the cluster.
    pub(crate) spare: Rc<Server>,
    /// The only member of a second, unrelated cluster, which in some runs uploads to the same
    /// backup bucket.
    pub(crate) neighbour: Rc<Server>,
    pub(crate) control_plane: Rc<ControlPlane>,
    pub(crate) bucket: FaultyBucket,
    /// A lock that is held during a fault of the backup bucket, and by any check that needs the
    /// bucket to be free of faults.
    pub(crate) bucket_turn: tokio::sync::Mutex<()>,
    /// The simulated machine on which the clients run.
    pub(crate) client_machine: Machine,
    pub(crate) dialer: Dialer,
    pub(crate) report: Report,
    /// The number of the current epoch. A new epoch begins after each loss and recovery of the
    /// cluster. Within an epoch, no acknowledged write may be lost.
    pub(crate) epoch: Cell<u32>,
    /// Whether the clients must stop their load and run their final checks. Set when fault
    /// injection ends: before each deliberate loss of the cluster, and at the end of the run.
    pub(crate) is_epoch_over: Cell<bool>,
    /// The time at which the operator last finished recovering from a disaster (a loss of the
    /// cluster), or else the start of the run. `None` during a disaster.
    pub(crate) recovered_at: Cell<Option<Instant>>,
    /// The number of disasters (losses of the cluster) from which the operator has recovered.
    pub(crate) recoveries: Cell<u32>,
    /// The number of times that the operator has recovered the cluster with `--force-new-cluster`.
    pub(crate) forced_clusters: Cell<u32>,
    /// The number of times that all members were rolled back to older copies of their data
    /// directories.
    pub(crate) rollbacks: Cell<u32>,
    /// Whether both sides of a fork have run at the same time, each possibly with a leader.
    pub(crate) has_run_both_forks: Cell<bool>,
    /// Some acknowledged writes with idempotency keys, which the next epoch sends again.
    pub(crate) keyed_writes: RefCell<Vec<KeyedWrite>>,
    pub(crate) events: RefCell<BTreeSet<Event>>,
    /// Whether the run is ending, which tells the clients and faults that last for the whole run to
    /// stop.
    pub(crate) is_over: Cell<bool>,
    random: RefCell<Random>,
}

/// A factory for client connections from one simulated machine.
#[derive(Clone)]
pub(crate) struct Dialer {
    pub(crate) host: Host,
    has_auth: bool,
    /// Root's latest token, and the time at which it was requested. The token is cached because
    /// checking a password for each connection would take a fifth of a run's CPU time.
    token: Arc<Mutex<Option<(String, Instant)>>>,
}

impl Dialer {
    pub(crate) fn new(machine: &Machine, plan: &Plan) -> Dialer {
        Dialer {
            host: Host::simulated(machine),
            has_auth: plan.has(Feature::Auth),
            token: Arc::default(),
        }
    }

    pub(crate) async fn socket(&self, member: usize, port: u16) -> Option<Socket> {
        timeout(TIMEOUT / 2, self.host.connect(&url(member, port))).await.ok()?.ok()
    }

    /// Connects a client without a token. The client buffers little data, so the server gets
    /// backpressure soon after the client stops reading.
    pub(crate) async fn anonymous(&self, member: usize, timeout: Duration) -> Option<Client> {
        Client::from_stream(self.socket(member, CLIENT_PORT).await?, timeout, Some(16 << 10)).await
    }

    /// Connects a client with all permissions. If authentication is enabled, the client uses root's
    /// token, and works until that token expires.
    pub(crate) async fn root(&self, member: usize, timeout: Duration) -> Option<Client> {
        let client = self.anonymous(member, timeout).await?;
        if !self.has_auth {
            return Some(client);
        }
        let latest = self.token.lock().ok()?.clone();
        let now = Instant::now();
        if let Some((token, _)) = latest.filter(|&(_, at)| now - at < TOKEN_REUSE) {
            return Some(client.with_token(Some(&token)));
        }
        match client.log_in(ROOT, ROOT).await {
            Ok(token) => {
                Some(client.with_token(Some(&self.token.lock().ok()?.insert((token, now)).0)))
            }
            Err(status) => (error_of(&status) == Some(ApiError::AuthNotEnabled)).then_some(client),
        }
    }
}

impl Environment for Cluster {
    type Stream = Socket;

    fn report(&self) -> &Report {
        &self.report
    }

    fn random(&self) -> RefMut<'_, Random> {
        self.random.borrow_mut()
    }

    fn member_count(&self) -> usize {
        self.servers.len()
    }

    async fn dial(&self, member: usize) -> Option<Client> {
        self.dialer.root(member, TIMEOUT).await
    }

    async fn dial_zookeeper(&self, member: usize) -> Option<Socket> {
        self.dialer.socket(member, ZOOKEEPER_PORT).await
    }

    fn epoch(&self) -> u32 {
        self.epoch.get()
    }

    fn is_epoch_over(&self) -> bool {
        self.is_epoch_over.get()
    }

    fn forced_clusters(&self) -> u32 {
        self.forced_clusters.get()
    }

    fn has_linearizable_znode_reads(&self) -> bool {
        self.uses(Feature::LinearizableZnodeReads)
    }
}

impl Cluster {
    pub(crate) fn new(plan: &Plan, report: Report) -> Cluster {
        let plan = Rc::new(plan.clone());
        let stream = |name| Random::stream(plan.seed, name);
        let simulation = SimulatedWorld::new(stream("machines").next_u64());
        let mut random = stream("servers");
        let control_plane = Rc::default();
        let mut server =
            |index| Server::new(index, &simulation, &plan, &control_plane, random.split(), &report);
        let servers: Vec<_> = (0..plan.members).map(&mut server).collect();
        let spare = server(plan.members);
        let neighbour = server(plan.members + 1);
        let client_machine = simulation.machine([10, 0, 1, 1]);
        let dialer = Dialer::new(&client_machine, &plan);
        let bucket = FaultyBucket::new(stream("bucket"));
        let random = stream("script");
        Cluster {
            firewall: Firewall::new(&simulation, &servers, &plan),
            plan,
            simulation,
            servers,
            spare,
            neighbour,
            control_plane,
            bucket,
            bucket_turn: ().into(),
            client_machine,
            dialer,
            report,
            epoch: 0.into(),
            is_epoch_over: false.into(),
            recovered_at: Some(Instant::now()).into(),
            recoveries: 0.into(),
            forced_clusters: 0.into(),
            rollbacks: 0.into(),
            has_run_both_forks: false.into(),
            keyed_writes: RefCell::default(),
            events: RefCell::default(),
            is_over: false.into(),
            random: random.into(),
        }
    }

    /// The true wall-clock time, which clock faults do not affect.
    pub(crate) fn now(&self) -> Timestamp {
        Timestamp(self.dialer.host.unix_time().as_micros() as u64)
    }

    // ---- Coverage -------------------------------------------------------------------------------

    pub(crate) fn note(&self, event: Event) {
        self.events.borrow_mut().insert(event);
    }

    pub(crate) fn has_occurred(&self, event: Event) -> bool {
        self.events.borrow().contains(&event)
    }

    /// Whether the run's plan includes `feature`. If so, also records the feature as tested, so the
    /// caller must actually put it into effect.
    pub(crate) fn uses(&self, feature: Feature) -> bool {
        if self.plan.has(feature) {
            self.note(Event::Feature(feature));
        }
        self.plan.has(feature)
    }

    // ---- Random choices -------------------------------------------------------------------------

    /// Returns the servers in random order.
    pub(crate) fn shuffled(&self) -> Vec<Rc<Server>> {
        let order = self.random.borrow_mut().shuffled(self.servers.len());
        order.into_iter().map(|at| self.servers[at].clone()).collect()
    }

    // ---- Requests -------------------------------------------------------------------------------

    /// Returns the handle through which the workload connects to the members, as root.
    pub(crate) fn members(&self) -> Members {
        let dialer = self.dialer.clone();
        let connect = move |member, timeout| -> tenure_workload::Connecting {
            let dialer = dialer.clone();
            Box::pin(async move { dialer.root(member, timeout).await })
        };
        Members { count: self.servers.len(), connect: Arc::new(connect) }
    }

    /// Whether a server responds to a write and to a linearizable read.
    pub(crate) async fn serves(&self, server: &Server) -> bool {
        let Some(client) = self.dialer.root(server.index, TIMEOUT).await else { return false };
        client.can_read().await && client.put_padding(1).await.is_ok()
    }

    /// Whether a server that has joined the cluster may still wait for its promotion.
    async fn may_be_learner(&self, server: &Server) -> bool {
        let may_have_joined = server.join_existing.get() || server.is_declared();
        if !may_have_joined || server.is_read_replica.get() {
            return false;
        }
        let Some(client) = self.dialer.root(server.index, TIMEOUT).await else { return true };
        !client.status().await.is_ok_and(|status| !status.is_learner)
    }

    /// Waits until all started servers are voters that serve reads and writes, except those that
    /// the operator has given the wrong data or flags. No faults may be active.
    pub(crate) async fn settle(&self) {
        // Check twice, because a server that has just been sent a signal still serves for a moment.
        for _ in 0..2 {
            for server in
                self.servers.iter().filter(|server| server.is_healthy.get() && server.is_started())
            {
                let serves = async {
                    while !self.serves(server).await || self.may_be_learner(server).await {
                        sleep(RETRY_DELAY).await;
                    }
                };
                self.report
                    .within(
                        LIVENESS_BOUND,
                        Rule::ServiceResumes,
                        &format!("{} serves", server.name()),
                        serves,
                    )
                    .await;
                self.report.pass(Rule::HealthyMemberRuns);
                self.report.pass(Rule::MemberRuns);
            }
            sleep(RETRY_DELAY).await;
        }
    }
}
