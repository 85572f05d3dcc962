//! Tests of the end of sessions, of idempotency keys, and of the errors of retried proposals.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tenure_runtime::testing::Cluster;
use tenure_runtime::{
    Context, Failure, IdempotencyKey, Member, ProposeError, SessionError, SessionId, Sessions,
    StateMachine,
};
use tokio::time::sleep;

use crate::cluster::{in_time, leader, propose, read};

const MINUTE: Duration = Duration::from_mins(1);

/// A state machine that counts its commands, and returns the count with the command.
#[derive(Default, Serialize, Deserialize)]
struct Echo(u64);

impl StateMachine for Echo {
    type Command = String;
    type Output = (u64, String);
    type Event = ();
    const SESSIONS: Sessions<Self::Output> = Sessions::ENABLED
        .expire_after(Duration::from_mins(2))
        .expire_keys_after(MINUTE)
        .max_keys(3)
        .max_output_bytes(2_500);

    fn apply(&mut self, _: &mut Context, text: &String) -> Self::Output {
        self.0 += 1;
        (self.0, text.clone())
    }

    tenure_runtime::serde_snapshots!();
}

async fn start(cluster: &Cluster) -> Vec<Member<Echo>> {
    let mut members = Vec::new();
    for number in 0..3 {
        let options = cluster.options(number).snapshot_entries(2);
        members.push(Member::start(options, Echo::default()).await.unwrap());
    }
    members
}

async fn with_key(member: &Member<Echo>, key: &str, text: &str) -> Result<u64, SessionError> {
    let key = IdempotencyKey::new(key).for_request(text);
    in_time(member.propose_idempotent(key, text.to_owned())).await.map(|(count, _)| count)
}

async fn once(
    member: &Member<Echo>,
    session: SessionId,
    sequence: u64,
) -> Result<u64, SessionError> {
    in_time(member.propose_once(session, sequence, "x".repeat(1_000))).await.map(|(count, _)| count)
}

fn failure(result: Result<u64, SessionError>) -> Failure {
    let Err(SessionError::Failed(error)) = result else { panic!("{result:?}") };
    error.failure()
}

#[tokio::test(start_paused = true)]
async fn a_key_is_applied_once_at_any_member_until_it_expires() {
    let cluster = Cluster::new(1, 3);
    let members = start(&cluster).await;
    let [a, b, c] = [0, 1, 2].map(|number| with_key(&members[number], "first", "text"));
    assert_eq!(tokio::join!(a, b, c), (Ok(1), Ok(1), Ok(1)));
    assert_eq!(failure(with_key(&members[0], "first", "other").await), Failure::KeyReused);
    assert_eq!(with_key(&members[1], "second", "").await, Ok(2));
    assert_eq!(with_key(&members[1], "third", "").await, Ok(3));
    assert_eq!(failure(with_key(&members[1], "fourth", "").await), Failure::TooManyKeys);

    let members = start(&cluster).await;
    sleep(MINUTE / 2).await;
    assert_eq!(with_key(&members[2], "first", "text").await, Ok(1));
    sleep(MINUTE).await;
    assert_eq!(with_key(&members[2], "fourth", "").await, Ok(4));
}

#[tokio::test(start_paused = true)]
async fn a_call_ends_before_its_key_expires() {
    let cluster = Cluster::new(1, 3);
    let members = start(&cluster).await;
    let number = leader(&members).await;
    propose(&members[number], String::new()).await;
    cluster.isolate(number as u8);
    let call = members[number].propose_idempotent(IdempotencyKey::new("key"), String::new());
    let result = tokio::time::timeout(MINUTE, call).await;
    assert!(matches!(result, Ok(Err(SessionError::Failed(ProposeError::Unknown(_))))));
}

#[tokio::test(start_paused = true)]
async fn sessions_end_when_they_are_closed_or_idle_and_old_outputs_are_dropped() {
    let members = start(&Cluster::new(1, 3)).await;
    let follower = &members[(leader(&members).await + 1) % 3];
    let mut sessions = Vec::new();
    for _ in 0..4 {
        sessions.push(follower.open_session().await.unwrap());
    }
    let [unused, first, second, third] = sessions[..] else { unreachable!() };
    for (count, session) in (1..).zip([first, second, third]) {
        assert_eq!(once(follower, session, 1).await, Ok(count));
    }
    assert_eq!(once(follower, first, 1).await, Err(SessionError::OutputLost));
    assert_eq!(once(follower, second, 1).await, Ok(2));

    for _ in 0..2 {
        assert_eq!(follower.close_session(third).await, Ok(()));
    }
    assert_eq!(once(follower, third, 2).await, Err(SessionError::Expired));
    sleep(MINUTE + MINUTE / 2).await;
    assert_eq!(once(follower, unused, 1).await, Ok(4));
    sleep(MINUTE).await;
    assert_eq!(once(follower, second, 1).await, Err(SessionError::Expired));
    assert_eq!(once(follower, unused, 2).await, Ok(5));
}

#[tokio::test(start_paused = true)]
async fn a_call_whose_earlier_attempt_timed_out_has_an_unknown_outcome() {
    let cluster = Cluster::new(1, 3);
    let members = start(&cluster).await;
    let number = leader(&members).await;
    let member = &members[number];
    propose(member, String::new()).await;
    let session = member.open_session().await.unwrap();
    let stop_between_attempts = async {
        while member.metrics().proposals_failed.get() == 0 {
            sleep(Duration::from_millis(1)).await;
        }
        member.stop(None).await.unwrap();
    };
    cluster.isolate(number as u8);
    let (result, ()) = tokio::join!(once(member, session, 1), stop_between_attempts);
    assert_eq!(result, Err(SessionError::Failed(ProposeError::Unknown(Failure::Stopped))));
    assert!(result.unwrap_err().is_retryable());
}

#[tokio::test(start_paused = true)]
async fn a_command_above_the_leaders_limit_is_rejected() {
    let cluster = Cluster::new(1, 3);
    let mut members = Vec::new();
    for number in 0..3 {
        let options = cluster.options(number).max_command_bytes(900);
        members.push(Member::start(options, Echo::default()).await.unwrap());
    }
    propose(&members[0], String::new()).await;
    let number = (leader(&members).await + 1) % 3;
    let follower = cluster.start(number as u8, Echo::default()).await.unwrap();
    let error = with_key(&follower, "key", &"x".repeat(1_000)).await.unwrap_err();
    assert!(!error.is_retryable());
    let SessionError::Failed(error) = error else { panic!("{error}") };
    assert!(matches!(error, ProposeError::Rejected { failure: Failure::TooLarge, .. }));
    assert_eq!(read(&follower, |echo| echo.0).await, 1);
}

#[test]
fn a_truncated_session_id_is_refused() {
    let text = format!("{:040x}", 0x1234);
    assert_eq!(text.parse::<SessionId>().unwrap().to_string(), text);
    assert!(text[..39].parse::<SessionId>().is_err());
}

#[tokio::test(start_paused = true)]
async fn another_command_is_refused_without_any_option() {
    let cluster = Cluster::new(1, 3);
    let members = start(&cluster).await;
    let session = members[0].open_session().await.unwrap();
    let key = IdempotencyKey::new("key");
    let both = async |member: &Member<Echo>, text: &str| {
        let by_key = in_time(member.propose_idempotent(key, text.to_owned())).await;
        let by_session = in_time(member.propose_once(session, 1, text.to_owned())).await;
        [by_key, by_session].map(|result| result.map(|(count, _)| count))
    };
    assert_eq!(both(&members[0], "first").await, [Ok(1), Ok(2)]);
    let members = start(&cluster).await;
    assert_eq!(both(&members[1], "other").await.map(failure), [Failure::KeyReused; 2]);
    assert_eq!(both(&members[2], "first").await, [Ok(1), Ok(2)]);

    let bound = IdempotencyKey::new("bound").for_request("request");
    for text in ["at noon", "at night"] {
        let output = in_time(members[0].propose_idempotent(bound, text.to_owned())).await;
        assert_eq!(output, Ok((3, "at noon".to_owned())));
    }
    let of_user = in_time(members[0].propose_idempotent(key.for_user("ann"), "other".into())).await;
    assert_eq!(of_user, Ok((4, "other".to_owned())));
}

#[tokio::test(start_paused = true)]
async fn the_library_level_rises_with_the_last_member_and_then_refuses_an_older_one() {
    let cluster = Cluster::new(1, 3);
    let start_at = async |number, level| {
        Member::start(cluster.options(number).max_library_level(level), Echo::default()).await
    };
    let mut members = Vec::new();
    for number in 0..3 {
        members.push(start_at(number, 1).await.unwrap());
    }
    let send = async |member: &Member<Echo>, key: &str, text: &str| {
        let call = member.propose_idempotent(IdempotencyKey::new(key), text.to_owned());
        in_time(call).await.map(|(count, _)| count)
    };
    for number in 0..3 {
        assert_eq!(send(&members[0], "old", "text").await, Ok(1));
        assert_eq!(members[0].metrics().library_level.get(), 1);
        members[usize::from(number)] = start_at(number, u8::MAX).await.unwrap();
        sleep(Duration::from_secs(10)).await;
    }
    assert_eq!(members[0].metrics().library_level.get(), 2);
    assert_eq!(send(&members[1], "old", "text").await, Ok(1));
    assert_eq!(send(&members[1], "new", "text").await, Ok(2));
    assert_eq!(failure(send(&members[2], "new", "other").await), Failure::KeyReused);
    let error = start_at(0, 1).await.unwrap_err().to_string();
    assert!(error.contains("the cluster uses library level 2"), "{error}");
}
