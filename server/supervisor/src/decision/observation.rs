//! The input of all decisions.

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
    /// The statuses of undeclared processes that have contacted this one, if it has no member.
    /// They may be members that cannot leave before this process has joined them.
    pub(crate) callers: Vec<Status>,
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

    /// The statuses of the processes through which this one could join: its peers, and the callers
    /// that mean this process. A caller with a stale DNS record can be of another cluster.
    pub(super) fn contacts(&self) -> impl Iterator<Item = &Status> {
        let declares_own = |caller: &&Status| {
            let mut members = caller.declaration.iter().flat_map(|it| &it.members);
            members.any(|member| member.is(&self.own.process))
        };
        self.others().chain(self.callers.iter().filter(declares_own))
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
            Some(data) => Some(data.state.lineage.recovery),
            None => status.witnessed,
        };
        self.all().filter_map(number).max()
    }

    /// The declared recovery, unless some process knows that it has taken place.
    pub(super) fn pending_recovery(&self) -> Option<&Recovery> {
        let done = self.latest_recovery().unwrap_or(0);
        self.declaration()?.recovery.as_ref().filter(|recovery| recovery.number > done)
    }

    /// Whether a recovery has replaced the cluster to which `data` belongs.
    pub(super) fn is_replaced(&self, data: &Data) -> bool {
        self.all_data().any(|other| other.state.lineage.replaces.contains(&data.state.lineage.id))
    }
}

/// Whether the status `witness` proves that `data` can never be a member's again: the witness's
/// cluster has removed that member, or has replaced its cluster. Both facts are permanent, so a
/// stale status is as good as a current one.
pub(super) fn proves_obsolete(witness: &Status, data: &Data) -> bool {
    let Some(witness_data) = &witness.data else { return false };
    let lineage = &witness_data.state.lineage;
    if lineage.id == data.state.lineage.id {
        witness.view.as_ref().is_some_and(|view| view.removed.contains(&data.member_id))
    } else {
        lineage.replaces.contains(&data.state.lineage.id)
    }
}
