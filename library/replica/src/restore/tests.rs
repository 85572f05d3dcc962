//! Tests that replaying a backup's log checks, as recovery does, that this release is compatible
//! with the log's entries.

use tenure_disk::MemoryDisk;
use tenure_raft::{ClusterTime, NodeId, Term};

use super::*;
use crate::machine::schema::Schema;
use crate::membership::cluster_state::ClusterCommand;
use crate::proposal::command::{ProposalId, encode_for_cluster};
use crate::test_machine::Text;

fn raise_level(level: u8) -> Entry {
    let proposal = ProposalId { member: NodeId::new(1).unwrap(), incarnation: 1, attempt: 0 };
    let command = ClusterCommand::RaiseLevel {
        level,
        library_level: LibraryLevel::FIRST,
        history_id: 1,
        checksums: Vec::new(),
        schema: Schema::default(),
    };
    Entry {
        id: EntryId::new(Index(level.into()), Term(1)),
        time: ClusterTime(0),
        payload: Payload::Command(encode_for_cluster(proposal, command)),
    }
}

#[test]
fn an_old_release_does_not_replay_past_an_upgrade() {
    let Restore { checkpoints, state, .. } =
        Restore::begin(MemoryDisk::new(), Text::default().into()).unwrap();
    let release = Release::new(crate::MachineType::of::<Text>(), FeatureLevel(1));
    let mut replay = Replay { checkpoints, state, snapshot: Snapshot::default(), release };
    replay.apply(raise_level(1)).unwrap();
    let error = replay.apply(raise_level(2)).unwrap_err();
    assert!(error.to_string().contains("the cluster uses feature level 2"), "{error}");
    assert_eq!(replay.state().feature_level(), 1);
}
