//! Measures the prefixes of a snapshot file in one pass, without restoring it.
//!
//! The file is ordered by revision, so only a later record shows that a version is not the current
//! one. That takes a table of the current keys. Values, the history and znodes are not kept.

use std::collections::BTreeMap;
use std::fs::File;

use prost::Message;
use tenure_api::pb::mvccpb::KeyValue;
use tenure_api::znodes::ZNODES_BUCKET;
use tenure_bolt::read;
use tenure_store::znodes::Tree;
use tenure_usage::{Entry, Query, Size, UsageTree};

use super::restore::{RestoreError, compact_revision, revision};

/// Returns the largest prefixes of the keys, as a member that is restored from `file` reports them.
pub(crate) fn keys(file: &File, query: &Query) -> Result<Vec<Entry>, RestoreError> {
    let compact_revision = compact_revision(file)?;
    let mut tree = UsageTree::new(query.clone());
    let mut value_lengths = BTreeMap::<Box<[u8]>, usize>::new();
    let mut is_valid = true;
    read(file, "key", |name, pair| {
        let (Some((revision, is_deletion)), Ok(KeyValue { key, value, .. })) =
            (revision(&name), KeyValue::decode(pair))
        else {
            is_valid = false;
            return;
        };
        // The empty key is the mark that `etcdutl snapshot restore --bump-revision` leaves.
        if key.is_empty() || !key.starts_with(&query.prefix) {
            return;
        }
        let superseded = if is_deletion {
            value_lengths.remove(&key[..])
        } else {
            value_lengths.insert(key[..].into(), value.len())
        };
        // etcd may not have finished its last compaction.
        if revision.main > compact_revision {
            for len in superseded.into_iter().chain(is_deletion.then_some(0)) {
                tree.add(&key, Size::old(&key, len));
            }
        }
    })?;
    if !is_valid {
        return Err(RestoreError::Record { bucket: "key" });
    }
    for (key, len) in value_lengths {
        tree.add(&key, Size::live(&key, len));
    }
    Ok(tree.finish())
}

/// Returns the largest subtrees, whose paths have a slash appended; none if `file` has no znodes.
pub(crate) fn znodes(file: &File, query: &Query) -> Result<Vec<Entry>, RestoreError> {
    let mut tree = UsageTree::new(Query { separator: b'/', ..query.clone() });
    let mut has_header = false;
    let mut is_valid = true;
    read(file, ZNODES_BUCKET, |_, record| {
        if !std::mem::replace(&mut has_header, true) {
            return;
        }
        match Tree::size_in_backup(&record) {
            Some((path, _)) if path == "/" => {}
            Some((path, len)) => tree.add(&[&path[..], b"/"].concat(), Size::live(&path, len)),
            None => is_valid = false,
        }
    })?;
    if !is_valid {
        return Err(RestoreError::Record { bucket: ZNODES_BUCKET });
    }
    Ok(if has_header { tree.finish() } else { Vec::new() })
}
