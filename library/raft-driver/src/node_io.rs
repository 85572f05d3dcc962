//! The disk of one node, and its jobs in flight.

use std::collections::VecDeque;

use tenure_raft::{Effect, Snapshot, SnapshotChunk, Write};

use crate::{Image, SnapshotData};

/// A kind of effect that takes time, and whose completion is reported to the node.
///
/// Jobs of one kind complete in the order of their requests. A scheduler completes the kinds for
/// which it has no rule at once, so a new kind needs no change to it.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[non_exhaustive]
pub enum Job {
    /// [`Effect::Persist`].
    Write,
    /// [`Effect::Apply`].
    Apply,
    /// [`Effect::LoadEntries`].
    LoadEntries,
    /// [`Effect::LoadSnapshotChunk`].
    LoadChunk,
    /// [`Effect::StoreSnapshotChunk`].
    StoreChunk,
    /// [`Effect::InstallSnapshot`].
    Install,
}

impl Job {
    /// The jobs that change the durable content of the disk.
    pub const DURABLE: &[Job] = &[Job::Write, Job::Install];
    /// The jobs by which a node receives a snapshot.
    pub const RECEIVING: &[Job] = &[Job::StoreChunk, Job::Install];
}

/// The disk of one node, and its jobs in flight. It outlives the node's crashes.
#[derive(Clone, PartialEq, Eq, Hash, Default, Debug)]
pub struct NodeIo {
    /// The durable content of the disk.
    pub disk: Image,
    /// The jobs in flight, oldest first, each with the effect that requested it.
    jobs: VecDeque<(Job, Effect)>,
    /// The stored chunks of the snapshot that is being received. A crash discards them.
    incoming: SnapshotData,
}

impl NodeIo {
    /// Creates a disk with the given content, and no jobs in flight.
    pub fn new(disk: Image) -> NodeIo {
        NodeIo { disk, ..NodeIo::default() }
    }

    /// The number of jobs in flight that are of one of the `kinds`.
    pub fn count(&self, kinds: &[Job]) -> usize {
        self.jobs.iter().filter(|(job, _)| kinds.contains(job)).count()
    }

    /// Whether a job of this kind is in flight.
    pub fn has(&self, job: Job) -> bool {
        self.oldest(&[job]).is_some()
    }

    /// The kind of the oldest job in flight that is of one of the `kinds`.
    pub fn oldest(&self, kinds: &[Job]) -> Option<Job> {
        self.jobs.iter().map(|&(job, _)| job).find(|job| kinds.contains(job))
    }

    /// Iterates over the log writes in flight, oldest first.
    pub fn writes(&self) -> impl Iterator<Item = &Write> {
        self.jobs.iter().filter_map(|(_, effect)| {
            if let Effect::Persist(write) = effect { Some(write) } else { None }
        })
    }

    /// Returns the content that the disk will have once the log writes in flight are complete.
    pub fn disk_after_writes(&self) -> Image {
        let mut disk = self.disk.clone();
        self.writes().for_each(|write| disk.write(write));
        disk
    }

    /// Merges the log writes in flight into one, with [`Write::merge`].
    pub fn merge_writes(&mut self) {
        let Some(first) = self.position(Job::Write) else { return };
        let merged = self.writes().cloned().reduce(Write::merge).expect("a write is in flight");
        self.jobs.retain(|&(job, _)| job != Job::Write);
        self.jobs.insert(first, (Job::Write, Effect::Persist(merged)));
    }

    /// Simulates a power failure. The first `survivors` of the [durable](Job::DURABLE) jobs in
    /// flight reach the disk without being reported, and all other jobs are lost.
    pub fn crash(&mut self, survivors: usize) {
        for _ in 0..survivors {
            let Some(job) = self.oldest(Job::DURABLE) else { break };
            self.finish(job);
        }
        self.jobs.clear();
        self.incoming = SnapshotData::default();
    }

    pub(crate) fn begin(&mut self, job: Job, effect: Effect) {
        self.jobs.push_back((job, effect));
    }

    /// Removes the oldest job of a kind and makes its change to the disk, if it has one. Returns
    /// the effect that requested the job.
    pub(crate) fn finish(&mut self, job: Job) -> Effect {
        let (position, effect) = self.remove(job);
        if let Effect::Persist(write) = &effect {
            self.disk.write(write);
        } else if let Effect::StoreSnapshotChunk { chunk, .. } = &effect {
            self.store(chunk);
        } else if let Effect::InstallSnapshot(snapshot) = &effect {
            self.install(snapshot, position);
        }
        effect
    }

    /// Removes the oldest job that [receives](Job::RECEIVING) a snapshot, without installing
    /// anything. Returns that snapshot's metadata, or `None` if there is no such job.
    pub(crate) fn fail_receiving(&mut self) -> Option<Snapshot> {
        let job = self.oldest(Job::RECEIVING)?;
        match self.remove(job).1 {
            Effect::StoreSnapshotChunk { snapshot, chunk } => {
                // The chunk keeps its place, because those behind it are still stored. The node
                // installs none of them: its next transfer begins at offset 0.
                self.store(&chunk);
                Some(*snapshot)
            }
            Effect::InstallSnapshot(snapshot) => Some(*snapshot),
            other => unreachable!("{other} receives no snapshot"),
        }
    }

    fn position(&self, job: Job) -> Option<usize> {
        self.jobs.iter().position(|&(kind, _)| kind == job)
    }

    /// Removes the oldest job of a kind, and returns its position and its effect.
    fn remove(&mut self, job: Job) -> (usize, Effect) {
        let position = self.position(job).unwrap_or_else(|| panic!("no {job:?} is in flight"));
        let (_, effect) = self.jobs.remove(position).expect("the position is in the queue");
        (position, effect)
    }

    fn store(&mut self, chunk: &SnapshotChunk) {
        if chunk.offset == 0 {
            self.incoming = SnapshotData::default();
        }
        assert_eq!(self.incoming.size_bytes(), chunk.offset, "chunks follow each other");
        self.incoming.push(chunk.data.clone());
    }

    /// Installs the received snapshot, ahead of the `overtaken` oldest jobs.
    fn install(&mut self, snapshot: &Snapshot, overtaken: usize) {
        assert!(!self.has(Job::Apply), "nothing is applied while a snapshot is installed");
        self.disk.install(snapshot.clone(), std::mem::take(&mut self.incoming));
        // The entries of earlier writes belong to the log that was replaced.
        for (_, effect) in self.jobs.range_mut(..overtaken) {
            if let Effect::Persist(write) = effect {
                write.entries.clear();
            }
        }
    }
}
