//! The clients of watches, leases, locks and ZooKeeper's sessions, which the simulation of whole
//! servers runs too.
//!
//! A run is divided into epochs. At the end of each, the faults pause and these clients run their
//! final checks. That also bounds the memory for the recorded watch events.

use std::cell::{Cell, RefCell, RefMut};
use std::rc::Rc;
use std::time::Duration;

use tenure_launcher::Ports;
use tenure_workload::clients::{leases, watches, zookeeper};
use tenure_workload::{Client, Environment, Operation, Random, Report, Rule, TIMEOUT, get};
use tokio::net::TcpStream;
use tokio::task::{JoinHandle, spawn_local};

use crate::client;
use crate::cluster::zookeeper_address;

/// Maximum time that a client's final checks may take.
const FINISH_BOUND: Duration = Duration::from_mins(1);

/// The state that the clients of one epoch share.
pub(crate) struct Epoch {
    number: u32,
    ports: Ports,
    report: Report,
    random: RefCell<Random>,
    is_over: Cell<bool>,
    events: Rc<watches::Events>,
    tasks: RefCell<Vec<(&'static str, JoinHandle<()>)>>,
}

impl Epoch {
    /// Starts the clients. The cluster must be available.
    pub(crate) async fn start(
        number: u32,
        ports: Ports,
        report: Report,
        random: Random,
    ) -> Rc<Epoch> {
        let epoch = Rc::new(Epoch {
            number,
            ports,
            report,
            random: random.into(),
            is_over: false.into(),
            events: Rc::default(),
            tasks: RefCell::default(),
        });
        let read = async |client: Client| {
            Some(client.with_timeout(client.kv().range(get("any"))).await.ok()?.header?.revision)
        };
        let revision = epoch.within("a read gets its response", epoch.retry(read)).await;
        for prefix in ["", "", "0"] {
            let watcher = watches::run(epoch.clone(), epoch.events.clone(), prefix, revision + 1);
            epoch.spawn("a watcher has all events", watcher);
        }
        let holder = Rc::default();
        let version = Rc::default();
        for _ in 0..3 {
            epoch.spawn("all leases expire", leases::run(epoch.clone(), Rc::clone(&holder)));
            epoch.spawn("all sessions expire", zookeeper::run(epoch.clone(), Rc::clone(&version)));
        }
        epoch.spawn("a repeated write gets its response", leases::write_once(epoch.clone()));
        epoch
    }

    /// Runs the clients' final checks, and compares the watch events with `operations`.
    pub(crate) async fn finish(&self, operations: impl FnOnce() -> Vec<Operation>) {
        self.is_over.set(true);
        for (what, task) in self.tasks.take() {
            if let Err(error) = self.within(what, task).await {
                self.report.fail(Rule::ValidResponses, format!("a client has failed: {error}"));
            }
        }
        self.events.check(&operations(), &self.report);
    }

    /// Awaits something that must happen while there are no faults.
    pub(crate) async fn within<T>(&self, what: &str, happens: impl Future<Output = T>) -> T {
        self.report.within(FINISH_BOUND, Rule::WaitingEnds, what, happens).await
    }

    fn spawn(&self, goal: &'static str, client: impl Future<Output = ()> + 'static) {
        self.tasks.borrow_mut().push((goal, spawn_local(client)));
    }
}

impl Environment for Epoch {
    type Stream = TcpStream;

    fn report(&self) -> &Report {
        &self.report
    }

    fn random(&self) -> RefMut<'_, Random> {
        self.random.borrow_mut()
    }

    fn member_count(&self) -> usize {
        self.ports.members
    }

    async fn dial(&self, member: usize) -> Option<Client> {
        client::connect(self.ports.client(member).port(), TIMEOUT).await
    }

    async fn dial_zookeeper(&self, member: usize) -> Option<TcpStream> {
        client::connect_tcp(zookeeper_address(self.ports, member).port()).await
    }

    fn epoch(&self) -> u32 {
        self.number
    }

    fn is_epoch_over(&self) -> bool {
        self.is_over.get()
    }

    fn forced_clusters(&self) -> u32 {
        0
    }

    fn has_linearizable_znode_reads(&self) -> bool {
        false
    }
}
