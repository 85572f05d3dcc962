//! etcd's file and message formats, as versions 3.4 to 3.7 write them. The decoders are safe to
//! call on arbitrary bytes.

pub mod members;
pub mod raftpb;
pub mod request;
pub mod snap;
pub mod wal;

/// Parses the minor version from a text like `3.5.0`. Returns `None` unless the major version is 3.
pub(crate) fn minor_version(text: &str) -> Option<u32> {
    text.strip_prefix("3.")?.split('.').next()?.parse().ok()
}

/// The minor version of the newest etcd 3 release whose entries Tenure understands.
pub(crate) const NEWEST_MINOR: u32 = 7;
/// The minor version of the oldest etcd 3 release whose leader a Tenure member can follow. In older
/// releases the effect of an entry may depend on the member that applies it.
pub(crate) const OLDEST_FOLLOWED_MINOR: u32 = 5;
