//! Three nodes of `openraft`, with a log and a state machine in memory. They share one thread.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::io::Cursor;
use std::ops::RangeBounds;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use openraft::error::{InstallSnapshotError, RPCError, RaftError};
use openraft::network::{RPCOption, RaftNetwork, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, InstallSnapshotResponse,
    VoteRequest, VoteResponse,
};
use openraft::storage::{LogFlushed, RaftLogStorage, RaftStateMachine};
use openraft::{
    BasicNode, Config, Entry, EntryPayload, LogId, LogState, OptionalSend, Raft, RaftLogReader,
    RaftSnapshotBuilder, Snapshot, SnapshotMeta, StorageError, StoredMembership, Vote,
};
use tokio::runtime::Runtime;

use crate::Cluster;

openraft::declare_raft_types!(Types: D = Bytes, R = (), Node = BasicNode);

type Id = u64;
type Stored<T> = Result<T, StorageError<Id>>;
type Called<T, E = RaftError<Id>> = Result<T, RPCError<Id, BasicNode, E>>;

#[derive(Default)]
struct Kept {
    entries: BTreeMap<u64, Entry<Types>>,
    vote: Option<Vote<Id>>,
}

#[derive(Clone, Default)]
struct Log(Arc<Mutex<Kept>>);

impl RaftLogReader<Types> for Log {
    async fn try_get_log_entries<R: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: R,
    ) -> Stored<Vec<Entry<Types>>> {
        Ok(self
            .0
            .lock()
            .expect("not poisoned")
            .entries
            .range(range)
            .map(|(_, entry)| entry.clone())
            .collect())
    }
}

impl RaftLogStorage<Types> for Log {
    type LogReader = Log;

    async fn get_log_state(&mut self) -> Stored<LogState<Types>> {
        let kept = self.0.lock().expect("not poisoned");
        let last_log_id = kept.entries.last_key_value().map(|(_, entry)| entry.log_id);
        Ok(LogState { last_purged_log_id: None, last_log_id })
    }

    async fn get_log_reader(&mut self) -> Log {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote<Id>) -> Stored<()> {
        self.0.lock().expect("not poisoned").vote = Some(*vote);
        Ok(())
    }

    async fn read_vote(&mut self) -> Stored<Option<Vote<Id>>> {
        Ok(self.0.lock().expect("not poisoned").vote)
    }

    async fn append<I>(&mut self, entries: I, callback: LogFlushed<Types>) -> Stored<()>
    where
        I: IntoIterator<Item = Entry<Types>> + OptionalSend,
    {
        let entries = entries.into_iter().map(|entry| (entry.log_id.index, entry));
        self.0.lock().expect("not poisoned").entries.extend(entries);
        callback.log_io_completed(Ok(()));
        Ok(())
    }

    async fn truncate(&mut self, from: LogId<Id>) -> Stored<()> {
        self.0.lock().expect("not poisoned").entries.split_off(&from.index);
        Ok(())
    }

    async fn purge(&mut self, _: LogId<Id>) -> Stored<()> {
        unreachable!("no snapshots")
    }
}

#[derive(Default)]
struct Machine {
    last: Option<LogId<Id>>,
    membership: StoredMembership<Id, BasicNode>,
    applied: Arc<AtomicU64>,
}

struct NoSnapshots;

impl RaftSnapshotBuilder<Types> for NoSnapshots {
    async fn build_snapshot(&mut self) -> Stored<Snapshot<Types>> {
        unreachable!("no snapshots")
    }
}

impl RaftStateMachine<Types> for Machine {
    type SnapshotBuilder = NoSnapshots;

    async fn applied_state(&mut self) -> Stored<(Option<LogId<Id>>, StoredMembership<Id, BasicNode>)> {
        Ok((self.last, self.membership.clone()))
    }

    async fn apply<I>(&mut self, entries: I) -> Stored<Vec<()>>
    where
        I: IntoIterator<Item = Entry<Types>> + OptionalSend,
    {
        let mut answers = Vec::new();
        for entry in entries {
            self.last = Some(entry.log_id);
            match entry.payload {
                EntryPayload::Normal(_) => drop(self.applied.fetch_add(1, Ordering::Relaxed)),
                EntryPayload::Membership(membership) => {
                    self.membership = StoredMembership::new(Some(entry.log_id), membership);
                }
                EntryPayload::Blank => {}
            }
            answers.push(());
        }
        Ok(answers)
    }

    async fn get_snapshot_builder(&mut self) -> NoSnapshots {
        NoSnapshots
    }

    async fn begin_receiving_snapshot(&mut self) -> Stored<Box<Cursor<Vec<u8>>>> {
        unreachable!("no snapshots")
    }

    async fn install_snapshot(
        &mut self,
        _: &SnapshotMeta<Id, BasicNode>,
        _: Box<Cursor<Vec<u8>>>,
    ) -> Stored<()> {
        unreachable!("no snapshots")
    }

    async fn get_current_snapshot(&mut self) -> Stored<Option<Snapshot<Types>>> {
        Ok(None)
    }
}

/// Calls the other nodes directly.
#[derive(Clone, Default)]
struct Network(Arc<Mutex<Vec<Raft<Types>>>>);

struct Link(Network, Id);

impl Link {
    fn target(&self) -> Raft<Types> {
        self.0.0.lock().expect("not poisoned")[self.1 as usize - 1].clone()
    }
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Link;

    async fn new_client(&mut self, target: Id, _: &BasicNode) -> Link {
        Link(self.clone(), target)
    }
}

impl RaftNetwork<Types> for Link {
    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        _: RPCOption,
    ) -> Called<AppendEntriesResponse<Id>> {
        Ok(self.target().append_entries(request).await.expect("it runs"))
    }

    async fn install_snapshot(
        &mut self,
        _: InstallSnapshotRequest<Types>,
        _: RPCOption,
    ) -> Called<InstallSnapshotResponse<Id>, RaftError<Id, InstallSnapshotError>> {
        unreachable!("no snapshots")
    }

    async fn vote(&mut self, request: VoteRequest<Id>, _: RPCOption) -> Called<VoteResponse<Id>> {
        Ok(self.target().vote(request).await.expect("it runs"))
    }
}

pub struct OpenRaft {
    runtime: Runtime,
    leader: Raft<Types>,
    applied: [Arc<AtomicU64>; 3],
}

impl OpenRaft {
    pub fn new() -> OpenRaft {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().expect("a runtime");
        let applied = [(); 3].map(|()| Arc::default());
        let leader = runtime.block_on(start(&applied));
        OpenRaft { runtime, leader, applied }
    }
}

/// Starts three nodes, and returns the first once it leads.
async fn start(applied: &[Arc<AtomicU64>; 3]) -> Raft<Types> {
    let config = Config { snapshot_policy: openraft::SnapshotPolicy::Never, ..Config::default() };
    let config = Arc::new(config.validate().expect("a valid configuration"));
    let network = Network::default();
    for id in 1..=3 {
        let machine = Machine { applied: Arc::clone(&applied[id as usize - 1]), ..Machine::default() };
        let node = Raft::new(id, Arc::clone(&config), network.clone(), Log::default(), machine).await;
        network.0.lock().expect("not poisoned").push(node.expect("an empty log"));
    }
    let first = network.0.lock().expect("not poisoned")[0].clone();
    let members: BTreeMap<Id, BasicNode> = (1..=3).map(|id| (id, BasicNode::default())).collect();
    first.initialize(members).await.expect("a new cluster");
    first
        .wait(Some(Duration::from_secs(60)))
        .current_leader(1, "the first node leads")
        .await
        .expect("it does");
    first
}

impl Cluster for OpenRaft {
    fn commit(&mut self, commands: Vec<Bytes>) {
        let goal = self.applied[0].load(Ordering::Relaxed) + commands.len() as u64;
        self.runtime.block_on(async {
            let mut answers = Vec::new();
            for command in commands {
                answers.push(self.leader.client_write_ff(command).await.expect("it leads"));
            }
            for response in answers {
                response.await.expect("a response").expect("it is committed");
            }
            while self.applied.iter().any(|applied| applied.load(Ordering::Relaxed) < goal) {
                tokio::task::yield_now().await;
            }
        });
    }
}
