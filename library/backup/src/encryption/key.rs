//! An operator's encryption key, and the derivation of each object's AES-256-GCM key from it.

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::hkdf::{HKDF_SHA256, Salt};

use crate::point::SettingError;

#[derive(Clone)]
pub(super) struct Key {
    id: u64,
    secret: Vec<u8>,
}

impl Key {
    #[expect(clippy::unnecessary_wraps, reason = "it fails in a build without encryption")]
    pub(super) fn new(secret: &[u8]) -> Result<Key, SettingError> {
        let hash = digest(&SHA256, &[b"tenure backup key id", secret].concat());
        let id = u64::from_le_bytes(*hash.as_ref().first_chunk().expect("a hash is longer"));
        Ok(Key { id: id.max(1), secret: secret.to_vec() })
    }

    pub(super) fn id(&self) -> u64 {
        self.id
    }

    /// Encrypts `object[start..]` in place, and appends the authentication tag.
    pub(super) fn seal(&self, salt: &[u8], associated: &[u8], object: &mut Vec<u8>, start: usize) {
        let tag = self.derive(salt).seal_in_place_separate_tag(
            nonce(),
            Aad::from(associated),
            &mut object[start..],
        );
        object
            .extend_from_slice(tag.expect("an object is far below the limit of AES-GCM").as_ref());
    }

    /// Decrypts `sealed` in place. Returns the length of the plaintext, or `None` if authentication
    /// fails.
    pub(super) fn open(&self, salt: &[u8], associated: &[u8], sealed: &mut [u8]) -> Option<usize> {
        Some(self.derive(salt).open_in_place(nonce(), Aad::from(associated), sealed).ok()?.len())
    }

    fn derive(&self, salt: &[u8]) -> LessSafeKey {
        let extracted = Salt::new(HKDF_SHA256, salt).extract(&self.secret);
        let key =
            extracted.expand(&[b"tenure backup object"], &AES_256_GCM).expect("a key is short");
        LessSafeKey::new(UnboundKey::from(key))
    }
}

fn nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; _])
}
