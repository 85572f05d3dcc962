//! Power cuts, and the moments for which they wait.

use std::sync::Arc;
use std::time::Duration;

use tenure_launcher::Signal;
use tenure_workload::Violation;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::{Attack, broken};
use crate::client::{self, ASK_TIMEOUT};
use crate::cluster::Program;
use crate::plan::Moment;
use crate::volatile::VolatileDisk;

/// Maximum time for which a cut waits for its moment, which another fault may prevent.
const MAX_WAIT: Duration = Duration::from_secs(3);
/// The time after which a leader no longer keeps its log for a silent follower.
const ABSENCE: Duration = Duration::from_secs(4);
/// The revisions that a compaction keeps. The clients' own compactions keep more.
const KEPT_REVISIONS: i64 = 400;
/// The number of connections that fill the log.
const FILLERS: u64 = 4;

impl Attack<'_> {
    /// Waits for `moment`, and cuts the power of `members`. Their disks are mounted again
    /// afterwards, but the members are not started.
    pub(super) async fn cut_power(
        &mut self,
        members: &[usize],
        moment: Moment,
    ) -> Result<(), Violation> {
        let has_hit = self.freeze_at(members, moment).await?;
        *self.tally.cuts.entry(if has_hit { moment } else { Moment::Any }).or_default() += 1;
        let mut disks: Vec<_> = members.iter().map(|&at| &self.cluster.disks[at]).collect();
        if members.len() == self.cluster.disks.len() {
            disks.push(&self.cluster.bucket);
        }
        let disks: Vec<_> = disks.into_iter().filter_map(|disk| disk.volatile.clone()).collect();
        for_each(&disks, VolatileDisk::cut_power).await?;
        for &at in members {
            self.cluster.member(at).kill();
        }
        for_each(&disks, VolatileDisk::restore_power).await
    }

    /// Stops the processes of `members`, which would otherwise see their disks fail. Returns
    /// whether they were stopped at `moment`.
    async fn freeze_at(&mut self, members: &[usize], moment: Moment) -> Result<bool, Violation> {
        let first = members[0];
        match moment {
            Moment::Compaction if self.cluster.program == Program::Server => {
                Ok(self.freeze_in_compaction(members).await)
            }
            Moment::Any | Moment::Compaction => {
                self.freeze(members);
                Ok(false)
            }
            Moment::Checkpoint => {
                let _fillers = self.fill_log(first);
                self.freeze_while_exists(members, ".new").await
            }
            Moment::SnapshotTransfer => {
                self.cluster.member(first).kill();
                self.watch_until(Instant::now() + ABSENCE).await?;
                self.fill_log((first + 1) % self.cluster.disks.len()).join_all().await;
                self.cluster.start(first).map_err(|error| broken(&error))?;
                self.freeze_while_exists(members, "incoming.segment").await
            }
        }
    }

    /// Freezes `members` while the first has a checkpoint file whose name ends with `suffix`.
    async fn freeze_while_exists(
        &mut self,
        members: &[usize],
        suffix: &str,
    ) -> Result<bool, Violation> {
        let directory = self.cluster.checkpoint_directory(members[0]);
        let exists = || {
            let mut files = directory.read_dir().into_iter().flatten().flatten();
            files.any(|file| file.file_name().to_string_lossy().ends_with(suffix))
        };
        let deadline = Instant::now() + MAX_WAIT;
        while !exists() && Instant::now() < deadline {
            self.watch_until(Instant::now() + Duration::from_micros(100)).await?;
        }
        self.freeze(members);
        Ok(exists())
    }

    /// Freezes `members` while the first has a request for a compaction in flight.
    async fn freeze_in_compaction(&mut self, members: &[usize]) -> bool {
        let port = self.cluster.client_ports()[members[0]];
        let Some(client) = client::connect(port, ASK_TIMEOUT).await else {
            self.freeze(members);
            return false;
        };
        let revision = self.recorder.floor() - KEPT_REVISIONS;
        let compaction = tokio::spawn(async move { client.compact(revision).await });
        sleep(Duration::from_micros(self.random.below(2_000))).await;
        self.freeze(members);
        !compaction.is_finished()
    }

    fn freeze(&self, members: &[usize]) {
        for &at in members {
            self.cluster.members()[at].signal(Signal::STOP);
        }
    }

    /// Writes enough entries through the member `at` for a checkpoint to become due. The SQLite
    /// example's own clients do that often enough.
    fn fill_log(&self, at: usize) -> JoinSet<Option<()>> {
        let port = self.cluster.client_ports()[at];
        let writes = self.cluster.snapshot_count / FILLERS;
        let fillers = if self.cluster.program == Program::Server { FILLERS } else { 0 };
        let fill = |_| async move {
            let client = client::connect(port, ASK_TIMEOUT).await?;
            for _ in 0..writes {
                client.put_padding(1).await.ok()?;
            }
            Some(())
        };
        (0..fillers).map(fill).collect()
    }
}

/// Runs a blocking operation on all `disks` at the same time.
async fn for_each(
    disks: &[Arc<VolatileDisk>],
    operation: fn(&VolatileDisk) -> std::io::Result<()>,
) -> Result<(), Violation> {
    let mut tasks = JoinSet::new();
    for disk in disks {
        let disk = disk.clone();
        tasks.spawn_blocking(move || operation(&disk));
    }
    tasks.join_all().await.into_iter().try_for_each(|result| result.map_err(|it| broken(&it)))
}
