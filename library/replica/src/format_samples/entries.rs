//! The samples of log entries, which have the version of a command's header, and of receipts.

use std::io;
use std::num::{NonZeroU32, NonZeroU64};

use bytes::Bytes;
use tenure_format_samples::{assert_unchanged, each_variant};
use tenure_raft::{ClusterTime, Index, Payload, Term};

use super::{Record, configuration, member, record, schemas};
use crate::machine::receipt::{Details, ReceiptBody, Stamp};
use crate::machine::schema::Schema;
use crate::membership::cluster_state::ClusterCommand;
use crate::proposal::command;
use crate::{
    AnyCommand, Conditions, Context, KeyLimits, LibraryLevel, MachineType, ProposalId, SessionId,
    Sessions, SnapshotReader, SnapshotWriter, StateMachine, WallTime,
};

/// A state machine of an embedder, of which only the commands matter.
struct Machine;

impl StateMachine for Machine {
    type Command = Record;
    type Output = ();
    type Event = ();

    const SESSIONS: Sessions<()> = Sessions::ENABLED;

    fn apply(&mut self, _: &mut Context, _: &Record) {}

    fn save(&self, _: &mut SnapshotWriter<'_>) -> io::Result<()> {
        Ok(())
    }

    fn load(&mut self, _: &mut SnapshotReader<'_>) -> io::Result<()> {
        Ok(())
    }
}

fn cluster_commands() -> Vec<ClusterCommand> {
    let raise = |schema| ClusterCommand::RaiseLevel {
        level: 2,
        library_level: LibraryLevel::FIRST,
        history_id: 3,
        schema,
        checksums: Vec::new(),
    };
    let mut commands = each_variant![
        ClusterCommand::RaiseLevel { .. } => raise(Schema::default()),
        ClusterCommand::Diverged(_) => ClusterCommand::Diverged(member(4)),
        ClusterCommand::Disagreement => ClusterCommand::Disagreement,
        ClusterCommand::Settle { .. } => {
            ClusterCommand::Settle { hash: 5, data_hash: 6, is_confirmed: true }
        },
        ClusterCommand::Confirm => ClusterCommand::Confirm,
        ClusterCommand::Unknown => ClusterCommand::Unknown,
        ClusterCommand::CloseSession(_) => ClusterCommand::CloseSession(SessionId::new(Index(7), 8)),
    ];
    commands.extend(schemas().map(raise));
    commands
}

#[test]
fn the_bytes_of_entries_change_only_with_the_version_of_the_header() {
    let id = ProposalId { member: member(1), incarnation: 2, attempt: 3 };
    let record = AnyCommand::new::<Machine>(record());
    let encode = |conditions| {
        command::encode(MachineType::of::<Machine>(), id, record.erased(), conditions)
            .expect("it can be encoded")
    };
    let plain = encode(Conditions::default());
    let version = plain[0];
    let payloads = each_variant![
        Payload::Empty => Payload::Empty,
        Payload::Command(_) => Payload::Command(plain),
        Payload::Configuration(_) => Payload::Configuration(Box::new(configuration())),
    ];
    let mut parts: Vec<Bytes> = Vec::new();
    for (kind, bytes) in payloads.iter().map(crate::record::to_parts) {
        parts.push([&[kind][..], &bytes].concat().into());
    }
    parts.push(encode(Conditions {
        term: Some(Term(4)),
        session: Some((SessionId::of_key(5), 6)),
        ..Conditions::default()
    }));
    parts.extend(cluster_commands().into_iter().map(|it| command::encode_for_cluster(id, it)));
    assert_unchanged("entries", version, parts);
}

#[test]
fn the_bytes_of_entries_at_library_level_2_change_only_with_the_version_of_the_header() {
    let id = ProposalId { member: member(1), incarnation: 2, attempt: 3 };
    let conditions = Conditions {
        term: Some(Term(4)),
        session: Some((SessionId::of_key(5), 0)),
        fingerprint: None,
        owner: NonZeroU64::new(6),
        key_limits: Some(KeyLimits { retention_s: NonZeroU32::MAX, max_bytes: 7 }),
        wall_time: None,
    };
    // The entry has the computed fingerprint, which must not change either.
    let write = crate::EncodedWrite::new::<Machine>(&record(), conditions);
    let write = command::with_id(write.payload.expect("it can be encoded"), id);
    let write = command::with_wall_time(write, WallTime(8));
    let library_level = LibraryLevel::SECOND;
    let raises = [Vec::new(), vec![9, 10]].map(|checksums| {
        let schema = Schema::default();
        ClusterCommand::RaiseLevel { level: 2, library_level, history_id: 3, schema, checksums }
    });
    let [plain, with_checksums] = raises.map(|raise| command::encode_for_cluster(id, raise));
    let hash = library_level.mix_into(None).expect("it has a hash").get().to_le_bytes();
    let version = write[0];
    let skipped = command::marked_as_skipped(&write);
    let parts = [write, plain, hash.to_vec().into(), with_checksums, skipped];
    assert_unchanged("entries-library-level-2", version, parts);
}

#[test]
fn the_bytes_of_a_receipt_change_only_with_its_version() {
    [WallTime(0), WallTime(10)].into_iter().for_each(assert_receipt_unchanged);
}

fn assert_receipt_unchanged(wall_time: WallTime) {
    let receipts = [Some(8), None].map(|state_hash| {
        let details = Details {
            term: Term(4),
            time: ClusterTime(5),
            wall_time,
            feature_level: 6,
            release: 7,
            state_hash,
        };
        let receipt = ReceiptBody {
            number: 1,
            stamp: Stamp { index: Index(2), hash: 3 },
            replacement: state_hash.map(|hash| Stamp { index: Index(9), hash }),
            details: Some(details),
            outputs: vec![(Index(2), "output".into())],
        };
        receipt.encode()
    });
    assert_unchanged("receipt", receipts[0][0], receipts);
}
