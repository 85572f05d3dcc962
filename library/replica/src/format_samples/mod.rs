//! Tests that the bytes of the replica's stored formats change only with their versions.
//!
//! A layout without a version of its own is in the sample of the format that contains it.

mod checkpoints;
mod entries;
mod identity;

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tenure_codec::Codec;
use tenure_format_samples::each_variant;
use tenure_raft::{Configuration, EntryId, Index, Learner, NodeId, Quorums, Term, Voters};

use crate::machine::schema::Schema;
use crate::{FeatureLevel, MemberInfo, Sessions};

/// A type of an embedder, with each type of serde's data model.
#[derive(Serialize, Deserialize)]
#[expect(clippy::option_option, reason = "its three cases have an encoding of their own")]
struct Record {
    unsigned: (u8, u16, u32, u64, u128),
    signed: (i8, i16, i32, i64, i128),
    floats: (f32, f64),
    flag: bool,
    text: (char, String),
    options: [Option<Option<u8>>; 3],
    map: BTreeMap<String, (u8, ())>,
    variants: Vec<Variant>,
    #[serde(default, alias = "former")]
    added: u32,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    skipped: Option<u8>,
}

#[derive(Serialize, Deserialize)]
enum Variant {
    Unit,
    Newtype(u8),
    Tuple(u8, u8),
    Struct { field: u8 },
}

fn record() -> Record {
    Record {
        unsigned: (1, u16::MAX, u32::MAX, u64::MAX, u128::MAX),
        signed: (-1, i16::MIN, i32::MIN, i64::MIN, i128::MIN),
        floats: (0.5, 0.1),
        flag: true,
        text: ('é', "text".to_owned()),
        options: [None, Some(None), Some(Some(2))],
        map: [("key".to_owned(), (1, ()))].into(),
        variants: vec![
            Variant::Unit,
            Variant::Newtype(3),
            Variant::Tuple(4, 5),
            Variant::Struct { field: 6 },
        ],
        added: 7,
        skipped: None,
    }
}

/// Returns a schema without sessions, one with sessions, and one whose sessions have limits.
fn schemas() -> [Schema; 3] {
    let limits = Sessions::<()>::ENABLED
        .expire_after(Duration::from_secs(100))
        .expire_keys_after(Duration::from_secs(200))
        .max_keys(300)
        .max_output_bytes(400)
        .1;
    [(false, None), (true, None), (true, Some(limits))].map(|(has_sessions, session_limits)| {
        let command = Record::shape().into();
        Schema { command, state: u8::shape().into(), has_sessions, session_limits }
    })
}

fn member(number: u64) -> NodeId {
    NodeId::new(number).expect("it is not 0")
}

fn entry_id(index: u64, term: u64) -> EntryId {
    EntryId::new(Index(index), Term(term))
}

fn member_info() -> MemberInfo {
    MemberInfo {
        name: "name".to_owned(),
        peer_urls: vec!["peer".to_owned()],
        client_urls: vec!["client".to_owned(), "other".to_owned()],
        directory_id: Some(1),
        feature_level: Some(FeatureLevel(2)),
        schema_hash: NonZeroU32::new(3),
        election_priority: 4,
    }
}

fn configuration() -> Configuration {
    let quorums = Quorums { election_votes: 3, commit_votes: 2 };
    let learners = each_variant![
        Learner::Waits => Learner::Waits,
        Learner::Joins { .. } => Learner::Joins { votes: 7 },
        Learner::Stays => Learner::Stays,
    ];
    Configuration {
        voters: Voters::weighted([(member(1), 2), (member(2), 1)]).with_quorums(Some(quorums)),
        old_voters: Some(Voters::from_ids([member(1)])),
        learners: (3..).map(member).zip(learners).collect(),
        context: [(member(1), member_info().encode()), (member(2), MemberInfo::default().encode())]
            .into(),
    }
}

/// Returns the format version of a [`SmallFile`](tenure_disk::SmallFile), which follows its magic.
fn small_file_version(file: &[u8]) -> u32 {
    u32::from_le_bytes(file[8..12].try_into().expect("four bytes"))
}
