//! Three nodes of `openraft`, with a log and a state machine in memory. They share one thread.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::io;
use std::ops::RangeBounds;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use futures_util::{Stream, TryStreamExt};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError};
use openraft::impls::ProgressResponder;
use openraft::network::v2::RaftNetworkV2;
use openraft::network::{RPCOption, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, VoteRequest, VoteResponse,
};
use openraft::storage::{EntryResponder, IOFlushed, RaftLogStorage, RaftStateMachine};
use openraft::type_config::alias::{
    EntryOf, LogIdOf, SnapshotMetaOf, SnapshotOf, StoredMembershipOf, VoteOf,
};
use openraft::{
    BasicNode, Config, EntryPayload, LogState, RaftLogReader, RaftSnapshotBuilder, StoredMembership,
};
use tokio::runtime::Runtime;

use crate::Cluster;

/// A command: openraft wants to display it.
#[derive(Clone, Debug)]
pub struct Command(Bytes);

impl std::fmt::Display for Command {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} bytes", self.0.len())
    }
}

openraft::declare_raft_types!(Types: D = Command, R = ());

type Id = u64;
type Raft = openraft::Raft<Types, Machine>;
type Called<T> = Result<T, RPCError<Types>>;

#[derive(Default)]
struct Cached {
    entries: BTreeMap<u64, EntryOf<Types>>,
    vote: Option<VoteOf<Types>>,
}

#[derive(Clone, Default)]
struct Log(Arc<Mutex<Cached>>);

impl Log {
    fn cached(&self) -> MutexGuard<'_, Cached> {
        self.0.lock().expect("not poisoned")
    }
}

impl RaftLogReader<Types> for Log {
    async fn try_get_log_entries<R>(&mut self, range: R) -> io::Result<Vec<EntryOf<Types>>>
    where
        R: RangeBounds<u64> + Clone + Debug + Send,
    {
        Ok(self.cached().entries.range(range).map(|(_, entry)| entry.clone()).collect())
    }

    async fn read_vote(&mut self) -> io::Result<Option<VoteOf<Types>>> {
        Ok(self.cached().vote)
    }
}

impl RaftLogStorage<Types> for Log {
    type LogReader = Log;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        let last_log_id = self.cached().entries.last_key_value().map(|(_, entry)| entry.log_id);
        Ok(LogState { last_purged_log_id: None, last_log_id })
    }

    async fn get_log_reader(&mut self) -> Log {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &VoteOf<Types>) -> io::Result<()> {
        self.cached().vote = Some(*vote);
        Ok(())
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = EntryOf<Types>> + Send,
    {
        self.cached().entries.extend(entries.into_iter().map(|entry| (entry.log_id.index, entry)));
        callback.io_completed(Ok(()));
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogIdOf<Types>>) -> io::Result<()> {
        self.cached().entries.split_off(&last.map_or(0, |last| last.index + 1));
        Ok(())
    }

    async fn purge(&mut self, _: LogIdOf<Types>) -> io::Result<()> {
        unreachable!("no snapshots")
    }
}

#[derive(Default)]
struct Machine {
    last: Option<LogIdOf<Types>>,
    membership: StoredMembershipOf<Types>,
    applied: Arc<AtomicU64>,
}

impl RaftSnapshotBuilder<Types> for Machine {
    type SnapshotData = ();

    async fn build_snapshot(&mut self) -> io::Result<SnapshotOf<Types, ()>> {
        unreachable!("no snapshots")
    }
}

impl RaftStateMachine<Types> for Machine {
    type SnapshotData = ();
    type SnapshotBuilder = Machine;

    async fn applied_state(&mut self) -> io::Result<(Option<LogIdOf<Types>>, StoredMembershipOf<Types>)> {
        Ok((self.last, self.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + Send,
    {
        while let Some((entry, responder)) = entries.try_next().await? {
            self.last = Some(entry.log_id);
            match entry.payload {
                EntryPayload::Normal(_) => drop(self.applied.fetch_add(1, Ordering::Relaxed)),
                EntryPayload::Membership(membership) => {
                    self.membership = StoredMembership::new(self.last, membership)
                }
                EntryPayload::Blank => {}
            }
            responder.into_iter().for_each(|responder| responder.send(()));
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Machine {
        unreachable!("no snapshots")
    }

    async fn install_snapshot(&mut self, _: &SnapshotMetaOf<Types>, (): ()) -> io::Result<()> {
        unreachable!("no snapshots")
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<SnapshotOf<Types, ()>>> {
        Ok(None)
    }
}

/// Calls the other nodes directly.
#[derive(Clone, Default)]
struct Network(Arc<Mutex<Vec<Raft>>>);

struct Link(Network, Id);

impl Link {
    fn target(&self) -> Raft {
        self.0.0.lock().expect("not poisoned")[self.1 as usize - 1].clone()
    }
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Link;

    async fn new_client(&mut self, target: Id, _: &BasicNode) -> Link {
        Link(self.clone(), target)
    }
}

impl RaftNetworkV2<Types> for Link {
    type SnapshotData = ();

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        _: RPCOption,
    ) -> Called<AppendEntriesResponse<Types>> {
        Ok(self.target().append_entries(request).await.expect("it runs"))
    }

    async fn full_snapshot(
        &mut self,
        _: VoteOf<Types>,
        _: SnapshotOf<Types, ()>,
        _: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        unreachable!("no snapshots")
    }

    async fn vote(&mut self, request: VoteRequest<Types>, _: RPCOption) -> Called<VoteResponse<Types>> {
        Ok(self.target().vote(request).await.expect("it runs"))
    }
}

pub struct OpenRaft {
    runtime: Runtime,
    leader: Raft,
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
async fn start(applied: &[Arc<AtomicU64>; 3]) -> Raft {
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
    // A new leader refuses writes until a quorum has acknowledged it.
    let wait = first.wait(Some(Duration::from_secs(60)));
    wait.applied_index_at_least(Some(1), "its no-op is applied").await.expect("it is");
    first
}

impl Cluster for OpenRaft {
    fn commit(&mut self, commands: Vec<Bytes>) {
        let goal = self.applied[0].load(Ordering::Relaxed) + commands.len() as u64;
        self.runtime.block_on(async {
            let mut responses = Vec::new();
            for command in commands {
                let (responder, response) = ProgressResponder::complete_only();
                self.leader.client_write_ff(Command(command), Some(responder)).await.expect("it leads");
                responses.push(response);
            }
            for response in responses {
                response.await.expect("a response").expect("it is committed");
            }
            while self.applied.iter().any(|applied| applied.load(Ordering::Relaxed) < goal) {
                tokio::task::yield_now().await;
            }
        });
    }
}
