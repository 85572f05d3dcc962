//! Three nodes of `tenure-raft` in one thread. Messages are delivered and writes complete
//! immediately. `bench/cores` uses this file too.

use std::collections::VecDeque;

use bytes::Bytes;
use tenure_raft::{Configuration, Effect, Envelope, Node, NodeId, Options, Restored, Time};

/// Simulated time between two calls of `commit`, in microseconds.
const ROUND_US: u64 = 1_000;

pub(crate) struct Tenure {
    nodes: Vec<Node>,
    leader: usize,
    applied: [usize; 3],
    now: Time,
    network: VecDeque<Envelope>,
}

impl Tenure {
    pub(crate) fn new() -> Tenure {
        let ids = [1, 2, 3].map(|id| NodeId::new(id).expect("not zero"));
        let disk = Restored::bootstrap(Configuration::from_voters(ids));
        let start =
            |id: NodeId| Node::new(id, Options::default(), id.as_u64(), disk.clone(), Time(0));
        let nodes: Vec<Node> = ids.into_iter().map(start).collect();
        let mut cluster =
            Tenure { nodes, leader: 0, applied: [0; 3], now: Time(0), network: VecDeque::new() };
        while cluster.nodes.iter().any(|node| node.leader_id().is_none()) {
            cluster.now = cluster.nodes.iter().map(Node::next_deadline).min().expect("three nodes");
            for at in 0..3 {
                cluster.nodes[at].on_time(cluster.now);
                cluster.drain(at);
            }
            cluster.deliver();
        }
        let leader = cluster.nodes[0].leader_id().expect("everybody knows one");
        cluster.leader = leader.as_u64() as usize - 1;
        cluster.applied = [0; 3];
        cluster
    }

    fn drain(&mut self, at: usize) {
        while let Some(effect) = self.nodes[at].poll_effect() {
            match effect {
                Effect::Persist(write) => {
                    self.network.extend(write.then_send);
                    self.nodes[at].on_persisted(self.now, write.token);
                }
                Effect::Send(envelope) => self.network.push_back(envelope),
                Effect::Apply(entries) => {
                    self.applied[at] += entries.len();
                    let last = entries.last().expect("something to apply").id.index;
                    self.nodes[at].on_applied(self.now, last);
                }
                Effect::Event(_) => {}
                other => unreachable!("no reads, no snapshots: {other}"),
            }
        }
    }

    fn deliver(&mut self) {
        while let Some(envelope) = self.network.pop_front() {
            let to = envelope.to.as_u64() as usize - 1;
            self.now = self.now.after(1);
            self.nodes[to].step(self.now, envelope);
            self.drain(to);
        }
    }

    /// Proposes the commands at the leader, and returns when they are applied on all nodes.
    pub(crate) fn commit(&mut self, commands: Vec<Bytes>) {
        let goal = self.applied[0] + commands.len();
        self.now = self.now.after(ROUND_US);
        for command in commands {
            self.nodes[self.leader].propose(self.now, command).expect("it leads, and has space");
        }
        self.drain(self.leader);
        self.deliver();
        assert_eq!(self.applied, [goal; 3], "everything is applied everywhere");
    }
}
