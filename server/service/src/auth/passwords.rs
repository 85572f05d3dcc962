//! Hashes and checks passwords with bcrypt, on dedicated threads.
//!
//! At the default cost, each operation takes about 60 ms of CPU time. The queue is therefore fair
//! among clients, so that a client that tries a thousand passwords does not keep other clients from
//! logging in.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use bytes::Bytes;

use crate::admission::blocking_pool::BlockingPool;
use crate::admission::client_id::ClientId;
use crate::error::{AuthError, Error};

/// Maximum length of a password. bcrypt ignores any further bytes, so longer passwords are
/// rejected, as in etcd.
const MAX_PASSWORD_BYTES: usize = 72;

/// The password with which a member sets up the user root. `Debug` does not show it.
#[derive(Clone)]
pub struct RootPassword(pub(crate) String);

/// Parses the contents of a password file: one line of 1 to 72 bytes, with or without a line end.
impl FromStr for RootPassword {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<RootPassword, Self::Err> {
        let line = text.trim_end_matches(['\r', '\n']);
        if line.is_empty() || line.len() > MAX_PASSWORD_BYTES || line.contains('\n') {
            return Err("the password must be one line of 1 to 72 bytes");
        }
        Ok(RootPassword(line.to_owned()))
    }
}

impl fmt::Debug for RootPassword {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("RootPassword").finish_non_exhaustive()
    }
}

/// Hashes and checks passwords.
pub(crate) struct Passwords {
    pool: Arc<BlockingPool>,
    cost: u32,
    /// A hash that matches no password. It is checked for a user who does not exist, so that the
    /// response time does not reveal which users exist.
    dummy_hash: Bytes,
}

impl Passwords {
    pub(crate) fn new(pool: Arc<BlockingPool>, cost: u32) -> Passwords {
        // An arbitrary salt and digest in bcrypt's alphabet. Computing a real hash would delay
        // every start.
        let dummy_hash = format!("$2b${cost:02}${:.<53}", "").into();
        Passwords { pool, cost, dummy_hash }
    }

    /// Computes the bcrypt hash that is stored for a password.
    pub(crate) async fn hash(
        &self,
        client: ClientId,
        password: String,
        salt: [u8; 16],
    ) -> Result<Bytes, Error> {
        if password.len() > MAX_PASSWORD_BYTES {
            return Err(AuthError::PasswordTooLong.into());
        }
        let cost = self.cost;
        let hash = self.run(client, move || bcrypt::hash_with_salt(password, cost, salt)).await?;
        hash.map(|hash| hash.to_string().into()).map_err(|error| Error::Internal(error.to_string()))
    }

    /// Checks whether `password` matches `hash`. If there is no hash, the result is false, but the
    /// check takes the usual time.
    pub(crate) async fn matches(
        &self,
        client: ClientId,
        password: String,
        hash: Option<Bytes>,
    ) -> Result<bool, Error> {
        let hash = hash.filter(|hash| !hash.is_empty());
        let is_somebody = hash.is_some();
        let hash = hash.unwrap_or_else(|| self.dummy_hash.clone());
        let is_equal = self.run(client, move || {
            canonical(&hash).is_some_and(|hash| bcrypt::verify(password, &hash).unwrap_or(false))
        });
        Ok(is_equal.await? && is_somebody)
    }

    async fn run<T: Send + 'static>(
        &self,
        client: ClientId,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Error> {
        let permit = self.pool.password_permit(client).await;
        let result = self.pool.run_for_password(move || {
            let _permit = permit;
            work()
        });
        Ok(result.await?)
    }
}

/// Normalizes a bcrypt hash to the form that the `bcrypt` crate accepts, or returns `None` if the
/// hash is malformed.
///
/// Clients may supply their own hashes. etcd ignores a hash's minor version, the four unused bits
/// of its salt, and anything after the digest, such as a newline.
fn canonical(hash: &[u8]) -> Option<String> {
    const DIGITS: &[u8] = b"./ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789";
    /// The index of the salt's last character in a bcrypt hash, counted from after the version
    /// prefix such as `$2b$`.
    const LAST_OF_SALT: usize = 24;
    /// The length of a bcrypt hash without its version prefix such as `$2b$`: the cost, a `$`, the
    /// salt and the digest.
    const END: usize = 56;
    let ([b'$', b'2', b'$', rest @ ..] | [b'$', b'2', _, b'$', rest @ ..]) = hash else {
        return None;
    };
    let mut rest = rest.get(..END)?.to_vec();
    rest[LAST_OF_SALT] =
        DIGITS[DIGITS.iter().position(|&digit| digit == rest[LAST_OF_SALT])? & 0x30];
    Some(format!("$2b${}", str::from_utf8(&rest).ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_hash_is_read_as_leniently_as_by_etcd() {
        let passwords = Passwords::new(BlockingPool::start().expect("threads"), 4);
        let hash = bcrypt::hash_with_salt("secret", 4, [0; 16]).expect("a hash").to_string();
        let with_salt_bits = format!("{}A{}", &hash[..28], &hash[29..]);
        for hash in [format!("{hash}\n"), hash.replacen("2y", "2", 1), with_salt_bits] {
            for (password, is_right) in [("secret", true), ("other", false)] {
                let matches = passwords
                    .matches(ClientId::default(), password.to_owned(), Some(hash.clone().into()))
                    .await;
                assert_eq!(matches, Ok(is_right), "{hash}");
            }
        }
    }

    #[tokio::test]
    async fn unknown_user_is_checked_against_a_dummy_hash() {
        let passwords = Passwords::new(BlockingPool::start().expect("threads"), 4);
        let dummy_hash = std::str::from_utf8(&passwords.dummy_hash).expect("text");
        assert_eq!(bcrypt::verify("", dummy_hash).ok(), Some(false), "bcrypt can read it");
        for password in ["", "root"] {
            assert!(
                !passwords
                    .matches(ClientId::default(), password.to_owned(), None)
                    .await
                    .expect("a check")
            );
            let hash = passwords
                .hash(ClientId::default(), password.to_owned(), [7; 16])
                .await
                .expect("a hash");
            assert!(
                passwords
                    .matches(ClientId::default(), password.to_owned(), Some(hash))
                    .await
                    .expect("a check")
            );
        }
    }
}
