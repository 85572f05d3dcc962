//! Tests of rolling upgrades, with two releases of a state machine in one cluster.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tenure_runtime::testing::Cluster;
use tenure_runtime::{
    Context, Failure, Member, Options, ProposeError, SessionError, Sessions, StateMachine,
    StopError,
};

use crate::cluster::{eventually, in_time, propose, propose_until_compacted, read};

/// Defines a module with one release of the test state machine `Account`, given its feature level,
/// the additional fields of its state, command and output, additional methods, and an extra step
/// for `apply`.
macro_rules! release {
    (
        $name:ident $level:literal
        {$($state:tt)*} {$($command:tt)*} {$($output:tt)*} {$($methods:tt)*}
        $apply:expr
    ) => {
        mod $name {
            use super::*;

            #[derive(Default, Serialize, Deserialize)]
            pub(super) struct Account { pub(super) total: u64, $($state)* }

            #[derive(Clone, Default, Serialize, Deserialize)]
            pub(super) struct Deposit { pub(super) amount: u64, $($command)* }

            #[derive(PartialEq, Default, Debug, Serialize, Deserialize)]
            pub(super) struct Receipt { pub(super) total: u64, $($output)* }

            impl StateMachine for Account {
                type Command = Deposit;
                type Output = Receipt;
                type Event = ();
                const FEATURE_LEVEL: u8 = $level;
                const SESSIONS: Sessions<Self::Output> = Sessions::ENABLED;

                #[allow(clippy::needless_update)]
                fn apply(&mut self, _: &mut Context, deposit: &Deposit) -> Receipt {
                    let more: fn(&mut Account) = $apply;
                    more(self);
                    self.total += deposit.amount;
                    Receipt { total: self.total, ..Receipt::default() }
                }

                $($methods)*
                tenure_runtime::serde_snapshots!();
            }
        }
    };
}

release!(v1 1 {} {} {} { fn state_hash(&self) -> Option<u64> { Some(self.total) } } |_| ());
// This release ignores the old members: it counts commands from the moment that it runs, before the
// level has risen, and includes the count in its state hash.
release!(v2 2 { #[serde(default)] pub(super) count: u64, #[serde(default)] pub(super) opening: u64 }
    { #[serde(default)] pub(super) note: String } { pub(super) fee: u64 }
    {
        fn state_hash(&self) -> Option<u64> { Some(self.total + self.count) }
        fn on_upgrade(&mut self, _: &mut Context) -> std::io::Result<()> {
            self.opening += self.total + 1;
            Ok(())
        }
    }
    |account| account.count += 1
);
release!(other_v2 2 {} { #[serde(default)] tag: String } {} {} |_| ());
release!(same_level 1 { #[serde(default)] count: u64 } {} {} {} |_| ());
release!(no_default 2 {} { note: String } {} {} |_| ());

/// Kills a member, and returns the options for its next start.
pub(crate) fn options(cluster: &Cluster, number: u8) -> Options {
    let mut options = cluster.options(number);
    (options.snapshot_entries, options.catch_up_entries) = (16, 0);
    options
}

pub(crate) async fn start<M: StateMachine + Default>(cluster: &Cluster, number: u8) -> Member<M> {
    Member::start(options(cluster, number), M::default()).await.unwrap()
}

pub(crate) async fn start_all<M: StateMachine + Default>(cluster: &Cluster) -> [Member<M>; 3] {
    [start(cluster, 0).await, start(cluster, 1).await, start(cluster, 2).await]
}

/// Bootstraps a cluster with the release `v1`, and waits until all members have feature level 1.
async fn found(cluster: &Cluster) -> [Member<v1::Account>; 3] {
    let members = start_all(cluster).await;
    eventually(async || members.iter().all(|member| member.feature_level() == 1).then_some(()))
        .await;
    members
}

const ONE: v1::Deposit = v1::Deposit { amount: 1 };

fn note_is_new() -> ProposeError {
    let reason = "`Command.note` is new, and differs from its default".to_owned();
    ProposeError::Rejected { failure: Failure::Unsupported, reason }
}

fn one(note: &str) -> v2::Deposit {
    v2::Deposit { amount: 1, note: note.to_owned() }
}

#[tokio::test(start_paused = true)]
async fn old_members_execute_the_commands_and_load_the_snapshots_of_a_new_leader() {
    let cluster = Cluster::new(1, 3);
    let [_, old, lagging] = found(&cluster).await;
    let mut total = propose(&old, ONE).await.total;
    let new = start::<v2::Account>(&cluster, 0).await;
    // Propose immediately, before the member has replayed the entry that set the level.
    let (refused, applied) = tokio::join!(new.propose(one("new")), new.propose(one("")));
    assert_eq!(refused, Err(note_is_new()));
    total += 1;
    assert_eq!(applied.map(|it| it.total), Ok(total));
    lagging.shutdown().await.unwrap();
    eventually(async || {
        let _ = old.transfer_leadership(Some(new.id())).await;
        new.leadership().borrow().is_leader.then_some(())
    })
    .await;
    total += propose_until_compacted(&new, one("")).await;
    assert_eq!(new.propose(one("new")).await, Err(note_is_new()));

    let lagging = start::<v1::Account>(&cluster, 2).await;
    assert_eq!(read(&lagging, |it| it.total).await, total);
    assert_eq!(lagging.metrics().snapshots_installed.get(), 1);
    let rolled_back = start::<v1::Account>(&cluster, 0).await;
    assert_eq!(
        [read(&rolled_back, |it| it.total).await, read(&old, |it| it.total).await],
        [total; 2]
    );
}

#[tokio::test(start_paused = true)]
async fn new_fields_are_equal_on_all_members_once_the_level_has_risen() {
    let cluster = Cluster::new(1, 3);
    let old = found(&cluster).await;
    let mut total = propose(&old[0], ONE).await.total;
    let mut members = Vec::new();
    for number in 0..3 {
        let mut options = options(&cluster, number);
        options.max_feature_level = if number == 2 { 1 } else { 2 };
        members.push(Member::start(options, v2::Account::default()).await.unwrap());
        total += propose_until_compacted(&members[usize::from(number)], one("")).await;
    }
    assert_ne!(read(&members[0], |it| it.count).await, read(&members[2], |it| it.count).await);
    members[2] = start(&cluster, 2).await;
    eventually(async || members[0].propose(one("new")).await.ok()).await;
    for member in &members {
        assert_eq!(read(member, |it| (it.count, it.opening)).await, (1, total + 1));
    }
    let error = Member::start(options(&cluster, 0), v1::Account::default()).await.unwrap_err();
    assert!(error.to_string().contains("start it with a newer version"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn the_last_old_member_stops_for_its_removal_and_not_for_the_level_that_follows() {
    let cluster = Cluster::new(1, 3);
    let [_, _, old] = found(&cluster).await;
    let leader = start::<v2::Account>(&cluster, 0).await;
    let follower = start::<v2::Account>(&cluster, 1).await;
    propose(&follower, one("")).await;
    eventually(async || {
        let _ = old.transfer_leadership(Some(leader.id())).await;
        let _ = follower.transfer_leadership(Some(leader.id())).await;
        leader.leadership().borrow().is_leader.then_some(())
    })
    .await;
    tokio::time::sleep(Duration::from_secs(1)).await;

    // The removal and the new level wait behind another write, and are then committed together.
    cluster.machine(0).set_disk_stalled(true);
    propose(&follower, one("")).await;
    let resume = async {
        tokio::time::sleep(Duration::from_millis(50)).await;
        cluster.machine(0).set_disk_stalled(false);
    };
    tokio::join!(leader.remove_member(old.id()), resume).0.unwrap();
    let error = in_time(old.stopped()).await.unwrap_err();
    assert!(matches!(error, StopError::Removed { .. }), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_restarted_leader_appends_nothing_new_before_it_has_replayed_the_level() {
    let cluster = Cluster::new(1, 1);
    let old = start::<v1::Account>(&cluster, 0).await;
    eventually(async || (old.feature_level() == 1).then_some(())).await;
    let new = Member::start(options(&cluster, 0).max_feature_level(1), v2::Account::default())
        .await
        .unwrap();
    let (refused, applied) = tokio::join!(new.propose(one("new")), new.propose(one("")));
    assert_eq!((refused, applied.map(|it| it.total)), (Err(note_is_new()), Ok(1)));
    assert_eq!(read(&start::<v1::Account>(&cluster, 0).await, |it| it.total).await, 1);
}

#[tokio::test(start_paused = true)]
async fn a_new_cluster_has_its_level_before_its_first_command() {
    let members = start_all::<v2::Account>(&Cluster::new(1, 3)).await;
    assert_eq!(members[0].propose(one("new")).await.map(|it| it.total), Ok(1));
    assert_eq!(read(&members[1], |it| (it.count, it.opening)).await, (1, 1));
}

#[tokio::test(start_paused = true)]
async fn a_release_with_a_mistake_in_its_types_does_not_start_and_the_old_one_does() {
    for has_snapshot in [false, true] {
        let cluster = Cluster::new(1, 3);
        let members = found(&cluster).await;
        let total = if has_snapshot {
            propose_until_compacted(&members[0], ONE).await
        } else {
            propose(&members[0], ONE).await.total
        };
        let error =
            Member::start(options(&cluster, 0), same_level::Account::default()).await.unwrap_err();
        assert!(error.to_string().contains("`Self.count` is new: raise FEATURE_LEVEL"), "{error}");
        let error =
            Member::start(options(&cluster, 0), no_default::Account::default()).await.unwrap_err();
        assert!(
            error.to_string().contains("`Command.note` is new: it needs #[serde(default)]"),
            "{error}"
        );
        assert_eq!(read(&start::<v1::Account>(&cluster, 0).await, |it| it.total).await, total);
    }
}

#[tokio::test(start_paused = true)]
async fn retry_fails_if_the_stored_output_cannot_be_decoded() {
    let cluster = Cluster::new(1, 3);
    let old = found(&cluster).await;
    let session = in_time(old[0].open_session()).await.unwrap();
    in_time(old[0].propose_once(session, 1, ONE)).await.unwrap();
    let total = 1 + propose_until_compacted(&old[0], ONE).await;
    let new = start::<v2::Account>(&cluster, 0).await;
    assert_eq!(in_time(new.propose_once(session, 1, one(""))).await, Err(SessionError::OutputLost));
    assert_eq!(
        in_time(new.propose_once(session, 2, one(""))).await.map(|it| it.total),
        Ok(total + 1)
    );
}

#[tokio::test(start_paused = true)]
async fn the_level_waits_while_members_run_different_builds_of_it() {
    let cluster = Cluster::new(1, 3);
    found(&cluster).await;
    let other = start::<other_v2::Account>(&cluster, 0).await;
    let members = [start::<v2::Account>(&cluster, 1).await, start(&cluster, 2).await];
    tokio::time::sleep(Duration::from_secs(20)).await;
    assert_eq!((read(&other, |it| it.total).await, members[0].feature_level()), (0, 1));
    let _last = start::<v2::Account>(&cluster, 0).await;
    eventually(async || members[0].propose(one("new")).await.ok()).await;
}

#[tokio::test(start_paused = true)]
async fn a_restored_cluster_that_has_only_run_the_new_release_can_be_rolled_back() {
    let mut backup = Vec::new();
    let old = found(&Cluster::new(1, 3)).await;
    propose(&old[0], ONE).await;
    old[0].backup(&mut backup).await.unwrap();
    let cluster = Cluster::new(2, 3);
    let mut members = Vec::new();
    for number in 0..3 {
        let options = options(&cluster, number).max_feature_level(1);
        tenure_runtime::restore(&options, v2::Account::default(), &backup[..]).await.unwrap();
        members.push(Member::start(options, v2::Account::default()).await.unwrap());
    }
    propose(&members[2], one("")).await;
    assert_eq!(read(&start::<v1::Account>(&cluster, 2).await, |it| it.total).await, 2);
}
