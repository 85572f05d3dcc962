//! A cluster of three nodes of raft-rs (the crate `raft`), the Raft core of TiKV.

use std::collections::VecDeque;

use bytes::Bytes;
use raft::eraftpb::{ConfState, Entry, EntryType, Message};
use raft::storage::MemStorage;
use raft::{Config, RawNode, StateRole};

use crate::Cluster;

pub struct RaftRs {
    nodes: Vec<RawNode<MemStorage>>,
    leader: usize,
    applied: [usize; 3],
    network: VecDeque<Message>,
}

impl RaftRs {
    pub fn new() -> RaftRs {
        let quiet = slog::Logger::root(slog::Discard, slog::o!());
        let start = |id: u64| {
            let storage = MemStorage::new_with_conf_state(ConfState::from((vec![1, 2, 3], vec![])));
            let config = Config {
                id,
                election_tick: 10,
                heartbeat_tick: 3,
                max_size_per_msg: 1 << 20,
                max_inflight_msgs: 256,
                pre_vote: true,
                check_quorum: true,
                // Otherwise each proposal is sent in a separate message.
                batch_append: true,
                ..Config::default()
            };
            RawNode::new(&config, storage, &quiet).expect("a valid configuration")
        };
        let mut cluster = RaftRs {
            nodes: [1, 2, 3].into_iter().map(start).collect(),
            leader: 0,
            applied: [0; 3],
            network: VecDeque::new(),
        };
        cluster.nodes[0].campaign().expect("it may campaign");
        cluster.drain(0);
        cluster.deliver();
        assert_eq!(cluster.nodes[0].raft.state, StateRole::Leader);
        cluster.applied = [0; 3];
        cluster
    }

    fn count(&mut self, at: usize, entries: &[Entry]) {
        self.applied[at] += entries
            .iter()
            .filter(|entry| {
                entry.get_entry_type() == EntryType::EntryNormal && !entry.data.is_empty()
            })
            .count();
    }

    /// Processes all pending `Ready` values of the node `at`, in the order that raft-rs documents:
    /// send, apply, write, send the messages that waited for the write, and apply the rest.
    fn drain(&mut self, at: usize) {
        while self.nodes[at].has_ready() {
            let mut ready = self.nodes[at].ready();
            self.network.extend(ready.take_messages());
            let committed = ready.take_committed_entries();
            self.count(at, &committed);
            let storage = self.nodes[at].raft.raft_log.store.clone();
            let mut storage = storage.wl();
            storage.append(ready.entries()).expect("entries without a gap");
            if let Some(hard_state) = ready.hs() {
                storage.set_hardstate(hard_state.clone());
            }
            drop(storage);
            self.network.extend(ready.take_persisted_messages());
            let mut light = self.nodes[at].advance(ready);
            if let Some(commit) = light.commit_index() {
                self.nodes[at].raft.raft_log.store.wl().mut_hard_state().set_commit(commit);
            }
            self.network.extend(light.take_messages());
            let committed = light.take_committed_entries();
            self.count(at, &committed);
            self.nodes[at].advance_apply();
        }
    }

    fn deliver(&mut self) {
        while let Some(message) = self.network.pop_front() {
            let to = message.to as usize - 1;
            self.nodes[to].step(message).expect("a message of this cluster");
            self.drain(to);
        }
    }
}

impl Cluster for RaftRs {
    fn commit(&mut self, commands: Vec<Bytes>) {
        let goal = self.applied[0] + commands.len();
        for command in commands {
            self.nodes[self.leader].propose(Vec::new(), command.to_vec()).expect("it leads");
        }
        self.drain(self.leader);
        self.deliver();
        assert_eq!(self.applied, [goal; 3], "everything is applied everywhere");
        // Compacts the log now and then, to match tenure-raft, which drops old entries from memory
        // automatically.
        let last = self.nodes[self.leader].raft.raft_log.committed;
        if last % 16_384 < 1_024 {
            for node in &mut self.nodes {
                node.raft.raft_log.store.wl().compact(last).expect("it is applied");
            }
        }
    }
}
