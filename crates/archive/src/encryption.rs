//! The envelope of every object: it detects damage and renaming, and with a key it also hides and authenticates the content.
//!
//! ```text
//! object = "TENUREAR" version:1 key_id:8 salt:32 content tag        key_id is 0 without encryption
//! ```
//!
//! Each object has its own AES-256-GCM key, which HKDF-SHA256 derives from the operator's key and the random salt, so the nonce can be
//! constant. The associated data are the header and the object's name. Without encryption, the tag is a SHA-256 of these and the content.

use std::fmt;

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use aws_lc_rs::digest::{Context, Digest, SHA256, SHA256_OUTPUT_LEN, digest};
use aws_lc_rs::hkdf::{HKDF_SHA256, Salt};
use bytes::Bytes;

use crate::error::ObjectError;
use crate::point::SettingError;

const MAGIC: &[u8; 8] = b"TENUREAR";
const VERSION: u8 = 1;
pub(crate) const SALT_BYTES: usize = 32;
const HEADER_BYTES: usize = MAGIC.len() + 1 + 8 + SALT_BYTES;
/// 128 bits, in hexadecimal digits.
const MIN_KEY_BYTES: usize = 32;

/// The encryption keys of an archive, or no encryption.
#[derive(Clone)]
pub struct Encryption(Vec<Key>);

#[derive(Clone)]
struct Key {
    id: u64,
    secret: Vec<u8>,
}

impl Encryption {
    /// Parses a key file with one key per line, as `openssl rand -hex 32` prints them. The first one encrypts, and all of them
    /// decrypt. So to rotate, put a new key at the top, and keep the old one for as long as objects are retained.
    ///
    /// # Errors
    ///
    /// If there is no key, or one has fewer than 32 characters.
    pub fn from_key_file(content: &[u8]) -> Result<Encryption, SettingError> {
        let lines =
            content.split(|&byte| byte == b'\n').map(<[u8]>::trim_ascii).filter(|line| !line.is_empty());
        let keys: Vec<Key> = lines.map(Key::new).collect();
        if keys.is_empty() || keys.iter().any(|key| key.secret.len() < MIN_KEY_BYTES) {
            return Err(SettingError::new(
                "each line must be a random key of at least 32 characters, as `openssl rand -hex 32` prints one",
            ));
        }
        Ok(Encryption(keys))
    }

    /// No encryption. Everybody who can read the bucket can read the whole state, and everybody who can write to it can change what is restored.
    pub fn none() -> Encryption {
        Encryption(Vec::new())
    }

    /// The id of the key that encrypts, which is in each object; 0 without one.
    pub(crate) fn key_id(&self) -> u64 {
        self.0.first().map_or(0, |key| key.id)
    }

    pub(crate) fn seal(&self, name: &str, salt: [u8; SALT_BYTES], content: &[u8]) -> Bytes {
        let mut object = Vec::with_capacity(HEADER_BYTES + content.len() + SHA256_OUTPUT_LEN);
        object.extend([&MAGIC[..], &[VERSION], &self.key_id().to_le_bytes(), &salt].concat());
        let associated = [&object, name.as_bytes()].concat();
        object.extend_from_slice(content);
        if let Some(key) = self.0.first() {
            let tag = key.derive(&salt).seal_in_place_separate_tag(
                nonce(),
                Aad::from(associated),
                &mut object[HEADER_BYTES..],
            );
            object.extend_from_slice(tag.expect("an object is far below the limit of AES-GCM").as_ref());
        } else {
            object.extend_from_slice(checksum(&associated, content).as_ref());
        }
        object.into()
    }

    /// The content, and the id of its key.
    pub(crate) fn open(&self, name: &str, object: Bytes) -> Result<(Bytes, u64), ObjectError> {
        let header: [u8; HEADER_BYTES] = *object.first_chunk().ok_or(ObjectError::Damaged)?;
        let (&version, rest) =
            header.strip_prefix(MAGIC).and_then(<[u8]>::split_first).ok_or(ObjectError::Damaged)?;
        let (id, salt) = rest.split_first_chunk().ok_or(ObjectError::Damaged)?;
        let (id, associated) = (u64::from_le_bytes(*id), [&header, name.as_bytes()].concat());
        if version != VERSION {
            return Err(if version > VERSION { ObjectError::NewerFormat } else { ObjectError::Damaged });
        }
        if id == 0 {
            let (content, tag) =
                object[HEADER_BYTES..].split_last_chunk::<SHA256_OUTPUT_LEN>().ok_or(ObjectError::Damaged)?;
            return match checksum(&associated, content).as_ref() == tag {
                false => Err(ObjectError::Damaged),
                true if self.0.is_empty() => Ok((object.slice_ref(content), id)),
                true => Err(ObjectError::NotEncrypted),
            };
        }
        let key = self.0.iter().find(|key| key.id == id).ok_or(ObjectError::WrongKey(id))?;
        let mut object = Vec::from(object);
        let content =
            key.derive(salt).open_in_place(nonce(), Aad::from(associated), &mut object[HEADER_BYTES..]);
        let len = content.map_err(|_| ObjectError::Damaged)?.len();
        Ok((Bytes::from(object).slice(HEADER_BYTES..HEADER_BYTES + len), id))
    }
}

impl Key {
    fn new(secret: &[u8]) -> Key {
        let hash = digest(&SHA256, &[b"tenure archive key id", secret].concat());
        let id = u64::from_le_bytes(*hash.as_ref().first_chunk().expect("a hash is longer"));
        Key { id: id.max(1), secret: secret.to_vec() }
    }

    fn derive(&self, salt: &[u8]) -> LessSafeKey {
        let extracted = Salt::new(HKDF_SHA256, salt).extract(&self.secret);
        let key = extracted.expand(&[b"tenure archive object"], &AES_256_GCM).expect("a key is short");
        LessSafeKey::new(UnboundKey::from(key))
    }
}

fn nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; _])
}

fn checksum(associated: &[u8], content: &[u8]) -> Digest {
    let mut hash = Context::new(&SHA256);
    hash.update(associated);
    hash.update(content);
    hash.finish()
}

impl fmt::Debug for Encryption {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Encryption({} keys)", self.0.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys(letters: &str) -> Encryption {
        let file: String = letters.chars().map(|letter| letter.to_string().repeat(32) + "\r\n").collect();
        Encryption::from_key_file(file.as_bytes()).expect("long enough")
    }

    #[test]
    fn tampering_with_an_object_or_its_name_is_detected() {
        for encryption in [keys("a"), Encryption::none()] {
            let object = encryption.seal("name", [7; _], b"a secret");
            assert_eq!(encryption.open("name", object.clone()).expect("it is intact").0, "a secret");
            assert_eq!(object.windows(6).any(|window| window == b"secret"), encryption.key_id() == 0);
            assert!(encryption.open("other", object.clone()).is_err());
            for at in 0..object.len() {
                let mut changed = object.to_vec();
                changed[at] ^= 1;
                assert!(
                    encryption.open("name", changed.into()).is_err()
                        && encryption.open("name", object.slice(..at)).is_err()
                );
            }
        }
    }

    #[test]
    fn the_first_key_encrypts_and_all_decrypt() {
        let open =
            |writer: Encryption, reader: Encryption| reader.open("name", writer.seal("name", [7; _], b""));
        assert!(open(keys("a"), keys("ba")).is_ok());
        assert!(matches!(open(keys("ba"), keys("a")), Err(ObjectError::WrongKey(_))));
        assert!(matches!(open(keys("a"), Encryption::none()), Err(ObjectError::WrongKey(_))));
        assert!(matches!(open(Encryption::none(), keys("a")), Err(ObjectError::NotEncrypted)));
        assert!(
            Encryption::from_key_file(b"password\n").is_err() && Encryption::from_key_file(b"\n").is_err()
        );
    }
}
