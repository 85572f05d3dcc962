//! What a command on the tree has done.

use std::sync::Arc;

use super::node::Node;
use super::tree::{Session, Tree};

macro_rules! codes {
    ($($(#[$doc:meta])* $name:ident = $number:literal,)*) => {
        /// Why a request fails: ZooKeeper's error codes, with its names and numbers.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Code {
            $($(#[$doc])* $name = $number,)*
        }

        impl Code {
            /// The code with this number.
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
    /// The ACL does not permit it.
    NoAuth = -102,
    /// The znode has another version.
    BadVersion = -103,
    /// The parent is ephemeral.
    NoChildrenForEphemerals = -108,
    /// The znode exists already.
    NodeExists = -110,
    /// The znode has children.
    NotEmpty = -111,
    /// The ACL is invalid.
    InvalidAcl = -114,
    /// The credentials are refused.
    AuthFailed = -115,
    /// The connection has no such watch.
    NoWatcher = -121,
    /// Members are changed through etcd's API.
    ReconfigDisabled = -123,
    /// The connection has not authenticated with a required scheme.
    SessionClosedRequireAuth = -124,
    /// The state has reached its quota or its memory budget, or the disks are full.
    QuotaExceeded = -125,
}

/// The type of a watch event, with ZooKeeper's numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum EventType {
    /// The znode was created.
    Created = 1,
    /// It was deleted.
    Deleted = 2,
    /// Its data was set.
    DataChanged = 3,
    /// A child was created or deleted.
    ChildrenChanged = 4,
}

/// A change that may trigger watches.
#[derive(Debug, Clone)]
pub struct Change {
    /// Its transaction.
    pub zxid: i64,
    /// What has happened.
    pub event: EventType,
    /// The znode afterwards, or before its deletion.
    pub node: Node,
}

/// The result of a write. Creating or changing a znode yields that znode.
#[derive(Debug, Clone)]
pub enum WriteResult {
    /// Of anything but a multi.
    One(Result<Option<Node>, Code>),
    /// Of a multi: of each operation, or the position and the error of the first that failed.
    Multi(Result<Vec<Option<Node>>, (usize, Code)>),
}

/// Why a connection gets no session, or has lost it.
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

/// One thing that a command has done.
#[derive(Debug, Clone)]
pub enum Effect {
    /// A znode has changed.
    Changed(Change),
    /// The session belongs to the command's connection from now on.
    Attached(Session),
    /// The session with this id has ended.
    Ended(i64),
    /// The command was not executed.
    Refused(Refusal),
    /// The next write of the batch is done. Only the proposer gets this.
    Done {
        /// Its transaction.
        zxid: i64,
        /// Its result.
        result: WriteResult,
    },
    /// The next barrier of the batch is reached. Only the proposer gets this.
    Barrier(Arc<Tree>),
}

/// Everything that a command has done, in order.
#[derive(Debug, Clone)]
pub struct Outcome {
    /// The tree's zxid before and after it. A reader that finds a gap between two outcomes has
    /// missed changes.
    pub zxids: (i64, i64),
    /// The connection that waits for it, if that is one of this member.
    pub connection: Option<u64>,
    /// The time of day in the command, or 0. It tells a batch from an earlier one of that
    /// connection.
    pub time_ms: i64,
    /// The effects.
    pub effects: Vec<Effect>,
}
