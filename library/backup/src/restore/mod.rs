//! Restores the state at a target: loads a base snapshot, replays the log, and verifies the result
//! against the hashes that the cluster recorded.
//!
//! The result is either exactly the requested state or an error. A restore never returns an earlier
//! state because an object is unreadable.

mod locate;

use futures_util::stream::{self, Stream, StreamExt};
use tenure_disk::Disk;
use tenure_raft::Entry;
use tenure_replica::{MachineType, Replay, Restore};
use tenure_runtime::unstable::{Manifest, restore_member};
use tenure_runtime::{Options, StartError, StateMachine};

use crate::backup::ContinuousBackup;
use crate::catalog::{Catalog, Range};
use crate::error::{ContinuousBackupError, ObjectError};
use crate::format::Log;
use crate::names::{BaseName, LogName, Name, Object};
use crate::point::{Moment, Point, Target, Timeline, Timestamp};

/// Maximum concurrent downloads.
const MAX_CONCURRENT_DOWNLOADS: usize = 8;

/// The base snapshot and the log entries to replay in order to restore a target.
#[derive(Clone, Debug)]
pub struct Plan {
    range: Range,
    /// The index in `range.bases` of the base snapshot from which the replay starts.
    base: usize,
    /// Whether to fall back to an earlier base snapshot if the chosen one is unusable.
    may_fall_back: bool,
    /// The log position at which the replay ends. For a `Target::Cursor` (such as a revision), this
    /// is only an upper bound.
    last: Point,
    target: Target,
    /// The replay writes a checkpoint to free memory when the state machine holds this many bytes
    /// that a checkpoint would move to files. See [`Replay::limit_memory`].
    pub max_unsaved_bytes: u64,
}

/// Callbacks for the progress of a replay.
pub trait Observer<M> {
    /// Called after each object, with the number of objects read so far and the total number.
    fn on_progress(&mut self, _done: usize, _total: usize) {}

    /// Called after the base snapshot has been loaded.
    fn on_loaded(&mut self, _machine: &M) {}

    /// Called after each entry is applied, with the time at which it was written.
    fn on_applied(&mut self, _entry: &Entry, _time: Timestamp, _machine: &M) {}
}

impl<M> Observer<M> for () {}

impl Plan {
    /// Returns a plan that replays from the last base snapshot of a range to the end of the range.
    pub fn to_end(range: &Range) -> Plan {
        Plan {
            range: range.clone(),
            base: range.bases.len() - 1,
            may_fall_back: true,
            last: range.last.point,
            target: Target::Latest,
            max_unsaved_bytes: u64::MAX,
        }
    }

    /// Moves the plan's start back to the last base snapshot that is not after `time`, or to the
    /// range's first base snapshot if there is none. The end is unchanged.
    #[must_use]
    pub fn since(self, time: Timestamp) -> Plan {
        Plan {
            base: self.range.bases[..=self.base]
                .iter()
                .rposition(|base| base.time <= time)
                .unwrap_or(0),
            ..self
        }
    }

    /// Splits the replay of `range` into one plan per snapshot. Each plan loads its snapshot, and
    /// replays the log up to the next snapshot or the end of the range. A plan fails if its
    /// snapshot is unusable, instead of falling back to an earlier one.
    pub fn stages(range: &Range) -> impl Iterator<Item = Plan> {
        (0..range.bases.len()).map(|base| {
            let last = range
                .bases
                .get(base + 1)
                .map_or(range.last, |next| next.moment(range.directory.timeline))
                .point;
            Plan { base, last, may_fall_back: false, ..Plan::to_end(range) }
        })
    }

    /// The state at which the replay starts.
    pub fn first(&self) -> Moment {
        self.base().moment(self.timeline())
    }

    fn timeline(&self) -> Timeline {
        self.range.first.point.timeline
    }

    fn base(&self) -> BaseName {
        self.range.bases[self.base]
    }

    /// The names of the objects that hold the log entries to replay: those after the plan's
    /// snapshot, up to `self.last`.
    fn log(&self) -> Vec<LogName> {
        let is_needed =
            |log: &&LogName| log.after.max(self.base().index) < log.last.min(self.last.index);
        self.range.log.iter().filter(is_needed).copied().collect()
    }

    /// Builds the error for an unusable object, with the nearest states that can be restored
    /// without it. `reached` is the last state that was replayed successfully.
    fn failure(
        &self,
        object: Object,
        why: ObjectError,
        reached: Option<Moment>,
    ) -> ContinuousBackupError {
        let index = if let Object::Log(log) = object { log.last } else { self.base().index + 1 };
        // If the key, the format or the bucket is at fault, the next base may fail in the same way,
        // so it is not suggested.
        let is_local = !matches!(
            why,
            ObjectError::Bucket(_)
                | ObjectError::WrongKey(_)
                | ObjectError::NotEncrypted
                | ObjectError::NewerFormat
        );
        let after = self.range.bases().find(|base| is_local && base.point.index >= index);
        let name = Name(self.range.directory, object).to_string();
        ContinuousBackupError::Object {
            name,
            why,
            before: reached.map(Box::new),
            after: after.map(Box::new),
        }
    }
}

impl ContinuousBackup {
    /// Creates the data directory of a member of a new cluster, as [`tenure_runtime::restore`]
    /// does, with the state at `target`. `timeline` is required if the backup has several, unless
    /// the target is a point. `machine` must be in its initial state. Returns the restored point.
    ///
    /// All members must start from the same state, or they reject each other. Restore the first
    /// member to any target, and the other members to the point that this returns.
    ///
    /// # Errors
    ///
    /// Fails if the target is a cursor, and for the reasons in [`ContinuousBackupError`]. After an
    /// error the member cannot be started, but the restore can be repeated, with an empty database
    /// if the machine has one.
    pub async fn restore<M: StateMachine>(
        &self,
        options: &Options,
        machine: M,
        timeline: Option<Timeline>,
        target: Target,
    ) -> Result<Point, ContinuousBackupError> {
        options.check().map_err(StartError::from)?;
        if matches!(target, Target::Cursor { .. }) {
            return Err(StartError::Backup(std::io::Error::other(
                "the target must be a time or a point",
            ))
            .into());
        }
        let plan = self.plan(&self.catalog().await?, timeline, target).await?;
        let backup = self.clone();
        let point = plan.last;
        let own = options.clone();
        let restore = async move {
            let id = point.timeline.0
                ^ u64::from(point.hash.unwrap_or(0))
                ^ point.index.wrapping_mul(0x9e37_79b9_7f4a_7c15);
            let load = |disk| async move {
                let restore = Restore::begin(disk, machine.into())?;
                backup
                    .replay::<M, _>(&plan, restore, &mut ())
                    .await
                    .map(|(replay, _)| replay.finish())
            };
            restore_member(MachineType::of::<M>(), &own, id, load).await.map(|()| point)
        };
        options.host.off_thread(restore).await
    }

    /// Finds a target in the catalog, and plans its restore.
    #[doc(hidden)]
    pub async fn plan(
        &self,
        catalog: &Catalog,
        timeline: Option<Timeline>,
        target: Target,
    ) -> Result<Plan, ContinuousBackupError> {
        let (range, last) = self.locate(catalog, timeline, target).await?;
        let is_before = |base: &BaseName| match target {
            // A base with exactly that cursor may be past the target: it may include later entries
            // that did not advance the cursor.
            Target::Cursor { first, .. } => base.cursor < first,
            Target::Latest | Target::Time(_) | Target::Point(_) => base.index <= last.index,
        };
        let base = range.bases.iter().rposition(is_before).unwrap_or(0);
        assert!(range.first.point.index <= last.index, "the target is not before its range");
        Ok(Plan { base, last, target, ..Plan::to_end(range) })
    }

    /// Loads the plan's base snapshot and replays the log on top of it. Returns the resulting
    /// state, and its position and time in the backup. Blocks the thread while it applies entries.
    #[doc(hidden)]
    pub async fn replay<M: StateMachine, D: Disk>(
        &self,
        plan: &Plan,
        mut restore: Restore<D>,
        observer: &mut (impl Observer<M> + Send),
    ) -> Result<(Replay<D>, Moment), ContinuousBackupError> {
        let plan = &mut plan.clone();
        let manifest = self.fetch_any_base(plan, &mut restore, observer).await?;
        let base = plan.base();
        let log = plan.log();
        let total = base.parts as usize + log.len();
        let mut replayer =
            Replayer { replay: restore.load(manifest.snapshot)?, time: base.time, plan };
        if replayer.replay.differs_from(manifest.state_hash) {
            return Err(plan.failure(Object::Base(base), ObjectError::Diverged, None));
        }
        observer.on_loaded(replayer.replay.state().machine());

        let mut objects = self.download(
            log.iter().map(|&log| Name(plan.range.directory, Object::Log(log))).collect(),
        );
        let mut failure = None;
        for (at, name) in log.iter().enumerate() {
            if replayer.is_done() || log[at..].iter().all(|log| log.after > replayer.index()) {
                break;
            }
            let content = objects.next().await.expect("each object has a result");
            match content.and_then(|content| Log::decode(name, content).ok_or(ObjectError::Damaged))
            {
                Ok(log) if name.after <= replayer.index() => {
                    replayer.apply(name, log, observer)?;
                    replayer.replay = replayer.replay.limit_memory(plan.max_unsaved_bytes)?;
                }
                Ok(_) => {}
                // Do not fail yet: another leader may have uploaded the same entries in another
                // object.
                Err(why) => {
                    failure = failure
                        .filter(|(first, _): &(LogName, _)| first.last > replayer.index())
                        .or(Some((*name, why)));
                }
            }
            observer.on_progress(base.parts as usize + at + 1, total);
            // If the downloads are ahead of the replay, nothing else in this loop yields, and the
            // caller could not cancel it.
            tokio::task::yield_now().await;
        }
        let reached = replayer.moment();
        match failure {
            _ if reached.point.contradicts(plan.last) => {
                Err(ContinuousBackupError::OtherBranch(reached.point))
            }
            _ if replayer.is_done() && !plan.target.precedes_cursor(reached.cursor) => {
                Ok((replayer.replay, reached))
            }
            Some((name, why)) if name.last > replayer.index() => {
                Err(plan.failure(Object::Log(name), why, Some(reached)))
            }
            _ if replayer.is_done() => {
                Err(ContinuousBackupError::NotCovered { before: None, after: Some(reached.into()) })
            }
            _ => {
                Err(ContinuousBackupError::NotCovered { before: Some(reached.into()), after: None })
            }
        }
    }

    /// Downloads the plan's base snapshot into `restore`. If the snapshot is unusable and the plan
    /// allows it, falls back to the newest intact earlier one, and updates the plan.
    async fn fetch_any_base<M: StateMachine, D: Disk>(
        &self,
        plan: &mut Plan,
        restore: &mut Restore<D>,
        observer: &mut (impl Observer<M> + Send),
    ) -> Result<Manifest, ContinuousBackupError> {
        loop {
            let result = self.fetch_base(plan, restore, observer).await;
            let is_unusable = matches!(
                &result,
                Err(ContinuousBackupError::Object { why, .. }) if !matches!(why, ObjectError::Bucket(_))
            );
            if !is_unusable || !plan.may_fall_back || plan.base == 0 {
                return result;
            }
            plan.base -= 1;
            restore.rewind();
        }
    }

    async fn fetch_base<M: StateMachine, D: Disk>(
        &self,
        plan: &Plan,
        restore: &mut Restore<D>,
        observer: &mut (impl Observer<M> + Send),
    ) -> Result<Manifest, ContinuousBackupError> {
        let directory = plan.range.directory;
        let base = plan.base();
        let total = base.parts as usize + plan.log().len();
        let manifest = self
            .get_manifest(directory, base)
            .await
            .map_err(|why| plan.failure(Object::Base(base), why, None))?;
        manifest.check_machine(MachineType::of::<M>())?;
        let mut parts = self
            .download((0..base.parts).map(|number| Name(directory, base.part(number))).collect());
        for number in 0..base.parts {
            let part = parts.next().await.expect("each part has a result");
            restore.push(&part.map_err(|why| plan.failure(base.part(number), why, None))?)?;
            observer.on_progress(number as usize + 1, total);
        }
        Ok(manifest)
    }

    /// Downloads and decrypts objects concurrently, and returns a stream of their contents in the
    /// order of `names`.
    fn download(
        &self,
        names: Vec<Name>,
    ) -> impl Stream<Item = Result<bytes::Bytes, ObjectError>> + Unpin + Send + use<> {
        let backup = self.clone();
        let spawn = move |name| {
            let backup = backup.clone();
            tokio::spawn(async move { backup.get(name).await.map(|(content, _)| content) })
        };
        stream::iter(names)
            .map(spawn)
            .buffered(MAX_CONCURRENT_DOWNLOADS)
            .map(|joined| joined.map_err(std::io::Error::from)?)
    }
}

impl Target {
    /// Whether this is a `Target::Cursor` that a replay has overshot: `cursor`, the state machine's
    /// position, is above the target's `last`.
    fn precedes_cursor(&self, cursor: u128) -> bool {
        matches!(*self, Target::Cursor { last, .. } if last < cursor)
    }
}

/// The state of a replay in progress.
struct Replayer<'a, D: Disk> {
    replay: Replay<D>,
    /// The time of the last applied entry, or of the base snapshot if no entry has been applied.
    time: Timestamp,
    plan: &'a Plan,
}

impl<D: Disk> Replayer<'_, D> {
    fn index(&self) -> u64 {
        self.replay.last().index.0
    }

    fn moment(&self) -> Moment {
        Moment {
            point: Point::new(
                self.plan.timeline(),
                self.index(),
                self.replay.log_hash().unwrap_or(0),
            ),
            time: self.time,
            cursor: self.replay.cursor(),
        }
    }

    fn is_done(&self) -> bool {
        match self.plan.target {
            Target::Cursor { first, .. } => self.replay.cursor() >= first,
            _ => self.index() >= self.plan.last.index,
        }
    }

    /// Applies the entries of a log object that are not applied yet, stopping at the target.
    /// Verifies the log hash before the entries, and the state hash after the object's last entry.
    fn apply<M: StateMachine>(
        &mut self,
        name: &LogName,
        log: Log,
        observer: &mut impl Observer<M>,
    ) -> Result<(), ContinuousBackupError> {
        let plan = self.plan;
        let before = self.moment();
        let failure = |why| plan.failure(Object::Log(*name), why, Some(before));
        let known = (self.index() - name.after) as usize;
        if self.replay.log_hash() != Some(log.hash_at(name, self.index())) {
            return Err(failure(ObjectError::Forked));
        }
        for (entry, span) in log.entries.into_iter().skip(known) {
            if self.is_done() {
                return Ok(());
            }
            assert_eq!(entry.id.index.0, self.index() + 1, "a replay skips and repeats no entry");
            self.replay.apply(entry.clone())?;
            self.time = span.latest;
            observer.on_applied(&entry, self.time, self.replay.state().machine());
        }
        if self.replay.differs_from(log.state_hash) {
            return Err(failure(ObjectError::Diverged));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
