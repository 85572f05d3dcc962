//! The ends of leases and sessions, with the deletions that no request has named.

use bytes::Bytes;
use tenure_store::znodes::{Effect, EventType, Outcome, TreeCommand};
use tenure_store::{Command, LeaseCommand, Store};

/// The lease of a key, or the session of an ephemeral znode.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Owner {
    /// The lease with this id.
    Lease(i64),
    /// The ZooKeeper session with this id.
    Session(i64),
}

/// The end of a lease, a session, a container or a TTL node. Each member gets the endings of an
/// entry as one [notification](tenure_replica::Context::notify), a `Vec<Ending>`, unless it replays
/// the entry after a restart.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Ending {
    /// The lease or session; `None` for a container or a TTL node.
    pub owner: Option<Owner>,
    /// Whether the cause was a timeout, rather than a request.
    pub is_expiry: bool,
    /// The revision or zxid of the deletions.
    pub revision: i64,
    /// The deleted keys or paths.
    pub deleted: Vec<Bytes>,
}

/// The leases that a command may end, with their keys before the command.
pub(crate) struct LeasesAtStake(Vec<Ending>);

impl LeasesAtStake {
    #[inline]
    pub(crate) fn find(store: &Store, command: &Command) -> Option<LeasesAtStake> {
        let command = command.repeated().unwrap_or(command.without_caller());
        let (ids, is_expiry) = match command {
            Command::Leases(LeaseCommand::Revoke { id }) => (std::slice::from_ref(id), false),
            Command::Leases(LeaseCommand::Expire { ids }) => (&ids[..], true),
            _ => return None,
        };
        let ending = |&id: &i64| Ending {
            owner: Some(Owner::Lease(id)),
            is_expiry,
            revision: store.revision(),
            deleted: store.leased_keys(id).cloned().collect(),
        };
        let existing = ids.iter().filter(|&&id| store.lease(id).is_some());
        Some(LeasesAtStake(existing.map(ending).collect()))
    }

    /// Returns the endings of those leases that `store` no longer has.
    pub(crate) fn into_endings(mut self, store: &Store) -> Vec<Ending> {
        self.0.retain(|it| matches!(it.owner, Some(Owner::Lease(id)) if store.lease(id).is_none()));
        // Each lease that had keys has taken one revision.
        let mut revisions = 0;
        for ending in &mut self.0 {
            revisions += i64::from(!ending.deleted.is_empty());
            ending.revision += revisions;
        }
        self.0
    }
}

/// Returns the endings among the effects of a command on znodes.
pub(crate) fn of_znodes(command: &Command, outcome: &Outcome) -> Vec<Ending> {
    let is_expiry = matches!(command, Command::Znodes(TreeCommand::Expire { .. }));
    if !is_expiry && !matches!(outcome.effects.last(), Some(Effect::Ended(_))) {
        return Vec::new();
    }
    // Each ending has a zxid of its own. A batch can end its session only with its last write.
    let mut zxid = if is_expiry { outcome.zxids.0 + 1 } else { outcome.zxids.1 };
    let mut endings = Vec::new();
    let mut deleted = Vec::new();
    for effect in &outcome.effects {
        if let Effect::Changed(change) = effect
            && change.event == EventType::Deleted
            && change.zxid >= zxid
        {
            deleted.push(Bytes::copy_from_slice(change.node.path()));
        } else if let Effect::Ended(id) = effect {
            let owner = Some(Owner::Session(*id));
            let deleted = std::mem::take(&mut deleted);
            endings.push(Ending { owner, is_expiry, revision: zxid, deleted });
            zxid += 1;
        }
    }
    // Containers and TTL nodes expire after the sessions.
    let alone = |(revision, path)| Ending { owner: None, is_expiry, revision, deleted: vec![path] };
    endings.extend((zxid..).zip(deleted).map(alone));
    endings
}
