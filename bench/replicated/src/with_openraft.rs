//! The replicated counter on `openraft`, which includes neither a log nor a transport, so this
//! module supplies the cheapest possible ones. The log is a preallocated file with group commit on
//! its own thread, without checksums or snapshots. The transport is plain TCP.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::fs::File;
use std::io::{self, Seek, Write};
use std::ops::RangeBounds;
use std::sync::{Arc, Mutex, MutexGuard, mpsc};

use futures_util::{Stream, TryStreamExt};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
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
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::oneshot;

openraft::declare_raft_types!(pub Types: D = u64, R = u64);

const PREALLOCATED_BYTES: usize = 64 << 20;

type Id = u64;
type Raft = openraft::Raft<Types, Machine>;
type Called<T> = Result<T, RPCError<Types>>;
/// Bytes to append to the log file, and the callback to run when they are durable.
type Record = (Vec<u8>, Box<dyn FnOnce() + Send>);

#[derive(Default)]
struct Cached {
    entries: BTreeMap<u64, EntryOf<Types>>,
    vote: Option<VoteOf<Types>>,
}

#[derive(Clone)]
struct Log(Arc<Mutex<Cached>>, mpsc::Sender<Record>);

impl Log {
    fn create() -> Log {
        let mut file = File::create("log").expect("the log is created");
        // Overwriting allocated blocks leaves the file's size unchanged, which makes fdatasync
        // cheaper.
        (0..PREALLOCATED_BYTES / 4096)
            .for_each(|_| file.write_all(&[0; 4096]).expect("there is space"));
        file.sync_all().and_then(|()| file.rewind()).expect("the disk works");
        let (records, queue) = mpsc::channel::<Record>();
        std::thread::spawn(move || {
            while let Ok(first) = queue.recv() {
                let (bytes, done): (Vec<_>, Vec<_>) =
                    [first].into_iter().chain(queue.try_iter()).unzip();
                file.write_all(&bytes.concat())
                    .and_then(|()| file.sync_data())
                    .expect("the disk works");
                done.into_iter().for_each(|done| done());
            }
        });
        Log(Arc::default(), records)
    }

    fn cached(&self) -> MutexGuard<'_, Cached> {
        self.0.lock().expect("not poisoned")
    }

    fn write(
        &self,
        record: &impl Serialize,
        done: impl FnOnce() + Send + 'static,
    ) -> io::Result<()> {
        let bytes = postcard::to_stdvec(record).map_err(io::Error::other)?;
        self.1.send((bytes, Box::new(done))).map_err(|_| io::ErrorKind::BrokenPipe.into())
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
        let (done, durable) = oneshot::channel();
        self.cached().vote = Some(*vote);
        self.write(vote, || done.send(()).unwrap_or_default())?;
        durable.await.map_err(io::Error::other)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = EntryOf<Types>> + Send,
    {
        let entries: Vec<_> = entries.into_iter().collect();
        self.cached()
            .entries
            .extend(entries.iter().map(|entry| (entry.log_id.index, entry.clone())));
        self.write(&entries, || callback.io_completed(Ok(())))
    }

    async fn truncate_after(&mut self, last: Option<LogIdOf<Types>>) -> io::Result<()> {
        self.cached().entries.split_off(&last.map_or(0, |last| last.index + 1));
        self.write(&last, || ())
    }

    async fn purge(&mut self, _: LogIdOf<Types>) -> io::Result<()> {
        unreachable!("no snapshots")
    }
}

#[derive(Default)]
pub struct Machine {
    last: Option<LogIdOf<Types>>,
    membership: StoredMembershipOf<Types>,
    sum: u64,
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

    async fn applied_state(
        &mut self,
    ) -> io::Result<(Option<LogIdOf<Types>>, StoredMembershipOf<Types>)> {
        Ok((self.last, self.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + Send,
    {
        while let Some((entry, responder)) = entries.try_next().await? {
            self.last = Some(entry.log_id);
            match entry.payload {
                EntryPayload::Normal(amount) => self.sum += amount,
                EntryPayload::Membership(membership) => {
                    self.membership = StoredMembership::new(self.last, membership)
                }
                EntryPayload::Blank => {}
            }
            responder.into_iter().for_each(|responder| responder.send(self.sum));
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

#[derive(Serialize, Deserialize)]
enum Request {
    Append(AppendEntriesRequest<Types>),
    Vote(VoteRequest<Types>),
}

type Connection = BufReader<TcpStream>;

async fn send(connection: &mut Connection, message: &impl Serialize) -> io::Result<()> {
    let bytes = postcard::to_stdvec(message).map_err(io::Error::other)?;
    connection.write_all(&[&(bytes.len() as u32).to_be_bytes()[..], &bytes].concat()).await
}

async fn receive<T: DeserializeOwned>(connection: &mut Connection) -> io::Result<T> {
    let mut bytes = vec![0; connection.read_u32().await? as usize];
    connection.read_exact(&mut bytes).await?;
    postcard::from_bytes(&bytes).map_err(io::Error::other)
}

struct Network;

/// A peer's address, and the idle connection to that peer.
///
/// A call takes the connection out while it is in flight, so that a call which openraft cancels
/// does not leave a half-used connection behind.
struct Link(String, Option<Connection>);

impl Link {
    async fn call<T: DeserializeOwned>(&mut self, request: Request) -> Called<T> {
        let call = async {
            let mut connection = match self.1.take() {
                Some(connection) => connection,
                None => {
                    let stream = TcpStream::connect(&self.0).await?;
                    stream.set_nodelay(true)?;
                    BufReader::new(stream)
                }
            };
            send(&mut connection, &request).await?;
            let response = receive(&mut connection).await?;
            self.1 = Some(connection);
            io::Result::Ok(response)
        };
        call.await.map_err(|error| RPCError::Unreachable(Unreachable::new(&error)))
    }
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Link;

    async fn new_client(&mut self, _: Id, node: &BasicNode) -> Link {
        Link(node.addr.clone(), None)
    }
}

impl RaftNetworkV2<Types> for Link {
    type SnapshotData = ();

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        _: RPCOption,
    ) -> Called<AppendEntriesResponse<Types>> {
        self.call(Request::Append(request)).await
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

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        _: RPCOption,
    ) -> Called<VoteResponse<Types>> {
        self.call(Request::Vote(request)).await
    }
}

async fn serve(raft: Raft, stream: TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let mut connection = BufReader::new(stream);
    loop {
        match receive(&mut connection).await? {
            Request::Append(it) => {
                send(&mut connection, &raft.append_entries(it).await.expect("it runs")).await?
            }
            Request::Vote(it) => {
                send(&mut connection, &raft.vote(it).await.expect("it runs")).await?
            }
        }
    }
}

/// Starts member `id` of three, with timeouts comparable to those of the other libraries.
pub async fn start(id: Id, base_port: u64) -> Raft {
    let config = Config {
        snapshot_policy: openraft::SnapshotPolicy::Never,
        heartbeat_interval: 100,
        election_timeout_min: 750,
        election_timeout_max: 1000,
        ..Config::default()
    };
    let config = Arc::new(config.validate().expect("a valid configuration"));
    let raft = Raft::new(id, config, Network, Log::create(), Machine::default())
        .await
        .expect("an empty log");
    let address = |id| format!("127.0.0.1:{}", base_port + id);
    let listener = TcpListener::bind(address(id)).await.expect("the port is free");
    let served = raft.clone();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(serve(served.clone(), stream));
        }
    });
    if id == 1 {
        let members: BTreeMap<_, _> = (1..=3).map(|id| (id, BasicNode::new(address(id)))).collect();
        raft.initialize(members).await.expect("a new cluster");
    }
    raft
}
