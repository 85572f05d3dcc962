//! The backup's tasks, which run on every member.
//!
//! The leader uploads the log every few seconds and a base snapshot periodically, verifies each
//! object by reading it back, and deletes expired objects. The other members check that they can
//! read the uploads.
//!
//! No fencing is needed. Any member may upload committed entries, under unique names, and a deposed
//! leader deletes only objects that no state in the retention window needs.

mod bases;
mod context;
mod log;
mod resume;
mod settings;
mod writer;

use std::panic::AssertUnwindSafe;
use std::time::Duration;

use futures_util::FutureExt;
use tenure_runtime::{Member, StateMachine};
use tokio::time::{sleep, timeout};

use self::context::{Context, RETRY_DELAY};
pub use self::settings::Settings;
use self::writer::Writer;
use crate::backup::ContinuousBackup;
use crate::names::{Name, Object};
use crate::point::{SettingError, Timestamp};

impl ContinuousBackup {
    /// Runs the backup's tasks until `member` stops. Call this on every member, and configure each
    /// member with [`max_backup_lag_bytes`](tenure_runtime::Options::max_backup_lag_bytes()).
    ///
    /// Failures, and even panics in the bucket's implementation, never stop the member. They are
    /// logged, counted in the member's [metrics](tenure_runtime::metrics::BackupMetrics), and
    /// retried.
    ///
    /// # Errors
    ///
    /// Fails immediately if the settings are [invalid](Settings::check).
    pub async fn upload<M: StateMachine>(
        &self,
        member: Member<M>,
        settings: Settings,
    ) -> Result<(), SettingError> {
        let host = member.host().clone();
        member.metrics().backup.started_us.set(Timestamp::from_unix(host.unix_time()).0 as i64);
        settings.check()?;
        let context = Context::new(self.clone(), member, settings);
        // Encrypting and signing megabytes would hold up the caller's other tasks.
        host.off_thread(async move {
            while AssertUnwindSafe(Box::pin(take_part(&context))).catch_unwind().await.is_err() {
                context.metrics().has_task_failed.set(1);
                tracing::error!("the task of the continuous backup has panicked; restarting it");
                sleep(settings.idle_interval()).await;
            }
        })
        .await;
        Ok(())
    }

    /// Uploads the entries that `member` has applied and the backup lacks. Call this before a
    /// clean shutdown, when the member accepts no more proposals and [`upload`](Self::upload) is
    /// still running. The member need not be the leader, and needs no quorum.
    ///
    /// Returns whether the entries were uploaded within `limit`.
    pub async fn flush<M: StateMachine>(
        &self,
        member: &Member<M>,
        settings: Settings,
        limit: Duration,
    ) -> bool {
        let context = Context::new(self.clone(), member.clone(), settings);
        let flush = member.host().off_thread(async move {
            AssertUnwindSafe(Box::pin(upload_rest(&context))).catch_unwind().await
        });
        settings.check().is_ok() && matches!(timeout(limit, flush).await, Ok(Ok(Some(()))))
    }
}

async fn take_part<M: StateMachine>(context: &Context<M>) {
    tokio::select! {
        biased;
        () = context.member.while_leader(|_| lead(context)) => {}
        () = check_leader(context) => {}
    }
}

async fn lead<M: StateMachine>(context: &Context<M>) {
    // Take the mark before any request to the bucket, so that it records the time of the election
    // even if the bucket is down.
    let mut first_mark = context.mark().await;
    let mut start = resume::find_start(context).await;
    loop {
        tracing::info!(timeline = %start.directory.timeline, "continuous backup is running");
        let writer = Writer::new(context, start.directory, start.uptime_ms).await;
        tokio::select! {
            biased;
            () = writer.upload_log(start.tail, first_mark) => {}
            () = writer.maintain_bases() => {}
        }
        first_mark = context.mark().await;
        let why = "this cluster was rolled back, or a copy of it writes to its timeline";
        start = resume::new_timeline(context, &first_mark, why);
    }
}

/// Periodically reads the newest log object while another member is the leader. This detects
/// members with different keys, buckets or permissions before an election or a restore would.
async fn check_leader<M: StateMachine>(context: &Context<M>) {
    loop {
        sleep(context.settings.idle_interval()).await;
        if context.is_leader() {
            continue;
        }
        // Only the leader maintains these metrics.
        context.metrics().has_snapshot_failed.set(0);
        context.metrics().has_replay_failed.set(0);
        context.metrics().has_gap.set(0);
        let Some(name) = Name::parse(&context.archived().await.object) else { continue };
        match context.backup.get(name).await {
            Ok(_) => context.on_readable(),
            Err(why) => context.on_unreadable(name, &why),
        }
        context.metrics().has_task_failed.set(0);
    }
}

async fn upload_rest<M: StateMachine>(context: &Context<M>) -> Option<()> {
    // The leader of a new cluster may still be uploading its first object, and its first base.
    while context.is_leader() && context.archived().await.object.is_empty() {
        sleep(RETRY_DELAY / 50).await;
    }
    upload_applied(context).await?;
    while context.is_leader() && context.archived().await.verified_us == 0 {
        sleep(RETRY_DELAY / 50).await;
    }
    Some(())
}

async fn upload_applied<M: StateMachine>(context: &Context<M>) -> Option<()> {
    let known = Name::parse(&context.archived().await.object);
    let confirmed = if context.is_leader() {
        timeout(RETRY_DELAY / 2, context.mark()).await.ok()
    } else {
        None
    };
    let start = match known {
        Some(Name(_, Object::Log(log)))
            if confirmed.is_none() && log.last >= context.local_mark().await?.index() =>
        {
            return Some(());
        }
        _ => match resume::find_tail(context, known).await {
            // Reports of uploads lag, so this member's log may not reach back to the known object.
            None if known.is_some() => resume::find_tail(context, None).await?,
            start => start?,
        },
    };
    let mut tail = start.tail?;
    let mark = confirmed.or(context.local_mark().await)?;
    if mark.index() < tail.name.last || mark.index() == tail.name.last && !mark.is_confirmed() {
        return Some(());
    }
    let writer = Writer::new(context, start.directory, start.uptime_ms).await;
    loop {
        tail = writer.upload_next(&tail, &mark).await?;
        if tail.name.last == mark.index() {
            return Some(());
        }
    }
}

#[cfg(test)]
mod tests;
