//! etcd's formats, as versions 3.4 to 3.7 write them. Any bytes may be passed to a decoder.

pub mod members;
pub mod raftpb;
pub mod request;
pub mod snap;
pub mod wal;

/// The minor version in a text like `3.5.0`; none if it is not one of etcd 3.
pub(crate) fn minor_version(text: &str) -> Option<u32> {
    text.strip_prefix("3.")?.split('.').next()?.parse().ok()
}

/// The newest etcd whose entries this version knows.
pub(crate) const NEWEST_MINOR: u32 = 7;
/// The oldest etcd whose entries have an effect that does not depend on the member.
pub(crate) const OLDEST_FOLLOWED_MINOR: u32 = 5;
