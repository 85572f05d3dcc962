//! Writes the data directory of an etcd member, with the same ids, from that of a stopped Tenure
//! member.
//!
//! Members are exported one by one, and their logs may end differently. etcd would take equal
//! positions for equal states. So each directory begins at the same index, in a term that is a
//! checksum of its state: etcd members with different states never agree on their logs, and commit
//! nothing together.

use std::fmt;
use std::fs::{self, File};
use std::io::{BufWriter, Write};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use prost::Message;
use serde_json::json;
use tenure_kv::Kv;
use tenure_raft::NodeId;
use tenure_runtime::Options;
use tenure_runtime::unstable::inherit::{Stopped, read_stopped};
use tenure_store::Store;

use super::layout::{Layout, create_directory, write_durably};
use crate::error::{MigrateError, failed};
use crate::format::members::{Members, hex};
use crate::format::raftpb::{HardState, Snapshot, SnapshotMetadata};
use crate::format::snap;
use crate::format::wal::{self, Metadata, Record, SnapshotMark};
use crate::translate::alarm_member;

/// The index at which the new log begins.
const INDEX: u64 = 2;
/// The terms that stand for states are below this, and so far below the fence of a later migration.
const TERMS: u64 = 100_000_000;

/// A directory that was written.
#[derive(Clone, Debug)]
pub struct Exported {
    output: PathBuf,
    name: String,
    member_id: NodeId,
    cluster_id: u64,
    revision: i64,
    applied_index: u64,
    term: u64,
    /// How many znodes were left out.
    znodes: usize,
}

/// Exports the member in `data_dir` to `output`, which must be empty or missing. With `member`, the
/// directory is for the member of that name.
pub fn export(
    data_dir: &Path,
    wal_dir: Option<&Path>,
    member: Option<&str>,
    output: &Path,
) -> Result<Exported, MigrateError> {
    let refused = |why: String| Err(MigrateError::Refused(why));
    if !Layout::new(data_dir, wal_dir).is_tenures() {
        return refused(format!("{} is not a Tenure data directory", data_dir.display()));
    }
    if output.read_dir().is_ok_and(|mut entries| {
        entries.any(|entry| entry.is_ok_and(|it| it.file_name() != "lost+found"))
    }) {
        return refused(format!("{} is not empty", output.display()));
    }
    let options = Options::new("export", data_dir, "").log_dir(wal_dir.map(Path::to_owned));
    let Stopped { identity, state, configuration, follows_predecessor, .. } =
        read_stopped(&options, Kv::default())?;
    if follows_predecessor {
        // Its term would depose the leader of the etcd members that are left.
        let why = "this member has not switched to Tenure's protocol. If etcd still leads, remove the member and add an etcd in its \
                   place; otherwise let it catch up first";
        return refused(why.to_owned());
    }
    if configuration.is_joint() {
        return refused(
            "a membership change is in progress: start the cluster, and let it finish".to_owned(),
        );
    }
    let members = Members::of(&configuration);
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
    let store = state.machine().store();
    let term = 2 + u64::from(checksum(store, &members)?) % TERMS;
    // etcd would take an incomplete `member` for that of a new cluster.
    let staging = output.join("member.tmp");
    let metadata = Metadata { member_id: member_id.as_u64(), cluster_id: identity.cluster_id };
    fs::create_dir_all(output).map_err(failed("create", output))?;
    write_member(&staging, metadata, store, &members, term)?;
    fs::rename(&staging, output.join("member"))
        .and_then(|()| File::open(output)?.sync_all())
        .map_err(failed("rename", &staging))?;
    let output = output.to_owned();
    let name = own.info.name.clone();
    Ok(Exported {
        output,
        name,
        member_id,
        cluster_id: identity.cluster_id,
        revision: store.revision(),
        applied_index: store.applied_index(),
        term,
        znodes: store.tree().own_node_count(),
    })
}

/// Of all that etcd gets. The time that leases have left is not part of it.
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

/// Adds what a member's database has and a backup has not. It names no version, so that any etcd
/// from 3.5 on takes it for its own.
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

impl fmt::Display for Exported {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Exported { output, name, member_id, cluster_id, revision, applied_index, term, znodes } =
            self;
        writeln!(
            f,
            "exported member {name} ({}) of cluster {cluster_id:x} to {}",
            hex(*member_id),
            output.display()
        )?;
        writeln!(f, "revision {revision}, applied index {applied_index}, state {term}")?;
        if *znodes > 0 {
            writeln!(
                f,
                "Warning: the znodes are not exported ({znodes}), since etcd cannot serve them. Keep a snapshot if you need them."
            )?;
        }
        writeln!(
            f,
            "All members must have the same state. If they differ, export all with --member from the one with the highest applied index."
        )
    }
}
