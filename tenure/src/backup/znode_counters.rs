//! Restores the sequence counters of znodes, for `backup restore --prefix`.
//!
//! A znode that is created again counts its children from 0. A new sequential child could then sort
//! before the restored ones. If it gets the name of one, its create fails without advancing the
//! counter, and so do all later ones. ZooKeeper's protocol cannot set a counter, so the restore
//! creates and deletes a child until the counter has its value from the backup.

use tenure_store::znodes::{Node, QUOTA_PATH, Stat, Tree};
use tenure_zookeeper::{Client, ClientError};

use crate::stderr;

/// The number of digits at the end of a sequential znode's name.
const SEQUENCE_DIGITS: usize = 10;
/// The name of the child that advances a counter.
const CHILD: &str = "tenure-restore";
/// The approximate size of one request, far below the default of `jute.maxbuffer`.
const REQUEST_BYTES: usize = 64 << 10;
/// The size of one create and one delete in a request, without their paths.
const PAIR_BYTES: usize = 64;
/// The distance from which advancing a counter takes long enough to be announced.
const LONG_DISTANCE: u32 = 100_000;

/// Whether clients may depend on the counter of `node`: it has sequential children, or all its
/// children are gone. The watchers of other znodes are spared the events of the temporary child.
pub(super) fn may_be_in_use(tree: &Tree, node: &Node) -> bool {
    let stat = node.stat();
    counter(&stat) > 0
        && !node.path().starts_with(QUOTA_PATH)
        && (stat.num_children == 0 || tree.children(node).any(is_sequential))
}

/// Returns the distance from the counter of the cluster's znode, if there is one, to that of `old`.
pub(super) fn distance(present: Option<&Stat>, old: &Node) -> u32 {
    counter(&old.stat()).saturating_sub(present.map_or(0, counter))
}

/// Reports that [`advance`] takes long, if it does.
pub(super) fn announce(path: &str, distance: u32) {
    if distance >= LONG_DISTANCE {
        stderr::print_line(&format!(
            "Note: the sequence counter of {path} has to advance, for which --apply creates and \
             deletes a child {distance} times."
        ));
    }
}

/// Advances the counter of the cluster's znode `path` by `distance`.
pub(super) async fn advance(
    client: &mut Client,
    path: &str,
    mut distance: u32,
) -> Result<(), ClientError> {
    announce(path, distance);
    let child = format!("{}/{CHILD}", path.trim_end_matches('/'));
    let max_count = REQUEST_BYTES.div_ceil(PAIR_BYTES + 2 * child.len()) as u32;
    while distance > 0 {
        let count = distance.min(max_count);
        client.create_and_delete(&child, count).await?;
        distance -= count;
    }
    Ok(())
}

/// Returns the number of children that were ever created, modulo 2³¹. `cversion` counts each
/// creation and each deletion.
fn counter(stat: &Stat) -> u32 {
    stat.cversion.wrapping_add(stat.num_children).cast_unsigned() / 2
}

fn is_sequential(name: &[u8]) -> bool {
    name.last_chunk::<SEQUENCE_DIGITS>().is_some_and(|end| end.iter().all(u8::is_ascii_digit))
}
