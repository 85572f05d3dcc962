//! The four-letter words of a member's import and rehearsal ports, and their responses.

/// The four-letter word with which a member's import port reports the state of the move.
pub(crate) const STATE_WORD: [u8; 4] = *b"tsta";
/// The word with which a waiting member tries to bind ZooKeeper's ports. It reports [`FREE`], or
/// the error.
pub(crate) const PORTS_WORD: [u8; 4] = *b"tprt";
/// The word with which a rehearsal port reports its Kerberos principal, or nothing if it has none.
pub(crate) const PRINCIPAL_WORD: [u8; 4] = *b"tkrb";
pub(crate) const SERVING: &str = "serving";
pub(crate) const WAITING: &str = "waiting";
pub(crate) const REHEARSING: &str = "rehearsing";
/// The response of a waiting member whose cluster's feature level is too low for a hand-over.
pub(crate) const OUTDATED: &str = "outdated";
pub(crate) const FREE: &str = "free";
