//! The attributes of a member besides its votes: its name, its addresses, its data directory and
//! its release.
//!
//! Raft carries the attributes in the configuration ([`Configuration::context`]) without
//! interpreting them. Like the voters, they change with a log entry, and take effect as soon as
//! that entry is appended.
//!
//! ```text
//! level:1 has_directory:1 directory:8 name peer_urls client_urls schema_hash:4 priority:4 …
//!     text = length:4 bytes      urls = count:4 text…      numbers are little endian
//! ```
//!
//! A later version may add fields at the end; this version ignores them.

use std::num::NonZeroU32;

use bytes::{Buf, BufMut, Bytes};
use tenure_raft::{Configuration, NodeId};

use crate::FeatureLevel;

/// The attributes of one member, as stored in the cluster's configuration.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct MemberInfo {
    /// The member's name; empty until the member has published it.
    pub name: String,
    /// The URLs at which peers reach the member.
    pub peer_urls: Vec<String>,
    /// The URLs at which clients reach the member; empty until it has started for the first time.
    pub client_urls: Vec<String>,
    /// The random id of the data directory that the member first started from; `None` before its
    /// first start.
    pub directory_id: Option<u64>,
    /// The feature level that the member's release supports; `None` before its first start.
    pub feature_level: Option<FeatureLevel>,
    /// A checksum of the schema and the library level of the member's release. It is `None` at
    /// library level 1 if the schema is empty, as with types that are encoded by hand.
    pub schema_hash: Option<NonZeroU32>,
    /// The member's election priority; 0 by default. Leadership moves to the voter with the highest
    /// priority among those that are about as fast as the fastest. Votes do not depend on it.
    pub election_priority: u32,
}

impl MemberInfo {
    /// Reads the attributes of the member `id` from a configuration. Returns empty attributes if
    /// they are missing or malformed.
    pub fn from_configuration(configuration: &Configuration, id: NodeId) -> MemberInfo {
        configuration
            .context
            .get(&id)
            .and_then(|bytes| MemberInfo::decode(bytes))
            .unwrap_or_default()
    }

    /// Returns the member's attributes after it has published `info`.
    ///
    /// The peer URLs are kept, because the member's flags may be older than the last update of
    /// those URLs. A known directory id is kept too, because a different id would come from a wiped
    /// disk. The election priority is the operator's to change.
    #[must_use]
    pub(crate) fn published(&self, info: &MemberInfo) -> MemberInfo {
        let directory_id = self.directory_id.or(info.directory_id);
        MemberInfo {
            peer_urls: self.peer_urls.clone(),
            directory_id,
            election_priority: self.election_priority,
            ..info.clone()
        }
    }

    /// Encodes the attributes for [`Configuration::context`].
    pub fn encode(&self) -> Bytes {
        let MemberInfo {
            name,
            peer_urls,
            client_urls,
            directory_id,
            feature_level,
            schema_hash,
            election_priority,
        } = self;
        let mut out = Vec::new();
        out.put_u8(feature_level.map_or(0, |level| level.0));
        out.put_u8(u8::from(directory_id.is_some()));
        out.put_u64_le(directory_id.unwrap_or(0));
        put_text(&mut out, name);
        for urls in [peer_urls, client_urls] {
            out.put_u32_le(urls.len() as u32);
            for url in urls {
                put_text(&mut out, url);
            }
        }
        out.put_u32_le(schema_hash.map_or(0, NonZeroU32::get));
        out.put_u32_le(*election_priority);
        out.into()
    }

    /// Decodes the output of [`MemberInfo::encode`]. Returns `None` if the bytes are malformed.
    pub fn decode(mut bytes: &[u8]) -> Option<MemberInfo> {
        let input = &mut bytes;
        let level = input.try_get_u8().ok()?;
        let has_directory = input.try_get_u8().ok()? == 1;
        let directory_id = input.try_get_u64_le().ok()?;
        Some(MemberInfo {
            name: take_text(input)?,
            peer_urls: take_texts(input)?,
            client_urls: take_texts(input)?,
            directory_id: has_directory.then_some(directory_id),
            feature_level: (level > 0).then_some(FeatureLevel(level)),
            schema_hash: NonZeroU32::new(input.try_get_u32_le().ok()?),
            election_priority: input.try_get_u32_le().ok()?,
        })
    }
}

fn put_text(out: &mut Vec<u8>, text: &str) {
    out.put_u32_le(text.len() as u32);
    out.put_slice(text.as_bytes());
}

fn take_text(input: &mut &[u8]) -> Option<String> {
    let length = input.try_get_u32_le().ok()? as usize;
    let (text, rest) = input.split_at_checked(length)?;
    *input = rest;
    String::from_utf8(text.to_vec()).ok()
}

/// Decodes a list of strings. A wrong count cannot cause a large allocation, because each string
/// consumes at least four bytes of input.
fn take_texts(input: &mut &[u8]) -> Option<Vec<String>> {
    let count = input.try_get_u32_le().ok()?;
    (0..count).map(|_| take_text(input)).collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn info() -> impl Strategy<Value = MemberInfo> {
        let urls = || proptest::collection::vec(".{0,9}", 0..3);
        let level = proptest::option::of((1..=u8::MAX).prop_map(FeatureLevel));
        (".{0,5}", urls(), urls(), any::<Option<u64>>(), level).prop_map(
            |(name, peer_urls, client_urls, directory_id, feature_level)| MemberInfo {
                name,
                peer_urls,
                client_urls,
                directory_id,
                feature_level,
                schema_hash: feature_level.and(NonZeroU32::new(7)),
                election_priority: 3,
            },
        )
    }

    proptest! {
        #[test]
        fn member_info_round_trips_and_ignores_trailing_bytes(info in info(), later in ".{0,9}") {
            let bytes = [&info.encode()[..], later.as_bytes()].concat();
            prop_assert_eq!(MemberInfo::decode(&bytes), Some(info.clone()));
            for length in 0..info.encode().len() {
                prop_assert_eq!(MemberInfo::decode(&bytes[..length]), None);
            }
        }

        #[test]
        fn decoding_arbitrary_bytes_does_not_panic(
            bytes in proptest::collection::vec(any::<u8>(), 0..99),
        ) {
            let _ = MemberInfo::decode(&bytes);
        }
    }
}
