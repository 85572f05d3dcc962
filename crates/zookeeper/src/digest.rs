//! The hashes in ids of the digest scheme: `USER:BASE64(HASH(USER:PASSWORD))`.

use std::str::FromStr;

use base64::prelude::{BASE64_STANDARD, Engine};
use ring::digest::{SHA256, SHA384, SHA512, digest};
use sha1::{Digest, Sha1};
use sha3::{Sha3_256, Sha3_384, Sha3_512};

type Hash = fn(&[u8]) -> Vec<u8>;

/// Their names in Java, and the lengths of their hashes. The first is ZooKeeper's default.
const ALGORITHMS: [(&str, usize, Hash); 7] = [
    ("SHA-1", 20, |bytes| Sha1::digest(bytes).to_vec()),
    ("SHA-256", 32, |bytes| digest(&SHA256, bytes).as_ref().to_vec()),
    ("SHA-384", 48, |bytes| digest(&SHA384, bytes).as_ref().to_vec()),
    ("SHA-512", 64, |bytes| digest(&SHA512, bytes).as_ref().to_vec()),
    ("SHA3-256", 32, |bytes| Sha3_256::digest(bytes).to_vec()),
    ("SHA3-384", 48, |bytes| Sha3_384::digest(bytes).to_vec()),
    ("SHA3-512", 64, |bytes| Sha3_512::digest(bytes).to_vec()),
];

/// The hash function of the digest scheme: `zookeeper.DigestAuthenticationProvider.digestAlg`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct DigestAlgorithm(usize);

impl DigestAlgorithm {
    /// Its name in Java.
    pub fn name(self) -> &'static str {
        ALGORITHMS[self.0].0
    }

    /// Whether the hash in an id has the length of this one's.
    pub fn fits(self, id: &str) -> bool {
        hash_len(id.as_bytes()).is_some_and(|len| Self::names_for(len).contains(&self.name()))
    }

    /// The hash of `USER:PASSWORD`, as an id has it.
    pub(crate) fn hash(self, credentials: &[u8]) -> String {
        BASE64_STANDARD.encode(ALGORITHMS[self.0].2(credentials))
    }

    /// Those whose hashes have this many bytes.
    pub(crate) fn names_for(len: usize) -> Vec<&'static str> {
        ALGORITHMS.iter().filter(|(_, bytes, _)| *bytes == len).map(|(name, ..)| *name).collect()
    }
}

impl FromStr for DigestAlgorithm {
    type Err = String;

    /// Java also accepts names without the hyphen, such as `SHA1`, and in any case.
    fn from_str(text: &str) -> Result<DigestAlgorithm, String> {
        let is_named = |(name, ..): &(&str, usize, Hash)| {
            name.replace('-', "").eq_ignore_ascii_case(&text.replace('-', ""))
        };
        let expected = || format!("expected one of {}", ALGORITHMS.map(|(name, ..)| name).join(", "));
        ALGORITHMS.iter().position(is_named).map(DigestAlgorithm).ok_or_else(expected)
    }
}

/// The length of the hash in an id; none if it has none.
pub(crate) fn hash_len(id: &[u8]) -> Option<usize> {
    let (_, hash) = std::str::from_utf8(id).ok()?.split_once(':')?;
    BASE64_STANDARD.decode(hash).ok().map(|hash| hash.len())
}
