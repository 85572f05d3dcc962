//! The pins of the peers, kept by their own thread. So a task that only looks one up never waits for a disk write of
//! another, and recording the peers' progress blocks nothing.
//!
//! The same thread checks that the data directory is still ours. Locks keep out a second process, except one that uses
//! another file system with its own locks (a FUSE mount of the same directory): both would write to one log.

use std::collections::BTreeSet;
use std::io;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tenure_disk::{Disk, RealDisk, lacks_space};
use tenure_raft::{EntryId, NodeId};
use tenure_replica::data_dir::history;
use tenure_replica::data_dir::identity::{self, Identity};
use tenure_replica::data_dir::peer_identities::{Incarnation, NotTheSame, PeerIdentities};
use tokio::sync::oneshot;

/// How often the thread checks that the directory is still ours.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);

/// The durable pins, and the queue to the thread that adds more.
pub(crate) struct Identities {
    known: Arc<Mutex<PeerIdentities>>,
    jobs: Sender<Job>,
}

/// Why a peer cannot be pinned.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PinError {
    /// Its directory is not the one that is pinned for this id.
    #[error(transparent)]
    Changed(#[from] NotTheSame),
    /// Our own disk failed, which is final.
    #[error("a peer's data directory cannot be written down: {0}")]
    Disk(io::Error),
    /// Our own disk has no space for it now: the peer will connect again.
    #[error("a peer's data directory cannot be written down yet: {0}")]
    DiskFull(io::Error),
}

impl From<io::Error> for PinError {
    fn from(error: io::Error) -> PinError {
        if lacks_space(&error) { PinError::DiskFull(error) } else { PinError::Disk(error) }
    }
}

enum Job {
    Pin {
        peer: NodeId,
        directory_id: u64,
        incarnation: Incarnation,
        reply: oneshot::Sender<Result<(), PinError>>,
    },
    /// A pinned peer has restarted.
    Meet {
        peer: NodeId,
        directory_id: u64,
        incarnation: Incarnation,
    },
    Note {
        acknowledged: Vec<(NodeId, EntryId)>,
    },
    Forget {
        members: BTreeSet<NodeId>,
    },
    History(u64),
    Look,
}

/// The thread's part: the file, and the requests.
pub(crate) struct IdentityWriter {
    disk: RealDisk,
    identity: Identity,
    pins: PeerIdentities,
    known: Arc<Mutex<PeerIdentities>>,
    jobs: Receiver<Job>,
}

/// The pins loaded from `disk`, which belongs to `identity`, and the keeper that stores them; until the keeper runs, no
/// new peer is pinned.
pub(crate) fn keep(disk: RealDisk, identity: Identity, pins: PeerIdentities) -> (Identities, IdentityWriter) {
    let (sender, jobs) = channel();
    let known = Arc::new(Mutex::new(pins.clone()));
    (Identities { known: known.clone(), jobs: sender }, IdentityWriter { disk, identity, pins, known, jobs })
}

fn lock(known: &Mutex<PeerIdentities>) -> MutexGuard<'_, PeerIdentities> {
    known.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Identities {
    /// For a member without a peer port, which pins nobody.
    pub(crate) fn none() -> Identities {
        Identities { known: Arc::default(), jobs: channel().0 }
    }

    /// Whether a peer may connect with this directory and this start.
    pub(crate) fn check(
        &self,
        peer: NodeId,
        directory_id: u64,
        incarnation: Incarnation,
    ) -> Result<(), NotTheSame> {
        lock(&self.known).check(peer, directory_id, incarnation)
    }

    /// The directory that a peer is pinned to.
    pub(crate) fn directory_of(&self, peer: NodeId) -> Option<u64> {
        lock(&self.known).directory_of(peer)
    }

    /// Whether a peer has been seen in this start or a later one.
    pub(crate) fn has_met(&self, peer: NodeId, boot: u64) -> bool {
        lock(&self.known).has_met(peer, boot)
    }

    /// Pins a peer to its directory, and returns when that is durable: at once if it is pinned already. Its start number
    /// is written soon after.
    pub(crate) async fn pin(
        &self,
        peer: NodeId,
        directory_id: u64,
        incarnation: Incarnation,
    ) -> Result<(), PinError> {
        let (is_pinned, has_met) = {
            let known = lock(&self.known);
            (known.is_pinned(peer), known.has_met(peer, incarnation.boot))
        };
        if is_pinned {
            self.check(peer, directory_id, incarnation)?;
            if !has_met {
                // If the thread has ended, the member is about to stop.
                let _ = self.jobs.send(Job::Meet { peer, directory_id, incarnation });
            }
            return Ok(());
        }
        let (reply, response) = oneshot::channel();
        let ended = || PinError::Disk(io::Error::other("the thread that pins has ended"));
        self.jobs.send(Job::Pin { peer, directory_id, incarnation, reply }).map_err(|_| ended())?;
        response.await.map_err(|_| ended())?
    }

    /// Requests that the acknowledged indexes of others are written to the file, soon.
    pub(crate) fn note(&self, acknowledged: Vec<(NodeId, EntryId)>) {
        if !acknowledged.is_empty() {
            // If the thread has ended, the member is about to stop.
            let _ = self.jobs.send(Job::Note { acknowledged });
        }
    }

    /// Requests that the id of the history is stored, soon.
    pub(crate) fn keep_history(&self, history_id: u64) {
        // If the thread has ended, the member is about to stop.
        let _ = self.jobs.send(Job::History(history_id));
    }

    /// Requests an immediate check that the directory is still ours.
    pub(crate) fn look(&self) {
        // If the thread has ended, the member is about to stop.
        let _ = self.jobs.send(Job::Look);
    }

    /// Requests that the pins of removed members are deleted, soon.
    pub(crate) fn forget(&self, members: &BTreeSet<NodeId>) {
        let known = lock(&self.known);
        let pinned: BTreeSet<NodeId> =
            members.iter().copied().filter(|&member| known.is_pinned(member)).collect();
        if !pinned.is_empty() {
            // If the thread has ended, the member is about to stop.
            let _ = self.jobs.send(Job::Forget { members: pinned });
        }
    }
}

impl IdentityWriter {
    /// Handles requests until all senders are gone. An error is final.
    pub(crate) fn run(mut self) -> Result<(), String> {
        loop {
            let job = match self.jobs.recv_timeout(LOOK_INTERVAL) {
                Ok(job) => job,
                Err(RecvTimeoutError::Timeout) => Job::Look,
                Err(RecvTimeoutError::Disconnected) => return Ok(()),
            };
            match job {
                Job::Pin { peer, directory_id, incarnation, reply } => {
                    let result = self.pin(peer, directory_id, incarnation);
                    let failure = match &result {
                        Err(error @ PinError::Disk(_)) => Some(error.to_string()),
                        Ok(()) | Err(PinError::Changed(_) | PinError::DiskFull(_)) => None,
                    };
                    // The caller may have given up.
                    let _ = reply.send(result);
                    if let Some(failure) = failure {
                        return Err(failure);
                    }
                }
                Job::Meet { peer, directory_id, incarnation } => {
                    let met = match self.pins.check(peer, directory_id, incarnation) {
                        // Its pin was deleted meanwhile, or another start of it was faster.
                        Ok(()) if !self.pins.is_pinned(peer) => Ok(()),
                        Err(_) => Ok(()),
                        Ok(()) => self.pins.pin(&self.disk, peer, directory_id, incarnation),
                    };
                    written(met.and_then(|()| self.pins.save(&self.disk)))?;
                }
                Job::Note { acknowledged } => {
                    for (member, id) in acknowledged {
                        self.pins.note(member, id);
                    }
                    written(self.pins.save(&self.disk))?;
                }
                Job::History(id) if history::load(&self.disk).is_ok_and(|stored| stored == Some(id)) => {}
                Job::History(id) => written(history::keep(&self.disk, id))?,
                Job::Look => self.check_directory()?,
                Job::Forget { members } => {
                    written(self.pins.forget(&self.disk, |member| members.contains(&member)))?;
                }
            }
            lock(&self.known).clone_from(&self.pins);
        }
    }

    /// Each start writes its number into the directory before anything else: if a later one appears, another process uses
    /// the directory.
    fn check_directory(&self) -> Result<(), String> {
        match identity::read(&self.disk) {
            Ok(found) if found != self.identity => Err(format!(
                "another process has been started on {} (start number {}, this is number {}): two must never write to \
                 one log, so this one stops",
                self.disk.path_of("").display(),
                found.boot,
                self.identity.boot
            )),
            // A single failed read does not prove another process.
            Ok(_) | Err(_) => Ok(()),
        }
    }

    fn pin(&mut self, peer: NodeId, directory_id: u64, incarnation: Incarnation) -> Result<(), PinError> {
        // Two connections of one peer may have asked at the same time.
        self.pins.check(peer, directory_id, incarnation)?;
        self.pins.pin(&self.disk, peer, directory_id, incarnation)?;
        // Published before the waiting task continues.
        lock(&self.known).clone_from(&self.pins);
        Ok(())
    }
}

/// Updates that are not urgent may wait for space: they are written with the next change.
fn written(result: io::Result<()>) -> Result<(), String> {
    match result {
        Err(error) if !lacks_space(&error) => {
            Err(format!("what is known of the peers cannot be written down: {error}"))
        }
        Ok(()) | Err(_) => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use tempfile::TempDir;

    use super::*;

    #[test]
    fn who_finds_a_later_start_in_its_directory_stops() {
        let directory = TempDir::new().expect("a directory");
        let member = NodeId::new(1).expect("not zero");
        let disk = RealDisk::open(directory.path()).expect("a directory");
        let first = identity::claim(&disk, 7, member, 10).expect("it is new");
        let second = identity::claim(&disk, 7, member, 10).expect("it is the same member's");
        let (pins, keeper) = keep(disk, second, PeerIdentities::default());
        pins.look();
        drop(pins);
        assert_eq!(keeper.run(), Ok(()), "it is alone");
        let disk = RealDisk::open(directory.path()).expect("it is free");
        // Through another mount, for example, the lock on the directory is not visible.
        let (pins, keeper) = keep(disk, first, PeerIdentities::default());
        pins.look();
        let why = keeper.run().expect_err("it is not alone");
        assert!(why.contains("start number 2, this is number 1"), "{why}");
    }
}
