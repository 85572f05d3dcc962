//! Reports the prefixes of keys, and the subtrees of znodes, that take the most space.

use bytes::Bytes;
use tenure_store::{Access, Snapshot};
use tenure_usage::{Entry, Query, Size, UsageTree};

use crate::error::Error;
use crate::service::Service;

/// The largest prefixes of a state. Each list begins with its total.
pub struct SpaceReport {
    /// The revision of the state.
    pub revision: i64,
    /// The prefixes of keys.
    pub keys: Vec<Entry>,
    /// The subtrees of znodes, whose paths have a slash appended; empty if they were left out.
    pub znodes: Vec<Entry>,
}

impl SpaceReport {
    /// Computes a report. This takes a pass over the prefix's keys, the history and the znodes, and
    /// reads nothing from a disk.
    pub fn new(state: &Snapshot, query: &Query, includes_znodes: bool) -> SpaceReport {
        let mut keys = UsageTree::new(query.clone());
        state.live_sizes(&query.prefix).for_each(|(key, len)| keys.add(key, Size::live(key, len)));
        state.history_sizes().for_each(|(key, len)| keys.add(key, Size::old(key, len)));
        let mut report =
            SpaceReport { revision: state.revision(), keys: keys.finish(), znodes: Vec::new() };
        if includes_znodes && state.tree().is_used() {
            let mut znodes = UsageTree::new(Query { separator: b'/', ..query.clone() });
            for node in state.tree().with_prefix(b"").filter(|node| node.path() != b"/") {
                let size = Size::live(node.path(), node.data().map_or(0, <[u8]>::len));
                znodes.add(&[node.path(), b"/"].concat(), size);
            }
            report.znodes = znodes.finish();
        }
        report
    }
}

impl Service {
    /// Reports on this member's current state. Znodes are left out unless the caller [may see them
    /// all](Self::permit_znodes).
    ///
    /// # Errors
    ///
    /// Fails unless the caller may read all keys with the query's prefix.
    pub async fn space(&self, query: Query) -> Result<SpaceReport, Error> {
        self.note(|record| record.key = Bytes::copy_from_slice(&query.prefix));
        let permit = self.pool().hash_permit(self.client_id()).await;
        let (state, _) = self.state().await?;
        self.permit_prefix(&state, &query.prefix)?;
        let includes_znodes = self.permit_znodes(&state).is_ok();
        let report = self.pool().run(move || {
            let _permit = permit;
            SpaceReport::new(&state, &query, includes_znodes)
        });
        Ok(report.await?)
    }

    /// Checks that the caller may read all keys that begin with `prefix`.
    pub fn permit_prefix(&self, state: &Snapshot, prefix: &[u8]) -> Result<(), Error> {
        let range_end = match prefix.iter().rposition(|&byte| byte < u8::MAX) {
            Some(last) => [&prefix[..last], &[prefix[last] + 1]].concat(),
            None => vec![0],
        };
        let key = if prefix.is_empty() { &[0] } else { prefix };
        self.permit(state, Access::Range { key, range_end: &range_end })
    }
}
