//! Tests of backups, and of the clusters that are restored from them.

use std::io;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tenure_runtime::testing::Cluster;
use tenure_runtime::{
    Context, Member, SnapshotReader, SnapshotWriter, StartError, StateMachine, restore,
};
use tokio::io::AsyncReadExt;
use tokio::time::{sleep, timeout};

use crate::cluster::{Counter, in_time, propose, propose_until_compacted, read};

/// A state machine that stores texts. Each command returns the index, term and time of its entry.
#[derive(Default, Serialize, Deserialize)]
struct Texts(Vec<String>);

impl StateMachine for Texts {
    type Command = String;
    type Output = [u64; 3];
    type Event = ();

    fn apply(&mut self, context: &mut Context, text: &String) -> [u64; 3] {
        self.0.push(text.clone());
        [context.index.0, context.term.0, context.time.0]
    }

    tenure_runtime::serde_snapshots!();
}

/// A state machine with a bug: its snapshots omit the sum.
#[derive(Default)]
struct Forgetful(u64);

impl StateMachine for Forgetful {
    type Command = u64;
    type Output = ();
    type Event = ();

    fn apply(&mut self, _: &mut Context, amount: &u64) {
        self.0 += amount;
    }

    fn save(&self, _: &mut SnapshotWriter<'_>) -> io::Result<()> {
        Ok(())
    }

    fn load(&mut self, _: &mut SnapshotReader<'_>) -> io::Result<()> {
        Ok(())
    }

    fn state_hash(&self) -> Option<u64> {
        Some(self.0)
    }
}

async fn backup_of<M: StateMachine>(member: &Member<M>) -> Vec<u8> {
    let mut backup = Vec::new();
    in_time(member.backup(&mut backup)).await.unwrap();
    backup
}

async fn restore_all<M: StateMachine + Default>(backups: [&[u8]; 3]) -> Vec<Member<M>> {
    let cluster = Cluster::new(2, 3);
    for (number, backup) in (0..).zip(backups) {
        restore(&cluster.options(number), M::default(), backup).await.unwrap();
    }
    cluster.start_all(M::default).await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn index_term_and_time_continue_above_all_that_the_old_cluster_has_used() {
    let mut members = Cluster::new(1, 3).start_all(Texts::default).await.unwrap();
    for count in 1..=2 {
        sleep(Duration::from_secs(100)).await;
        let [_, _, saved_time] = propose(&members[0], "saved".into()).await;
        let backup = backup_of(&members[1]).await;
        members[0].begin_shutdown().await;
        let [lost_index, lost_term, _] = propose(&members[0], "lost".into()).await;
        members = restore_all([&backup; 3].map(Vec::as_slice)).await;
        let [index, term, time] = propose(&members[2], "new".into()).await;
        assert!(index > lost_index + 1_000_000 && term > lost_term + 1_000);
        assert!((saved_time..saved_time + 20_000_000).contains(&time), "{saved_time} {time}");
        assert_eq!(
            read(&members[0], |texts| texts.0.clone()).await,
            ["saved", "new"].repeat(count)
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_session_from_after_the_backup_is_not_confused_with_a_new_one() {
    let old = Cluster::new(1, 1).start(0, Counter::default()).await.unwrap();
    let saved = old.open_session().await.unwrap();
    old.propose_once(saved, 1, 1).await.unwrap();
    let backup = backup_of(&old).await;
    let lost = old.open_session().await.unwrap();
    let members = restore_all::<Counter>([&backup; 3].map(Vec::as_slice)).await;
    let new = members[0].open_session().await.unwrap();
    assert!(new > lost);
    for (session, sum) in [(new, 2), (lost, 3), (saved, 1)] {
        assert_eq!(members[1].propose_once(session, 1, 1).await, Ok(sum));
    }
}

#[tokio::test(start_paused = true)]
async fn a_member_from_another_backup_serves_nothing() {
    let old = Cluster::new(1, 1).start(0, Counter::default()).await.unwrap();
    propose(&old, 5).await;
    let first = backup_of(&old).await;
    propose(&old, 5).await;
    let members = restore_all::<Counter>([&first, &first, &backup_of(&old).await]).await;
    assert_eq!(read(&members[0], |counter| counter.0).await, 5);
    sleep(Duration::from_secs(30)).await;
    assert!(members[2].read(|counter| counter.0).await.is_err());
    assert_eq!(propose(&members[1], 1).await, 6);
}

#[tokio::test(start_paused = true)]
async fn a_restored_state_must_have_the_hash_of_the_saved_state() {
    let old = Cluster::new(1, 1).start(0, Forgetful::default()).await.unwrap();
    // State hashes are recorded only once the first leader has begun the history.
    sleep(Duration::from_secs(1)).await;
    propose(&old, 5).await;
    let backup = backup_of(&old).await;
    let cluster = Cluster::new(2, 1);
    let error = restore(&cluster.options(0), Forgetful::default(), &backup[..]).await.unwrap_err();
    assert!(error.to_string().contains("differs from the saved state"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn corrupt_backup_is_detected_and_the_restore_can_be_retried() {
    let old = Cluster::new(1, 1).start(0, Counter::default()).await.unwrap();
    propose(&old, 5).await;
    let backup = backup_of(&old).await;
    let cluster = Cluster::new(2, 1);
    for at in 0..backup.len() {
        let mut flipped = backup.clone();
        flipped[at] ^= 1;
        for damaged in [&flipped[..], &backup[..at]] {
            let result = restore(&cluster.options(0), Counter::default(), damaged).await;
            assert!(matches!(result, Err(StartError::Backup(_))), "byte {at}: {result:?}");
        }
    }
    assert!(matches!(
        cluster.start(0, Counter::default()).await,
        Err(StartError::RestoreIncomplete { .. })
    ));
    let error = restore(&cluster.options(0), Texts::default(), &backup[..]).await.unwrap_err();
    assert!(error.to_string().contains(r#"of the state machine "Counter""#), "{error}");
    restore(&cluster.options(0), Counter::default(), &backup[..]).await.unwrap();
    let again = restore(&cluster.options(0), Counter::default(), &backup[..]).await;
    assert!(matches!(again, Err(StartError::NotEmpty { .. })));
    assert_eq!(
        read(&cluster.start(0, Counter::default()).await.unwrap(), |counter| counter.0).await,
        5
    );
}

#[tokio::test(start_paused = true)]
async fn slow_backup_blocks_nothing_and_contains_the_state_at_its_start() {
    let mut options = Cluster::new(1, 1).options(0);
    (options.snapshot_entries, options.catch_up_entries) = (8, 0);
    let member = Member::start(options, Texts::default()).await.unwrap();
    propose(&member, "x".repeat(3 << 20)).await;
    let (stalled, _reader) = tokio::io::duplex(1);
    timeout(Duration::from_secs(1), member.backup(stalled)).await.expect_err("it is cancelled");

    let (writer, mut reader) = tokio::io::duplex(1 << 10);
    let (info, backup) = tokio::join!(member.backup(writer), async {
        let mut backup = vec![reader.read_u8().await.unwrap()];
        for _ in 0..4 {
            propose_until_compacted(&member, String::new()).await;
        }
        reader.read_to_end(&mut backup).await.map(|_| backup).unwrap()
    });
    let cluster = Cluster::new(2, 1);
    assert_eq!(
        restore(&cluster.options(0), Texts::default(), &backup[..]).await.unwrap(),
        info.unwrap()
    );
    let restored = cluster.start(0, Texts::default()).await.unwrap();
    assert_eq!(
        read(&restored, |texts| texts.0.iter().map(String::len).collect::<Vec<_>>()).await,
        [3 << 20]
    );
}
