//! The tokens of `--auth-token=jwt`: those of etcd, so that either server accepts what the other
//! one has signed.
//!
//! Such a token names its user and the auth revision at which it was made. The private key is
//! needed to make one; a member with only the public key can check it. After any change of users
//! and roles it is refused for requests on keys
//! ([`Proof::AuthRevision`](tenure_store::Proof::AuthRevision)), and clients log in again.
//!
//! ```text
//! token  = base64(header) "." base64(claims) "." base64(signature of what is before)        RFC 7519, RFC 7515
//! header = {"alg":METHOD,"typ":"JWT"}
//! claims = {"exp":UNIX_SECONDS,"revision":AUTH_REVISION,"username":NAME}
//! ```
//!
//! The format is a few lines; the libraries for it bring cryptography of their own.

mod key;

use std::ops::Range;
use std::path::PathBuf;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::{Value, json};
use tenure_tls::TlsError;

use self::key::Key;
pub use self::key::SignMethod;
use super::cache::TokenCache;

/// How tokens are signed, and with which keys (PEM, or the bytes of a secret).
#[derive(Clone, Debug)]
pub struct JwtSettings {
    /// The algorithm. Tokens with another one are refused.
    pub method: SignMethod,
    /// The file of the key that checks; it follows from the other one if that is given.
    pub public_key: Option<PathBuf>,
    /// The file of the key that signs; without it, this member only checks.
    pub private_key: Option<PathBuf>,
    /// How long a token lasts.
    pub ttl: Duration,
}

/// What a token says that was signed with the right key.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Claims {
    /// The user.
    pub(crate) name: String,
    /// The auth revision at which it was made.
    pub(crate) revision: u64,
    /// When it is valid, in seconds since 1970.
    valid_s: Range<f64>,
}

/// Signs tokens and checks them.
pub struct Jwt {
    method: SignMethod,
    key: Key,
    ttl: Duration,
    /// Tokens that were checked before: a signature costs as much as several reads.
    checked: Mutex<TokenCache<Claims>>,
}

impl Jwt {
    /// Reads the keys.
    pub fn new(settings: &JwtSettings) -> Result<Jwt, TlsError> {
        let method = settings.method;
        let ttl = settings.ttl;
        Ok(Jwt { method, key: Key::read(settings)?, ttl, checked: Mutex::default() })
    }

    /// A token for a user; none if this member only checks them.
    pub(crate) fn sign(&self, name: &str, revision: u64) -> Option<String> {
        let expires_s = since_1970().saturating_add(self.ttl).as_secs();
        self.sign_claims(&json!({ "exp": expires_s, "revision": revision, "username": name }))
    }

    fn sign_claims(&self, claims: &Value) -> Option<String> {
        let header = json!({ "alg": self.method.name, "typ": "JWT" });
        let [header, claims] =
            [&header, claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string()));
        let signed = format!("{header}.{claims}");
        let signature = self.key.sign(signed.as_bytes())?;
        Some(format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature)))
    }

    /// What a token says, if it is valid now.
    pub(crate) fn check(&self, token: &str) -> Option<Claims> {
        let now_s = since_1970().as_secs_f64();
        let is_valid = |claims: &Claims| claims.valid_s.contains(&now_s);
        let checked = || self.checked.lock().unwrap_or_else(PoisonError::into_inner);
        let known = checked().get(token).cloned();
        if known.is_some() {
            return known.filter(is_valid);
        }
        let claims = self.read(token).filter(is_valid)?;
        checked().insert(token, claims.clone());
        Some(claims)
    }

    /// What a token says, if it was signed with our key and method.
    fn read(&self, token: &str) -> Option<Claims> {
        let decode = |part: &str| URL_SAFE_NO_PAD.decode(part).ok();
        let (signed, signature) = token.rsplit_once('.')?;
        if !self.key.has_signed(signed.as_bytes(), &decode(signature)?) {
            return None;
        }
        let (header, claims) = signed.split_once('.')?;
        let [header, claims] =
            [header, claims].map(|part| serde_json::from_slice(&decode(part)?).ok());
        let header: Value = header?;
        let claims: Value = claims?;
        // "crit" names extensions that must be understood.
        if header["alg"] != self.method.name || header.get("crit").is_some() {
            return None;
        }
        // As in etcd, a moment may be missing, or zero.
        let moment = |name: &str, default: f64| {
            let Some(moment) = claims.get(name) else { return Some(default) };
            moment.as_f64().map(|moment| if moment == 0.0 { default } else { moment })
        };
        Some(Claims {
            name: claims["username"].as_str()?.to_owned(),
            revision: claims["revision"].as_f64()? as u64,
            valid_s: moment("nbf", 0.0)?..moment("exp", f64::INFINITY)?,
        })
    }
}

/// Tokens of others are valid by the time of the world, not by that of the cluster.
fn since_1970() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

#[cfg(test)]
mod tests;
