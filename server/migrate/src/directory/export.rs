//! Exports a stopped Tenure member as the data directory of an etcd member with the same member id
//! and cluster id.
//!
//! Members are exported one by one, and their logs may end at different entries. etcd assumes that
//! members at the same index and term have the same state. So every exported log begins at the same
//! index, in a term that is a checksum of the state: etcd members with different states never agree
//! on their logs, and commit nothing together.

use std::fmt;
use std::fs::{self, File};
use std::io::{BufWriter, Write};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use prost::Message;
use serde_json::json;
use tenure_kv::Kv;
use tenure_raft::NodeId;
use tenure_runtime::unstable::inherit::{Stopped, read_stopped};
use tenure_runtime::{OptionNames, Options};
use tenure_store::Store;

use super::layout::{Layout, create_directory, write_durably};
use super::loss::{Loss, check_accepted};
use crate::error::{MigrateError, failed};
use crate::format::members::{Members, hex};
use crate::format::raftpb::{HardState, Snapshot, SnapshotMetadata};
use crate::format::snap;
use crate::format::wal::{self, Metadata, Record, SnapshotMark};
use crate::translate::alarm_member;

/// The index at which the exported log begins.
const INDEX: u64 = 2;
/// The number of possible terms for the exported log, whose term is derived from a checksum of the
/// state. The limit keeps that term far below `TERM_FENCE`, which etcd's terms must not reach in a
/// later migration to Tenure.
const TERMS: u64 = 100_000_000;

/// A summary of a completed export. Its `Display` output is the report for the operator.
#[derive(Clone, Debug)]
pub struct ExportReport {
    output: PathBuf,
    name: String,
    member_id: NodeId,
    cluster_id: u64,
    revision: i64,
    applied_index: u64,
    term: u64,
    losses: Vec<Loss>,
}

/// Exports the stopped member in `data_dir` to an etcd data directory at `output`.
///
/// If `member` is given, the new directory gets the identity of the member with that name. Errors
/// refer to options by `names`.
///
/// # Errors
///
/// Returns [`MigrateError::Refused`] if `data_dir` is not Tenure's, `output` is not empty, the
/// member has not switched to Tenure's protocol, a membership change is in progress, `member` is
/// unknown, or a loss is not `accepted`. Also fails if a file cannot be read or written.
pub fn export(
    data_dir: &Path,
    wal_dir: Option<&Path>,
    member: Option<&str>,
    output: &Path,
    accepted: &[Loss],
    names: &'static OptionNames,
) -> Result<ExportReport, MigrateError> {
    let refused = |why: String| Err(MigrateError::Refused(why));
    if !Layout::new(data_dir, wal_dir).belongs_to_tenure() {
        return refused(format!("{} is not a Tenure data directory", data_dir.display()));
    }
    if output.read_dir().is_ok_and(|mut entries| {
        entries.any(|entry| entry.is_ok_and(|it| it.file_name() != "lost+found"))
    }) {
        return refused(format!("{} is not empty", output.display()));
    }
    let options = Options::new("export", data_dir, "")
        .log_dir(wal_dir.map(Path::to_owned))
        .option_names(names);
    let Stopped { identity, state, configuration, follows_predecessor, .. } =
        read_stopped(&options, Kv::default().into())?;
    if follows_predecessor {
        // The exported term would depose the leader of the remaining etcd members.
        // Only a checkpoint proves that the member has the chosen state: a replay of the log
        // neither compares states nor stops at an entry that only etcd can execute.
        let why = "this member has not switched to Tenure's protocol, or has not yet saved the \
            state that was chosen at the switch. If etcd still leads, remove the member and add an \
            etcd in its place; otherwise start the cluster, and let the member catch up first";
        return refused(why.to_owned());
    }
    if configuration.is_joint() {
        return refused(
            "a membership change is in progress: start the cluster, and let it finish".to_owned(),
        );
    }
    let members = Members::from_configuration(&configuration);
    let is_wanted =
        |id, name: &str| member.map_or(id == identity.member_id, |wanted| wanted == name);
    let Some((&member_id, own)) =
        members.by_id.iter().find(|(id, it)| is_wanted(**id, &it.info.name))
    else {
        return refused(format!(
            "{} is not a member of the cluster",
            member.unwrap_or("this server")
        ));
    };
    let store = state.machine::<Kv>().store();
    let losses = Loss::selected([
        (Loss::Znodes, store.tree().own_node_count() > 0),
        (Loss::Quotas, !store.quotas().to_commands().is_empty()),
    ]);
    check_accepted(&losses, accepted).map_err(MigrateError::Refused)?;
    let term = 2 + u64::from(checksum(store, &members)?) % TERMS;
    // The files are written under a temporary name, because etcd would mistake an incomplete
    // `member` directory for that of a new cluster.
    let staging = output.join("member.tmp");
    let metadata = Metadata { member_id: member_id.as_u64(), cluster_id: identity.cluster_id };
    fs::create_dir_all(output).map_err(failed("create", output))?;
    write_member(&staging, metadata, store, &members, term)?;
    fs::rename(&staging, output.join("member"))
        .and_then(|()| File::open(output)?.sync_all())
        .map_err(failed("rename", &staging))?;
    let output = output.to_owned();
    let name = own.info.name.clone();
    Ok(ExportReport {
        output,
        name,
        member_id,
        cluster_id: identity.cluster_id,
        revision: store.revision(),
        applied_index: store.applied_index(),
        term,
        losses,
    })
}

/// Returns a checksum of the exported state and members. It excludes the remaining time of leases.
fn checksum(store: &Store, members: &Members) -> Result<u32, MigrateError> {
    let state = store.snapshot();
    let keys = state
        .hash_kv(0)
        .map_err(|why| MigrateError::Refused(format!("cannot read the keys: {why}")))?;
    let mut leases: Vec<_> = state.leases().map(|lease| (lease.id, lease.ttl_s)).collect();
    leases.sort_unstable();
    let users = (state.users().revision(), state.users().is_enabled());
    let alarms: Vec<_> = store
        .alarms()
        .filter_map(alarm_member)
        .map(|alarm| (alarm.member_id, alarm.alarm))
        .collect();
    let all = json!([
        keys.hash,
        keys.compact_revision,
        state.revision(),
        leases,
        users,
        alarms,
        members.to_list()
    ]);
    Ok(crc32c::crc32c(all.to_string().as_bytes()))
}

/// Writes etcd's `member` directory: the database, a snapshot file and the first WAL segment.
fn write_member(
    directory: &Path,
    metadata: Metadata,
    store: &Store,
    members: &Members,
    term: u64,
) -> Result<(), MigrateError> {
    let snap_dir = directory.join("snap");
    let wal_dir = directory.join("wal");
    [directory, &snap_dir, &wal_dir].into_iter().try_for_each(create_directory)?;
    let path = snap_dir.join("db");
    let write = |file: File| {
        let mut out = BufWriter::new(file);
        tenure_etcd::write_database(
            &store.snapshot(),
            |bucket, pairs| own_pairs(bucket, pairs, store, members, term),
            &mut out,
        )?;
        out.flush()?;
        out.get_ref().sync_all()
    };
    File::create(&path).and_then(write).map_err(failed("write", &path))?;
    let conf_state = Some(members.conf_state());
    let snapshot_metadata = SnapshotMetadata { conf_state: conf_state.clone(), index: INDEX, term };
    let snapshot =
        Snapshot { data: members.to_v2_store().into(), metadata: Some(snapshot_metadata) };
    write_durably(&snap_dir.join(snap::file_name(term, INDEX)), &snap::encode(&snapshot))?;
    let records = [
        Record::Metadata(metadata),
        Record::Snapshot(SnapshotMark::default()),
        Record::State(HardState { term, vote: 0, commit: INDEX }),
        Record::Snapshot(SnapshotMark { index: INDEX, term, conf_state }),
    ];
    write_durably(&wal_dir.join(wal::segment_name(0, 0)), &wal::encode_segment(&records))
}

/// Adjusts the key-value `pairs` of one bucket of an etcd backup for use in a member's own
/// database: adds the applied index, the term, the members and the alarms.
///
/// No version is recorded, so that any etcd from 3.5 on accepts the database as its own.
fn own_pairs(
    bucket: &str,
    pairs: &mut Vec<(Bytes, Bytes)>,
    store: &Store,
    members: &Members,
    term: u64,
) {
    let number = |number: u64| Bytes::copy_from_slice(&number.to_be_bytes());
    match bucket {
        "meta" => {
            let ids = members.conf_state();
            let conf_state =
                json!({"voters": ids.voters, "learners": ids.learners, "auto_leave": false});
            pairs.retain(|(key, _)| key.ends_with(b"CompactRev"));
            pairs.push(("consistent_index".into(), number(INDEX)));
            pairs.push(("term".into(), number(term)));
            pairs.push(("confState".into(), conf_state.to_string().into()));
        }
        "cluster" => pairs.clear(),
        "members" => pairs.extend(
            members
                .by_id
                .iter()
                .map(|(&id, it)| (hex(id).into(), it.to_json(id).to_string().into())),
        ),
        "alarm" => pairs.extend(
            store
                .alarms()
                .filter_map(alarm_member)
                .map(|it| (it.encode_to_vec().into(), Bytes::new())),
        ),
        _ => {}
    }
}

impl fmt::Display for ExportReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { output, name, member_id, cluster_id, revision, applied_index, term, losses } =
            self;
        writeln!(
            f,
            "exported member {name} ({}) of cluster {cluster_id:x} to {}",
            hex(*member_id),
            output.display()
        )?;
        writeln!(f, "revision {revision}, applied index {applied_index}, state {term}")?;
        for loss in losses {
            writeln!(f, "{}", loss.description())?;
        }
        writeln!(
            f,
            "All members must have the same state. If they differ, export all with --member from \
             the one with the highest applied index."
        )
    }
}
