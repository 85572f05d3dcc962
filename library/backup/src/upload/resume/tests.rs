//! Tests of a leader that was told of an upload to another member's bucket, while its own bucket
//! has the branch that a rollback has abandoned.

use tenure_runtime::Member;
use tokio::time::sleep;

use crate::upload::tests::{Counter, SETTLED, crashed_member, start};
use crate::{ContinuousBackup, Settings};

/// The numbers of writes after the state to which the cluster is rolled back.
struct Writes {
    abandoned: usize,
    in_other_bucket: usize,
    not_uploaded: usize,
}

async fn write(member: &Member<Counter>, count: usize, amount: u64) {
    for _ in 0..count {
        member.propose(amount).await.unwrap();
    }
    sleep(SETTLED).await;
}

async fn assert_begins_one_timeline(writes: Writes, catch_up_entries: u64) {
    // Two runs with the same seed have the same log and timeline.
    let (future, bucket, backup) = crashed_member().await;
    write(&start(&future, 0, &backup).await, writes.abandoned, 1).await;
    future.crash(0);
    let abandoned = bucket.objects().clone();
    let timeline = backup.catalog().await.unwrap().branches()[0].timeline();

    // One member plays both leaders, so the second has the report of the first.
    let (cluster, _, other_archive) = crashed_member().await;
    let options = cluster.options(0).snapshot_entries(8).catch_up_entries(catch_up_entries);
    let member = Member::start(options, Counter::default()).await.unwrap();
    let lead = async |backup: &ContinuousBackup, count| {
        tokio::select! {
            biased;
            result = backup.upload(member.clone(), Settings::default()) => panic!("{result:?}"),
            () = async { sleep(SETTLED).await; write(&member, count, 2).await } => {}
        }
    };
    lead(&other_archive, writes.in_other_bucket).await;
    let reported = member.inspect(|replica| replica.archived().object.clone()).await.unwrap();
    assert!(reported.starts_with(&timeline.to_string()) && !abandoned.contains_key(&reported));
    write(&member, writes.not_uploaded, 2).await;
    lead(&backup, 0).await;
    // The next leader continues the new timeline.
    lead(&backup, 0).await;

    let mut objects = bucket.objects().clone();
    objects.retain(|name, _| name.starts_with(&timeline.to_string()));
    assert!(objects.keys().eq(abandoned.keys()), "the old timeline has changed");
    assert_eq!(backup.catalog().await.unwrap().branches().len(), 2);
}

#[tokio::test(start_paused = true)]
async fn an_abandoned_branch_that_ends_before_the_reported_upload_is_left_alone() {
    let writes = Writes { abandoned: 5, in_other_bucket: 50, not_uploaded: 0 };
    assert_begins_one_timeline(writes, 2).await;
}

#[tokio::test(start_paused = true)]
async fn an_abandoned_branch_that_ends_after_the_reported_upload_is_left_alone() {
    let writes = Writes { abandoned: 10, in_other_bucket: 1, not_uploaded: 50 };
    assert_begins_one_timeline(writes, 2).await;
}

#[tokio::test(start_paused = true)]
async fn an_abandoned_branch_is_left_alone_although_the_log_reaches_back_to_its_start() {
    let writes = Writes { abandoned: 5, in_other_bucket: 10, not_uploaded: 0 };
    assert_begins_one_timeline(writes, 1000).await;
}
