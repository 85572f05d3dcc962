//! `tenure backup verify`: replays every base snapshot and the whole log, and reports gaps.

use tenure_backup::{
    Branch, ContinuousBackup, ContinuousBackupError, Gap, Moment, ObjectError, Plan, Range,
};
use tenure_server::{ReplayedState, StartError};

use super::progress::Progress;
use super::{Source, explain, now, print};

pub(super) async fn verify(source: &Source, record: bool) -> Result<(), String> {
    let (archive, catalog) = source.open().await?;
    let mut total = 0;
    for branch in source.branches(&catalog) {
        let failures = verify_branch(source, &archive, branch).await?;
        let gaps = branch.gaps();
        for Gap { from, to } in &gaps {
            print(&format!(
                "FAILED  {}: objects are missing from {from} to {to}\n",
                branch.timeline()
            ))?;
        }
        total += failures + gaps.len();
        if record {
            // Gaps are not recorded: the leader reports them itself, and in the recorded result an
            // old gap would hide new damage.
            let recorded = archive.record_replay(branch, now(), failures == 0).await;
            recorded.map_err(|error| format!("cannot record the result: {error}"))?;
        }
    }
    if total == 0 {
        Ok(())
    } else {
        Err(format!("{total} part(s) of the backup cannot be restored"))
    }
}

/// Verifies one linear history in the backup: from each of its snapshots, replays the log up to the
/// next snapshot or to the end. Returns the number of replays that failed. An error means that the
/// verification itself could not run.
async fn verify_branch(
    source: &Source,
    archive: &ContinuousBackup,
    branch: &Branch,
) -> Result<usize, String> {
    let mut failures = 0;
    for plan in branch.ranges.iter().flat_map(Plan::stages) {
        let first = plan.first();
        let result =
            match ReplayedState::replay(archive, plan, &source.work_dir(), &mut Progress::new())
                .await
            {
                Ok(recovered) => read_values(&recovered),
                Err(
                    error @ (ContinuousBackupError::Object {
                        why: ObjectError::Bucket(_) | ObjectError::NewerFormat,
                        ..
                    }
                    | ContinuousBackupError::Start(StartError::File { .. })),
                ) => {
                    return Err(explain(error));
                }
                Err(ContinuousBackupError::Object { why: ObjectError::Missing, .. })
                    if has_expired(archive, first).await? =>
                {
                    print(&format!("expired {first}\n"))?;
                    continue;
                }
                Err(error) => Err(explain(error)),
            };
        match result {
            Ok(last) => print(&format!("ok      {first} to {last}\n"))?,
            Err(why) => {
                failures += 1;
                print(&format!("FAILED  {first}: {why}\n"))?;
            }
        }
    }
    Ok(failures)
}

/// Reads every value of a state recovered from the backup, to detect corruption. Returns that
/// state's position and time in the backup.
///
/// The state hash covers only the checksums of the values, and a value is compared with its
/// checksum only when it is read.
fn read_values(recovered: &ReplayedState) -> Result<Moment, String> {
    let unreadable = recovered.state().records().find_map(|(_, event)| event.kv.value.read().err());
    unreadable.map_or(Ok(recovered.moment), |error| Err(format!("a value cannot be read: {error}")))
}

/// Whether the snapshot `base` has expired from the backup while the verification was running.
/// Lists the backup again, and checks whether the oldest snapshot of the same cluster history is
/// now a later one.
async fn has_expired(archive: &ContinuousBackup, base: Moment) -> Result<bool, String> {
    let catalog = archive.catalog().await.map_err(explain)?;
    let oldest =
        catalog.ranges().flat_map(Range::bases).find(|it| it.point.timeline == base.point.timeline);
    Ok(oldest
        .is_some_and(|oldest| (oldest.point.index, oldest.time) > (base.point.index, base.time)))
}
