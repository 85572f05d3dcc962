//! What goes into a [`Processor`](super::Processor), and what comes out.

use std::sync::Arc;

use bytes::Bytes;
use tenure_store::znodes::{Code, EventType, Node, Refusal, Session, Tree, Write, WriteResult};

use super::watches::WatchKinds;

/// The memory of anything that is queued, besides its paths and data.
pub(super) const QUEUED_BYTES: usize = 160;

/// A request of a session.
#[derive(Debug, Clone)]
pub enum Request {
    /// It goes through the log.
    Write(Write),
    /// The member serves it.
    Read(Read),
}

impl Request {
    /// Whether it can be served without an entry of its own, if its session was renewed recently.
    pub(super) fn is_local(&self, are_reads_linearizable: bool) -> bool {
        match self {
            Request::Write(_) | Request::Read(Read::Sync) => false,
            Request::Read(read) => !are_reads_linearizable || matches!(read, Read::Reply(_)),
        }
    }
}

/// A request that changes at most the watches of its connection.
#[derive(Debug, Clone)]
#[expect(missing_docs, reason = "the fields are ZooKeeper's")]
pub enum Read {
    /// The znode. The watch is also set if there is none.
    Exists { path: Bytes, watch: bool },
    /// The znode.
    GetData { path: Bytes, watch: bool },
    /// Its children.
    GetChildren { path: Bytes, watch: bool },
    /// Its ACL.
    GetAcl { path: Bytes },
    /// The number of its descendants.
    GetAllChildrenNumber { path: Bytes },
    /// The session's ephemeral znodes whose paths begin with this text.
    GetEphemerals { prefix: Bytes },
    /// Several reads of one tree.
    Multi(Vec<Read>),
    /// Sets a persistent or a recursive watch.
    AddWatch { path: Bytes, kind: WatchKinds },
    /// Fails unless the connection has a watch of one of these kinds.
    CheckWatches { path: Bytes, kinds: WatchKinds, removes: bool },
    /// Sets the watches of an earlier connection again.
    SetWatches(Box<SetWatches>),
    /// Waits until the member has everything that was committed before.
    Sync,
    /// Needs no state, like a ping, but keeps its place among the responses.
    Reply(Result<(), Code>),
}

/// The watches that a client had when it had seen `zxid`.
#[derive(Debug, Clone, Default)]
pub struct SetWatches {
    /// The zxid of its last response.
    pub zxid: i64,
    /// On the data of existing znodes.
    pub data: Vec<Bytes>,
    /// On missing znodes.
    pub exist: Vec<Bytes>,
    /// On children.
    pub child: Vec<Bytes>,
    /// Persistent ones.
    pub persistent: Vec<Bytes>,
    /// Recursive ones.
    pub recursive: Vec<Bytes>,
}

/// The result of a request that has succeeded. Lists are made by the caller, from a tree that no
/// longer changes.
#[derive(Debug, Clone)]
pub enum Response {
    /// Nothing to report.
    Empty,
    /// The znode that was read, created or changed.
    Node(Node),
    /// A znode whose ACL is sent without its password hashes, which the client may not see.
    MaskedAcl(Node),
    /// The children of this znode.
    Children(Arc<Tree>, Node),
    /// The number of its descendants.
    Descendants(Arc<Tree>, Node),
    /// The ephemeral znodes of this session, with this prefix.
    Ephemerals(Arc<Tree>, i64, Bytes),
    /// The results of a multi that was executed, or of a multi-read.
    Results(Vec<Result<Response, Code>>),
    /// The operation at this position has failed, so the multi had no effect.
    Aborted(usize, Code),
}

impl Response {
    fn pinned_bytes(&self) -> u64 {
        match self {
            Response::Empty | Response::Aborted(..) => 0,
            Response::Node(node) | Response::MaskedAcl(node) => node.size_bytes(),
            Response::Children(tree, _)
            | Response::Descendants(tree, _)
            | Response::Ephemerals(tree, ..) => tree.size_bytes(),
            Response::Results(results) => {
                results.iter().flatten().map(Response::pinned_bytes).sum()
            }
        }
    }

    pub(super) fn of_write(result: &WriteResult) -> Result<Response, Code> {
        let one = |node: &Option<Node>| node.clone().map_or(Response::Empty, Response::Node);
        match result {
            WriteResult::One(result) => result.as_ref().map(one).map_err(|code| *code),
            WriteResult::Multi(Ok(nodes)) => {
                Ok(Response::Results(nodes.iter().map(|node| Ok(one(node))).collect()))
            }
            WriteResult::Multi(Err((at, code))) => Ok(Response::Aborted(*at, *code)),
        }
    }

    /// About how many bytes it takes to encode it, or to look at what it counts.
    fn cost_bytes(&self) -> usize {
        const LISTED_BYTES: usize = 32;
        match self {
            Response::Empty | Response::Aborted(..) => 0,
            Response::Node(node) | Response::MaskedAcl(node) => node.size_bytes() as usize,
            Response::Children(_, node) => node.stat().num_children as usize * LISTED_BYTES,
            Response::Descendants(tree, _) => tree.node_count() * LISTED_BYTES,
            Response::Ephemerals(tree, ..) => tree.ephemeral_count() * LISTED_BYTES,
            Response::Results(results) => results
                .iter()
                .map(|result| LISTED_BYTES + result.as_ref().map_or(0, Response::cost_bytes))
                .sum(),
        }
    }
}

/// What is to be sent on a connection. `T` is what the caller has attached to the request.
#[derive(Debug, Clone)]
pub enum Output<T> {
    /// The result of the handshake. After a refusal the connection is closed.
    Connected(Result<Session, Refusal>),
    /// A watch was triggered.
    Event {
        /// The transaction; -1 if the client has missed it, and [`Read::SetWatches`] has found that
        /// out.
        zxid: i64,
        /// What has happened.
        event: EventType,
        /// To which znode.
        path: Bytes,
    },
    /// The response to the oldest request that has none yet.
    Response {
        /// What came with the request.
        tag: T,
        /// The transaction of a write, or the last one that a read has seen.
        zxid: i64,
        /// The result.
        result: Result<Response, Code>,
    },
}

impl<T> Output<T> {
    /// The size of the znodes that it keeps alive, whatever happens to them in the tree.
    pub fn pinned_bytes(&self) -> u64 {
        if let Output::Response { result: Ok(response), .. } = self {
            response.pinned_bytes()
        } else {
            0
        }
    }

    /// An estimate of the work of encoding it, in bytes.
    pub fn cost_bytes(&self) -> usize {
        QUEUED_BYTES
            + match self {
                Output::Event { path, .. } => path.len(),
                Output::Response { result: Ok(response), .. } => response.cost_bytes(),
                Output::Connected(_) | Output::Response { .. } => 0,
            }
    }
}
