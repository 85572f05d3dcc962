//! The leader's second task: it uploads a base when one is due, deletes what has expired, and notices what is missing.

use std::io;
use std::time::Duration;

use tenure_raft::{Snapshot, SnapshotChunk};
use tenure_runtime::StateMachine;
use tenure_runtime::unstable::CheckpointReader;
use tokio::time::{sleep, timeout};

use super::{Settings, Uploader};
use crate::catalog::Catalog;
use crate::error::ObjectError;
use crate::format::Manifest;
use crate::names::{BaseName, Name, Object};
use crate::point::Timeline;

/// A base holds a checkpoint on the disk, so it does not wait for a bucket for long.
const BASE_ATTEMPTS: u32 = 3;

impl<M: StateMachine> Uploader<'_, M> {
    pub(super) async fn maintain_bases(&self, timeline: Timeline, mut catalog: Catalog) {
        loop {
            let mut has_failed = false;
            if let Err(error) = self.find_base(timeline, &catalog).await {
                self.failed("read the backup", &error).await;
                has_failed = true;
            } else if self.is_base_due() {
                has_failed = self.upload_base(timeline).await.is_none();
                self.list(timeline, &mut catalog).await;
            }
            // Also after a failure: the bucket may be full.
            self.delete_expired(timeline, &catalog).await;
            if has_failed {
                sleep(self.settings.idle_interval()).await;
            } else {
                tokio::select! {
                    biased;
                    () = self.base_due.notified() => {}
                    _ = timeout(self.settings.list_interval(), self.await_lost_base(timeline)) => {}
                }
            }
            self.list(timeline, &mut catalog).await;
        }
    }

    /// Resolves when the newest base is gone, as after a bucket was emptied. That is cheaper to ask than a listing.
    async fn await_lost_base(&self, timeline: Timeline) {
        loop {
            sleep(self.settings.idle_interval()).await;
            let Some((base, _)) = self.progress().base else { return };
            if let Err(ObjectError::Missing | ObjectError::Damaged) =
                self.read(self.archive.get_manifest(timeline, base)).await
            {
                self.progress().base = None;
                return self.on_gap(0, base.index, "its newest snapshot is missing or damaged");
            }
        }
    }

    /// Lists the timeline again, and notices if somebody has deleted objects.
    async fn list(&self, timeline: Timeline, catalog: &mut Catalog) {
        let (archived, known) = {
            let progress = self.progress();
            (progress.archived.index.0, progress.connected_base())
        };
        match self.read(self.archive.list(Some(timeline))).await {
            Ok(listed) => *catalog = listed,
            Err(error) => return self.failed("list the backup", &error).await,
        }
        // A listing may lack the newest objects, which is no hole.
        let is_late = catalog.log(timeline).next_back().is_some_and(|(log, _)| log.last < archived);
        let reached = catalog.ranges().last().map_or(0, |range| range.last.point.index);
        if known.is_some_and(|(base, _)| base.index < archived) && reached < archived && !is_late {
            self.on_gap(reached, archived, "objects are missing from the bucket");
        }
    }

    /// Takes note of the newest base in a listing, if it can be read with the key that encrypts now.
    async fn find_base(&self, timeline: Timeline, catalog: &Catalog) -> io::Result<()> {
        let Some(&base) = catalog.ranges().last().and_then(|range| range.bases.last()) else {
            self.progress().base = None;
            return Ok(());
        };
        if self.progress().base.is_some_and(|(known, _)| known >= base) {
            return Ok(());
        }
        match self.read(self.archive.get(Name(timeline, Object::Base(base)))).await {
            Ok((_, key_id)) if key_id == self.archive.encryption.key_id() => {
                let mut progress = self.progress();
                progress.base = catalog.base_bytes(timeline, &base).map(|bytes| (base, bytes));
                progress.log_bytes = catalog
                    .log(timeline)
                    .filter(|(log, _)| log.after > base.index)
                    .map(|(_, bytes)| bytes)
                    .sum();
                Ok(())
            }
            Err(ObjectError::Bucket(error)) => Err(error),
            Ok(_) | Err(_) => Ok(()),
        }
    }

    fn is_base_due(&self) -> bool {
        let (progress, Settings { base_interval, retention, min_log_bytes, .. }) =
            (self.progress(), self.settings);
        progress.connected_base().is_none_or(|(base, bytes)| {
            // A base from the future has the time of a clock that was wrong.
            let age = Duration::from_micros(self.now().0.abs_diff(base.time.0));
            age >= base_interval.min(retention) || progress.log_bytes >= bytes.max(min_log_bytes)
        })
    }

    async fn upload_base(&self, timeline: Timeline) -> Option<()> {
        let before = self.mark().await;
        let log_bytes = self.progress().log_bytes;
        let mut checkpoint = self.member.read_checkpoint().await.ok()?;
        let (snapshot, cursor, mut chunk) = self.next_chunk(&mut checkpoint).await?;
        let after = self.mark().await;
        let time = before.clock.time.max(after.clock.time_of(snapshot.time));
        let mut base = BaseName { index: snapshot.last_included.index.0, time, cursor, parts: 0 };
        let (mut part, mut bytes) = (Vec::new(), 0);
        let abandoned = std::mem::replace(&mut self.progress().abandoned, (base.index, time));
        loop {
            part.extend_from_slice(&chunk.data);
            if chunk.done || part.len() >= self.settings.object_bytes {
                bytes += self.put(Name(timeline, base.part(base.parts)), &part, BASE_ATTEMPTS).await?;
                base.parts += 1;
                part.clear();
            }
            if chunk.done {
                break;
            }
            (.., chunk) = self.next_chunk(&mut checkpoint).await?;
        }
        drop(checkpoint);
        // A base that is ahead of the log would look as if there were a gap before it.
        while self.progress().archived.index.0 < base.index {
            sleep(self.settings.interval / 10).await;
        }
        // A manifest may take effect although its upload fails.
        self.progress().abandoned = abandoned;
        self.put(
            Name(timeline, Object::Base(base)),
            &Manifest { snapshot, state_machine: M::name() }.encode(),
            BASE_ATTEMPTS,
        )
        .await?;
        tracing::info!(index = base.index, bytes, "continuous backup has uploaded a snapshot");
        {
            let mut progress = self.progress();
            (progress.base, progress.log_bytes) = (Some((base, bytes)), progress.log_bytes - log_bytes);
            progress.archived.restorable_us = progress.archived.restorable_us.max(time.0);
        }
        self.report().await;
        Some(())
    }

    async fn next_chunk(
        &self,
        checkpoint: &mut CheckpointReader<'_, M>,
    ) -> Option<(Snapshot, u128, SnapshotChunk)> {
        match checkpoint.next().await {
            Ok(next) => return Some((next.snapshot, next.position?.cursor, next.chunk)),
            Err(error) => self.failed("read a snapshot", &io::Error::other(error)).await,
        }
        None
    }

    async fn delete_expired(&self, timeline: Timeline, catalog: &Catalog) {
        let (abandoned, now) = (self.progress().abandoned, self.now());
        for name in catalog.expired(timeline, (now.minus(self.settings.retention), now), abandoned) {
            // A bucket may refuse deletes, to protect the backup.
            if let Err(error) = self.archive.delete(name).await {
                return self.failed("delete expired objects", &error).await;
            }
        }
    }
}
