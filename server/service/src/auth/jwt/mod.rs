//! JSON Web Tokens, for `--auth-token=jwt`. The format is etcd's, so each server accepts tokens
//! that the other has signed.
//!
//! A token names its user and the auth revision at which it was issued. Issuing a token needs the
//! private key; a member with only the public key can still verify tokens. After any change to
//! users or roles, a token is rejected for requests on keys
//! ([`Proof::AuthRevision`](tenure_store::Proof::AuthRevision)), and the client logs in again.
//!
//! ```text
//! token  = base64(header) "." base64(claims) "." base64(signature of the preceding text)
//! header = {"alg":METHOD,"typ":"JWT"}
//! claims = {"exp":UNIX_SECONDS,"revision":AUTH_REVISION,"username":NAME}
//! ```
//!
//! The format (RFC 7519, RFC 7515) is implemented here because it takes only a few lines, whereas
//! JWT libraries bring their own cryptography.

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

/// The settings for signing and verifying JWTs. Key files contain PEM, or the raw bytes of an HMAC
/// secret.
#[derive(Clone, Debug)]
pub struct JwtSettings {
    /// The signing algorithm. Tokens with a different algorithm are rejected.
    pub method: SignMethod,
    /// The file with the public key, which verifies tokens. It is optional if the private key is
    /// given.
    pub public_key: Option<PathBuf>,
    /// The file with the private key or HMAC secret, which signs tokens. Without it, this member
    /// can only verify tokens.
    pub private_key: Option<PathBuf>,
    /// The lifetime of a token from the time at which it is issued.
    pub ttl: Duration,
}

/// The claims of a JWT whose signature has been verified.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Claims {
    /// The user's name.
    pub(crate) name: String,
    /// The auth revision at which the token was issued.
    pub(crate) revision: u64,
    /// The period in which the token is valid (`nbf` to `exp`), in seconds since the Unix epoch.
    valid_s: Range<f64>,
}

/// Signs and verifies JWTs.
pub struct Jwt {
    method: SignMethod,
    key: Key,
    ttl: Duration,
    /// A cache of verified tokens, because verifying a signature costs as much as several reads.
    checked: Mutex<TokenCache<Claims>>,
}

impl Jwt {
    /// Reads the keys that `settings` names.
    ///
    /// # Errors
    ///
    /// If a required key is missing or unreadable, does not fit the signing method, or does not
    /// match the other key.
    pub fn new(settings: &JwtSettings) -> Result<Jwt, TlsError> {
        let method = settings.method;
        let ttl = settings.ttl;
        let checked = Mutex::new(TokenCache::new(ttl));
        Ok(Jwt { method, key: Key::read(settings)?, ttl, checked })
    }

    /// Issues a token for the user `name` at auth revision `revision`. Returns `None` if this
    /// member has no private key.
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

    /// Verifies a token, and returns its claims if it is currently valid.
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

    /// Returns the claims of a token if it was signed with the configured key and method. Does not
    /// check whether the token has expired.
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
        // "crit" lists extensions that a verifier must understand, and none are supported.
        if header["alg"] != self.method.name || header.get("crit").is_some() {
            return None;
        }
        // As in etcd, a time claim that is missing or zero sets no bound.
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

/// The current Unix time. JWTs expire by the wall clock and not by cluster time, because other
/// systems may have issued them.
fn since_1970() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

#[cfg(test)]
mod tests;
