//! The leader's maintenance task, which runs beside the log upload. It checks that the archived log
//! leads back to a complete base snapshot, uploads a new base snapshot when one is due, and deletes
//! expired objects.

use std::collections::BTreeMap;
use std::io;
use std::mem::discriminant;
use std::time::Duration;

use futures_util::future::try_join_all;
use tenure_runtime::unstable::CheckpointChunk;
use tenure_runtime::unstable::Manifest;
use tenure_runtime::{BackupError, StateMachine};
use tokio::time::{Instant, sleep, timeout};

use super::context::RETRY_DELAY;
use super::writer::{Tail, Writer};
use crate::bucket::within;
use crate::catalog::{Branch, HashCache};
use crate::error::ObjectError;
use crate::listing::Listing;
use crate::names::{BaseId, BaseName, LogName, Name, Object};

/// The maximum number of upload attempts for each object of a base snapshot. The upload keeps a
/// checkpoint from being deleted from the disk, so it must not retry for long.
const MAX_BASE_ATTEMPTS: u32 = 3;
/// The maximum wait for the first chunk of a checkpoint. A full disk may prevent the member from
/// writing a checkpoint.
const CHECKPOINT_TIMEOUT: Duration = Duration::from_mins(10);
/// Maximum concurrent deletes.
const MAX_CONCURRENT_DELETES: usize = 4;

/// The state of the leader's task that uploads snapshots and deletes expired objects: what it knows
/// from its last listing of the bucket.
struct Survey {
    /// The result of the last listing of the bucket, without the objects that have expired.
    listing: Listing,
    hashes: HashCache,
    /// The newest uploaded log object at the time of the last listing.
    tail: Option<LogName>,
    /// Whether the last listing has everything that the previous one had, and reaches that one's
    /// `tail`. Only then are objects deleted, because a listing that lacks an object can make
    /// others look unneeded. The current tail is not required, since a store may list it late.
    is_confirmed: bool,
    has_forked: bool,
    /// Whether the newest base snapshot must be replaced, because it is encrypted with an old key,
    /// or was uploaded before a verification of the backup failed to replay it.
    is_base_obsolete: bool,
    /// The last snapshot whose upload failed before its final object, the manifest, was sent. The
    /// objects that were already uploaded for it can be deleted at once.
    abandoned: Option<BaseId>,
}

impl<M: StateMachine> Writer<'_, M> {
    /// Repeatedly checks the backup, deletes expired objects, and uploads a base snapshot if one is
    /// due. Returns only if the backup has diverged from this member's history, because the cluster
    /// was rolled back or a copy of it uploads to the same timeline.
    pub(super) async fn maintain_bases(&self) {
        let settings = &self.context.settings;
        let mut survey = Survey {
            listing: Listing { directory: self.directory, objects: BTreeMap::new() },
            hashes: HashCache::new(),
            tail: None,
            is_confirmed: false,
            has_forked: false,
            is_base_obsolete: false,
            abandoned: None,
        };
        loop {
            if let Err(error) = self.survey(&mut survey).await {
                self.context.metrics().has_snapshot_failed.set(1);
                self.context.failed("check the backup", &error).await;
                continue;
            }
            if survey.has_forked {
                return;
            }
            // Delete before uploading, since the bucket may be full.
            if survey.is_confirmed {
                self.delete_expired(&mut survey).await;
            }
            let has_failed = self.is_base_due(&survey) && !self.replace_base(&mut survey).await;
            self.context.metrics().has_snapshot_failed.set(has_failed.into());
            self.context.metrics().has_task_failed.set(0);
            if has_failed {
                sleep(settings.idle_interval()).await;
                continue;
            }
            tokio::select! {
                biased;
                () = self.base_due.notified() => {}
                _ = timeout(settings.list_interval(), self.await_lost_base()) => {}
            }
        }
    }

    /// Waits until the newest base snapshot is missing or unusable, for example because the bucket
    /// was emptied. Polls the snapshot's manifest, which is cheaper than a listing.
    async fn await_lost_base(&self) {
        loop {
            sleep(self.context.settings.idle_interval()).await;
            let Some((base, _)) = self.progress().base else { return };
            if matches!(self.key_of(Object::Base(base)).await, Ok(None)) {
                return;
            }
        }
    }

    /// Downloads an object, and returns the id of its encryption key, or `None` if the object is
    /// missing or unusable.
    async fn key_of(&self, object: Object) -> io::Result<Option<u64>> {
        match self.context.backup.get(Name(self.directory, object)).await {
            Err(ObjectError::Bucket(error)) => Err(error),
            result => Ok(result.ok().map(|(_, key_id)| key_id)),
        }
    }

    /// Waits until the newest uploaded log object satisfies `is_wanted`, and returns that object.
    async fn await_tail(&self, is_wanted: impl Fn(&LogName) -> bool) -> Tail {
        loop {
            if let Some(tail) = self.progress().tail.filter(|tail| is_wanted(&tail.name)) {
                return tail;
            }
            sleep(RETRY_DELAY / 20).await;
        }
    }

    // ---- Checks -------------------------------------------------------------------------------

    /// Lists the backup directory that this member uploads to, and checks that its objects form a
    /// single history, that none was lost, and that the log is contiguous from a snapshot to the
    /// newest upload. Updates `survey` and the metrics.
    async fn survey(&self, survey: &mut Survey) -> io::Result<()> {
        let context = self.context;
        let tail = self.await_tail(|_| true).await.name;
        let listed = context.backup.list(Some(self.directory)).await?;
        let own =
            Listing::group(listed).into_iter().find(|listing| listing.directory == self.directory);
        let listing =
            own.unwrap_or(Listing { directory: self.directory, objects: BTreeMap::new() });
        let branches = context.backup.branches(&listing, &mut survey.hashes).await?;
        survey.hashes.retain(|&(log, _), _| listing.objects.contains_key(&Object::Log(log)));
        // A machine that was reverted to a snapshot of its memory continues without an election.
        // Its uploads cause no visible fork if the objects at the same indexes have expired, so
        // also check whether the timeline is ahead of this member.
        let applied = context.mark().await.index();
        let is_rolled_back = listing.end().is_some_and(|(index, _)| index > applied);
        survey.has_forked = branches.len() > 1 || is_rolled_back;
        if survey.has_forked {
            return Ok(());
        }

        let earlier = std::mem::replace(&mut survey.listing, listing);
        let listing = &survey.listing;
        let had_base = self.progress().connected_base().is_some();
        let is_listed = |object| listing.objects.contains_key(&object);
        let has_lost_objects = earlier.log().any(|&log| !is_listed(Object::Log(log)))
            || earlier
                .bases()
                .any(|&base| !is_listed(Object::Base(base)) || listing.base_bytes(&base).is_none());
        let earlier_tail = survey.tail.replace(tail);
        let reaches_tail = earlier_tail.is_some_and(|it| listing.log().next_back() >= Some(&it));
        survey.is_confirmed = reaches_tail && !has_lost_objects;
        if has_lost_objects {
            context.on_gap("objects were deleted from the bucket before their retention had ended");
        } else if !is_listed(Object::Log(tail)) && self.key_of(Object::Log(tail)).await?.is_some() {
            // The listing lags behind, and says nothing about the newest objects.
            return Ok(());
        }
        self.find_base(survey, branches.first(), &tail).await?;
        // The log of a new timeline lacks a base only until the first one is uploaded.
        let has_gap = branches.first().is_some_and(|it| it.has_had_base() && !it.gaps().is_empty());
        if context.metrics().has_gap.set(has_gap.into()) == 0 && has_gap {
            tracing::warn!(
                "some states of the continuous backup cannot be restored; its listing has a gap"
            );
        }
        if had_base && !has_lost_objects && self.progress().base.is_none() {
            context.on_gap("its newest snapshot or the log after it is missing or damaged");
        }
        self.report().await;
        Ok(())
    }

    /// Finds the newest base snapshot from which the backed-up log is contiguous up to the log
    /// object `tail`, and records it in the writer's progress. Also sets `survey.is_base_obsolete`
    /// if that snapshot must be replaced.
    async fn find_base(
        &self,
        survey: &mut Survey,
        branch: Option<&Branch>,
        tail: &LogName,
    ) -> io::Result<()> {
        let listing = &survey.listing;
        let newest = branch.and_then(|branch| branch.range_with(tail.last)?.bases.last().copied());
        let key_id = match newest {
            Some(base) => self.key_of(Object::Base(base)).await?,
            None => None,
        };
        let replay = listing.last_replay();
        let failed_replay = replay.filter(|replay| !replay.is_ok);
        self.context.metrics().has_replay_failed.set(failed_replay.is_some().into());

        let mut progress = self.progress();
        if let Some(replay) = replay.filter(|replay| replay.is_ok) {
            progress.archived.replayed_us = replay.time.0;
        }
        let Some((base, key_id)) = newest.zip(key_id) else {
            progress.base = None;
            let earlier = branch
                .and_then(|it| it.ranges.iter().rfind(|range| range.last.point.index < tail.last));
            progress.archived.verified_us = earlier.map_or(0, |range| range.last.time.0);
            return Ok(());
        };
        progress.base = listing.base_bytes(&base).map(|bytes| (base, bytes));
        progress.log_bytes = listing.log_bytes(
            listing.log().filter(|log| log.after >= base.index && log.last > base.index),
        );
        survey.is_base_obsolete = key_id != self.context.backup.encryption.key_id()
            || failed_replay
                .is_some_and(|replay| base.index <= replay.index && base.time <= replay.time);
        Ok(())
    }

    // ---- Uploads ------------------------------------------------------------------------------

    fn is_base_due(&self, survey: &Survey) -> bool {
        let settings = &self.context.settings;
        let progress = self.progress();
        let Some((base, base_bytes)) = progress.connected_base() else { return true };
        let age = Duration::from_millis(
            self.lifetime().uptime_ms.saturating_sub(base.lifetime.uptime_ms),
        );
        survey.is_base_obsolete
            || age >= settings.base_interval.min(settings.retention)
            || progress.log_bytes >= base_bytes.max(settings.min_log_bytes)
    }

    /// Uploads a new base snapshot, and returns whether the upload succeeded.
    async fn replace_base(&self, survey: &mut Survey) -> bool {
        let log_bytes = self.progress().log_bytes;
        let (base, bytes) = match self.upload_base(&mut survey.abandoned).await {
            Ok(uploaded) => uploaded,
            Err(error) => {
                self.context.failed("upload a snapshot", &error).await;
                return false;
            }
        };
        tracing::info!(index = base.index, bytes, "continuous backup has uploaded a snapshot");
        survey.is_base_obsolete = false;
        self.progress().base = Some((base, bytes));
        self.progress().log_bytes -= log_bytes;
        self.report().await;
        // The next log object records that the base was read back.
        self.log_due.notify_one();
        true
    }

    /// Uploads a checkpoint as a base snapshot: first its data, split into objects, and then a
    /// manifest with its metadata. Returns the snapshot's name and its size in bytes.
    ///
    /// Fails rather than upload an incomplete checkpoint, such as one that lacks a damaged value.
    async fn upload_base(
        &self,
        abandoned: &mut Option<BaseId>,
    ) -> Result<(BaseName, u64), BackupError> {
        let refused = || io::Error::other("the bucket has not stored an object");
        let mut checkpoint = self.context.member.read_checkpoint().await?;
        // The copy of a database takes as long as its size demands, and reports a full disk.
        let CheckpointChunk { snapshot, position, mut chunk } = if M::HAS_DATABASE {
            checkpoint.next().await?
        } else {
            within(CHECKPOINT_TIMEOUT, checkpoint.next()).await?
        };
        let position = position.ok_or(BackupError::Unreadable)?;
        assert_eq!(position.index, snapshot.last_included.index, "the position is the snapshot's");
        // Once the objects before it have expired, only this time says since when the state has
        // existed. It must not be earlier than by the clock that has dated the entries.
        let mark = self.context.mark().await;
        let time = self.await_tail(|_| true).await.clock.latest_time_of(&mark.clock);
        let mut base = BaseName {
            index: position.index.0,
            lifetime: self.lifetime(),
            time,
            cursor: position.cursor,
            log_hash: position.log_hash,
            nonce: self.nonce(),
            parts: 0,
        };
        self.log_due.notify_one();

        *abandoned = Some(base.id());
        let mut part = Vec::new();
        let mut bytes = 0;
        let mut offset = 0;
        loop {
            assert_eq!(chunk.offset, offset, "a base snapshot has consecutive chunks");
            offset += chunk.data.len() as u64;
            part.extend_from_slice(&chunk.data);
            if chunk.done || part.len() >= self.context.settings.object_bytes {
                bytes += self
                    .store(base.part(base.parts), &part, MAX_BASE_ATTEMPTS)
                    .await
                    .ok_or_else(refused)?;
                base.parts += 1;
                part.clear();
            }
            if chunk.done {
                break;
            }
            chunk = checkpoint.next().await?.chunk;
        }
        drop(checkpoint);

        // A base that is ahead of the log would look as if there were a gap before it.
        self.await_tail(|tail| tail.last >= base.index && tail.lifetime >= base.lifetime).await;
        // The parts must be kept from here on: the manifest's upload may take effect even if it
        // reports a failure.
        *abandoned = None;
        let manifest =
            Manifest { snapshot, state_hash: position.state_hash, state_machine: M::name() }
                .encode();
        self.store(Object::Base(base), &manifest, MAX_BASE_ATTEMPTS).await.ok_or_else(refused)?;
        Ok((base, bytes))
    }

    async fn delete_expired(&self, survey: &mut Survey) {
        let now = self.await_tail(|_| true).await.name.lifetime;
        let expired = survey.listing.expired(now, survey.abandoned);
        let end = survey.listing.end().map(|(index, _)| index);
        let newest_base = survey.listing.bases().map(BaseName::id).max();
        for object in &expired {
            survey.listing.objects.remove(object);
        }
        let kept = &survey.listing;
        assert_eq!(kept.end().map(|(index, _)| index), end, "the newest state never expires");
        assert_eq!(kept.bases().map(BaseName::id).max(), newest_base, "the newest base is kept");
        // A day's objects can expire at once. Limit the time spent on deletes, so that they do not
        // delay a base that is due.
        let deadline = Instant::now() + self.context.settings.idle_interval();
        let runs = expired.chunk_by(|one, next| discriminant(one) == discriminant(next));
        for batch in runs.flat_map(|run| run.chunks(MAX_CONCURRENT_DELETES)).collect::<Vec<_>>() {
            let deletes = batch
                .iter()
                .map(|&object| self.context.backup.delete(Name(self.directory, object)));
            // A bucket may be configured to reject deletes, to protect the backup.
            if let Err(error) = try_join_all(deletes).await {
                return self.context.failed("delete expired objects", &error).await;
            }
            if Instant::now() >= deadline {
                return;
            }
        }
    }
}
