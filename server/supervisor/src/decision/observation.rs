//! The input of all decisions.

use tenure_replica::identity::Relation;

use crate::declaration::{Declaration, DeclaredMember, Recovery};
use crate::status::{Data, Poll, Status};

/// The statuses of all processes, as one supervisor has read them in one round.
///
/// The supervisor publishes its own status *before* it reads the others. So of two processes that
/// change their status concurrently, at least one sees the other's change.
#[derive(Debug)]
pub(crate) struct Observation {
    pub(crate) own: Status,
    /// The other members of the latest declaration that could be read.
    pub(crate) peers: Vec<(DeclaredMember, Poll)>,
    /// The statuses of further processes: the cluster's undeclared members, and the processes that
    /// have contacted this one. A declaration must not hide those that contradict it.
    pub(crate) undeclared: Vec<Status>,
}

impl Observation {
    /// The current declaration, unless it is unreadable or has no members.
    pub(super) fn declaration(&self) -> Option<&Declaration> {
        self.own.declaration.as_ref().filter(|declaration| !declaration.members.is_empty())
    }

    /// The statuses of the peers that have responded.
    pub(super) fn others(&self) -> impl Iterator<Item = &Status> {
        self.peers.iter().filter_map(|(_, poll)| poll.status())
    }

    /// The statuses of this process and of the peers that have responded.
    pub(super) fn all(&self) -> impl Iterator<Item = &Status> {
        self.others().chain([&self.own])
    }

    /// The statuses of the declared peers, and of the further processes that declare this one or
    /// share its history. Any other was reached by a stale DNS record, and is of another cluster.
    pub(super) fn contacts(&self) -> impl Iterator<Item = &Status> {
        let is_related = |other: &&Status| {
            let mut members = other.declaration.iter().flat_map(|it| &it.members);
            members.any(|member| member.is(&self.own.process)) || self.has_same_history(other)
        };
        self.others().chain(self.undeclared.iter().filter(is_related))
    }

    pub(super) fn has_same_history(&self, other: &Status) -> bool {
        let both = self.own.data.as_ref().zip(other.data.as_ref());
        both.is_some_and(|(own, other)| own.history.compare(&other.history) == Relation::Same)
    }

    pub(super) fn all_data(&self) -> impl Iterator<Item = &Data> {
        self.all().filter_map(|status| status.data.as_ref())
    }

    /// Returns the declaration if it includes this process, and all of its members have responded
    /// with that same declaration. Otherwise returns the obstacle.
    pub(super) fn unanimous(&self) -> Result<&Declaration, String> {
        let declaration = self.own_declaration()?;
        for (DeclaredMember { name, .. }, poll) in &self.peers {
            match poll {
                Poll::Silent(why) | Poll::Unreadable(why) => {
                    return Err(format!("{name} does not respond ({why})"));
                }
                Poll::Status(status) if status.declaration.as_ref() != Some(declaration) => {
                    return Err(format!("{name} has not read the same declaration"));
                }
                Poll::Status(_) => {}
            }
        }
        Ok(declaration)
    }

    /// Returns the declaration if it includes this process, and otherwise the obstacle.
    pub(super) fn own_declaration(&self) -> Result<&Declaration, String> {
        let name = &self.own.process.name;
        match &self.own.declaration {
            None => Err("the declaration cannot be read".to_owned()),
            Some(declaration) if declaration.contains(name) => Ok(declaration),
            Some(_) => Err(format!("{name} is not in the declaration")),
        }
    }

    /// The highest recovery number in any data that a process has or has witnessed. `None` means
    /// that no process knows of a cluster.
    pub(crate) fn latest_recovery(&self) -> Option<u64> {
        let number = |status: &Status| match &status.data {
            Some(data) => Some(data.history.recovery),
            None => status.recoveries.witnessed,
        };
        let of_contacts = self.contacts().filter_map(|it| Some(it.data.as_ref()?.history.recovery));
        self.all().filter_map(number).chain(of_contacts).max()
    }

    /// The highest recovery number that is used up, because it was carried out or refused.
    pub(super) fn spent_recovery(&self) -> u64 {
        self.latest_recovery().unwrap_or(0).max(self.own.recoveries.refused)
    }

    /// The recovery in which this process is to take part.
    pub(crate) fn pending_recovery(&self) -> Option<&Recovery> {
        self.recovery_of(&self.own)
    }

    /// The recovery in the declaration of a process, unless the process is not declared, has
    /// refused it, or some process knows that it has taken place.
    pub(super) fn recovery_of<'a>(&self, status: &'a Status) -> Option<&'a Recovery> {
        let done = self.latest_recovery().unwrap_or(0).max(status.recoveries.refused);
        let declaration =
            status.declaration.as_ref().filter(|it| it.contains(&status.process.name))?;
        declaration.recovery.as_ref().filter(|recovery| recovery.number > done)
    }

    /// Whether a recovery has replaced the cluster to which `data` belongs.
    pub(super) fn is_replaced(&self, data: &Data) -> bool {
        self.all_data().any(|other| replaces(other, data))
    }
}

/// Whether the cluster of `successor` has replaced that of `data`. As in the handshake, a member
/// that a cluster has removed cannot replace it, unless the cluster has paused for that.
fn replaces(successor: &Data, data: &Data) -> bool {
    let survivor = successor.history.forced_by;
    let is_outsider = survivor.is_some_and(|id| data.state.removed.contains(&id.as_u64()))
        && data.state.pause.is_none();
    successor.history.compare(&data.history) == Relation::Replaces && !is_outsider
}

/// Whether two members may belong to one cluster.
pub(super) fn may_be_peers(first: &Data, second: &Data) -> bool {
    matches!(first.history.compare(&second.history), Relation::Same | Relation::Undecided)
}

/// Whether the status `witness` proves that `data` can never be a member's again: the witness's
/// cluster has removed that member, or has replaced its cluster. Both facts are permanent, so a
/// stale status is as good as a current one. Neither proves that the data is redundant.
pub(super) fn proves_obsolete(witness: &Status, data: &Data) -> bool {
    let Some(witness) = &witness.data else { return false };
    replaces(witness, data)
        || may_be_peers(witness, data) && witness.state.removed.contains(&data.member_id)
}
