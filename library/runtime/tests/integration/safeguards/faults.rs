//! Seeded runs in which members lose power and are partitioned while an entry is being skipped, and
//! while a migration is being tried.

use std::io;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tenure_random::Random;
use tenure_runtime::testing::Cluster;
use tenure_runtime::{Context, Member, Options, StateMachine};
use tokio::time::{sleep, timeout};

use crate::cluster::{eventually, leader, propose};

const UNLUCKY: u64 = 1000;
const SEEDS: u64 = 20;

/// A sum that panics at `UNLUCKY` unless it is corrected. Its migration fails if it is odd.
#[derive(Default, Serialize, Deserialize)]
struct Sum {
    total: u64,
    #[serde(skip)]
    is_corrected: bool,
}

impl StateMachine for Sum {
    type Command = u64;
    type Output = u64;
    type Event = ();
    const FEATURE_LEVEL: u8 = 2;

    fn apply(&mut self, _: &mut Context, &amount: &u64) -> u64 {
        self.total += amount;
        assert!(self.is_corrected || amount != UNLUCKY, "unlucky");
        self.total
    }

    fn on_upgrade(&mut self, _: &mut Context) -> io::Result<()> {
        if self.total.is_multiple_of(2) { Ok(()) } else { Err(io::Error::other("the sum is odd")) }
    }

    tenure_runtime::serde_snapshots!();
}

fn options(cluster: &Cluster, number: u8) -> Options {
    cluster.options(number).snapshot_entries(8).catch_up_entries(2)
}

/// Injects a fault, waits for a while, and returns the member that is to be started again.
async fn disturb(cluster: &Cluster, random: &mut Random) -> u8 {
    let number = random.below(3) as u8;
    match random.below(3) {
        0 => cluster.isolate(random.below(3) as u8),
        1 => cluster.heal(),
        _ => cluster.crash(number),
    }
    sleep(Duration::from_millis(1 << random.below(13))).await;
    number
}

async fn has_stopped(member: &Member<Sum>) -> bool {
    timeout(Duration::ZERO, member.stopped()).await.is_ok()
}

/// Returns whether the entry was skipped in the end.
async fn skip_with_faults(seed: u64) -> bool {
    let random = &mut Random::new(seed);
    let cluster = Cluster::new(seed, 3);
    let mut members = cluster.start_all(Sum::default).await.unwrap();
    propose(&members[0], 2).await;
    let first = &members[leader(&members).await];
    first.propose(UNLUCKY).await.unwrap_err();
    let error = first.stopped().await.unwrap_err().to_string();
    let entry = error.split("TENURE_SKIP_ENTRY=").nth(1).unwrap().split(' ').next().unwrap();

    // In some runs, one operator corrects the program while another has the entry skipped.
    let corrected_percent = random.pick(&[0, 25]);
    let start = async |number, is_corrected| {
        let options = options(&cluster, number).skip_entry(entry.to_owned());
        Member::start(options, Sum { total: 0, is_corrected }).await.unwrap()
    };
    let mut is_corrected = [false; 3];
    let mut served = Vec::new();
    for _ in 0..20 {
        let number = disturb(&cluster, random).await;
        let member = &mut members[usize::from(number)];
        let read = timeout(Duration::from_secs(1), member.read_local(|sum| sum.total)).await;
        served.extend(read.ok().and_then(Result::ok).filter(|&total| total > UNLUCKY));
        is_corrected[usize::from(number)] |= random.percent(corrected_percent);
        *member = start(number, is_corrected[usize::from(number)]).await;
    }
    cluster.heal();
    let totals = eventually(async || {
        let mut totals = Vec::new();
        for (member, number) in members.iter_mut().zip(0..) {
            if has_stopped(member).await {
                *member = start(number, corrected_percent > 0).await;
            }
            // Commands make the snapshot that a member needs if it alone has refused the entry.
            for _ in 0..10 {
                if !matches!(
                    timeout(Duration::from_millis(200), member.propose(0)).await,
                    Ok(Ok(_))
                ) {
                    break;
                }
            }
            let read = timeout(Duration::from_secs(1), member.read(|sum| sum.total)).await;
            totals.extend(read.ok().and_then(Result::ok));
        }
        (totals.len() == 3).then_some(totals)
    })
    .await;
    served.extend(totals);
    served.dedup();
    assert!(served == [2] || served == [2 + UNLUCKY], "seed {seed}: {served:?}");
    served == [2]
}

#[tokio::test(start_paused = true)]
async fn all_members_skip_an_entry_or_none_does() {
    let mut skips = 0;
    for seed in 0..SEEDS {
        skips += u64::from(skip_with_faults(seed).await);
    }
    assert!((1..SEEDS).contains(&skips), "{skips} runs have skipped the entry");
}

#[tokio::test(start_paused = true)]
async fn no_fault_lets_a_migration_fail_after_its_trial() {
    let mut migrations = 0;
    for seed in 0..SEEDS {
        let random = &mut Random::new(seed);
        let cluster = Cluster::new(seed, 3);
        let mut members = Vec::new();
        for number in 0..3 {
            let options = options(&cluster, number).max_feature_level(1);
            members.push(Member::start(options, Sum::default()).await.unwrap());
        }
        propose(&members[0], 1).await;
        for _ in 0..20 {
            for member in members.iter().filter(|_| random.percent(50)) {
                let member = member.clone();
                tokio::spawn(async move { member.propose(1).await });
            }
            let number = disturb(&cluster, random).await;
            let member = &mut members[usize::from(number)];
            if let Ok(Err(error)) = timeout(Duration::ZERO, member.stopped()).await {
                assert!(!error.to_string().contains("odd"), "seed {seed}: {error}");
            }
            *member = Member::start(options(&cluster, number), Sum::default()).await.unwrap();
        }
        cluster.heal();
        for member in &members {
            propose(member, 0).await;
        }
        migrations += u64::from(members[0].feature_level() == 2);
    }
    assert!(migrations > 0);
}
