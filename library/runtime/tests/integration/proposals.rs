//! Tests of proposals, reads and sessions.

use std::time::Duration;

use tenure_runtime::{Failure, Member, ProposeError, SessionError};
use tokio::task::JoinSet;

use crate::cluster::{Cluster, Counter, eventually, in_time, leader, propose, read};

#[tokio::test]
async fn every_member_proposes_and_reads() {
    let cluster = Cluster::new(3);
    let members = cluster.start_all::<Counter>().await;
    for (sum, number) in (1..=9).zip((0..3).cycle()) {
        assert_eq!(propose(&members[number], 1).await, sum);
        assert_eq!(members[number].read_local(|counter| counter.0).await, Ok(sum));
        assert_eq!(read(&members[(number + 1) % 3], |counter| counter.0).await, sum);
    }
    assert!(members[0].metrics().encode().contains("raft_fsync_duration_seconds_count"));
}

#[tokio::test]
async fn concurrent_proposals_each_get_their_own_output() {
    let cluster = Cluster::with_snapshots(3);
    let members = cluster.start_all::<Counter>().await;
    for member in &members {
        read(member, |_| ()).await;
    }
    let mut proposals = JoinSet::new();
    for member in members.iter().cycle().take(300) {
        let member = member.clone();
        proposals.spawn(async move { member.propose(1).await.unwrap() });
    }
    let mut sums = proposals.join_all().await;
    sums.sort_unstable();
    assert_eq!(sums, (1..=300).collect::<Vec<_>>());
}

#[tokio::test(start_paused = true)]
async fn a_failure_says_whether_the_command_may_have_been_applied() {
    let cluster = tenure_runtime::testing::Cluster::new(1, 2);
    // A proposal waits for two election timeouts more, as a leader does for its quorum. The margin
    // covers a response of the follower that arrives after the proposal.
    let options = |number| cluster.options(number).request_timeout(Duration::from_millis(100));
    let mut members = Vec::new();
    for number in 0..2 {
        members.push(Member::start(options(number), Counter::default()).await.unwrap());
    }
    propose(&members[0], 1).await;
    let leader = leader(&members).await;
    members[1 - leader].stop(None).await.unwrap();
    assert_eq!(
        members[1 - leader].propose(100).await,
        Err(ProposeError::NotExecuted(Failure::Stopped))
    );

    // The leader may append one command before it notices that it has lost its quorum, but appends
    // none afterwards.
    let appended = matches!(members[leader].propose(10).await, Err(ProposeError::Unknown(_)));
    assert_eq!(
        members[leader].propose(100).await,
        Err(ProposeError::NotExecuted(Failure::NoLeader))
    );
    assert!(members[leader].read(|_| ()).await.is_err());

    // Only the longer log can win the election.
    let follower = cluster.start(1 - leader as u8, Counter::default()).await.unwrap();
    assert_eq!(read(&follower, |counter| counter.0).await, if appended { 11 } else { 1 });
}

#[tokio::test]
async fn a_restarted_member_shows_nothing_older_than_before() {
    let cluster = Cluster::new(2);
    let members = cluster.start_all::<Counter>().await;
    propose(&members[0], 7).await;
    for member in members {
        member.stop(None).await.unwrap();
    }
    let first = cluster.start(0, Counter::default()).await;
    // The read races with the replay of the log up to the stored commit index.
    let early = first.read_local(|counter| counter.0).await;
    assert!(matches!(early, Ok(7) | Err(Failure::NotCaughtUp)), "{early:?}");
    let _second = cluster.start(1, Counter::default()).await;
    assert_eq!(eventually(async || first.read_local(|counter| counter.0).await.ok()).await, 7);
}

#[tokio::test]
async fn a_command_of_a_session_is_applied_once_across_members_and_leaders() {
    let cluster = Cluster::with_snapshots(3);
    let mut members = cluster.start_all::<Counter>().await;
    let session = in_time(members[0].open_session()).await.unwrap();
    let old_leader = members.remove(leader(&members).await);
    assert_eq!(in_time(old_leader.propose_once(session, 1, 5)).await, Ok(5));
    old_leader.stop(None).await.unwrap();
    for member in &members {
        assert_eq!(in_time(member.propose_once(session, 1, 5)).await, Ok(5));
    }
    assert_eq!(in_time(members[0].propose_once(session, 2, 5)).await, Ok(10));
    assert_eq!(in_time(members[1].propose_once(session, 1, 5)).await, Err(SessionError::Expired));
}
