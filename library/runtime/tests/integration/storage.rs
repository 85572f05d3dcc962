//! Tests of state machines that are slow or large.

use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, Mutex};

use tenure_runtime::{
    Context, SnapshotReader, SnapshotWriter, StateMachine, load_with_serde, save_with_serde,
};

use crate::cluster::{Cluster, eventually, in_time, propose, propose_until_compacted, read};

/// A stand-in for a disk that a state machine reads.
#[derive(Default)]
struct Disk {
    stored: Mutex<u64>,
    is_unreadable: AtomicBool,
    failed_reads: AtomicU64,
}

struct Stored(Arc<Disk>);

impl StateMachine for Stored {
    type Command = u64;
    type Output = u64;
    type Event = ();

    fn apply(&mut self, _: &mut Context, amount: &u64) -> u64 {
        let mut stored = self.0.stored.lock().unwrap();
        *stored += amount;
        *stored
    }

    fn save(&self, out: &mut SnapshotWriter<'_>) -> io::Result<()> {
        save_with_serde::<u64>(&*self.0.stored.lock().unwrap(), out)
    }

    fn load(&mut self, input: &mut SnapshotReader<'_>) -> io::Result<()> {
        *self.0.stored.lock().unwrap() = load_with_serde(input)?;
        Ok(())
    }

    fn is_slow(&self, _: &u64) -> bool {
        true
    }

    fn try_apply(&mut self, context: &mut Context, amount: &u64) -> io::Result<u64> {
        if self.0.is_unreadable.load(SeqCst) {
            self.0.failed_reads.fetch_add(1, SeqCst);
            return Err(io::Error::other("the disk is away"));
        }
        Ok(self.apply(context, amount))
    }
}

#[tokio::test]
async fn a_command_waits_until_the_machine_can_read_its_disk() {
    let cluster = Cluster::new(1);
    let disk = Arc::new(Disk::default());
    let member = cluster.start(0, Stored(disk.clone())).await;
    propose(&member, 1).await;
    disk.is_unreadable.store(true, SeqCst);
    let repair = async {
        eventually(async || (disk.failed_reads.load(SeqCst) >= 2).then_some(())).await;
        assert_eq!(*disk.stored.lock().unwrap(), 1);
        disk.is_unreadable.store(false, SeqCst);
    };
    assert_eq!(in_time(async { tokio::join!(member.propose(1), repair).0 }).await, Ok(2));
}

/// An append-only list, with incremental snapshots.
#[derive(Default)]
struct Journal {
    lines: Vec<String>,
    increments: Arc<AtomicU64>,
}

impl StateMachine for Journal {
    type Command = String;
    type Output = ();
    type Event = ();

    fn apply(&mut self, _: &mut Context, line: &String) {
        self.lines.push(line.clone());
    }

    fn save(&self, out: &mut SnapshotWriter<'_>) -> io::Result<()> {
        save_with_serde::<Vec<String>>(&self.lines, out)
    }

    fn load(&mut self, input: &mut SnapshotReader<'_>) -> io::Result<()> {
        load_with_serde(input).map(|lines| self.lines = lines)
    }

    fn cursor(&self) -> u128 {
        self.lines.len() as u128
    }

    fn can_save_changes(&self, _: u128) -> bool {
        true
    }

    fn save_changes(&self, since: u128, out: &mut SnapshotWriter<'_>) -> io::Result<()> {
        self.increments.fetch_add(1, SeqCst);
        save_with_serde::<(u64, Vec<String>)>(&(since as u64, &self.lines[since as usize..]), out)
    }

    fn load_changes(&mut self, input: &mut SnapshotReader<'_>) -> io::Result<()> {
        let (since, lines): (u64, Vec<String>) = load_with_serde(input)?;
        self.lines.truncate(since as usize);
        self.lines.extend(lines);
        Ok(())
    }
}

#[tokio::test]
async fn incremental_snapshots_restore_a_member_and_reach_a_follower() {
    let cluster = Cluster::with_snapshots(3);
    let increments = Arc::new(AtomicU64::new(0));
    let journal = || Journal { lines: Vec::new(), increments: increments.clone() };
    let members = [cluster.start(0, journal()).await, cluster.start(1, journal()).await];
    // Start all three members at first, because a new cluster waits several seconds for a missing
    // founder.
    let lagging = cluster.start(2, journal()).await;
    for member in members.iter().chain([&lagging]) {
        read(member, |_| ()).await;
    }
    lagging.shutdown().await.unwrap();
    for member in members.iter().cycle().take(4) {
        propose_until_compacted(member, format!("{member:?}")).await;
    }
    assert!(increments.load(SeqCst) > 0);
    let lines = read(&members[0], |journal| journal.lines.clone()).await;
    members[0].shutdown().await.unwrap();
    let restarted = [cluster.start(0, journal()).await, cluster.start(2, journal()).await];
    for member in &restarted {
        assert_eq!(read(member, |journal| journal.lines.clone()).await, lines);
    }
}
