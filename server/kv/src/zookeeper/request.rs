//! The requests and outputs of a [`Processor`](super::Processor).

use std::sync::Arc;

use bytes::Bytes;
use tenure_store::znodes::{
    Code, EventType, Identity, Node, Refusal, Session, Tree, Write, WriteResult,
};

use super::watches::{WatchKinds, Watches};

/// Estimated memory overhead of a queued request or output, excluding its paths and data.
pub(super) const QUEUED_BYTES: usize = 160;

/// A request from a ZooKeeper client that has a session.
#[derive(Debug, Clone)]
pub enum Request {
    /// A write, which is replicated through the log.
    Write(Write),
    /// A read, which this member serves from its own tree.
    Read(Read),
}

impl Request {
    /// Whether the request can be served without a log entry, provided that its session was renewed
    /// recently.
    pub(super) fn is_local(&self, linearizable_reads: bool) -> bool {
        match self {
            Request::Write(_) | Request::Read(Read::Sync) => false,
            Request::Read(read) => {
                !linearizable_reads || matches!(read, Read::Ping | Read::Reply(_))
            }
        }
    }
}

/// A request that does not change the tree. It may change the watches of its connection.
#[derive(Debug, Clone)]
#[expect(missing_docs, reason = "the fields are ZooKeeper's")]
pub enum Read {
    /// Checks whether a znode exists, and returns it if so. The watch is set even if the znode does
    /// not exist.
    Exists { path: Bytes, watch: bool },
    /// Returns a znode with its data.
    GetData { path: Bytes, watch: bool },
    /// Lists the children of a znode.
    GetChildren { path: Bytes, watch: bool },
    /// Returns the ACL of a znode.
    GetAcl { path: Bytes },
    /// Counts the descendants of a znode.
    GetAllChildrenNumber { path: Bytes },
    /// Lists the session's ephemeral znodes whose paths begin with `prefix`.
    GetEphemerals { prefix: Bytes },
    /// Serves several reads from the same version of the tree.
    Multi(Vec<Read>),
    /// Sets a persistent or a recursive watch.
    AddWatch { path: Bytes, kind: WatchKinds },
    /// Fails unless the connection has a watch of one of these kinds on `path`. If `remove` is
    /// set, also removes the matching watches.
    CheckWatches { path: Bytes, kinds: WatchKinds, remove: bool },
    /// Restores the watches that the client had on an earlier connection.
    SetWatches(Box<SetWatches>),
    /// Waits until this member has applied everything that was committed before the request.
    Sync,
    /// Keeps the session alive. No application waits for the response.
    Ping,
    /// A request, such as a login, whose result is already known. It is queued only to keep the
    /// responses in order.
    Reply(Result<(), Code>),
}

/// The watches that a reconnecting client had on its previous connection.
#[derive(Debug, Clone, Default)]
pub struct SetWatches {
    /// The last zxid that the client has seen. Later changes trigger the one-shot watches
    /// immediately.
    pub zxid: i64,
    /// The paths of data watches on znodes that existed.
    pub data: Vec<Bytes>,
    /// The paths of watches for the creation of znodes that did not exist.
    pub exist: Vec<Bytes>,
    /// The paths of child watches.
    pub child: Vec<Bytes>,
    /// The paths of persistent watches.
    pub persistent: Vec<Bytes>,
    /// The paths of persistent recursive watches.
    pub recursive: Vec<Bytes>,
}

impl SetWatches {
    /// Whether all watches can be set. Otherwise the request must not reach the processor.
    pub fn is_supported(&self) -> bool {
        self.recursive.iter().all(|path| Watches::supports(path, WatchKinds::RECURSIVE))
    }
}

/// The result of a successful request. Lists and counts are not materialized: the caller computes
/// them from an immutable version of the tree.
#[derive(Debug, Clone)]
pub enum Response {
    /// A response without a body.
    Empty,
    /// The znode that was read, created or changed.
    Node(Node),
    /// A znode whose ACL is sent without its password hashes, which the client may not see.
    MaskedAcl(Node),
    /// The children of this znode, to be listed from this tree.
    Children(Arc<Tree>, Node),
    /// The number of descendants of this znode, to be counted in this tree.
    Descendants(Arc<Tree>, Node),
    /// The ephemeral znodes with this session id and path prefix, to be listed from this tree.
    Ephemerals(Arc<Tree>, i64, Bytes),
    /// The result of each operation of a successful multi, or of a multi-read.
    Results(Vec<Result<Response, Code>>),
    /// A long multi-read, which the caller must [serve](super::serve_deferred) on another thread.
    Deferred(Box<DeferredReads>),
    /// A multi that had no effect, because the operation at this index failed with this code.
    Aborted(usize, Code),
}

/// The operations of a multi-read that sets no watch, with all that their results depend on.
#[derive(Debug, Clone)]
pub struct DeferredReads {
    pub(super) reads: Vec<Read>,
    pub(super) tree: Arc<Tree>,
    pub(super) identities: Arc<[Identity]>,
}

impl Response {
    fn pinned_bytes(&self) -> u64 {
        match self {
            Response::Empty | Response::Aborted(..) => 0,
            Response::Node(node) | Response::MaskedAcl(node) => node.size_bytes(),
            Response::Children(tree, _)
            | Response::Descendants(tree, _)
            | Response::Ephemerals(tree, ..) => tree.size_bytes(),
            Response::Deferred(deferred) => deferred.tree.size_bytes(),
            Response::Results(results) => {
                results.iter().flatten().map(Response::pinned_bytes).sum()
            }
        }
    }

    pub(super) fn from_write(result: &WriteResult) -> Result<Response, Code> {
        let one = |node: &Option<Node>| node.clone().map_or(Response::Empty, Response::Node);
        match result {
            WriteResult::One(result) => result.as_ref().map(one).map_err(|code| *code),
            WriteResult::Multi(Ok(nodes)) => {
                Ok(Response::Results(nodes.iter().map(|node| Ok(one(node))).collect()))
            }
            WriteResult::Multi(Err((at, code))) => Ok(Response::Aborted(*at, *code)),
        }
    }

    /// Estimates the work of encoding the response, in bytes. This includes scanning the znodes for
    /// a list or count.
    fn cost_bytes(&self) -> usize {
        const LISTED_BYTES: usize = 32;
        match self {
            Response::Empty | Response::Aborted(..) => 0,
            Response::Node(node) | Response::MaskedAcl(node) => node.size_bytes() as usize,
            Response::Children(_, node) => node.stat().num_children as usize * LISTED_BYTES,
            Response::Descendants(tree, _) => tree.node_count() * LISTED_BYTES,
            Response::Ephemerals(tree, ..) => tree.ephemeral_count() * LISTED_BYTES,
            Response::Deferred(deferred) => deferred.reads.len() * QUEUED_BYTES,
            Response::Results(results) => results
                .iter()
                .map(|result| LISTED_BYTES + result.as_ref().map_or(0, Response::cost_bytes))
                .sum(),
        }
    }
}

/// A message to send on a connection. `T` is the tag that the caller attached to the request.
#[derive(Debug, Clone)]
pub enum Output<T> {
    /// The result of the handshake. After a refusal the connection is closed.
    Connected(Result<Session, Refusal>),
    /// A watch event.
    Event {
        /// The zxid of the change; -1 for a missed event that [`Read::SetWatches`] has detected.
        zxid: i64,
        /// The type of the change.
        event: EventType,
        /// The path of the znode that changed.
        path: Bytes,
    },
    /// The response to the connection's oldest outstanding request.
    Response {
        /// The tag that the caller attached to the request.
        tag: T,
        /// For a write, the zxid of its transaction; for a read, the last zxid of the tree that it
        /// was served from.
        zxid: i64,
        /// The response, or ZooKeeper's error code.
        result: Result<Response, Code>,
    },
}

impl<T> Output<T> {
    /// The size in bytes of the znodes that this output keeps alive, even if they are replaced or
    /// deleted in the tree.
    pub fn pinned_bytes(&self) -> u64 {
        if let Output::Response { result: Ok(response), .. } = self {
            response.pinned_bytes()
        } else {
            0
        }
    }

    /// Estimates the work of encoding this output, expressed as an equivalent number of bytes.
    pub fn cost_bytes(&self) -> usize {
        QUEUED_BYTES
            + match self {
                Output::Event { path, .. } => path.len(),
                Output::Response { result: Ok(response), .. } => response.cost_bytes(),
                Output::Connected(_) | Output::Response { .. } => 0,
            }
    }
}
