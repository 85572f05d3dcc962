//! The four-letter words of a member's import port, and their responses.

/// The four-letter word with which a member's import port reports [`SERVING`] or [`WAITING`].
pub(crate) const STATE_WORD: [u8; 4] = *b"tsta";
/// The word with which a waiting member tries to bind ZooKeeper's ports. It reports [`FREE`], or
/// the error.
pub(crate) const PORTS_WORD: [u8; 4] = *b"tprt";
pub(crate) const SERVING: &str = "serving";
pub(crate) const WAITING: &str = "waiting";
/// The response of a waiting member whose cluster's feature level is too low for a hand-over.
pub(crate) const OUTDATED: &str = "outdated";
pub(crate) const FREE: &str = "free";
