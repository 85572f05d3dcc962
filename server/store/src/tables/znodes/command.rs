//! The commands on the tree of znodes. A command contains every input that could differ between
//! members: the wall-clock time, identities, passwords, and whether quotas are enforced.

use bytes::Bytes;

use super::acl::{Acl, Identity};
use super::migration::{HAND_OVER_LEVEL, Password, Rehearsal};
use super::node::{Kind, OVERHEAD_BYTES, Record};
use super::outcome::Code;
use super::path::parent_path;
use super::quota::{self, QuotaMode};

/// A command on znodes or ZooKeeper sessions, as stored in a log entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TreeCommand {
    /// Begins or resumes a session.
    Connect(Connect),
    /// Resumes a session, even a [claimable](super::Session::is_claimable) one whose password does
    /// not match. Such a session gets the password in the second field. A member
    /// proposes this only if the client has ZooKeeper's password, and passes that one.
    Claim(Connect, Password),
    /// Executes a batch of requests of one session.
    Batch(Batch),
    /// Renews the listed sessions, and ignores those that do not exist. A member sends this command
    /// to keep sessions alive while their requests wait for a stalled disk.
    Renew(Vec<i64>),
    /// Ends the sessions, containers and TTL nodes that have expired by `due_us`, and by the
    /// entry's time.
    Expire {
        /// The cluster time at which the leader's timer has fired, less its grace period.
        due_us: u64,
    },
    /// Ends a session at an operator's request, as if it had expired. This needs the role `root`.
    EndSession(i64),
    /// Freezes the tree for good, so that ZooKeeper can take it over. This needs the role `root`,
    /// and does nothing to a tree that is unused or is being imported.
    HandBack,
    /// Sets the data of `/zookeeper/config`, unless the znode has changed since the proposing
    /// member read it.
    Configure {
        /// The `mzxid` that `/zookeeper/config` had when the proposing member read it.
        mzxid: i64,
        /// The new data: the list of servers.
        data: Bytes,
        /// The wall-clock time, in milliseconds since 1970.
        time_ms: i64,
    },
}

/// The handshake of a connection, which begins or resumes a session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Connect {
    /// The id of the connection at the member that proposes the command.
    pub connection: u64,
    /// The latest zxid that the client has seen.
    pub last_zxid: i64,
    /// The session timeout, in milliseconds.
    pub timeout_ms: u32,
    /// The id of the session to resume, or 0 for a new session.
    pub session: i64,
    /// The password of the session to resume, or a random password for a new session.
    pub password: Password,
}

/// A batch of consecutive requests of one connection, which are executed in order. Every batch
/// renews its session, even an empty batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Batch {
    /// The id of the connection at the member that proposes the command.
    pub connection: u64,
    /// The id of the connection's session.
    pub session: i64,
    /// The [generation](super::Session::generation) of the session: the zxid at which the handshake
    /// attached it to this connection. If the session has moved to another connection since, the
    /// batch is not executed.
    pub generation: i64,
    /// The wall-clock time, in milliseconds since 1970.
    pub time_ms: i64,
    /// The authenticated identities of the connection's client.
    pub identities: Vec<Identity>,
    /// The treatment of quotas in these requests.
    pub quota_mode: QuotaMode,
    /// The requests, in order.
    pub writes: Vec<Write>,
}

/// A request in a batch of one ZooKeeper connection. Every request consumes a zxid, except a
/// `Barrier`, which only marks the place of reads.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Write {
    /// A single operation.
    One(Op),
    /// A multi: a list of operations that take effect atomically.
    Multi(Vec<Op>),
    /// A placeholder for reads between two writes. The proposing member gets a copy of the tree at
    /// this point, from which it serves the reads.
    Barrier,
    /// A request to close the session. Later requests of the batch are not executed.
    Close,
    /// A step of a migration from ZooKeeper.
    Import(ImportStep),
}

/// An operation on one znode. A version of -1 matches any.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(missing_docs, reason = "the fields are ZooKeeper's")]
pub enum Op {
    /// Creates a znode. An ephemeral znode belongs to the batch's session, whatever session id
    /// `kind` has.
    Create { path: Bytes, data: Option<Bytes>, acl: Acl, kind: Kind, is_sequential: bool },
    /// Deletes a znode without children.
    Delete { path: Bytes, version: i32 },
    /// Replaces a znode's data.
    SetData { path: Bytes, data: Option<Bytes>, version: i32 },
    /// Replaces a znode's ACL.
    SetAcl { path: Bytes, acl: Acl, version: i32 },
    /// Checks a znode's version, and changes nothing.
    Check { path: Bytes, version: i32 },
    /// Fails with an error that the proposing member has found. The error is reported in its turn,
    /// because an earlier operation of a multi may fail first.
    Fail(Code),
}

/// A step of an import from ZooKeeper. No other session can begin until the last step. If the
/// importing session ends before that step, the import is undone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ImportStep {
    /// Begins the import. The tree must have no other sessions, and only its built-in znodes.
    Begin {
        /// The last zxid of the imported data. All later zxids are above it.
        last_zxid: i64,
    },
    /// Adds znodes, parents first.
    Nodes(Vec<Record>),
    /// Adds the sessions that own ephemeral znodes, as ids with timeouts in milliseconds. The
    /// timeouts start when the import ends.
    Sessions(Vec<(i64, u32)>),
    /// Completes the import.
    End {
        /// The timeout, in milliseconds, for the owners of ephemeral znodes that no `Sessions` step
        /// has added.
        timeout_ms: u32,
    },
    /// Adds znodes or replaces imported ones, parents first.
    Update {
        /// The last zxid of the imported data, which may have risen since `Begin`.
        last_zxid: i64,
        /// The znodes.
        records: Vec<Record>,
    },
    /// Removes imported znodes, children first.
    Remove(Vec<Bytes>),
    /// Completes the import like `End`, and makes the sessions of the `Sessions` steps
    /// [claimable](super::Session::is_claimable). Only logs of feature level 2 contain this step.
    ClaimableHandOver {
        /// The timeout for the other owners of ephemeral znodes, in milliseconds.
        timeout_ms: u32,
    },
    /// Completes the import like `End`, and gives the sessions of the `Sessions` steps
    /// [ZooKeeper's passwords](super::zookeeper_password), with which their clients resume them.
    HandOver {
        /// The timeout for the other owners of ephemeral znodes, in milliseconds.
        timeout_ms: u32,
        /// The last zxid of the imported data.
        last_zxid: i64,
        /// The built-in znodes. They come only now, because undoing an import keeps their ACLs.
        built_in: Vec<Record>,
    },
    /// Declares the [move from ZooKeeper](super::Migration) finished. Any session with the
    /// permission ADMIN on `/` may send this.
    Finish,
    /// Begins a [rehearsal](super::Migration::Rehearsal): other sessions can use the tree until the
    /// importing session ends. No further step is accepted, so the import is then undone.
    Rehearse {
        /// The way in which the members serve it.
        rehearsal: Rehearsal,
        /// The timeout for the other owners of ephemeral znodes, in milliseconds.
        timeout_ms: u32,
        /// The built-in znodes.
        built_in: Vec<Record>,
    },
}

impl ImportStep {
    fn has_records(&self) -> bool {
        matches!(
            self,
            ImportStep::Nodes(_)
                | ImportStep::Update { .. }
                | ImportStep::HandOver { .. }
                | ImportStep::Rehearse { .. }
        )
    }
}

impl Op {
    /// The total length of the operation's path, data and ACL.
    pub(crate) fn size_bytes(&self) -> usize {
        let length = |data: &Option<Bytes>| data.as_ref().map_or(0, Bytes::len);
        match self {
            Op::Create { path, data, acl, .. } => path.len() + length(data) + acl.0.len(),
            Op::SetData { path, data, .. } => path.len() + length(data),
            Op::SetAcl { path, acl, .. } => path.len() + acl.0.len(),
            Op::Delete { path, .. } | Op::Check { path, .. } => path.len(),
            Op::Fail(_) => 0,
        }
    }

    /// The path of the znode whose ACL authorizes the operation.
    pub(crate) fn authorizing_path(&self) -> Option<&[u8]> {
        match self {
            Op::Create { path, .. } | Op::Delete { path, .. } => parent_path(path),
            Op::SetData { path, .. } | Op::SetAcl { path, .. } | Op::Check { path, .. } => {
                Some(path)
            }
            Op::Fail(_) => None,
        }
    }

    /// The size in the state of the znode that the operation creates, if any.
    pub(crate) fn created_bytes(&self) -> u64 {
        if let Op::Create { .. } = self { OVERHEAD_BYTES + self.size_bytes() as u64 } else { 0 }
    }

    pub(super) fn needs_space(&self) -> bool {
        match self {
            Op::Create { .. } | Op::SetAcl { .. } => true,
            // Znodes have no history, so emptying one only frees space.
            Op::SetData { data, .. } => data.as_ref().is_some_and(|data| !data.is_empty()),
            Op::Delete { .. } | Op::Check { .. } | Op::Fail(_) => false,
        }
    }
}

impl Write {
    /// The request's operations; empty for a barrier, a close or an import step.
    pub fn ops(&self) -> &[Op] {
        match self {
            Write::One(op) => std::slice::from_ref(op),
            Write::Multi(ops) => ops,
            Write::Barrier | Write::Close | Write::Import(_) => &[],
        }
    }

    /// Whether the request may add a quota, which takes a pass over the quota's subtree.
    pub fn may_add_quota(&self) -> bool {
        let adds =
            |op: &Op| matches!(op, Op::Create { path, .. } if quota::defined_by(path).is_some());
        matches!(self, Write::Import(step) if step.has_records()) || self.ops().iter().any(adds)
    }

    fn needs_space(&self) -> bool {
        matches!(self, Write::Import(step) if step.has_records())
            || matches!(self, Write::Import(ImportStep::Sessions(_)))
            || self.ops().iter().any(Op::needs_space)
    }

    fn without_space(&self) -> Write {
        let refused = || Op::Fail(Code::QuotaExceeded);
        match self {
            Write::Multi(ops) => Write::Multi(
                ops.iter()
                    .map(|op| if op.needs_space() { refused() } else { op.clone() })
                    .collect(),
            ),
            write if write.needs_space() => Write::One(refused()),
            write => write.clone(),
        }
    }
}

impl TreeCommand {
    /// The lowest feature level whose members can execute the command.
    pub fn feature_level(&self) -> u8 {
        use ImportStep::{ClaimableHandOver, Finish, HandOver, Rehearse, Remove, Update};
        let level = |write: &Write| match write {
            Write::Import(HandOver { .. } | Finish | Rehearse { .. }) => HAND_OVER_LEVEL,
            Write::Import(Update { .. } | Remove(_) | ClaimableHandOver { .. }) => 2,
            _ => 1,
        };
        match self {
            TreeCommand::Claim(..) => 2,
            TreeCommand::HandBack => HAND_OVER_LEVEL,
            TreeCommand::Batch(batch) => batch.writes.iter().map(level).max().unwrap_or(1),
            _ => 1,
        }
    }

    /// Whether the command can make the tree larger. A new session does not count, because a client
    /// needs one to delete anything.
    pub(crate) fn needs_space(&self) -> bool {
        matches!(self, TreeCommand::Batch(batch) if batch.writes.iter().any(Write::needs_space))
    }

    /// If the command is a batch of requests, returns a copy in which the operations that need
    /// space fail with `QuotaExceeded`; `None` for other commands.
    pub(crate) fn without_space(&self) -> Option<TreeCommand> {
        let TreeCommand::Batch(batch) = self else { return None };
        let writes = batch.writes.iter().map(Write::without_space).collect();
        Some(TreeCommand::Batch(Batch { writes, identities: batch.identities.clone(), ..*batch }))
    }
}
