//! Tests that a `MemberRecord` loads exactly as it was saved, or fails to load.

use tenure_disk::{Crash, MemoryDisk};

use super::*;

fn id(number: u64) -> NodeId {
    NodeId::new(number).unwrap()
}

fn full_record() -> MemberRecord {
    let mut record = MemberRecord::new(7, id(1), 100, Configuration::from_voters([1, 2].map(id)));
    record.begin_incarnation(11);
    let seen = Pin {
        directory_id: 200,
        incarnation: None,
        acknowledged: EntryId::new(Index(9), Term(2)),
        committed: EntryId::new(Index(8), Term(1)),
    };
    MemberRecord {
        history: History {
            id: HistoryId::new(5),
            initial_state: InitialState::Restored(0),
            forced_by: NodeId::new(7),
            replaced: vec![HistoryId::from_random(4)],
            recovery: 3,
        },
        was_forced: true,
        state_machine: "Text".into(),
        flags: BootstrapFlags {
            token: "t".into(),
            cluster: "n1=http://h:1".into(),
            peer_urls: "u".into(),
        },
        contacts: [(id(2), MemberInfo { name: "n2".into(), ..MemberInfo::default() })].into(),
        pins: [
            (id(2), seen),
            (id(3), Pin { incarnation: Some(Incarnation { number: 1, id: 0 }), ..seen }),
        ]
        .into(),
        ..record
    }
}

#[test]
fn a_saved_record_survives_a_power_loss() {
    let disk = MemoryDisk::new();
    let by = id(2);
    let faults = [
        IdentityFault::Wiped(by),
        IdentityFault::RolledBack(by),
        IdentityFault::OtherLog(by),
        IdentityFault::Outdated(by),
        IdentityFault::Removed(by),
        IdentityFault::SecondCluster(by),
        IdentityFault::OtherInitialState(by),
        IdentityFault::OtherStateMachine { by, cluster: "a".into(), own: "b".into() },
    ];
    for (seed, fault) in (0..).zip(faults.into_iter().map(Some).chain([None])) {
        let record = MemberRecord { fault, ..full_record() };
        record.save(&disk).unwrap();
        disk.crash(Crash::Power, seed);
        assert_eq!(MemberRecord::load(&disk).unwrap(), Some(record));
    }
}

#[test]
fn any_damage_is_noticed() {
    let disk = MemoryDisk::new();
    let body = full_record().encode();
    assert!((0..body.len()).all(|length| decode(&body[..length]).is_none()));
    full_record().save(&disk).unwrap();
    for offset in 0..disk.content(IDENTITY_FILE).unwrap().len() {
        let damaged = disk.fork();
        damaged.flip(IDENTITY_FILE, offset, 1);
        assert!(
            matches!(MemberRecord::load(&damaged), Err(IdentityError::Damaged { .. })),
            "byte {offset}"
        );
    }
    disk.place(IDENTITY_FILE, &SmallFile { version: 5, ..FORMAT }.encode(&body));
    assert!(matches!(MemberRecord::load(&disk), Err(IdentityError::Version { found: 5, .. })));
}

#[test]
fn only_leftovers_count_as_an_empty_directory() {
    let disk = MemoryDisk::new();
    disk.place("identity.new", b"half");
    assert_eq!(MemberRecord::load(&disk).unwrap(), None);
    disk.place("other", b"");
    assert!(matches!(MemberRecord::load(&disk), Err(IdentityError::Missing { .. })));
}

#[test]
fn the_oldest_starts_are_forgotten() {
    let mut record = full_record();
    (0..2 * MAX_INCARNATION_IDS as u64).for_each(|id| record.begin_incarnation(id));
    assert_eq!(record.incarnation_ids.len(), MAX_INCARNATION_IDS);
    assert_eq!(
        record.incarnation(),
        Incarnation {
            number: 2 * MAX_INCARNATION_IDS as u64 + 1,
            id: 2 * MAX_INCARNATION_IDS as u64 - 1
        }
    );
}
