//! A manifest is read exactly as it was written, or rejected.

use std::collections::BTreeMap;

use tenure_raft::{Configuration, Learner, NodeId, Voters};

use super::*;

fn member(number: u64) -> NodeId {
    NodeId::new(number).unwrap()
}

fn segment(last_included: EntryId, cursor: u128) -> Segment {
    Segment { last_included, cursor, len_bytes: 12345, crc: 678 }
}

fn manifest() -> Manifest {
    let configuration = Configuration {
        voters: Voters::weighted([(member(1), 2), (member(2), 1)]),
        old_voters: Some(Voters::weighted([(member(1), 1)])),
        learners: BTreeMap::from([(member(9), Learner::Joins { votes: 2 })]),
        context: BTreeMap::from([(member(9), "n9".into())]),
    };
    let last_included = EntryId::new(Index(70), Term(3));
    let segments = vec![
        segment(EntryId::new(Index(30), Term(2)), 17),
        segment(EntryId::new(Index(60), Term(3)), 40),
        segment(last_included, 40),
    ];
    let files = [(4, 40), (9, 17)]
        .map(|(id, cursor)| DataFile {
            id: FileId(id),
            cursor,
            len_bytes: 99,
            crc: 1,
            is_withheld: false,
        })
        .to_vec();
    Manifest {
        library_level: LibraryLevel::FIRST,
        snapshot: Snapshot { last_included, time: ClusterTime(4_000_001), configuration },
        segments,
        files,
    }
}

#[test]
fn encoding_round_trips() {
    assert_eq!(Manifest::decode(&manifest().encode()), Ok(manifest()));
}

#[test]
fn follower_is_sent_only_data_files_newer_than_its_segments() {
    let ids =
        |above| manifest().files_above(Index(above)).map(|file| file.id.0).collect::<Vec<_>>();
    assert_eq!([29, 30, 60].map(ids), [vec![4, 9], vec![4], vec![]]);
}

#[test]
fn any_flipped_bit_and_any_missing_or_added_byte_is_noticed() {
    let bytes = manifest().encode();
    for offset in 0..bytes.len() {
        for bit in 0..8 {
            let mut damaged = bytes.clone();
            damaged[offset] ^= 1 << bit;
            assert_eq!(
                Manifest::decode(&damaged),
                Err(FrameError::Damaged.into()),
                "byte {offset}, bit {bit}"
            );
        }
        assert_eq!(
            Manifest::decode(&bytes[..offset]),
            Err(FrameError::Damaged.into()),
            "{offset} bytes"
        );
    }
    assert_eq!(Manifest::decode(&[&bytes[..], &[0]].concat()), Err(FrameError::Damaged.into()));
}

fn with_checksum(body: &[u8]) -> Vec<u8> {
    [body, &crc32c::crc32c(body).to_le_bytes()].concat()
}

#[test]
fn truncated_manifest_with_a_valid_checksum_is_rejected() {
    let bytes = manifest().encode();
    for length in 0..bytes.len() {
        let decoded = Manifest::decode(&with_checksum(&bytes[..length]));
        assert_eq!(decoded.is_ok(), length == bytes.len() - 4, "{length} bytes");
    }
}

#[test]
fn unknown_format_version_is_rejected() {
    let bytes = manifest().encode();
    for version in [1_u32, 6, 9] {
        let mut body = bytes[..bytes.len() - 4].to_vec();
        body[8..12].copy_from_slice(&version.to_le_bytes());
        let refused = Manifest::decode(&with_checksum(&body));
        assert_eq!(
            refused,
            Err(FrameError::UnknownVersion { found: version, supported: 8 }.into())
        );
    }
}

#[test]
fn invalid_segment_sequences_are_rejected() {
    let sound = manifest();
    let first = sound.segments[0].clone();
    let last = sound.segments[2].clone();
    let goes_back = segment(EntryId::new(Index(60), Term(3)), 41);
    let too_many = |index| segment(EntryId::new(Index(index), Term(1)), 1);
    for segments in [
        vec![],
        vec![first.clone()],
        vec![last.clone(), first.clone()],
        vec![first.clone(), first, last.clone()],
        vec![goes_back, last.clone()],
        (30..70).map(too_many).chain([last]).collect(),
    ] {
        let bytes = Manifest { segments, ..sound.clone() }.encode();
        assert_eq!(Manifest::decode(&bytes), Err(ManifestError::Invalid));
    }
    let mut body = sound.encode();
    body.truncate(body.len() - 4);
    body[36..40].copy_from_slice(&u32::MAX.to_le_bytes());
    assert_eq!(
        Manifest::decode(&with_checksum(&body)),
        Err(ManifestError::Invalid),
        "a lie about the number"
    );
}
