//! Tests of leader tasks and subscriptions.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tenure_runtime::testing::Cluster;
use tenure_runtime::{Context, Failure, Index, Leader, Member, ProposeError, StateMachine, Update};
use tokio::time::{sleep, timeout};

use crate::cluster::{eventually, in_time, leader, propose, propose_until_compacted, read};

/// A state machine that stores numbers with the terms of their entries. Each command emits the new
/// count as an event, and returns its entry's index.
#[derive(Default, Serialize, Deserialize)]
struct Numbers(Vec<(u64, u64)>);

impl StateMachine for Numbers {
    type Command = u64;
    type Output = u64;
    type Event = usize;

    fn apply(&mut self, context: &mut Context<usize>, &number: &u64) -> u64 {
        self.0.push((number, context.term.0));
        context.notify(self.0.len());
        context.index.0
    }

    tenure_runtime::serde_snapshots!();
}

#[tokio::test(start_paused = true)]
async fn leader_tasks_count_without_gap_or_repeat_through_partitions_and_crashes() {
    /// A leader task that proposes consecutive numbers. It reads the next number only once, with a
    /// local read, so it relies on the member having applied all proposals of earlier leaders.
    async fn count(leader: Leader<Numbers>, running: Arc<tokio::sync::Mutex<()>>) {
        let _running = running.try_lock().expect("the previous run has ended");
        let Ok(mut next) = leader.member().read_local(|numbers| numbers.0.len() as u64).await
        else {
            return;
        };
        while leader.propose(next).await.is_ok() {
            next += 1;
            sleep(Duration::from_millis(next % 20)).await;
        }
        std::future::pending::<()>().await;
    }
    for seed in 0..5 {
        let cluster = Cluster::new(seed, 3);
        let start = async |number| {
            let member = cluster.start(number, Numbers::default()).await.unwrap();
            let running = Arc::default();
            let own = member.clone();
            (
                member,
                tokio::spawn(async move {
                    own.while_leader(|leader| count(leader, Arc::clone(&running))).await;
                }),
            )
        };
        let (mut members, mut tasks): (Vec<_>, Vec<_>) =
            [start(0).await, start(1).await, start(2).await].into_iter().unzip();
        for round in 0..9 {
            let number = leader(&members).await;
            sleep(Duration::from_millis(200)).await;
            if round % 3 == 2 {
                cluster.crash(number as u8);
                in_time(&mut tasks[number]).await.expect("it returns when the member has stopped");
                (members[number], tasks[number]) = start(number as u8).await;
            } else {
                cluster.isolate(number as u8);
                sleep(Duration::from_millis(1_500)).await;
                cluster.heal();
            }
        }
        let numbers = read(&members[0], |numbers| numbers.0.clone()).await;
        assert!(
            numbers.iter().map(|&(number, _)| number).eq(0..numbers.len() as u64),
            "seed {seed}"
        );
        assert!(
            numbers.chunk_by(|first, second| first.1 == second.1).count() >= 5,
            "many leaders have counted"
        );
        assert!(tasks.iter().all(|task| !task.is_finished()));
        tasks.iter().for_each(tokio::task::JoinHandle::abort);
    }
}

#[tokio::test(start_paused = true)]
async fn a_proposal_of_a_deposed_leader_is_not_passed_to_its_successor() {
    let cluster = Cluster::new(1, 3);
    let members = cluster.start_all(Numbers::default).await.unwrap();
    let number = leader(&members).await;
    let kept = Mutex::new(None);
    let keep =
        members[number].while_leader(|leader| async { *kept.lock().unwrap() = Some(leader) });
    timeout(Duration::from_secs(1), keep).await.expect_err("the member runs");
    let deposed = kept.into_inner().unwrap().expect("the task has run");
    cluster.isolate(number as u8);
    let (fenced, plain, ()) = tokio::join!(deposed.propose(1), members[number].propose(2), async {
        sleep(Duration::from_secs(2)).await;
        cluster.heal();
    });
    assert_eq!(
        [fenced, deposed.propose(3).await],
        [const { Err(ProposeError::NotExecuted(Failure::LeaderChanged)) }; 2]
    );
    assert!(plain.is_ok());
    let numbers = read(&members[0], |numbers| numbers.0.clone()).await;
    assert!(matches!(numbers[..], [(2, term)] if term > deposed.term().0));
}

#[tokio::test(start_paused = true)]
async fn a_subscriber_gets_exactly_the_events_after_its_value() {
    let members = Cluster::new(1, 3).start_all(Numbers::default).await.unwrap();
    for member in members.iter().cycle().take(12) {
        let member = member.clone();
        tokio::spawn(async move {
            while !matches!(
                member.propose(0).await,
                Err(ProposeError::NotExecuted(Failure::Stopped))
            ) {}
        });
    }
    for member in members.iter().cycle().take(30) {
        let (length, mut updates) =
            eventually(async || member.subscribe(|numbers| numbers.0.len()).await.ok()).await;
        for next in length + 1..length + 20 {
            assert_eq!(updates.next().await, Some(Update::Event(next)));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_subscriber_is_reset_after_it_lags_and_after_a_snapshot_is_installed() {
    let cluster = Cluster::new(1, 3);
    let mut members = Vec::new();
    for number in 0..3 {
        let mut options = cluster.options(number);
        (options.max_queued_events, options.snapshot_entries, options.catch_up_entries) =
            (4, 32, 0);
        members.push(Member::start(options, Numbers::default()).await.unwrap());
    }
    let (0, mut updates) =
        eventually(async || members[0].subscribe(|numbers| numbers.0.len()).await.ok()).await
    else {
        panic!("it is new")
    };
    for _ in 0..5 {
        propose(&members[0], 0).await;
    }
    assert_eq!(updates.next().await, Some(Update::Reset(5)));
    propose(&members[1], 0).await;
    assert_eq!(updates.next().await, Some(Update::Event(6_usize)));

    cluster.isolate(0);
    sleep(Duration::from_secs(5)).await;
    let mut length = 6;
    for member in &members[1..] {
        length += propose_until_compacted(member, 0).await as usize;
    }
    let index = Index(propose(&members[1], 0).await);
    timeout(Duration::from_secs(5), members[0].wait_applied(index))
        .await
        .expect_err("it is cut off");
    cluster.heal();
    assert!(matches!(in_time(updates.next()).await, Some(Update::Reset(seen)) if seen > 6));
    in_time(members[0].wait_applied(index)).await.unwrap();
    assert_eq!(members[0].read_local(|numbers| numbers.0.len()).await, Ok(length + 1));
    assert_eq!(members[0].metrics().snapshots_installed.get(), 1);

    members[0].shutdown().await.unwrap();
    while in_time(updates.next()).await.is_some() {}
    assert_eq!(members[0].wait_applied(Index(u64::MAX)).await, Err(Failure::Stopped));
}
