//! An embedded state machine in a simulated cluster. The faults of buckets are the subject of `tenure-server-sim`.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tenure_runtime::testing::Cluster;
use tenure_runtime::{Context, Member, StateMachine};
use tokio::time::sleep;

use crate::{Archive, Bucket, Encryption, Pending, Settings, Target};

/// Enough for an election, and for several uploads.
const SETTLED: Duration = Duration::from_secs(30);

#[derive(Default, Serialize, Deserialize)]
struct Counter(u64);

impl StateMachine for Counter {
    type Command = u64;
    type Output = ();

    fn apply(&mut self, _: &mut Context, amount: &u64) {
        self.0 += amount;
    }

    tenure_runtime::serde_snapshots!();
}

#[derive(Default, Debug)]
struct Memory {
    objects: Mutex<BTreeMap<String, Bytes>>,
    is_down: AtomicBool,
}

impl Memory {
    fn respond<T: Send + 'static>(
        &self,
        request: impl FnOnce(&mut BTreeMap<String, Bytes>) -> Option<T>,
    ) -> Pending<'static, T> {
        let result = if self.is_down.load(Ordering::Relaxed) {
            Err(std::io::ErrorKind::ConnectionRefused)
        } else {
            request(&mut self.objects.lock().unwrap()).ok_or(std::io::ErrorKind::NotFound)
        };
        Box::pin(std::future::ready(result.map_err(Into::into)))
    }
}

impl Bucket for Memory {
    fn put<'a>(&'a self, name: &'a str, object: Bytes) -> Pending<'a, ()> {
        self.respond(|all| {
            all.insert(name.to_owned(), object);
            Some(())
        })
    }

    fn get<'a>(&'a self, name: &'a str) -> Pending<'a, Bytes> {
        self.respond(|all| all.get(name).cloned())
    }

    fn list<'a>(&'a self, directory: Option<&'a str>) -> Pending<'a, Vec<(String, u64)>> {
        self.respond(|all| {
            let listed = all.iter().filter(|(name, _)| name.starts_with(directory.unwrap_or_default()));
            Some(listed.map(|(name, object)| (name.clone(), object.len() as u64)).collect())
        })
    }

    fn delete<'a>(&'a self, name: &'a str) -> Pending<'a, ()> {
        self.respond(|all| all.remove(name).map(drop))
    }
}

async fn start(cluster: &Cluster, number: u8, archive: &Archive) -> Member<Counter> {
    let options =
        cluster.options(number).snapshot_entries(8).catch_up_entries(2).max_unarchived_bytes(1 << 30);
    let member = Member::start(options, Counter::default()).await.unwrap();
    let (archive, uploading) = (archive.clone(), member.clone());
    tokio::spawn(async move { archive.upload(uploading, Settings::default()).await });
    member
}

async fn count_to_fifty(member: &Member<Counter>) {
    for _ in 0..50 {
        member.propose(1).await.unwrap();
        sleep(Duration::from_millis(100)).await;
    }
    sleep(SETTLED).await;
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_has_installed_a_snapshot_leaves_no_gap() {
    let (cluster, bucket) = (Cluster::new(1, 3), Arc::new(Memory::default()));
    let archive = Archive::new(bucket.clone(), Encryption::none());
    let mut members = Vec::new();
    for number in 0..3 {
        members.push(start(&cluster, number, &archive).await);
    }
    sleep(SETTLED).await;
    cluster.crash(2);
    sleep(SETTLED).await;
    count_to_fifty(&members[0]).await;
    bucket.is_down.store(true, Ordering::Relaxed);
    count_to_fifty(&members[0]).await;

    let late = start(&cluster, 2, &archive).await;
    sleep(SETTLED).await;
    assert_eq!(late.metrics().snapshots_installed.get(), 1);
    let leader = members[..2].iter().find(|member| member.leadership().borrow().is_leader).unwrap();
    leader.transfer_leadership(Some(late.id())).await.unwrap();
    sleep(SETTLED).await;
    assert!(late.leadership().borrow().is_leader);
    bucket.is_down.store(false, Ordering::Relaxed);
    sleep(SETTLED).await;
    assert_eq!(archive.catalog().await.unwrap().ranges().count(), 1);

    let (restored, mut target) = (Cluster::new(2, 3), Target::Latest);
    for number in 0..3 {
        target = Target::Point(
            archive.restore(&restored.options(number), Counter::default(), None, target).await.unwrap(),
        );
    }
    let members = restored.start_all(Counter::default).await.unwrap();
    sleep(SETTLED).await;
    assert_eq!(members[1].read(|counter| counter.0).await.unwrap(), 100);
}
