//! The envelope around the content of objects. It detects corruption and renaming. With a key, it
//! also encrypts and authenticates the content.
//!
//! ```text
//! object = header content tag
//! header = "TENURECB" version:1 key_id:8 salt:32 crc:4              key_id is 0 without encryption
//! ```
//!
//! `crc` is the CRC-32C of the bytes before it. It tells a damaged object, which an upload skips,
//! from a newer format or an unknown key, which need the operator. Later formats must therefore
//! keep the magic, the version and `crc` at their offsets.
//!
//! Each object has its own AES-256-GCM key, which HKDF-SHA256 derives from the operator's key and
//! the random salt, so the nonce can be constant. The associated data are the header and the
//! object's name. Without encryption, the tag is a CRC-32C of the associated data and the content.

#[cfg_attr(not(feature = "encryption"), path = "no_key.rs")]
mod key;

use std::fmt;

use bytes::Bytes;

use self::key::Key;
use crate::error::ObjectError;
use crate::point::SettingError;

const MAGIC: &[u8; 8] = b"TENURECB";
const VERSION: u8 = 1;
pub(crate) const SALT_BYTES: usize = 32;
const HEADER_BYTES: usize = MAGIC.len() + 1 + 8 + SALT_BYTES + 4;
const MAX_TAG_BYTES: usize = 16;
/// The minimum length of a key in the key file. In hexadecimal digits, this is 128 bits.
const MIN_KEY_BYTES: usize = 32;

/// The encryption keys of a backup, or no encryption.
#[derive(Clone)]
pub struct Encryption(Vec<Key>);

impl Encryption {
    /// Parses a key file with one key per line, as `openssl rand -hex 32` or `-base64 32` prints
    /// them. Lines that begin with `#` are comments.
    ///
    /// The first key encrypts new objects, and every key can decrypt. To rotate keys, put a new key
    /// at the top, and keep the old key for as long as its objects are retained.
    ///
    /// # Errors
    ///
    /// Fails if the file has no key, if a line that is neither empty nor a comment is not a key of
    /// at least 32 hexadecimal or base64 digits, or if the crate was built without the feature
    /// `encryption`.
    pub fn from_key_file(content: &[u8]) -> Result<Encryption, SettingError> {
        let mut keys = Vec::new();
        for (number, line) in
            (1..).zip(content.split(|&byte| byte == b'\n').map(<[u8]>::trim_ascii))
        {
            if line.is_empty() || line.starts_with(b"#") {
                continue;
            }
            if !is_key(line) {
                return Err(SettingError::new(format!(
                    "line {number} is not a key of at least 32 hexadecimal or base64 digits, as \
                     `openssl rand -hex 32` prints one. A comment must begin with #"
                )));
            }
            keys.push(Key::new(line)?);
        }
        if keys.is_empty() {
            return Err(SettingError::new("it has no key; `openssl rand -hex 32` prints one"));
        }
        Ok(Encryption(keys))
    }

    /// Disables encryption. Anyone who can read the bucket can then read the whole state, and
    /// anyone who can write to the bucket can change what is restored.
    pub fn none() -> Encryption {
        Encryption(Vec::new())
    }

    /// The id of the key that encrypts new objects, or 0 without encryption. The id is stored in
    /// each object's header.
    pub(crate) fn key_id(&self) -> u64 {
        self.0.first().map_or(0, Key::id)
    }

    /// Returns the bytes to store for the object `name`: a header, then `content` (encrypted if
    /// there is a key), then an authentication tag or a checksum. The tag or checksum also covers
    /// `name`, so that a renamed object is detected.
    pub(crate) fn seal(&self, name: &str, salt: [u8; SALT_BYTES], content: &[u8]) -> Bytes {
        let mut object = Vec::with_capacity(HEADER_BYTES + content.len() + MAX_TAG_BYTES);
        object.extend([&MAGIC[..], &[VERSION], &self.key_id().to_le_bytes(), &salt].concat());
        object.extend(crc32c::crc32c(&object).to_le_bytes());
        let associated = [&object, name.as_bytes()].concat();
        object.extend_from_slice(content);
        if let Some(key) = self.0.first() {
            key.seal(&salt, &associated, &mut object, HEADER_BYTES);
        } else {
            object.extend_from_slice(checksum(&associated, content).as_ref());
        }
        object.into()
    }

    /// Verifies and decrypts an object. Returns its content and the id of the key that encrypted it
    /// (0 if it is not encrypted).
    pub(crate) fn open(&self, name: &str, object: Bytes) -> Result<(Bytes, u64), ObjectError> {
        let header: [u8; HEADER_BYTES] = *object.first_chunk().ok_or(ObjectError::Damaged)?;
        let (fields, crc) = header.split_last_chunk().ok_or(ObjectError::Damaged)?;
        if crc32c::crc32c(fields).to_le_bytes() != *crc {
            return Err(ObjectError::Damaged);
        }
        let rest = fields.strip_prefix(MAGIC).and_then(|rest| rest.strip_prefix(&[VERSION]));
        let rest = rest.ok_or(ObjectError::NewerFormat)?;
        let (id, salt) = rest.split_first_chunk().ok_or(ObjectError::Damaged)?;
        let id = u64::from_le_bytes(*id);
        let associated = [&header, name.as_bytes()].concat();
        if id == 0 {
            let (content, tag) =
                object[HEADER_BYTES..].split_last_chunk().ok_or(ObjectError::Damaged)?;
            return match checksum(&associated, content) == *tag {
                false => Err(ObjectError::Damaged),
                true if self.0.is_empty() => Ok((object.slice_ref(content), id)),
                true => Err(ObjectError::NotEncrypted),
            };
        }
        let key = self.0.iter().find(|key| key.id() == id).ok_or(ObjectError::WrongKey(id))?;
        let mut object = Vec::from(object);
        let len =
            key.open(salt, &associated, &mut object[HEADER_BYTES..]).ok_or(ObjectError::Damaged)?;
        Ok((Bytes::from(object).slice(HEADER_BYTES..HEADER_BYTES + len), id))
    }
}

fn is_key(line: &[u8]) -> bool {
    let digits = line.strip_suffix(b"==").or(line.strip_suffix(b"=")).unwrap_or(line);
    let is_hex = line.iter().all(u8::is_ascii_hexdigit);
    let is_base64 = line.len().is_multiple_of(4)
        && digits.iter().all(|it| it.is_ascii_alphanumeric() || b"+/".contains(it));
    line.len() >= MIN_KEY_BYTES && (is_hex || is_base64)
}

fn checksum(associated: &[u8], content: &[u8]) -> [u8; 4] {
    crc32c::crc32c_append(crc32c::crc32c(associated), content).to_le_bytes()
}

impl fmt::Debug for Encryption {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Encryption({} keys)", self.0.len())
    }
}

#[cfg(test)]
#[cfg(feature = "encryption")]
mod tests {
    use super::*;

    fn keys(letters: &str) -> Encryption {
        let file: String =
            letters.chars().map(|letter| letter.to_string().repeat(32) + "\r\n").collect();
        Encryption::from_key_file(file.as_bytes()).expect("long enough")
    }

    #[test]
    fn tampering_with_an_object_or_its_name_is_reported_as_damage() {
        for encryption in [keys("a"), Encryption::none()] {
            let object = encryption.seal("name", [7; _], b"a secret");
            assert_eq!(
                encryption.open("name", object.clone()).expect("it is intact").0,
                "a secret"
            );
            assert_eq!(
                object.windows(6).any(|window| window == b"secret"),
                encryption.key_id() == 0
            );
            let is_damaged =
                |name, object| matches!(encryption.open(name, object), Err(ObjectError::Damaged));
            assert!(is_damaged("other", object.clone()));
            for at in 0..object.len() {
                assert!(is_damaged("name", object.slice(..at)), "{at} bytes");
                for bit in 0..8 {
                    let mut changed = object.to_vec();
                    changed[at] ^= 1 << bit;
                    assert!(is_damaged("name", changed.into()), "byte {at}, bit {bit}");
                }
            }
        }
    }

    #[test]
    fn an_intact_header_with_another_version_or_magic_is_an_unknown_format() {
        for (at, byte) in [(MAGIC.len(), VERSION + 1), (MAGIC.len(), VERSION - 1), (0, !MAGIC[0])] {
            let mut object = keys("a").seal("name", [7; _], b"").to_vec();
            object[at] = byte;
            let (fields, crc) = object[..HEADER_BYTES].split_last_chunk_mut().expect("a header");
            *crc = crc32c::crc32c(fields).to_le_bytes();
            let result = keys("a").open("name", object.into());
            assert!(matches!(result, Err(ObjectError::NewerFormat)), "byte {at} is {byte}");
        }
    }

    #[test]
    fn a_comment_is_never_a_key() {
        let parse = |first_line: &str| {
            Encryption::from_key_file(format!("{first_line}\n{}", "a".repeat(32)).as_bytes())
        };
        let commented =
            parse("# rotated in December by the platform team").expect("a comment and a key");
        assert_eq!(commented.key_id(), keys("a").key_id());
        for text in ["rotated in December by the platform team", &"-".repeat(40), &"=".repeat(40)] {
            assert!(parse(text).expect_err(text).to_string().starts_with("line 1 "));
        }
        assert!(parse(&format!("{}/w==", "Qk+9".repeat(10))).is_ok());
    }

    #[test]
    fn the_first_key_encrypts_and_all_decrypt() {
        let open = |writer: Encryption, reader: Encryption| {
            reader.open("name", writer.seal("name", [7; _], b""))
        };
        assert!(open(keys("a"), keys("ba")).is_ok());
        assert!(matches!(open(keys("ba"), keys("a")), Err(ObjectError::WrongKey(_))));
        assert!(matches!(open(keys("a"), Encryption::none()), Err(ObjectError::WrongKey(_))));
        assert!(matches!(open(Encryption::none(), keys("a")), Err(ObjectError::NotEncrypted)));
        assert!(
            Encryption::from_key_file(b"password\n").is_err()
                && Encryption::from_key_file(b"\n").is_err()
        );
    }
}
