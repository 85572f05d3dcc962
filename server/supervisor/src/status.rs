//! The facts that a supervisor publishes about its process.
//!
//! Supervisors of two releases read each other's status during an upgrade, so fields may be added,
//! with a default, but not renamed or removed.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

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
    /// For an empty data directory: the highest recovery number in the data of peers that the
    /// process has ever seen, or `None` if it has seen no data.
    pub(crate) witnessed: Option<u64>,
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
    pub(crate) state: DurableState,
    /// Whether the member cannot run, because it was removed or its peers have detected lost data.
    pub(crate) is_rejected: bool,
    /// The end of the log. It is read only for a recovery from the survivors.
    pub(crate) log_end: Option<LogEnd>,
}

/// The supervisor's state that is stored with a member's data.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct DurableState {
    pub(crate) lineage: Lineage,
    /// Whether the member has begun the lineage, and still waits for a second voter.
    pub(crate) is_founding: bool,
    /// Whether the member was chosen as the survivor, and has yet to force a new cluster.
    pub(crate) is_forcing: bool,
    /// The names of the processes that may replace this member's cluster in a recovery. While there
    /// are any, the member is *paused*: it has promised them not to run.
    pub(crate) paused_for: BTreeSet<String>,
    /// The hosts of the cluster's members, when this member last had a quorum.
    #[serde(default)]
    pub(crate) member_hosts: BTreeSet<String>,
}

impl DurableState {
    pub(crate) fn new(lineage: Lineage) -> DurableState {
        DurableState {
            lineage,
            is_founding: false,
            is_forcing: false,
            paused_for: BTreeSet::new(),
            member_hosts: BTreeSet::new(),
        }
    }
}

/// The identity of a cluster from one bootstrap or recovery to the next.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Lineage {
    /// A random id. For data that no supervisor has created, the cluster id.
    pub(crate) id: u64,
    /// The declaration's recovery number when the lineage began, or 0.
    pub(crate) recovery: u64,
    /// The ids of the lineages that recoveries have replaced with this one.
    pub(crate) replaces: Vec<u64>,
}

/// The last entry of a paused member's log.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct LogEnd {
    pub(crate) term: u64,
    pub(crate) index: u64,
    /// Whether a new cluster can be forced from this log.
    pub(crate) can_force: bool,
}

/// A running member's view of its cluster.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
pub(crate) struct View {
    pub(crate) is_leader: bool,
    /// Whether a linearizable read succeeded just before the members were listed.
    pub(crate) has_quorum: bool,
    /// The members, except for read replicas.
    pub(crate) members: Vec<ListedMember>,
    /// The ids of the members whose removal this member has applied.
    pub(crate) removed: Vec<u64>,
}

impl View {
    /// The hosts in the peer URLs of all members.
    pub(crate) fn hosts(&self) -> BTreeSet<String> {
        self.members.iter().flat_map(|it| &it.peer_urls).filter_map(|url| host_of(url)).collect()
    }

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
