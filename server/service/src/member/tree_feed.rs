//! Passes what the event loop has applied to the znodes to a front end, in order and without gaps.

use tenure_runtime::unstable::Notice;
use tenure_store::znodes::{Outcome, Tree};
use tokio::sync::mpsc;

use crate::metrics::ZooKeeperMetrics;

/// What one batch of the event loop has done to the znodes.
pub struct TreeUpdate {
    notices: Vec<Notice>,
    /// The tree afterwards.
    pub tree: Tree,
}

impl TreeUpdate {
    /// The outcomes of its entries.
    pub fn outcomes(&self) -> impl Iterator<Item = &Outcome> {
        self.notices.iter().filter_map(Notice::get)
    }
}

/// The event loop's end. The channel is unbounded: the reader never waits for a client, and
/// disconnects watchers before it falls far behind.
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

    /// Takes the notice of an outcome.
    pub(crate) fn push(&mut self, notice: Notice) {
        self.notices.push(notice);
    }

    /// Ends a batch. A snapshot changes the tree without an outcome.
    pub(crate) fn publish(&mut self, tree: &Tree) {
        if std::mem::replace(&mut self.last_zxid, tree.zxid()) != tree.zxid()
            || !self.notices.is_empty()
        {
            self.metrics.set(tree);
            // There may be no front end.
            let _ = self.updates.send(TreeUpdate {
                notices: std::mem::take(&mut self.notices),
                tree: tree.clone(),
            });
        }
    }
}
