//! The sample of the file `identity`.

use tenure_disk::MemoryDisk;
use tenure_format_samples::{assert_unchanged, each_variant};

use super::{configuration, entry_id, member, member_info, small_file_version};
use crate::data_dir::IDENTITY_FILE;
use crate::identity::{
    BootstrapFlags, History, HistoryId, IdentityFault, Incarnation, InitialState, Pin,
};
use crate::{Identity, MemberRecord};

fn full_record() -> MemberRecord {
    let pin = Pin {
        directory_id: 11,
        incarnation: Some(Incarnation { number: 12, id: 13 }),
        acknowledged: entry_id(17, 15),
        committed: entry_id(16, 14),
    };
    MemberRecord {
        identity: Identity { cluster_id: 1, member_id: member(2), directory_id: 3, incarnation: 4 },
        incarnation_ids: vec![5, 6],
        history: History {
            id: HistoryId::new(7),
            initial_state: InitialState::Empty,
            forced_by: Some(member(8)),
            replaced: vec![HistoryId::from_random(9)],
            recovery: 10,
        },
        was_forced: true,
        is_forcing: false,
        fault: None,
        state_machine: "machine".to_owned(),
        flags: BootstrapFlags {
            token: "token".to_owned(),
            cluster: "cluster".to_owned(),
            peer_urls: "urls".to_owned(),
        },
        founders: configuration(),
        contacts: [(member(1), member_info())].into(),
        pins: [(member(1), pin), (member(3), Pin { incarnation: None, ..pin })].into(),
    }
}

fn faults() -> Vec<IdentityFault> {
    let by = member(1);
    each_variant![
        IdentityFault::Wiped(_) => IdentityFault::Wiped(by),
        IdentityFault::RolledBack(_) => IdentityFault::RolledBack(by),
        IdentityFault::OtherLog(_) => IdentityFault::OtherLog(by),
        IdentityFault::Outdated(_) => IdentityFault::Outdated(by),
        IdentityFault::Removed(_) => IdentityFault::Removed(by),
        IdentityFault::SecondCluster(_) => IdentityFault::SecondCluster(by),
        IdentityFault::OtherInitialState(_) => IdentityFault::OtherInitialState(by),
        IdentityFault::OtherStateMachine { .. } => {
            IdentityFault::OtherStateMachine { by, cluster: "a".into(), own: "b".into() }
        },
    ]
}

fn saved(record: &MemberRecord) -> Vec<u8> {
    let disk = MemoryDisk::new();
    record.save(&disk).expect("it is saved");
    disk.content(IDENTITY_FILE).expect("it exists")
}

#[test]
fn the_bytes_of_the_identity_file_change_only_with_its_version() {
    let initial_states = each_variant![
        InitialState::Empty => InitialState::Empty,
        InitialState::Restored(_) => InitialState::Restored(4),
        InitialState::Inherited => InitialState::Inherited,
    ];
    let empty = MemberRecord::new(1, member(2), 3, tenure_raft::Configuration::default());
    let mut records = vec![full_record()];
    records.extend(initial_states.into_iter().map(|initial_state| MemberRecord {
        history: History { initial_state, ..History::default() },
        ..empty.clone()
    }));
    records
        .extend(faults().into_iter().map(|it| MemberRecord { fault: Some(it), ..empty.clone() }));
    let files: Vec<_> = records.iter().map(saved).collect();
    assert_unchanged("identity", small_file_version(&files[0]), files);
}
