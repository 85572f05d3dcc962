//! From a target to a state: loads a base, replays the log, and verifies both against what the cluster had.
//!
//! The result is exactly the state that was asked for, or an error. A restore never stops early at what it cannot read.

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
use crate::format::Log;
use crate::names::{BaseName, LogName, Name, Object};
use crate::point::{Moment, Point, Target, Timeline, Timestamp};

/// So many objects are downloaded at once.
const DOWNLOADS: usize = 8;

/// The base snapshot and the log entries to replay in order to restore a target.
#[derive(Clone, Debug)]
pub struct Plan {
    range: Range,
    /// The position of the base in the range.
    base: usize,
    /// The last entry that is applied, at most.
    last: u64,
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
            last: range.last.point.index,
            target: Target::Latest,
            max_unsaved_bytes: u64::MAX,
        }
    }

    /// A plan with the same end that starts from the previous base, if there is one.
    pub fn earlier(&self) -> Option<Plan> {
        Some(Plan { base: self.base.checked_sub(1)?, ..self.clone() })
    }

    /// A plan with the same end that starts from the last base that is not after `time`, or else from the first.
    #[must_use]
    pub fn since(self, time: Timestamp) -> Plan {
        Plan {
            base: self.range.bases[..=self.base].iter().rposition(|base| base.time <= time).unwrap_or(0),
            ..self
        }
    }

    /// One plan for each base snapshot, ending at the next one or at the end of the range.
    pub fn stages(range: &Range) -> impl Iterator<Item = Plan> {
        (0..range.bases.len()).map(|base| {
            let last = range.bases.get(base + 1).map_or(range.last.point.index, |next| next.index);
            Plan { base, last, ..Plan::to_end(range) }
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

    /// `reached` is the last state that is known to be good.
    fn failure(&self, object: Object, why: ObjectError, reached: Option<Moment>) -> ArchiveError {
        let index = if let Object::Log(log) = object { log.last } else { self.base().index + 1 };
        // With another key or another bucket, the next base may fail just the same.
        let is_local =
            !matches!(why, ObjectError::Bucket(_) | ObjectError::WrongKey(_) | ObjectError::NotEncrypted);
        let after = self.range.bases().find(|base| is_local && base.point.index >= index);
        let name = Name(self.timeline(), object).to_string();
        ArchiveError::Object { name, why, before: reached.map(Box::new), after: after.map(Box::new) }
    }
}

impl Archive {
    /// Creates the data directory of a member of a new cluster, as [`tenure_runtime::restore`] does, with the state at `target`. `timeline`
    /// is required if several timelines contain the target. `machine` must be in its initial state. Returns the restored point.
    ///
    /// All members need the same state, and refuse each other otherwise. So restore the others to the point that is returned for the first.
    ///
    /// # Errors
    ///
    /// See [`ArchiveError`]; the target must not be a cursor. The member cannot be started then, and the restore can be repeated.
    pub async fn restore<M: StateMachine>(
        &self,
        options: &Options,
        machine: M,
        timeline: Option<Timeline>,
        target: Target,
    ) -> Result<Point, ArchiveError> {
        options.check().map_err(StartError::from)?;
        if matches!(target, Target::Cursor { .. }) {
            return Err(
                StartError::Backup(std::io::Error::other("the target must be a time or a point")).into()
            );
        }
        let plan = self.plan(&self.catalog().await?, timeline, target).await?;
        let (archive, point, own) =
            (self.clone(), Point { timeline: plan.timeline(), index: plan.last }, options.clone());
        let restore = async move {
            let id = point.timeline.0 ^ point.index.wrapping_mul(0x9e37_79b9_7f4a_7c15);
            let (disk, founders) = prepare_restore::<M>(&own, InitialState::Restored(id)).await?;
            archive.replay(&plan, Restore::begin(disk, machine)?, &mut ()).await?.0.finish(founders)?;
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
        let range = catalog.find(timeline, target)?;
        let bases: Vec<Moment> = range.bases().collect();
        let is_before = |base: &Moment| match target {
            // A base with that very cursor may have later entries, which have not moved it.
            Target::Cursor { first, .. } => base.cursor < first,
            target => !target.precedes(base),
        };
        let base = bases.iter().rposition(is_before).unwrap_or(0);
        let mut plan = Plan { base, target, ..Plan::to_end(range) };
        match target {
            Target::Latest | Target::Cursor { .. } => {}
            Target::Point(point) => plan.last = point.index,
            Target::Time(time) => plan.last = self.last_entry_at(&plan, time).await?,
        }
        Ok(plan)
    }

    /// The entry before the first one that is later than a time.
    async fn last_entry_at(&self, plan: &Plan, time: Timestamp) -> Result<u64, ArchiveError> {
        let (base, mut failure) = (plan.base(), None);
        let mut known = base.moment(plan.timeline());
        for &name in plan.range.log.iter().filter(|log| log.last > base.index) {
            if name.after > known.point.index {
                continue;
            }
            let later = if name.time <= time || name.after == name.last {
                None
            } else {
                match self.get_log(plan.timeline(), name).await {
                    Ok(log) => log
                        .entries
                        .iter()
                        .find(|(entry, at)| *at > time && entry.id.index.0 > known.point.index)
                        .map(|it| it.0.id.index.0),
                    Err(why) => {
                        // Another leader may have uploaded the same entries.
                        failure = failure
                            .filter(|(first, _): &(LogName, _)| first.last > known.point.index)
                            .or(Some((name, why)));
                        continue;
                    }
                }
            };
            if let Some(later) = later {
                return Ok(later - 1);
            }
            known = name.moment(plan.timeline());
            if name.time > time {
                return Ok(name.last);
            }
        }
        match failure.filter(|(name, _)| name.last > known.point.index) {
            Some((name, why)) => Err(plan.failure(Object::Log(name), why, Some(known))),
            None => Ok(known.point.index),
        }
    }

    /// Executes a plan. It blocks while it applies entries.
    #[doc(hidden)]
    pub async fn replay<M: StateMachine, D: Disk>(
        &self,
        plan: &Plan,
        mut restore: Restore<M, D>,
        observer: &mut (impl Observer<M> + Send),
    ) -> Result<(Replay<M, D>, Moment), ArchiveError> {
        let (timeline, base) = (plan.timeline(), plan.base());
        let is_needed = |log: &&LogName| {
            log.after < log.last && log.last > base.index && log.after < plan.last && base.index < plan.last
        };
        let log: Vec<LogName> = plan.range.log.iter().filter(is_needed).copied().collect();
        let total = base.parts as usize + log.len();

        let manifest = self
            .get_manifest(timeline, base)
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
        let mut parts =
            self.download((0..base.parts).map(|number| Name(timeline, base.part(number))).collect());
        for number in 0..base.parts {
            let part = parts.next().await.expect("each part has a result");
            restore.push(&part.map_err(|why| plan.failure(base.part(number), why, None))?)?;
            observer.on_progress(number as usize + 1, total);
        }
        let mut replayer = Replayer { replay: restore.load(manifest.snapshot)?, time: base.time, plan };
        observer.on_loaded(replayer.replay.state().machine());

        let mut objects = self.download(log.iter().map(|&log| Name(timeline, Object::Log(log))).collect());
        let mut failure = None;
        for (at, name) in log.iter().enumerate() {
            if replayer.is_done() || log[at..].iter().all(|log| log.after > replayer.index()) {
                break;
            }
            let content = objects.next().await.expect("each object has a result");
            match content.and_then(|content| Log::decode(name, content).ok_or(ObjectError::Damaged)) {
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
    /// That of the last entry.
    time: Timestamp,
    plan: &'a Plan,
}

impl<M: StateMachine, D: Disk> Replayer<'_, M, D> {
    fn index(&self) -> u64 {
        self.replay.last().index.0
    }

    fn moment(&self) -> Moment {
        Moment {
            point: Point { timeline: self.plan.timeline(), index: self.index() },
            time: self.time,
            cursor: self.replay.cursor(),
        }
    }

    fn is_done(&self) -> bool {
        match self.plan.target {
            Target::Cursor { first, .. } => self.replay.cursor() >= first,
            _ => self.index() >= self.plan.last,
        }
    }

    /// Applies those entries of an object that the state lacks, up to the target.
    fn apply(
        &mut self,
        name: &LogName,
        log: Log,
        observer: &mut impl Observer<M>,
    ) -> Result<(), ArchiveError> {
        let (plan, before) = (self.plan, self.moment());
        let failure = |why| plan.failure(Object::Log(*name), why, Some(before));
        let known = (self.index() - name.after) as usize;
        if self.replay.log_hash() != Some(log.hash_after(known)) {
            return Err(failure(ObjectError::Forked));
        }
        for (entry, time) in log.entries.into_iter().skip(known) {
            if self.is_done() {
                return Ok(());
            }
            self.replay.apply(entry.clone())?;
            self.time = time;
            observer.on_applied(&entry, time, self.replay.state().machine());
        }
        let own_hash = self.replay.state().position().and_then(|Position { state_hash, .. }| state_hash);
        if log.state_hash.zip(own_hash).is_some_and(|(theirs, own)| theirs != own) {
            return Err(failure(ObjectError::Diverged));
        }
        Ok(())
    }
}
