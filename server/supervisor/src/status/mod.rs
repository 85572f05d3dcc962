//! The facts that a supervisor publishes about its process.
//!
//! Supervisors of two releases read each other's status during an upgrade, so fields may be added,
//! with a default, but not renamed or removed.

mod encoding;

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use tenure_replica::identity::{Containment, History, LogDigest};
use tenure_runtime::raft::Configuration;

use crate::declaration::{Declaration, DeclaredMember, host_of};

/// The status of one process.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Status {
    /// The name and the peer URL in the process's flags.
    pub(crate) process: DeclaredMember,
    /// The declaration on which the process currently acts; `None` if the last read has failed.
    pub(crate) declaration: Option<Declaration>,
    /// The content of the data directory; `None` if the directory is empty.
    pub(crate) data: Option<Data>,
    pub(crate) recoveries: Recoveries,
    /// The member's view of its cluster; `None` unless the member runs.
    pub(crate) view: Option<View>,
    /// The progress of a shutdown; `None` until the process receives a signal.
    pub(crate) shutdown: Option<Shutdown>,
}

impl Status {
    pub(crate) fn has_quorum(&self) -> bool {
        self.view.as_ref().is_some_and(|view| view.has_quorum)
    }
}

/// The recovery numbers that a process remembers, even without a member. Neither ever decreases.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub(crate) struct Recoveries {
    /// The highest number in the data of the peers that the process has seen while its own data
    /// directory was empty, or `None` if it has seen no data.
    pub(crate) witnessed: Option<u64>,
    /// The highest number that this process or a peer has refused, or 0.
    pub(crate) refused: u64,
}

/// The progress of a requested shutdown.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Shutdown {
    /// The process may exit at any moment.
    Requested,
    /// The process has decided to keep running, because the quorum needs its member.
    Deferred,
}

/// A description of the member in a data directory.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Data {
    pub(crate) member_id: u64,
    /// The history in the member's record.
    #[serde(with = "encoding::history")]
    pub(crate) history: History,
    pub(crate) state: DurableState,
    /// Whether the member cannot run, because it was removed or its peers have detected lost data.
    pub(crate) is_rejected: bool,
    /// The member's log. It is read only for a recovery from the survivors.
    pub(crate) log: Option<StoredLog>,
}

/// The supervisor's state that is stored with a member's data.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub(crate) struct DurableState {
    /// Whether the member has begun its history, and still waits for a second voter.
    pub(crate) is_founding: bool,
    pub(crate) pause: Option<Pause>,
    /// The peer URLs of the cluster's members, when this member last had a quorum.
    pub(crate) member_urls: BTreeSet<String>,
    /// The ids of the members that the cluster had removed by then.
    pub(crate) removed: Vec<u64>,
}

/// A process's promise not to run its member, so that a recovery loses no further writes.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Pause {
    /// The number of the recovery.
    pub(crate) recovery: u64,
    /// The names of the processes that may carry out the recovery.
    pub(crate) creators: BTreeSet<String>,
}

/// A summary of the log of a member that does not run.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
pub(crate) struct StoredLog {
    pub(crate) last_term: u64,
    pub(crate) last_index: u64,
    /// All entries, committed or not.
    pub(crate) whole: Digest,
    /// The entries that the member knew to be committed.
    pub(crate) committed: Digest,
    /// Whether a new cluster can be forced from this log.
    pub(crate) can_force: bool,
    /// Whether a peer has seen the member with later data.
    pub(crate) is_rolled_back: bool,
    /// Whether the member's state may differ from that of members with the same log.
    pub(crate) is_disputed: bool,
}

/// The digest of a log; `None` for a log whose history has no id yet.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub(crate) struct Digest(#[serde(with = "encoding::digest")] pub(crate) Option<LogDigest>);

impl Digest {
    /// Whether this log provably has all entries of `other`.
    pub(crate) fn contains(&self, other: &Digest) -> bool {
        let both = self.0.as_ref().zip(other.0.as_ref());
        both.is_some_and(|(own, other)| own.find(other.mark()) == Containment::Contained)
    }
}

/// A running member's view of its cluster.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
pub(crate) struct View {
    pub(crate) is_leader: bool,
    /// Whether a linearizable read succeeded just before the members were listed.
    pub(crate) has_quorum: bool,
    /// The members, except for read replicas.
    pub(crate) members: Vec<ListedMember>,
    /// The applied entries. They are published only while a member is about to join, whose process
    /// may have older data.
    pub(crate) applied: Digest,
    /// Raft's configuration, which defines the quorums. It is known only in the own status.
    #[serde(skip)]
    pub(crate) configuration: Configuration,
}

impl View {
    pub(crate) fn voters(&self) -> impl Iterator<Item = &ListedMember> {
        self.members.iter().filter(|member| member.is_voter)
    }

    /// Returns the entry of the member list that belongs to `declared`.
    pub(crate) fn find(&self, declared: &DeclaredMember) -> Option<&ListedMember> {
        self.members.iter().find(|member| member.is(declared))
    }
}

/// An entry of the cluster's member list.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ListedMember {
    pub(crate) id: u64,
    /// The member's name; empty until its first start.
    pub(crate) name: String,
    pub(crate) peer_urls: Vec<String>,
    pub(crate) is_voter: bool,
    pub(crate) priority: u32,
}

impl ListedMember {
    pub(crate) fn has_started(&self) -> bool {
        !self.name.is_empty()
    }

    /// Whether this entry belongs to `declared`. The name decides if it is known, because a member
    /// may change its URL.
    pub(crate) fn is(&self, declared: &DeclaredMember) -> bool {
        if self.has_started() {
            return self.name == declared.name;
        }
        self.peer_urls.iter().any(|url| host_of(url) == host_of(&declared.peer_url))
    }

    pub(crate) fn is_declared_in(&self, declaration: &Declaration) -> bool {
        declaration.members.iter().any(|declared| self.is(declared))
    }
}

/// The result of reading a peer's status.
#[derive(Clone, Debug)]
pub(crate) enum Poll {
    Status(Box<Status>),
    /// The peer did not accept a connection or did not respond, for the given reason.
    Silent(String),
    /// The peer accepted a connection, but its status could not be read, for the given reason. This
    /// is normal while TLS is enabled on one member after the other.
    Unreadable(String),
}

impl Poll {
    pub(crate) fn status(&self) -> Option<&Status> {
        match self {
            Poll::Status(status) => Some(status),
            Poll::Silent(_) | Poll::Unreadable(_) => None,
        }
    }
}
