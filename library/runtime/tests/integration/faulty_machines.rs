//! Tests that a state machine with a bug, or of another version, causes a clear error and no data
//! loss.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};

use serde::{Deserialize, Serialize};
use tenure_runtime::{
    Codec, Context, Failure, Member, ProposeError, SnapshotReader, SnapshotWriter, StartError,
    StateMachine,
};

use crate::cluster::{
    Cluster, Counter, eventually, in_time, propose, propose_until_compacted, read,
};

#[derive(Clone, Copy, PartialEq, Default)]
enum Bug {
    #[default]
    None,
    Panics,
    Miscounts,
    CannotSave,
    CannotLoad,
}

/// A counter with an optional, deliberate bug.
#[derive(Default)]
struct Sum(u64, Bug);

impl StateMachine for Sum {
    type Command = u64;
    type Output = u64;
    type Event = ();

    fn apply(&mut self, _: &mut Context, &amount: &u64) -> u64 {
        assert!(self.1 != Bug::Panics || amount != 13, "unlucky");
        self.0 += amount + u64::from(self.1 == Bug::Miscounts);
        self.0
    }

    fn save(&self, out: &mut SnapshotWriter<'_>) -> io::Result<()> {
        if self.1 == Bug::CannotSave {
            return Err(io::Error::other("save is broken"));
        }
        out.write_all(&self.0.to_le_bytes())
    }

    fn load(&mut self, input: &mut SnapshotReader<'_>) -> io::Result<()> {
        if self.1 == Bug::CannotLoad {
            return Err(io::Error::other("load is broken"));
        }
        let mut bytes = [0; 8];
        input.read_exact(&mut bytes).map(|()| self.0 = u64::from_le_bytes(bytes))
    }

    fn state_hash(&self) -> Option<u64> {
        Some(self.0)
    }
}

fn with(bug: Bug) -> Sum {
    Sum(0, bug)
}

async fn assert_stops<M: StateMachine>(member: &Member<M>, texts: &[&str]) {
    let error = in_time(member.stopped()).await.unwrap_err().to_string();
    assert!(texts.iter().all(|text| error.contains(text)), "{error}");
}

#[tokio::test]
async fn a_panic_stops_the_member_and_a_corrected_program_continues() {
    let cluster = Cluster::new(1);
    let member = cluster.start(0, with(Bug::Panics)).await;
    propose(&member, 1).await;
    assert!(matches!(member.propose(13).await, Err(ProposeError::Unknown(_))));
    assert_stops(&member, &["state machine panicked at index", "unlucky"]).await;
    assert_eq!(read(&cluster.start(0, with(Bug::None)).await, |sum| sum.0).await, 14);
}

#[tokio::test]
async fn a_failed_save_stops_the_member_and_the_log_is_kept() {
    let cluster = Cluster::with_snapshots(1);
    let member = cluster.start(0, with(Bug::CannotSave)).await;
    let mut sum = propose(&member, 1).await;
    while let Ok(next) = member.propose(1).await {
        sum = next;
    }
    assert_stops(&member, &["save is broken"]).await;
    assert!(read(&cluster.start(0, with(Bug::None)).await, |sum| sum.0).await >= sum);
}

#[tokio::test]
async fn a_failed_load_is_reported_and_the_snapshot_is_kept() {
    let cluster = Cluster::with_snapshots(1);
    let member = cluster.start(0, with(Bug::None)).await;
    let sum = propose_until_compacted(&member, 1).await;
    member.shutdown().await.unwrap();
    let error = Member::start(cluster.options(0), with(Bug::CannotLoad)).await.unwrap_err();
    assert!(error.to_string().contains("load is broken"), "{error}");
    assert_eq!(read(&cluster.start(0, with(Bug::None)).await, |sum| sum.0).await, sum);
}

#[tokio::test]
async fn a_snapshot_from_the_leader_that_does_not_load_stops_the_follower() {
    let cluster = Cluster::with_snapshots(3);
    let members = cluster.start_all::<Sum>().await;
    for member in &members {
        read(member, |_| ()).await;
    }
    members[2].shutdown().await.unwrap();
    let sum = propose_until_compacted(&members[0], 1).await
        + propose_until_compacted(&members[1], 1).await;
    assert_stops(&cluster.start(2, with(Bug::CannotLoad)).await, &["load is broken"]).await;
    assert_eq!(read(&cluster.start(2, with(Bug::None)).await, |sum| sum.0).await, sum);
}

#[tokio::test]
async fn a_member_that_diverges_stops_and_the_others_continue() {
    let cluster = Cluster::new(3);
    let sound = [cluster.start(0, with(Bug::None)).await, cluster.start(1, with(Bug::None)).await];
    let faulty = cluster.start(2, with(Bug::Miscounts)).await;
    for sum in 1..=40 {
        assert_eq!(propose(&sound[0], 1).await, sum);
    }
    assert_stops(&faulty, &["differs from the one that a quorum agrees on"]).await;
    assert_eq!(read(&sound[1], |sum| sum.0).await, 40);

    // An operator may still decide that the diverged member has the right state.
    for member in &sound {
        member.stop(None).await.unwrap();
    }
    let forced =
        Member::start(cluster.options(2).force_new_cluster(true), with(Bug::None)).await.unwrap();
    propose(&forced, 1).await;
}

#[tokio::test]
async fn another_state_machine_is_refused_as_a_peer_and_on_the_disk() {
    let cluster = Cluster::new(3);
    let start = async |number| {
        let options = cluster.options(number).bootstrap_with_majority(true);
        Member::start(options, with(Bug::None)).await.unwrap()
    };
    let members = [start(0).await, start(1).await];
    assert_stops(&cluster.start(2, Counter::default()).await, &["state machine", "Sum", "Counter"])
        .await;
    propose(&members[0], 1).await;
    members[0].stop(None).await.unwrap();
    let error = Member::start(cluster.options(0), Counter::default()).await.unwrap_err();
    assert!(matches!(error, StartError::OtherStateMachine { .. }), "{error}");
}

/// A command that does not survive a round trip if its first field is `None`: serde then omits that
/// field, and cannot deserialize the result.
#[derive(Serialize, Deserialize)]
struct Sparse(#[serde(skip_serializing_if = "Option::is_none")] Option<u8>, u8);

#[derive(Default, Serialize, Deserialize)]
struct Calls(u64);

impl StateMachine for Calls {
    type Command = Sparse;
    type Output = u64;
    type Event = ();

    fn apply(&mut self, _: &mut Context, _: &Sparse) -> u64 {
        self.0 += 1;
        self.0
    }

    tenure_runtime::serde_snapshots!();
}

#[tokio::test]
async fn a_command_that_cannot_be_decoded_never_enters_the_log() {
    let cluster = Cluster::new(2);
    let members = cluster.start_all::<Calls>().await;
    eventually(async || members[0].propose(Sparse(Some(1), 2)).await.ok()).await;
    for member in &members {
        assert_eq!(
            member.propose(Sparse(None, 2)).await.unwrap_err().failure(),
            Failure::Undecodable
        );
    }
    assert_eq!(members[1].propose(Sparse(Some(1), 2)).await, Ok(2));
}

#[test]
fn another_version_decodes_a_command_correctly_or_rejects_it() {
    #[derive(Serialize, Deserialize, PartialEq, Debug)]
    enum Old {
        Deposit { amount: u64 },
        Withdraw { amount: u64 },
    }
    #[derive(Serialize, Deserialize, PartialEq, Debug)]
    enum New {
        Close,
        Withdraw {
            #[serde(default)]
            fee: u64,
            amount: u64,
        },
        Deposit {
            amount: u64,
        },
    }
    fn convert<T: Codec>(command: &impl Codec) -> Result<T, String> {
        let mut bytes = Vec::new();
        command.encode(&mut bytes).unwrap();
        T::decode(&bytes.into()).map_err(|error| error.to_string())
    }
    assert_eq!(convert(&Old::Deposit { amount: 7 }), Ok(New::Deposit { amount: 7 }));
    assert_eq!(convert(&Old::Withdraw { amount: 7 }), Ok(New::Withdraw { fee: 0, amount: 7 }));
    assert!(convert::<Old>(&New::Close).unwrap_err().contains("Close"));
    assert!(
        convert::<Old>(&New::Withdraw { fee: 1, amount: 7 }).unwrap_err().contains("unknown field")
    );
}

#[test]
fn commands_and_snapshots_may_have_compound_map_keys() {
    let seats = BTreeMap::from([((1_u8, Some(2_u8)), 3_u8)]);
    let mut bytes = Vec::new();
    tenure_runtime::save_with_serde::<BTreeMap<(u8, Option<u8>), u8>>(&seats, &mut bytes).unwrap();
    assert_eq!(Codec::decode(&bytes.clone().into()).ok().as_ref(), Some(&seats));
    assert_eq!(tenure_runtime::load_with_serde(&mut &bytes[..]).ok(), Some(seats));
}
