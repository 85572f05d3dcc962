//! Tests of upgrades with types whose schema is hard to discover: fields that follow a date, and
//! tagged enums.

use std::collections::HashMap;

use chrono::{DateTime, NaiveDate, Utc};
use serde::{Deserialize, Serialize};
use tenure_runtime::testing::Cluster;
use tenure_runtime::{Context, Member, StateMachine};

use crate::cluster::{eventually, in_time, propose, propose_until_compacted, read};
use crate::upgrades::{options, start, start_all};

/// Defines a module with one release of the test state machine `Journal`, given its feature level,
/// the fields of `Sample` and the variants of `Event` (two types in its commands), and additional
/// methods.
macro_rules! release {
    ($name:ident $level:literal {$($fields:tt)*} {$($variants:tt)*} {$($methods:tt)*}) => {
        mod $name {
            use super::*;

            #[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
            pub(super) struct Sample { $($fields)* }

            #[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
            #[serde(tag = "kind")]
            pub(super) enum Event { $($variants)* }

            #[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
            pub(super) enum Command {
                Series(Vec<(DateTime<Utc>, Sample)>),
                Days(HashMap<NaiveDate, Sample>),
                Event(Event),
                Events(Vec<Event>),
            }

            #[derive(Default, Serialize, Deserialize)]
            pub(super) struct Journal { pub(super) commands: Vec<Command> }

            impl StateMachine for Journal {
                type Command = Command;
                type Output = ();
                type Event = ();
                const FEATURE_LEVEL: u8 = $level;

                fn apply(&mut self, _: &mut Context, command: &Command) {
                    self.commands.push(command.clone());
                }

                $($methods)*
                tenure_runtime::serde_snapshots!();
            }
        }
    };
}

release!(v1 1 { pub(super) value: u64 } { Add { amount: u64 } } {});
release!(v2 2
    { pub(super) value: u64, #[serde(default)] pub(super) weight: u64 }
    { Add { amount: u64, #[serde(default)] bonus: u64 }, Reset }
    {
        fn command_level(command: &Command) -> Option<u8> {
            match command {
                Command::Event(Event::Add { bonus: 0, .. }) => Some(1),
                Command::Event(_) => Some(2),
                _ => None,
            }
        }
    }
);
release!(renamed_sample 2 { #[serde(default)] reading: u64 } { Add { amount: u64 } } {});
release!(renamed_event 2 { value: u64 } { Add { #[serde(default)] sum: u64 } } {});

const ADD: v1::Command = v1::Command::Event(v1::Event::Add { amount: 7 });

/// Starts a cluster in the middle of an upgrade. Returns the leader, which runs `v2`, and a
/// follower that runs `v1`.
async fn mixed(cluster: &Cluster) -> (Member<v2::Journal>, Member<v1::Journal>) {
    let old = start_all::<v1::Journal>(cluster).await;
    eventually(async || (old[0].feature_level() == 1).then_some(())).await;
    let new = start::<v2::Journal>(cluster, 0).await;
    eventually(async || {
        for member in &old[1..] {
            let _ = member.transfer_leadership(Some(new.id())).await;
        }
        new.leadership().borrow().is_leader.then_some(())
    })
    .await;
    (new, old[1].clone())
}

async fn assert_rejected(member: &Member<v2::Journal>, command: v2::Command, text: &str) {
    let error = member.propose(command).await.unwrap_err().to_string();
    assert!(error.contains(text), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_new_field_behind_a_date_is_left_out_or_rejected() {
    let cluster = Cluster::new(1, 3);
    let (new, old) = mixed(&cluster).await;
    let sample = |weight| v2::Sample { value: 7, weight };
    let series = |weight| v2::Command::Series(vec![(DateTime::default(), sample(weight))]);
    let days = |weight| v2::Command::Days([(NaiveDate::default(), sample(weight))].into());
    new.propose(series(0)).await.unwrap();
    new.propose(days(0)).await.unwrap();
    assert_eq!(read(&old, |it| it.commands.len()).await, 2);
    assert_rejected(&new, series(1), "`Command::Series[].1.weight`").await;
    assert_rejected(&new, days(1), "`Command::Days[].weight`").await;
}

#[tokio::test(start_paused = true)]
async fn a_release_that_renames_a_field_behind_a_date_does_not_start() {
    let cluster = Cluster::new(1, 1);
    propose_until_compacted(&start::<v1::Journal>(&cluster, 0).await, ADD).await;
    let error =
        Member::start(options(&cluster, 0), renamed_sample::Journal::default()).await.unwrap_err();
    assert!(
        error.to_string().contains("`Command::Days[].value` was removed or renamed"),
        "{error}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_tagged_value_without_a_level_is_rejected_until_the_level_rises() {
    let cluster = Cluster::new(1, 3);
    let (new, old) = mixed(&cluster).await;
    for event in [v2::Event::Add { amount: 1, bonus: 5 }, v2::Event::Reset] {
        assert_rejected(&new, v2::Command::Events(vec![event]), "`Command::Events[]`").await;
    }
    new.propose(v2::Command::Events(Vec::new())).await.unwrap();
    assert_eq!(read(&old, |it| it.commands.len()).await, 1);

    let _others = [start::<v2::Journal>(&cluster, 1).await, start(&cluster, 2).await];
    eventually(async || new.propose(v2::Command::Events(vec![v2::Event::Reset])).await.ok()).await;
}

#[tokio::test(start_paused = true)]
async fn a_tagged_value_of_the_old_level_reaches_old_members_and_survives_a_rollback() {
    let cluster = Cluster::new(1, 3);
    let (new, old) = mixed(&cluster).await;
    let add = |bonus| v2::Command::Event(v2::Event::Add { amount: 7, bonus });
    assert_rejected(&new, add(5), "needs feature level 2").await;
    let expected = vec![ADD; propose_until_compacted(&new, add(0)).await as usize];
    assert_eq!(read(&old, |it| it.commands.clone()).await, expected);
    let rolled_back = start::<v1::Journal>(&cluster, 0).await;
    assert_eq!(read(&rolled_back, |it| it.commands.clone()).await, expected);
}

#[tokio::test(start_paused = true)]
async fn a_release_that_renames_a_field_of_a_tagged_type_stops_and_can_be_rolled_back() {
    let cluster = Cluster::new(1, 1);
    propose(&start::<v1::Journal>(&cluster, 0).await, ADD).await;
    let renamed = start::<renamed_event::Journal>(&cluster, 0).await;
    let error = in_time(renamed.stopped()).await.unwrap_err();
    assert!(error.to_string().contains("`Command::Event.amount`"), "from the log: {error}");

    propose_until_compacted(&start::<v1::Journal>(&cluster, 0).await, ADD).await;
    let error =
        Member::start(options(&cluster, 0), renamed_event::Journal::default()).await.unwrap_err();
    assert!(
        error.to_string().contains("`Self.commands[]::Event.amount`"),
        "from a snapshot: {error}"
    );
    assert_eq!(
        read(&start::<v1::Journal>(&cluster, 0).await, |it| it.commands[0].clone()).await,
        ADD
    );
}

#[tokio::test(start_paused = true)]
async fn a_string_with_a_new_format_is_rejected_until_the_level_rises() {
    release!(narrow 1 { host: std::net::Ipv4Addr } { Reset } {});
    release!(wide 2 { pub(super) host: std::net::IpAddr } { Reset } {});
    let cluster = Cluster::new(1, 3);
    let old = start_all::<narrow::Journal>(&cluster).await;
    eventually(async || (old[0].feature_level() == 1).then_some(())).await;
    let new = start::<wide::Journal>(&cluster, 0).await;
    propose(&new, wide::Command::Series(Vec::new())).await;
    let sample = wide::Sample { host: "::1".parse().unwrap() };
    let command = wide::Command::Series(vec![(DateTime::default(), sample)]);
    let error = new.propose(command.clone()).await.unwrap_err().to_string();
    assert!(error.contains("`Command::Series[].1.host` has an opaque type"), "{error}");

    let _others = [start::<wide::Journal>(&cluster, 1).await, start(&cluster, 2).await];
    eventually(async || new.propose(command.clone()).await.ok()).await;
}

#[tokio::test(start_paused = true)]
async fn a_release_that_skips_an_unknown_default_does_not_start() {
    release!(regional 1
        { #[serde(default = "Journal::home", skip_serializing_if = "Journal::is_home")] at: String }
        { Reset }
        {}
    );
    impl regional::Journal {
        fn home() -> String {
            "west".to_owned()
        }

        fn is_home(region: &str) -> bool {
            region == "west"
        }
    }
    let cluster = Cluster::new(1, 1);
    let error =
        Member::start(options(&cluster, 0), regional::Journal::default()).await.unwrap_err();
    assert!(error.to_string().contains("`Command::Days[].at` is skipped"), "{error}");
}
