//! A cluster in one process and in simulated time, with checkers that observe every step.
//!
//! The simulation never sleeps: it processes a queue of events in the order of their simulated
//! times. One seed determines everything, so a failure can be reproduced. [`World`] describes how
//! the network and the disks behave. After a crash, a server has only the writes that its disk had
//! completed.

mod checkers;
mod effects;
pub(crate) mod linear;
mod machine;
mod network;
mod server;
pub(crate) mod single;

use std::collections::BTreeMap;

use tenure_raft::{
    Configuration, EntryId, Envelope, Index, Node, NodeId, Options, ReadError, RoleKind, Term,
    Time, WriteToken,
};
use tenure_raft_driver::{Driver, Job, NodeIo};

pub(crate) use checkers::Checkers;
pub(crate) use machine::Machine;
pub(crate) use network::{Network, Rng, World};
pub(crate) use server::{ClientResponse, Moment, Operation, OperationId, Server, WaitingRead};
pub(crate) use tenure_raft_driver::Image;

/// Returns the node id with the given number.
pub(crate) fn n(id: u64) -> NodeId {
    NodeId::new(id).expect("servers are numbered from one")
}

/// A scheduled event of the simulation.
#[derive(Clone, Debug)]
enum ScheduledEvent {
    Deliver(Envelope),
    DiskDone { id: NodeId, start: u64 },
    Persisted { id: NodeId, start: u64, token: WriteToken },
    JobDone { id: NodeId, start: u64, job: Job },
    ConnectionBroke { id: NodeId, peer: NodeId },
}

/// A simulated cluster: its servers, network, clock, client operations and checkers.
pub(crate) struct Cluster {
    pub(crate) now: Time,
    pub(crate) options: Options,
    pub(crate) world: World,
    pub(crate) network: Network,
    pub(crate) checkers: Checkers,
    pub(crate) servers: BTreeMap<NodeId, Server>,
    pub(crate) operations: Vec<Operation>,
    moments: u64,
    /// The number of occurrences of each kind of event, so that a test can assert that it exercised
    /// the rare ones.
    pub(crate) seen: BTreeMap<&'static str, usize>,
    /// Whether a crash breaks the server's connections, so that its peers notice immediately, as
    /// with TCP.
    pub(crate) connections_break: bool,
    pub(crate) dice: Rng,
    happenings: BTreeMap<(Time, u64), ScheduledEvent>,
    next_happening: u64,
    steps_now: usize,
}

/// Creating a cluster, and advancing its time.
impl Cluster {
    /// Creates a cluster of the servers 1 to `count` with empty logs, in an environment without
    /// faults.
    pub(crate) fn new(count: u64, seed: u64) -> Cluster {
        let configuration = Configuration::from_voters((1..=count).map(n));
        let images = (1..=count).map(|id| (n(id), Image::new(configuration.clone()))).collect();
        Cluster::with_disks(images, seed, Options::default(), World::default())
    }

    /// Creates a cluster whose servers start from the given disk contents.
    pub(crate) fn with_disks(
        images: BTreeMap<NodeId, Image>,
        seed: u64,
        options: Options,
        world: World,
    ) -> Cluster {
        let ids: Vec<NodeId> = images.keys().copied().collect();
        let server = |image| Server { io: NodeIo::new(image), ..Server::default() };
        let mut cluster = Cluster {
            now: Time(0),
            options,
            world,
            network: Network::default(),
            checkers: Checkers::default(),
            servers: images.into_iter().map(|(id, image)| (id, server(image))).collect(),
            operations: Vec::new(),
            moments: 0,
            seen: BTreeMap::new(),
            connections_break: false,
            dice: Rng::new(seed),
            happenings: BTreeMap::new(),
            next_happening: 0,
            steps_now: 0,
        };
        for id in ids {
            let image = cluster.disk(id);
            let start = image.log_start;
            let entries = image.entries.clone();
            cluster.checkers.on_write(Some(start), &entries);
            cluster.restart(id);
        }
        cluster
    }

    fn later(&mut self, at: Time, happening: ScheduledEvent) {
        self.happenings.insert((at, self.next_happening), happening);
        self.next_happening += 1;
    }

    /// The time of the next scheduled event or node deadline.
    fn next_time(&self) -> Time {
        let deadlines = self.servers.values().filter_map(|server| server.node.as_ref());
        let deadline = deadlines.map(Node::next_deadline).min().unwrap_or(Time::NEVER);
        let happening = self.happenings.first_key_value().map_or(Time::NEVER, |(&(at, _), _)| at);
        deadline.min(happening)
    }

    /// Advances the time to the next scheduled event or node deadline, and processes it.
    pub(crate) fn step(&mut self) {
        const MAX_STEPS_AT_ONCE: usize = 100_000;
        let next = self.now.max(self.next_time());
        self.steps_now = if next == self.now { self.steps_now + 1 } else { 0 };
        assert!(
            self.steps_now < MAX_STEPS_AT_ONCE,
            "time goes on: a server does not wake itself without end"
        );
        self.now = next;
        let due: Vec<NodeId> =
            self.up().filter(|&id| self.node(id).next_deadline() <= self.now).collect();
        if let Some(&id) = due.first() {
            self.input(id, Node::on_time);
        } else if let Some((_, happening)) = self.happenings.pop_first() {
            self.happen(happening);
        }
    }

    /// Processes all events up to `until`, and advances the time to it.
    pub(crate) fn run_until(&mut self, until: Time) {
        while self.next_time() <= until {
            self.step();
        }
        self.now = self.now.max(until);
    }

    pub(crate) fn run_for_ms(&mut self, duration_ms: u64) {
        self.run_until(self.now.after(duration_ms * 1_000));
    }

    /// Runs the cluster until `condition` holds, and returns the elapsed time in microseconds.
    /// Panics if that takes longer than `limit_ms`.
    pub(crate) fn await_that(
        &mut self,
        limit_ms: u64,
        what: &str,
        condition: impl Fn(&Cluster) -> bool,
    ) -> u64 {
        let began = self.now;
        let limit = began.after(limit_ms * 1_000);
        while !condition(self) {
            assert!(self.next_time() <= limit, "within {limit_ms} ms: {what}");
            self.step();
        }
        self.now.since_us(began)
    }

    /// Runs until a majority follows a leader, and returns that leader. A deposed leader that has
    /// not noticed yet is ignored.
    pub(crate) fn await_leader(&mut self) -> NodeId {
        self.await_that(5_000, "a leader is elected", |cluster| {
            cluster.leader().is_some_and(|leader| cluster.is_followed(leader))
        });
        self.leader().expect("it was awaited")
    }

    /// Runs until one of the given servers is the leader and a majority follows it, and returns
    /// that server.
    pub(crate) fn await_leader_among(&mut self, those: &[NodeId]) -> NodeId {
        self.await_that(5_000, "one of them is elected", |cluster| {
            cluster
                .leader()
                .is_some_and(|leader| those.contains(&leader) && cluster.is_followed(leader))
        });
        self.leader().expect("it was awaited")
    }

    /// Runs until every running member has applied the leader's whole log. Removed servers are
    /// ignored.
    pub(crate) fn await_equal(&mut self) {
        self.await_that(10_000, "all servers have executed the same log", |cluster| {
            let Some(leader) = cluster.leader() else { return false };
            let last = cluster.node(leader).log().last();
            let configuration = cluster.node(leader).configuration();
            cluster.up().filter(|&id| configuration.is_member(id)).all(|id| {
                cluster.node(id).log().last() == last && cluster.machine(id).applied == last.index
            })
        });
    }

    /// Runs until an operation has its response, and returns the response.
    pub(crate) fn await_response(&mut self, operation: OperationId) -> ClientResponse {
        self.await_that(5_000, "an operation is answered", |cluster| {
            cluster.operations[operation].completion.is_some()
        });
        self.operations[operation].response()
    }
}

/// Accessors for the state of the cluster.
impl Cluster {
    pub(crate) fn server(&self, id: NodeId) -> &Server {
        &self.servers[&id]
    }

    fn server_mut(&mut self, id: NodeId) -> &mut Server {
        self.servers.get_mut(&id).expect("a server of this cluster")
    }

    pub(crate) fn node(&self, id: NodeId) -> &Node {
        self.server(id).node()
    }

    pub(crate) fn machine(&self, id: NodeId) -> &Machine {
        &self.server(id).machine
    }

    pub(crate) fn disk(&self, id: NodeId) -> &Image {
        &self.server(id).io.disk
    }

    /// Iterates over the ids of the running servers.
    pub(crate) fn up(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.servers.iter().filter(|(_, server)| server.node.is_some()).map(|(&id, _)| id)
    }

    /// Returns the ids of all servers, running or not, except the given ones.
    pub(crate) fn others(&self, those: &[NodeId]) -> Vec<NodeId> {
        self.servers.keys().copied().filter(|id| !those.contains(id)).collect()
    }

    /// The running servers that consider themselves leaders.
    pub(crate) fn leaders(&self) -> Vec<NodeId> {
        self.up().filter(|&id| self.node(id).role() == RoleKind::Leader).collect()
    }

    /// The running leader with the highest term, if there is one.
    pub(crate) fn leader(&self) -> Option<NodeId> {
        self.leaders().into_iter().max_by_key(|&id| self.node(id).current_term())
    }

    /// Whether more than half of all servers follow this leader.
    pub(crate) fn is_followed(&self, leader: NodeId) -> bool {
        let term = self.node(leader).current_term();
        let follows = |&id: &NodeId| {
            self.node(id).leader_id() == Some(leader) && self.node(id).current_term() == term
        };
        self.up().filter(follows).count() > self.servers.len() / 2
    }

    /// The term of each entry in a server's log, as in the paper's figures.
    pub(crate) fn log_terms(&self, id: NodeId) -> Vec<u64> {
        let log = self.node(id).log();
        let indexes = log.first_index().0..=log.last_index().0;
        indexes.filter_map(|index| log.term_at(Index(index))).map(|term| term.0).collect()
    }

    /// The highest term of any running server.
    pub(crate) fn highest_term(&self) -> Term {
        self.up().map(|id| self.node(id).current_term()).max().unwrap_or_default()
    }
}

/// Client operations and fault injection.
impl Cluster {
    /// Proposes a client's command at `server`. Panics if the server rejects it.
    pub(crate) fn propose(&mut self, server: NodeId, command: &str) -> OperationId {
        self.try_propose(server, command).expect("the server takes proposals")
    }

    /// Proposes a client's command at `server`, and returns the server's error if it is rejected.
    pub(crate) fn try_propose(
        &mut self,
        server: NodeId,
        command: &str,
    ) -> Result<OperationId, tenure_raft::ProposeError> {
        let all = self.try_propose_all(server, &[command])?;
        Ok(all[0])
    }

    /// Proposes several commands as one batch: the node's effects are executed only after the last
    /// one.
    pub(crate) fn propose_all(&mut self, server: NodeId, commands: &[&str]) -> Vec<OperationId> {
        self.try_propose_all(server, commands).expect("the server takes proposals")
    }

    fn try_propose_all(
        &mut self,
        id: NodeId,
        commands: &[&str],
    ) -> Result<Vec<OperationId>, tenure_raft::ProposeError> {
        let bytes: Vec<bytes::Bytes> =
            commands.iter().map(|command| (*command).to_owned().into()).collect();
        let entries: Result<Vec<EntryId>, _> = self.call(id, |node, now| {
            bytes.into_iter().map(|command| node.propose(now, command)).collect()
        });
        let mut operations = Vec::new();
        for (entry, command) in entries?.into_iter().zip(commands) {
            let operation = self.invoke(id, command);
            self.server_mut(id).proposals.insert(entry, operation);
            operations.push(operation);
        }
        self.drain(id);
        Ok(operations)
    }

    /// Starts a client's linearizable read of `key` at server `id`, using ReadIndex.
    pub(crate) fn read(&mut self, id: NodeId, key: &str) -> Result<OperationId, ReadError> {
        let read = self.call(id, Node::read_index)?;
        let operation = self.invoke(id, &format!("get {key}"));
        self.server_mut(id).reads.insert(read, WaitingRead { operation, ready_at: None });
        self.drain(id);
        Ok(operation)
    }

    fn moment(&mut self) -> Moment {
        self.moments += 1;
        self.moments
    }

    fn invoke(&mut self, server: NodeId, command: &str) -> OperationId {
        let called = self.moment();
        self.operations.push(Operation {
            server,
            command: command.to_owned(),
            called,
            completion: None,
            leadership_lost: false,
        });
        self.operations.len() - 1
    }

    fn respond(&mut self, operation: OperationId, response: ClientResponse) {
        let moment = self.moment();
        let operation = &mut self.operations[operation];
        assert!(operation.completion.is_none(), "{} is answered once", operation.command);
        operation.completion = Some((moment, response));
    }

    /// Crashes a server as in a power failure: its writes in flight are lost.
    pub(crate) fn crash(&mut self, id: NodeId) {
        self.crash_with_survivors(id, 0);
    }

    /// Crashes a server after the first `survivors` of its writes in flight have reached the disk.
    pub(crate) fn crash_with_survivors(&mut self, id: NodeId, survivors: usize) {
        let server = self.server_mut(id);
        server.node = None;
        server.io.crash(survivors);
        let reads = std::mem::take(&mut server.reads);
        let mut proposals = std::mem::take(&mut server.proposals);
        for operation in proposals.on_snapshot_installed(Index(u64::MAX)) {
            self.respond(operation, ClientResponse::Unknown);
        }
        for read in reads.into_values() {
            self.respond(read.operation, ClientResponse::NotDone);
        }
        if self.connections_break {
            let peers: Vec<NodeId> = self.up().collect();
            for peer in peers {
                let at = self.now.after(self.world.delay_us.0);
                self.later(at, ScheduledEvent::ConnectionBroke { id: peer, peer: id });
            }
        }
    }

    /// Starts a stopped server from the content of its disk.
    pub(crate) fn restart(&mut self, id: NodeId) {
        let seed = self.dice.next_u64();
        let now = self.now;
        let options = self.options.clone();
        let server = self.server_mut(id);
        assert!(server.node.is_none(), "only a server that is down starts");
        server.start += 1;
        server.writing = 0;
        server.noticed_at = now;
        let image = &server.io.disk;
        server.machine = Machine::restore(image);
        server.checked_commit = image.snapshot.last_included.index;
        let node = Node::new(id, options, seed, image.restored(), now);
        server.in_force = node.configuration().clone();
        server.node = Some(node);
        self.drain(id);
    }

    /// Partitions the network so that only servers in the same group can communicate. Servers in no
    /// group are isolated. Replaces any earlier partition.
    pub(crate) fn partition(&mut self, groups: &[&[NodeId]]) {
        self.network.heal();
        let ids: Vec<NodeId> = self.servers.keys().copied().collect();
        for &from in &ids {
            for &to in &ids {
                if !groups.iter().any(|group| group.contains(&from) && group.contains(&to)) {
                    self.network.cut(from, to);
                }
            }
        }
    }

    /// Isolates one server from all others.
    pub(crate) fn isolate(&mut self, id: NodeId) {
        let rest = self.others(&[id]);
        self.partition(&[&rest]);
    }

    /// Takes a snapshot of a server's state machine, and compacts its log up to the last applied
    /// entry.
    pub(crate) fn compact(&mut self, id: NodeId) {
        let server = self.server_mut(id);
        let applied = server.node().log().last_applied();
        if applied <= server.io.disk.snapshot.last_included.index {
            return;
        }
        assert_eq!(server.machine.applied, applied, "the machine has executed what was applied");
        let data = server.machine.snapshot();
        self.take_snapshot(id, data);
        self.drain(id);
        self.compact_log(id, applied);
        self.drain(id);
    }

    /// Starts a leadership transfer from the leader `from` to `target`.
    pub(crate) fn transfer(&mut self, from: NodeId, target: NodeId) {
        self.input(from, |node, now| node.transfer_leadership(now, target))
            .expect("the server leads");
    }

    /// Delivers a message immediately, without random delay or loss. It is still dropped if the
    /// link is cut or the receiver is down.
    pub(crate) fn deliver(&mut self, envelope: Envelope) {
        self.happen(ScheduledEvent::Deliver(envelope));
    }
}
