//! From a target to a state: loads a base, replays the log, and verifies both against what the
//! cluster had.
//!
//! The result is exactly the state that was asked for, or an error. A restore never stops early at
//! what it cannot read.

mod locate;

use futures_util::stream::{self, Stream, StreamExt};
use tenure_disk::Disk;
use tenure_raft::Entry;
use tenure_replica::identity::InitialState;
use tenure_replica::{Position, Replay, Restore};
use tenure_runtime::unstable::prepare_restore;
use tenure_runtime::{Options, StartError, StateMachine};

use crate::archive::Archive;
use crate::catalog::{Catalog, Range};
use crate::error::{ArchiveError, ObjectError};
use crate::format::{Log, Manifest};
use crate::names::{BaseName, LogName, Name, Object};
use crate::point::{Moment, Point, Target, Timeline, Timestamp};

/// Maximum concurrent downloads.
const DOWNLOADS: usize = 8;

/// The base snapshot and the log entries to replay in order to restore a target.
#[derive(Clone, Debug)]
pub struct Plan {
    range: Range,
    /// The position of the base in the range.
    base: usize,
    /// Whether an earlier base is used if that one cannot be read.
    may_fall_back: bool,
    /// The last point that is replayed, at most.
    last: Point,
    target: Target,
    /// See [`Replay::limit_memory`].
    pub max_unsaved_bytes: u64,
}

/// Callbacks for the progress of a replay.
pub trait Observer<M> {
    /// Called with the number of objects read so far, and their total.
    fn on_progress(&mut self, _done: usize, _total: usize) {}

    /// Called after the base snapshot has been loaded.
    fn on_loaded(&mut self, _machine: &M) {}

    /// Called after each entry is applied, with the time at which it was written.
    fn on_applied(&mut self, _entry: &Entry, _time: Timestamp, _machine: &M) {}
}

impl<M> Observer<M> for () {}

impl Plan {
    /// A plan from the last base snapshot of a range to its end.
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

    /// A plan with the same end that starts from the last base that is not after `time`, or else
    /// from the first.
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

    /// One plan for each base snapshot, ending at the next one or at the end of the range.
    /// These plans never fall back to an earlier base.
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

    /// The log objects with entries between the base and the last point.
    fn log(&self) -> Vec<LogName> {
        let is_needed =
            |log: &&LogName| log.after.max(self.base().index) < log.last.min(self.last.index);
        self.range.log.iter().filter(is_needed).copied().collect()
    }

    /// `reached` is the last state that is known to be good.
    fn failure(&self, object: Object, why: ObjectError, reached: Option<Moment>) -> ArchiveError {
        let index = if let Object::Log(log) = object { log.last } else { self.base().index + 1 };
        // With another key or another bucket, the next base may fail just the same.
        let is_local = !matches!(
            why,
            ObjectError::Bucket(_) | ObjectError::WrongKey(_) | ObjectError::NotEncrypted
        );
        let after = self.range.bases().find(|base| is_local && base.point.index >= index);
        let name = Name(self.range.directory, object).to_string();
        ArchiveError::Object {
            name,
            why,
            before: reached.map(Box::new),
            after: after.map(Box::new),
        }
    }
}

impl Archive {
    /// Creates the data directory of a member of a new cluster, as [`tenure_runtime::restore`]
    /// does, with the state at `target`. `timeline` is required if the archive has several, unless
    /// the target is a point. `machine` must be in its initial state. Returns the restored point.
    ///
    /// All members need the same state, and refuse each other otherwise. So restore the others to
    /// the point that is returned for the first.
    ///
    /// # Errors
    ///
    /// See [`ArchiveError`]; the target must not be a cursor. The member cannot be started then,
    /// and the restore can be repeated.
    pub async fn restore<M: StateMachine>(
        &self,
        options: &Options,
        machine: M,
        timeline: Option<Timeline>,
        target: Target,
    ) -> Result<Point, ArchiveError> {
        options.check().map_err(StartError::from)?;
        if matches!(target, Target::Cursor { .. }) {
            return Err(StartError::Backup(std::io::Error::other(
                "the target must be a time or a point",
            ))
            .into());
        }
        let plan = self.plan(&self.catalog().await?, timeline, target).await?;
        let archive = self.clone();
        let point = plan.last;
        let own = options.clone();
        let restore = async move {
            let id = point.timeline.0
                ^ u64::from(point.hash.unwrap_or(0))
                ^ point.index.wrapping_mul(0x9e37_79b9_7f4a_7c15);
            let (disk, founders) = prepare_restore::<M>(&own, InitialState::Restored(id)).await?;
            archive
                .replay(&plan, Restore::begin(disk, machine)?, &mut ())
                .await?
                .0
                .finish(founders)?;
            Ok(point)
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
    ) -> Result<Plan, ArchiveError> {
        let (range, last) = self.locate(catalog, timeline, target).await?;
        let is_before = |base: &BaseName| match target {
            // A base with that very cursor may have later entries, which have not moved it.
            Target::Cursor { first, .. } => base.cursor < first,
            Target::Latest | Target::Time(_) | Target::Point(_) => base.index <= last.index,
        };
        let base = range.bases.iter().rposition(is_before).unwrap_or(0);
        Ok(Plan { base, last, target, ..Plan::to_end(range) })
    }

    /// Executes a plan. It blocks while it applies entries.
    #[doc(hidden)]
    pub async fn replay<M: StateMachine, D: Disk>(
        &self,
        plan: &Plan,
        mut restore: Restore<M, D>,
        observer: &mut (impl Observer<M> + Send),
    ) -> Result<(Replay<M, D>, Moment), ArchiveError> {
        let plan = &mut plan.clone();
        let manifest = self.fetch_any_base(plan, &mut restore, observer).await?;
        let base = plan.base();
        let log = plan.log();
        let total = base.parts as usize + log.len();
        let mut replayer =
            Replayer { replay: restore.load(manifest.snapshot)?, time: base.time, plan };
        if replayer.differs_from(manifest.state_hash) {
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
                // Another leader may have uploaded the same entries.
                Err(why) => {
                    failure = failure
                        .filter(|(first, _): &(LogName, _)| first.last > replayer.index())
                        .or(Some((*name, why)));
                }
            }
            observer.on_progress(base.parts as usize + at + 1, total);
            // With the downloads ahead, nothing else here would let the caller cancel.
            tokio::task::yield_now().await;
        }
        let reached = replayer.moment();
        match failure {
            _ if reached.point.contradicts(plan.last) => {
                Err(ArchiveError::OtherBranch(reached.point))
            }
            _ if replayer.is_done() && !plan.target.precedes_cursor(reached.cursor) => {
                Ok((replayer.replay, reached))
            }
            Some((name, why)) if name.last > replayer.index() => {
                Err(plan.failure(Object::Log(name), why, Some(reached)))
            }
            _ if replayer.is_done() => {
                Err(ArchiveError::NotCovered { before: None, after: Some(reached.into()) })
            }
            _ => Err(ArchiveError::NotCovered { before: Some(reached.into()), after: None }),
        }
    }

    /// Downloads the plan's base, or else the last earlier one that is intact.
    async fn fetch_any_base<M: StateMachine, D: Disk>(
        &self,
        plan: &mut Plan,
        restore: &mut Restore<M, D>,
        observer: &mut (impl Observer<M> + Send),
    ) -> Result<Manifest, ArchiveError> {
        loop {
            let result = self.fetch_base(plan, restore, observer).await;
            let is_unusable = matches!(&result, Err(ArchiveError::Object { why, .. }) if !matches!(why, ObjectError::Bucket(_)));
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
        restore: &mut Restore<M, D>,
        observer: &mut (impl Observer<M> + Send),
    ) -> Result<Manifest, ArchiveError> {
        let directory = plan.range.directory;
        let base = plan.base();
        let total = base.parts as usize + plan.log().len();
        let manifest = self
            .get_manifest(directory, base)
            .await
            .map_err(|why| plan.failure(Object::Base(base), why, None))?;
        if manifest.state_machine != M::name() {
            let why = format!(
                "it is a backup of the state machine {:?}, not of {:?}",
                manifest.state_machine,
                M::name()
            );
            return Err(StartError::Backup(std::io::Error::other(why)).into());
        }
        let mut parts = self
            .download((0..base.parts).map(|number| Name(directory, base.part(number))).collect());
        for number in 0..base.parts {
            let part = parts.next().await.expect("each part has a result");
            restore.push(&part.map_err(|why| plan.failure(base.part(number), why, None))?)?;
            observer.on_progress(number as usize + 1, total);
        }
        Ok(manifest)
    }

    /// The contents of objects, in order. The next few are read and decrypted meanwhile.
    fn download(
        &self,
        names: Vec<Name>,
    ) -> impl Stream<Item = Result<bytes::Bytes, ObjectError>> + Unpin + Send + use<> {
        let archive = self.clone();
        let spawn = move |name| {
            let archive = archive.clone();
            tokio::spawn(async move { archive.get(name).await.map(|(content, _)| content) })
        };
        stream::iter(names)
            .map(spawn)
            .buffered(DOWNLOADS)
            .map(|joined| joined.map_err(std::io::Error::from)?)
    }
}

impl Target {
    /// Whether a state has gone past it.
    fn precedes_cursor(&self, cursor: u128) -> bool {
        matches!(*self, Target::Cursor { last, .. } if last < cursor)
    }
}

/// A replay on its way.
struct Replayer<'a, M, D: Disk> {
    replay: Replay<M, D>,
    /// The time of the last entry.
    time: Timestamp,
    plan: &'a Plan,
}

impl<M: StateMachine, D: Disk> Replayer<'_, M, D> {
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

    fn differs_from(&self, state_hash: Option<u64>) -> bool {
        let own_hash =
            self.replay.state().position().and_then(|Position { state_hash, .. }| state_hash);
        state_hash.zip(own_hash).is_some_and(|(theirs, own)| theirs != own)
    }

    fn is_done(&self) -> bool {
        match self.plan.target {
            Target::Cursor { first, .. } => self.replay.cursor() >= first,
            _ => self.index() >= self.plan.last.index,
        }
    }

    /// Applies those entries of an object that the state lacks, up to the target.
    fn apply(
        &mut self,
        name: &LogName,
        log: Log,
        observer: &mut impl Observer<M>,
    ) -> Result<(), ArchiveError> {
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
            self.replay.apply(entry.clone())?;
            self.time = span.latest;
            observer.on_applied(&entry, self.time, self.replay.state().machine());
        }
        if self.differs_from(log.state_hash) {
            return Err(failure(ObjectError::Diverged));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
