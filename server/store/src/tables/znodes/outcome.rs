//! The results and effects of a command on the tree.

use std::sync::Arc;

use super::node::Node;
use super::quota::Excess;
use super::tree::{Session, Tree};

macro_rules! codes {
    ($($(#[$doc:meta])* $name:ident = $number:literal,)*) => {
        /// The error code of a failed request, with ZooKeeper's names and numbers.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Code {
            $($(#[$doc])* $name = $number,)*
        }

        impl Code {
            /// The name of the code, such as `NoNode`.
            pub fn name(self) -> &'static str {
                match self {
                    $(Code::$name => stringify!($name),)*
                }
            }

            /// Returns the code with this number, if there is one.
            pub fn from_number(number: i32) -> Option<Code> {
                [$(Code::$name),*].into_iter().find(|code| *code as i32 == number)
            }
        }
    };
}

codes! {
    /// The CORRUPT alarm is active.
    SystemError = -1,
    /// An earlier operation of the multi has failed.
    RuntimeInconsistency = -2,
    /// The request is malformed, or too large.
    MarshallingError = -5,
    /// The operation is not supported.
    Unimplemented = -6,
    /// The path, the flags or the TTL are invalid.
    BadArguments = -8,
    /// The znode, or the parent of a new one, does not exist.
    NoNode = -101,
    /// The ACL does not permit the operation.
    NoAuth = -102,
    /// The znode's version differs from the expected version.
    BadVersion = -103,
    /// The parent is ephemeral, and so cannot have children.
    NoChildrenForEphemerals = -108,
    /// The znode exists already.
    NodeExists = -110,
    /// The znode has children.
    NotEmpty = -111,
    /// The ACL is invalid.
    InvalidAcl = -114,
    /// Authentication has failed.
    AuthFailed = -115,
    /// The request needs a quorum, and the session is read-only.
    NotReadOnly = -119,
    /// The connection has no such watch.
    NoWatcher = -121,
    /// Reconfiguration is disabled: the membership is changed through etcd's API.
    ReconfigDisabled = -123,
    /// The connection has not authenticated with a required scheme.
    SessionClosedRequireAuth = -124,
    /// A subtree has reached a hard limit, the state has reached its quota or its memory budget, or
    /// the disks are full.
    QuotaExceeded = -125,
}

/// The type of a watch event, with ZooKeeper's numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum EventType {
    /// The znode was created.
    Created = 1,
    /// The znode was deleted.
    Deleted = 2,
    /// The znode's data was set.
    DataChanged = 3,
    /// A child of the znode was created or deleted.
    ChildrenChanged = 4,
}

/// A change of a znode, which may trigger watches.
#[derive(Debug, Clone)]
pub struct Change {
    /// The zxid of the transaction that made the change.
    pub zxid: i64,
    /// The type of the change.
    pub event: EventType,
    /// The znode after the change or, for a deletion, before it.
    pub node: Node,
}

/// The result of a write to the tree of znodes. An operation that creates or changes a znode
/// returns the znode as it is after the change.
#[derive(Debug, Clone)]
pub enum WriteResult {
    /// The result of any request other than a multi.
    One(Result<Option<Node>, Code>),
    /// The result of a multi: the result of each operation, or the index and the error of the first
    /// operation that failed.
    Multi(Result<Vec<Option<Node>>, (usize, Code)>),
}

/// The reason why a connection gets no session, or has lost its session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Refusal {
    /// The session has ended, or the password is wrong.
    Expired,
    /// The session was resumed on another connection.
    Moved,
    /// The client has seen a zxid that this cluster has not reached.
    Ahead,
    /// An import is in progress, or there are too many sessions.
    Busy,
}

/// One effect of a command on the tree.
#[derive(Debug, Clone)]
pub enum Effect {
    /// A znode has changed.
    Changed(Change),
    /// The session was created or resumed, and now belongs to the command's connection.
    Attached(Session),
    /// The session with this id has ended.
    Ended(i64),
    /// The command was rejected, and not executed.
    Refused(Refusal),
    /// A write has exceeded a soft limit of a quota, or was rejected by a hard limit.
    OverQuota(Box<Excess>),
    /// The next write of the batch was executed. Only the member that proposed the batch gets this
    /// effect.
    Done {
        /// The zxid of the write.
        zxid: i64,
        /// The result of the write.
        result: WriteResult,
    },
    /// The batch of requests has reached a barrier, which marks the place of reads between writes.
    /// The reads are served from this copy of the tree. Only the member that proposed the batch
    /// gets this effect.
    Barrier(Arc<Tree>),
}

/// The outcome of a command on the tree: all its effects, in order.
#[derive(Debug, Clone)]
pub struct Outcome {
    /// The tree's zxid before and after the command. A consumer that finds a gap between two
    /// outcomes has missed changes.
    pub zxids: (i64, i64),
    /// The id of the connection that waits for the outcome, if the connection is at this member.
    pub connection: Option<u64>,
    /// The command's wall-clock time in milliseconds, or 0 if it has none. It distinguishes a batch
    /// from an earlier batch of the same connection.
    pub time_ms: i64,
    /// The command's effects, in order.
    pub effects: Vec<Effect>,
}
