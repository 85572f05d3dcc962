//! Tests of change feeds.

use serde::{Deserialize, Serialize};
use tenure_runtime::testing::Cluster;
use tenure_runtime::{Context, Feed, FeedError, FeedPosition, Member, StateMachine, restore};

use crate::cluster::{eventually, in_time, propose, read};

/// A counter whose commands count up by their amount, with one event for each step.
#[derive(Default, Serialize, Deserialize)]
struct Steps(u64);

impl StateMachine for Steps {
    type Command = u64;
    type Output = ();
    type Event = u64;

    fn apply(&mut self, context: &mut Context<u64>, &amount: &u64) {
        for _ in 0..amount {
            self.0 += 1;
            context.notify(self.0);
        }
    }

    tenure_runtime::serde_snapshots!();
}

async fn position(member: &Member<Steps>) -> (u64, FeedPosition) {
    eventually(async || member.read_with_position(|steps| steps.0).await.ok()).await
}

async fn next(feed: &mut Feed<Steps>) -> Result<(FeedPosition, u64), FeedError> {
    in_time(feed.next()).await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_feed_resumes_at_any_member_without_a_gap_or_a_repetition() {
    let members = Cluster::new(1, 3).start_all(Steps::default).await.unwrap();
    propose(&members[0], 2).await;
    let (mut count, mut position) = position(&members[1]).await;
    for member in members.iter().cycle().take(12) {
        let mut feed = member.feed(position.to_string().parse().unwrap()).await.unwrap();
        propose(&members[0], 3).await;
        // Two of three events, so that most positions are within an entry.
        for _ in 0..2 {
            let step;
            (position, step) = next(&mut feed).await.unwrap();
            count += 1;
            assert_eq!(step, count);
        }
    }
    for text in ["", "12", &"+".repeat(40), &"é".repeat(20)] {
        assert!(text.parse::<FeedPosition>().is_err());
    }
}

#[tokio::test(start_paused = true)]
async fn a_feed_reports_the_events_that_its_member_has_dropped() {
    let cluster = Cluster::new(2, 1);
    let options = || cluster.options(0).max_retained_events(4);
    let member = Member::start(options(), Steps::default()).await.unwrap();
    let (_, start) = position(&member).await;
    let mut feed = member.feed(start).await.unwrap();
    propose(&member, 4).await;
    assert_eq!(next(&mut feed).await.unwrap().1, 1);
    propose(&member, 2).await;
    assert_eq!(next(&mut feed).await, Err(FeedError::Gap));
    assert!(feed.next().await.is_none());
    assert_eq!(member.feed(start).await.unwrap_err(), FeedError::Gap);
}

#[tokio::test(start_paused = true)]
async fn a_feed_reports_the_events_that_a_snapshot_has_replaced() {
    let cluster = Cluster::new(3, 3);
    let mut members = Vec::new();
    for number in 0..3 {
        let options = cluster.options(number).snapshot_entries(8).catch_up_entries(0);
        members.push(Member::start(options, Steps::default()).await.unwrap());
    }
    let (_, start) = position(&members[2]).await;
    let mut feed = members[2].feed(start).await.unwrap();
    cluster.isolate(2);
    tokio::time::sleep(std::time::Duration::from_secs(10)).await;
    for _ in 0..100 {
        propose(&members[0], 1).await;
    }
    cluster.heal();
    assert_eq!(next(&mut feed).await, Err(FeedError::Gap));
    assert_eq!(next(&mut members[0].feed(start).await.unwrap()).await.unwrap().1, 1);
}

#[tokio::test(start_paused = true)]
async fn a_feed_reports_a_restore() {
    let old = Cluster::new(4, 1).start(0, Steps::default()).await.unwrap();
    propose(&old, 1).await;
    let mut backup = Vec::new();
    in_time(old.backup(&mut backup)).await.unwrap();
    propose(&old, 1).await;
    let (_, lost) = position(&old).await;

    let cluster = Cluster::new(5, 1);
    restore(&cluster.options(0), Steps::default(), &backup[..]).await.unwrap();
    let new = cluster.start(0, Steps::default()).await.unwrap();
    assert_eq!(read(&new, |steps| steps.0).await, 1);
    assert_eq!(new.feed(lost).await.unwrap_err(), FeedError::Restored);
}
