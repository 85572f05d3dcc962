//! The password hashes of the digest scheme, whose ids are `USER:BASE64(HASH(USER:PASSWORD))`.

use std::str::FromStr;

use aws_lc_rs::digest::{self, Algorithm};
use base64::prelude::{BASE64_STANDARD, Engine};

/// The supported hash algorithms, with their names in Java. The first is ZooKeeper's default.
const ALGORITHMS: [(&str, &Algorithm); 7] = [
    ("SHA-1", &digest::SHA1_FOR_LEGACY_USE_ONLY),
    ("SHA-256", &digest::SHA256),
    ("SHA-384", &digest::SHA384),
    ("SHA-512", &digest::SHA512),
    ("SHA3-256", &digest::SHA3_256),
    ("SHA3-384", &digest::SHA3_384),
    ("SHA3-512", &digest::SHA3_512),
];

/// The hash algorithm of the digest scheme, which ZooKeeper configures with
/// `zookeeper.DigestAuthenticationProvider.digestAlg`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct DigestAlgorithm(usize);

impl DigestAlgorithm {
    /// Returns the algorithm's name in Java, such as `SHA-256`.
    pub fn name(self) -> &'static str {
        ALGORITHMS[self.0].0
    }

    /// Whether the hash in a digest id has this algorithm's output length.
    pub fn fits(self, id: &str) -> bool {
        hash_len(id.as_bytes()).is_some_and(|len| Self::names_for(len).contains(&self.name()))
    }

    /// Returns the user name in a digest id. It is empty if the credentials had no colon, because
    /// the id then begins with the whole secret.
    pub fn user_of(id: &[u8]) -> &[u8] {
        let user = id.split(|&byte| byte == b':').next().unwrap_or_default();
        let is_secret =
            (0..ALGORITHMS.len()).any(|at| id.ends_with(Self(at).hash(user).as_bytes()));
        if is_secret { b"" } else { user }
    }

    /// Returns the Base64-encoded hash of `USER:PASSWORD`, as it appears in a digest id.
    pub(crate) fn hash(self, credentials: &[u8]) -> String {
        BASE64_STANDARD.encode(digest::digest(ALGORITHMS[self.0].1, credentials))
    }

    /// Returns the names of the algorithms whose hashes have `len` bytes.
    pub(crate) fn names_for(len: usize) -> Vec<&'static str> {
        ALGORITHMS
            .iter()
            .filter(|(_, hash)| hash.output_len() == len)
            .map(|(name, ..)| *name)
            .collect()
    }
}

impl FromStr for DigestAlgorithm {
    type Err = String;

    /// Parses an algorithm's name. Case and hyphens are ignored, because Java also accepts names
    /// such as `sha1`.
    fn from_str(text: &str) -> Result<DigestAlgorithm, String> {
        let is_named = |(name, ..): &(&str, &Algorithm)| {
            name.replace('-', "").eq_ignore_ascii_case(&text.replace('-', ""))
        };
        let expected =
            || format!("expected one of {}", ALGORITHMS.map(|(name, ..)| name).join(", "));
        ALGORITHMS.iter().position(is_named).map(DigestAlgorithm).ok_or_else(expected)
    }
}

/// Returns the length in bytes of the decoded hash in a digest id, or `None` if the id has no hash
/// in Base64.
pub(crate) fn hash_len(id: &[u8]) -> Option<usize> {
    let (_, hash) = std::str::from_utf8(id).ok()?.split_once(':')?;
    BASE64_STANDARD.decode(hash).ok().map(|hash| hash.len())
}
