//! The commands on the tree. Everything that differs between members is inside them: the time of
//! day, identities, passwords.

use bytes::Bytes;

use super::acl::{Acl, Identity};
use super::node::{Kind, Record};
use super::outcome::Code;
use super::tree::Password;

/// An entry of the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TreeCommand {
    /// Begins or resumes a session.
    Connect(Connect),
    /// Requests of a session.
    Batch(Batch),
    /// Renews those of these sessions that exist. For a member whose batches wait for a stalled
    /// disk.
    Renew(Vec<i64>),
    /// Ends the sessions, containers and TTL nodes that have expired by the entry's time.
    Expire,
    /// Sets the data of `/zookeeper/config`, unless it has changed since it was read.
    Configure {
        /// The `mzxid` that was read.
        mzxid: i64,
        /// The list of servers.
        data: Bytes,
        /// The time of day, in milliseconds since 1970.
        time_ms: i64,
    },
}

/// The handshake of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Connect {
    /// The number of the connection at the proposer.
    pub connection: u64,
    /// The latest zxid that the client has seen.
    pub last_zxid: i64,
    /// The session timeout.
    pub timeout_ms: u32,
    /// The session to resume, or 0 for a new one.
    pub session: i64,
    /// The password of that session; random for a new one.
    pub password: Password,
}

/// Consecutive requests of one connection. They are executed in order, and renew the session, also
/// if there are none.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Batch {
    /// The number of the connection at the proposer.
    pub connection: u64,
    /// Its session.
    pub session: i64,
    /// The [generation](super::Session::generation) that the connection got. With an older one,
    /// nothing is executed.
    pub generation: i64,
    /// The time of day, in milliseconds since 1970.
    pub time_ms: i64,
    /// What the connection has proved.
    pub identities: Vec<Identity>,
    /// The requests.
    pub writes: Vec<Write>,
}

/// A request in a batch. Each but a barrier takes a zxid.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Write {
    /// One operation.
    One(Op),
    /// Operations of which all or none take effect.
    Multi(Vec<Op>),
    /// The place of reads between the writes: the proposer gets the tree as it is here.
    Barrier,
    /// Ends the session, and the batch.
    Close,
    /// A step of a migration from ZooKeeper.
    Import(ImportStep),
}

/// An operation on one znode. A version of -1 matches any.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(missing_docs, reason = "the fields are ZooKeeper's")]
pub enum Op {
    /// Creates a znode. An ephemeral one belongs to the batch's session, whichever its kind names.
    Create { path: Bytes, data: Option<Bytes>, acl: Acl, kind: Kind, is_sequential: bool },
    /// Deletes a znode without children.
    Delete { path: Bytes, version: i32 },
    /// Replaces the data.
    SetData { path: Bytes, data: Option<Bytes>, version: i32 },
    /// Replaces the ACL.
    SetAcl { path: Bytes, acl: Acl, version: i32 },
    /// Only checks the version.
    Check { path: Bytes, version: i32 },
    /// Fails for a reason that the proposer has found. It keeps its place: an earlier operation of
    /// a multi may fail first.
    Fail(Code),
}

/// A step of an import. Until the last one no other session can begin, and if the importing session
/// ends, all is undone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ImportStep {
    /// Needs a tree without other sessions and with only its built-in znodes.
    Begin {
        /// Later zxids are above this one.
        last_zxid: i64,
    },
    /// Adds znodes, parents first.
    Nodes(Vec<Record>),
    /// Adds the owners of ephemeral znodes: their ids, and their timeouts in milliseconds, which
    /// begin with the last step.
    Sessions(Vec<(i64, u32)>),
    /// Completes the import.
    End {
        /// The timeout of the owners that were not added.
        timeout_ms: u32,
    },
}

impl Op {
    pub(super) fn needs_space(&self) -> bool {
        matches!(self, Op::Create { .. } | Op::SetData { .. } | Op::SetAcl { .. })
    }
}

impl Write {
    /// Its operations.
    pub fn ops(&self) -> &[Op] {
        match self {
            Write::One(op) => std::slice::from_ref(op),
            Write::Multi(ops) => ops,
            Write::Barrier | Write::Close | Write::Import(_) => &[],
        }
    }

    fn needs_space(&self) -> bool {
        matches!(self, Write::Import(ImportStep::Nodes(_) | ImportStep::Sessions(_)))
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
    /// Sessions do not count: a client needs one to delete anything.
    pub(crate) fn needs_space(&self) -> bool {
        matches!(self, TreeCommand::Batch(batch) if batch.writes.iter().any(Write::needs_space))
    }

    /// The same batch, in which the operations that need space fail.
    pub(crate) fn without_space(&self) -> Option<TreeCommand> {
        let TreeCommand::Batch(batch) = self else { return None };
        let writes = batch.writes.iter().map(Write::without_space).collect();
        Some(TreeCommand::Batch(Batch { writes, identities: batch.identities.clone(), ..*batch }))
    }
}
