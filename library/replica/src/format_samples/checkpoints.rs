//! The sample of a manifest and of the files that it lists, which have the manifest's version.

use std::io;
use std::num::{NonZeroU32, NonZeroU64};

use tenure_codec::encode_state;
use tenure_format_samples::{assert_unchanged, each_variant};
use tenure_raft::{ClusterTime, Entry, Index, Payload, Snapshot};

use super::{configuration, entry_id, member, record, schemas, small_file_version};
use crate::checkpoint::files::DataFile;
use crate::checkpoint::manifest::Manifest;
use crate::checkpoint::segments::Segment;
use crate::checkpoint::{part, stream};
use crate::machine::sessions::{Once, SessionTable};
use crate::membership::cluster_state::{ClusterState, Inheritance};
use crate::test_machine::Text;
use crate::{FileId, KeyLimits, LibraryLevel, SessionId, State, View};

const FILE: DataFile =
    DataFile { id: FileId(1), cursor: 2, len_bytes: 3, crc: 4, is_withheld: false };

fn manifest(library_level: LibraryLevel) -> Manifest {
    let last_included = entry_id(5, 6);
    Manifest {
        snapshot: Snapshot { last_included, time: ClusterTime(7), configuration: configuration() },
        library_level,
        segments: vec![Segment { last_included, cursor: 8, len_bytes: 9, crc: 10 }],
        files: vec![FILE],
    }
}

/// Returns an empty state, and one for each schema with everything else that a part can have.
fn states(library_level: LibraryLevel) -> Vec<State> {
    let last = entry_id(2, 1);
    let inheritances = each_variant![
        Inheritance::Unsettled { .. } => Inheritance::Unsettled { origin: member(3), last },
        Inheritance::Unconfirmed { .. } => Inheritance::Unconfirmed { data_hash: 4, last },
        Inheritance::Settled => Inheritance::Settled,
    ];
    let mut states = vec![State::new(Text::default(), Index(0))];
    for (inheritance, schema) in inheritances.into_iter().zip(schemas().into_iter().cycle()) {
        let mut sessions = SessionTable::new(schema.session_limits);
        let output = Some("output".into());
        let session = Once {
            id: SessionId::new(Index(1), 2),
            sequence: 3,
            fingerprint: NonZeroU64::new(12),
            owner: None,
            key_limits: None,
        };
        sessions.record(&session, (Index(4), ClusterTime(5)), output);
        let key_limits = Some(KeyLimits { retention_s: NonZeroU32::MAX, max_bytes: 0 });
        let owner = NonZeroU64::new(13);
        let key = Once { id: SessionId::of_key(6), sequence: 7, owner, key_limits, ..session };
        sessions.record(&key, (Index(8), ClusterTime(9)), None);
        sessions.expire_below(Index(1));
        let mut cluster = ClusterState::sample(inheritance, schema, library_level);
        let payload = Payload::Command("command".into());
        cluster.hash_entry(&Entry { id: entry_id(2, 2), time: ClusterTime(10), payload });
        let state = State::new(Text("text".to_owned()), Index(11));
        states.push(State { cluster, sessions: sessions.into(), ..state });
    }
    states
}

type Sink<'a> = &'a mut dyn FnMut(&[u8]) -> io::Result<()>;

fn written(save: impl FnOnce(Sink<'_>) -> Result<(), part::PartError>) -> Vec<u8> {
    let mut bytes = Vec::new();
    save(&mut |block| io::Write::write_all(&mut bytes, block)).expect("it is saved");
    bytes
}

#[test]
fn the_bytes_of_a_checkpoint_change_only_with_the_version_of_the_manifest() {
    (1..=LibraryLevel::LATEST.0).map(LibraryLevel).for_each(assert_checkpoint_unchanged);
}

fn assert_checkpoint_unchanged(library_level: LibraryLevel) {
    let manifest = manifest(library_level).encode();
    let version = small_file_version(&manifest);
    let mut parts = vec![manifest, stream::encode_header(&FILE)];
    for state in states(library_level) {
        let since = (state.applied_index > Index(0)).then_some((Index(2), 1));
        parts.push(written(|sink| part::save(&state, since, sink)));
    }
    let view: View = Box::new(|out| io::Write::write_all(out, b"database"));
    parts.push(written(|sink| part::save_copy(view, 1, sink)));
    parts.push(encode_state(&record(), 1, None).expect("it can be encoded"));
    assert_unchanged("checkpoint", version, parts);
}

#[test]
fn the_records_of_saved_keys_never_change() {
    let state = states(LibraryLevel::SECOND).pop().expect("there are states");
    let records: Vec<_> = state.saved_keys().records().collect();
    assert_eq!(records.len(), 1);
    assert_unchanged("saved-keys", 1, records);
}
