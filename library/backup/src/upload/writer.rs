//! The state that the leader's two tasks share: the task that uploads the log, and the task that
//! maintains the base snapshots.

use std::sync::{Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use tenure_raft::Index;
use tenure_replica::BackupProgress;
use tenure_runtime::StateMachine;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::context::Context;
use crate::clock::ClockSample;
use crate::error::ObjectError;
use crate::names::{BaseName, Directory, Lifetime, LogName, Name, Object};

/// The end of the archived log: the log object that the next upload continues.
#[derive(Clone, Copy)]
pub(super) struct Tail {
    pub(super) name: LogName,
    /// The reading of the cluster time and the wall clock that is stored in this log object. See
    /// [`Log::clock`](crate::format::Log::clock).
    pub(super) clock: ClockSample,
    /// The newest reading of the cluster time and the leader's wall clock. It differs from `clock`
    /// if the wall clock was adjusted while the cluster was idle.
    pub(super) newest_clock: ClockSample,
}

impl Tail {
    pub(super) fn new(name: LogName, clock: ClockSample) -> Tail {
        Tail { name, clock, newest_clock: clock }
    }
}

/// The state of a member's uploads to one timeline (one history of the cluster) of the continuous
/// backup.
pub(super) struct Writer<'a, M: StateMachine> {
    pub(super) context: &'a Context<M>,
    pub(super) directory: Directory,
    /// Wakes the task that uploads base snapshots.
    pub(super) base_due: Notify,
    /// Wakes the task that uploads the log.
    pub(super) log_due: Notify,
    started_at: Instant,
    uptime_at_start_ms: u64,
    progress: Mutex<Progress>,
}

/// The progress of the uploads, in terms of the objects that were uploaded and verified.
#[derive(Default)]
pub(super) struct Progress {
    /// The progress report that is sent to the members next.
    pub(super) archived: BackupProgress,
    /// The newest log object that was uploaded and verified.
    pub(super) tail: Option<Tail>,
    /// The log index at which this member last started the backed-up log afresh, because it had no
    /// earlier upload to continue; 0 if it never has.
    pub(super) gap_end: u64,
    /// The newest base snapshot, and its size in bytes.
    pub(super) base: Option<(BaseName, u64)>,
    /// The total size of the log objects after `base`, in bytes.
    pub(super) log_bytes: u64,
}

impl Progress {
    /// Returns the newest base snapshot and its size, unless there is a gap in the archived log
    /// after it.
    pub(super) fn connected_base(&self) -> Option<(BaseName, u64)> {
        self.base.filter(|(base, _)| base.index >= self.gap_end)
    }
}

impl<'a, M: StateMachine> Writer<'a, M> {
    pub(super) async fn new(context: &'a Context<M>, directory: Directory, uptime_ms: u64) -> Self {
        let progress = Progress { archived: context.archived().await, ..Progress::default() };
        Writer {
            context,
            directory,
            base_due: Notify::new(),
            log_due: Notify::new(),
            started_at: Instant::now(),
            uptime_at_start_ms: uptime_ms,
            progress: Mutex::new(progress),
        }
    }

    pub(super) fn progress(&self) -> MutexGuard<'_, Progress> {
        self.progress.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The upload time and the configured retention to record in an object that is created now.
    /// They determine when the object expires.
    pub(super) fn lifetime(&self) -> Lifetime {
        let uptime_ms = self.uptime_at_start_ms + self.started_at.elapsed().as_millis() as u64;
        Lifetime::new(uptime_ms, self.context.settings.retention)
    }

    pub(super) fn nonce(&self) -> u32 {
        self.context.member.host().random() as u32
    }

    /// Reports the backup's progress to all members, so that they retain the log entries that have
    /// not been uploaded yet.
    pub(super) async fn report(&self) {
        let archived = {
            let mut progress = self.progress();
            if let Some(Tail { name: tail, .. }) = progress.tail {
                progress.archived.index = Index(tail.last);
                progress.archived.object = Name(self.directory, Object::Log(tail)).to_string();
                if progress.connected_base().is_some() {
                    progress.archived.verified_us = tail.time.0;
                }
            }
            progress.archived.clone()
        };
        self.context.member.report_archived(archived).await;
    }

    /// Encrypts and uploads an object, and verifies it by reading it back, making at most
    /// `attempts` attempts. Returns the stored size in bytes, or `None` if all attempts failed.
    pub(super) async fn store(&self, object: Object, bytes: &[u8], attempts: u32) -> Option<u64> {
        let context = self.context;
        let name = Name(self.directory, object).to_string();
        let sealed =
            context.backup.encryption.seal(&name, context.member.host().random_bytes(), bytes);
        for _ in 0..attempts {
            if let Err(error) = context.backup.put(&name, sealed.clone()).await {
                context.failed("upload", &error).await;
                continue;
            }
            context.metrics().uploaded_bytes.inc_by(sealed.len() as u64);
            if let Object::Log(log) = object {
                self.progress().archived.uploaded_us = log.time.0;
            }
            match self.read_back(&name, &sealed).await {
                Ok(()) => {
                    context.on_readable();
                    return Some(sealed.len() as u64);
                }
                Err(why) => {
                    context.metrics().is_unreadable.set(1);
                    self.report().await;
                    context.failed("read an uploaded object back", &why).await;
                }
            }
        }
        None
    }

    async fn read_back(&self, name: &str, sealed: &Bytes) -> Result<(), ObjectError> {
        let stored = self.context.backup.get_sealed(name).await?;
        if stored == *sealed { Ok(()) } else { Err(ObjectError::Damaged) }
    }
}
