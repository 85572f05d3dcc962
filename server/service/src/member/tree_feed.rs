//! Sends the znode changes that the event loop has applied to the ZooKeeper front end, in order and
//! without gaps.

use tenure_runtime::unstable::Notice;
use tenure_store::znodes::{Outcome, Tree};
use tokio::sync::mpsc;

use crate::metrics::ZooKeeperMetrics;

/// The changes to the znodes from one batch of log entries that the event loop has applied.
pub struct TreeUpdate {
    notices: Vec<Notice>,
    /// The znode tree with all changes of this update applied.
    pub tree: Tree,
}

impl TreeUpdate {
    /// Returns the effects of each znode command in this update, in log order.
    pub fn outcomes(&self) -> impl Iterator<Item = &Outcome> {
        self.notices.iter().filter_map(tenure_kv::Notification::znodes_of)
    }
}

/// The event loop's end of the channel of [`TreeUpdate`]s.
///
/// The channel can be unbounded because its reader never waits for a client, and disconnects
/// watchers before it falls far behind.
pub(crate) struct TreeFeed {
    updates: mpsc::UnboundedSender<TreeUpdate>,
    notices: Vec<Notice>,
    last_zxid: i64,
    metrics: ZooKeeperMetrics,
}

impl TreeFeed {
    pub(crate) fn new(
        metrics: ZooKeeperMetrics,
    ) -> (TreeFeed, mpsc::UnboundedReceiver<TreeUpdate>) {
        let (updates, receiver) = mpsc::unbounded_channel();
        (
            TreeFeed { updates, notices: Vec::new(), last_zxid: Tree::default().zxid(), metrics },
            receiver,
        )
    }

    /// Adds the effects of an applied znode command to the next `TreeUpdate`. `notice` must contain
    /// an `Outcome`.
    pub(crate) fn push(&mut self, notice: Notice) {
        self.notices.push(notice);
    }

    /// Sends a `TreeUpdate` if znode commands were applied or `tree` has changed since the last
    /// call. Installing a snapshot changes the tree without any command.
    pub(crate) fn publish(&mut self, tree: &Tree) {
        if std::mem::replace(&mut self.last_zxid, tree.zxid()) != tree.zxid()
            || !self.notices.is_empty()
        {
            self.metrics.set(tree);
            // There is no receiver if the ZooKeeper front end is disabled.
            let _ = self.updates.send(TreeUpdate {
                notices: std::mem::take(&mut self.notices),
                tree: tree.clone(),
            });
        }
    }
}
