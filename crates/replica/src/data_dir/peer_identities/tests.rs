//! A peer must stay the same as when it was first seen.

use tenure_disk::{Crash, MemoryDisk};

use super::*;

const STANDING: Incarnation = Incarnation { boot: 3, start_id: 33, began: EntryId::ZERO };

fn at(term: u64, index: u64) -> EntryId {
    EntryId { term: Term(term), index: Index(index) }
}

fn member(number: u64) -> NodeId {
    NodeId::new(number).unwrap()
}

#[test]
fn the_first_directory_of_a_member_is_pinned_and_no_other_passes() {
    let disk = MemoryDisk::new();
    let mut pins = PeerIdentities::load(&disk).unwrap();
    assert_eq!(pins.check(member(2), 20, STANDING), Ok(()), "never met");
    pins.pin(&disk, member(2), 20, STANDING).unwrap();
    pins.pin(&disk, member(3), 30, STANDING).unwrap();
    disk.crash(Crash::Power, 1);
    let pins = PeerIdentities::load(&disk).unwrap();
    assert_eq!(pins.check(member(2), 20, STANDING), Ok(()));
    let changed = NotTheSame::Directory { member: 2, pinned: 20, found: 21 };
    assert_eq!(pins.check(member(2), 21, STANDING), Err(changed));
    assert_eq!(pins.check(member(3), 30, STANDING), Ok(()));
    assert_eq!(pins.check(member(4), 40, STANDING), Ok(()));
}

#[test]
fn who_is_pinned_already_costs_no_write() {
    let disk = MemoryDisk::new();
    let mut pins = PeerIdentities::default();
    pins.pin(&disk, member(2), 20, STANDING).unwrap();
    let changes = disk.change_count();
    pins.pin(&disk, member(2), 20, STANDING).unwrap();
    assert_eq!(disk.change_count(), changes);
}

#[test]
fn a_pin_that_the_disk_did_not_take_is_none() {
    let disk = MemoryDisk::new();
    let mut pins = PeerIdentities::default();
    disk.fail_power_after(0);
    assert!(pins.pin(&disk, member(2), 20, STANDING).is_err());
    assert_eq!(pins, PeerIdentities::default());
}

#[test]
fn any_flipped_bit_and_any_missing_byte_is_noticed() {
    let disk = MemoryDisk::new();
    let mut pins = PeerIdentities::default();
    pins.pin(&disk, member(2), 20, STANDING).unwrap();
    pins.pin(&disk, member(3), 30, STANDING).unwrap();
    let content = disk.content(FILE).unwrap();
    assert_eq!(content.len(), 12 + 2 * 48 + 4);
    for offset in 0..content.len() {
        for bit in 0..8 {
            let damaged = disk.fork();
            damaged.flip(FILE, offset, 1 << bit);
            assert!(PeerIdentities::load(&damaged).is_err(), "byte {offset}, bit {bit}");
        }
        let short = MemoryDisk::new();
        short.place(FILE, &content[..offset]);
        assert!(PeerIdentities::load(&short).is_err(), "{offset} bytes");
    }
}

#[test]
fn an_older_copy_of_a_directory_is_turned_away_and_a_later_start_is_not() {
    let disk = MemoryDisk::new();
    let mut pins = PeerIdentities::default();
    // Each start has its own id.
    let start = |boot, began| Incarnation { boot, start_id: 11 * boot, began };
    let check = |pins: &PeerIdentities, boot, began| pins.check(member(2), 20, start(boot, began));
    pins.pin(&disk, member(2), 20, STANDING).unwrap();
    pins.note(member(2), at(5, 100));
    pins.note(member(2), at(4, 200));
    pins.save(&disk).unwrap();
    disk.crash(Crash::Power, 1);
    let mut pins = PeerIdentities::load(&disk).unwrap();
    assert!(matches!(check(&pins, 2, at(5, 100)), Err(NotTheSame::Start { met: 3, found: 2, .. })));
    for began in [at(4, 200), at(5, 99), EntryId::ZERO] {
        let error = check(&pins, 4, began).unwrap_err();
        assert_eq!(error, NotTheSame::Log { member: 2, boot: 4, had: at(5, 100), found: began });
        assert!(error.to_string().contains("put back to an older copy"), "{error}");
    }
    // Acknowledged entries may have been truncated in a later term; and the start that was seen began earlier.
    for (boot, began) in
        [(4, at(5, 100)), (4, at(5, 101)), (4, at(6, 1)), (3, EntryId::ZERO), (0, EntryId::ZERO)]
    {
        assert_eq!(check(&pins, boot, began), Ok(()), "start {boot} with {began}");
    }
    // The directory was copied before its third start, and the copy is started a third time.
    let twice = Incarnation { start_id: 34, ..STANDING };
    assert_eq!(pins.check(member(2), 20, twice), Err(NotTheSame::Twice { member: 2, boot: 3 }));
    // A later start is remembered.
    pins.pin(&disk, member(2), 20, start(4, at(5, 100))).unwrap();
    pins.save(&disk).unwrap();
    let pins = PeerIdentities::load(&disk).unwrap();
    assert!(check(&pins, 3, at(5, 100)).is_err());
    assert_eq!(check(&pins, 4, at(5, 100)), Ok(()));
    assert!(pins.check(member(2), 20, Incarnation { boot: 4, ..twice }).is_err());
}

#[test]
fn what_is_noted_costs_a_write_only_when_it_is_saved_and_only_once() {
    let disk = MemoryDisk::new();
    let mut pins = PeerIdentities::default();
    pins.pin(&disk, member(2), 20, STANDING).unwrap();
    let changes = disk.change_count();
    (0..100).for_each(|index| pins.note(member(2), at(1, index)));
    pins.note(member(9), at(1, 1));
    assert_eq!(disk.change_count(), changes);
    pins.save(&disk).unwrap();
    let changes = disk.change_count();
    pins.note(member(2), at(1, 99));
    pins.save(&disk).unwrap();
    assert_eq!(disk.change_count(), changes);
}

#[test]
fn a_body_that_is_no_list_of_pins_is_damage() {
    let disk = MemoryDisk::new();
    let words = |words: &[u64]| words.iter().flat_map(|word| word.to_le_bytes()).collect::<Vec<u8>>();
    let too_many = (1..=1025).flat_map(|member| [member, 20, 1, 1, 0, 0]).collect::<Vec<u64>>();
    for body in [words(&[2, 20, 1, 1, 0]), words(&[0, 20, 1, 1, 0, 0]), words(&too_many)] {
        disk.place(FILE, &FORMAT.encode(&body));
        let error = PeerIdentities::load(&disk).unwrap_err();
        assert_eq!(error.to_string(), "it is damaged", "{} bytes", body.len());
    }
}
