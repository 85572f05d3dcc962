//! The algorithms that sign JWTs (RFC 7518, section 3.1), and their keys.

use std::path::Path;

use aws_lc_rs::hmac;
use rustls::SignatureScheme;
use rustls::sign::Signer;
use tenure_tls::{PublicKey, TlsError, ecdsa, read_private_key, read_public_key};

use super::JwtSettings;

/// An algorithm for signing JWTs, such as `RS256`.
#[derive(Clone, Copy, Debug)]
pub struct SignMethod {
    pub(super) name: &'static str,
    algorithm: Algorithm,
}

#[derive(Clone, Copy, Debug)]
enum Algorithm {
    /// HMAC, where one secret both signs and verifies.
    Secret(hmac::Algorithm),
    Pair(SignatureScheme),
}

impl SignMethod {
    /// Returns the method with this JWT `alg` name, or `None` if it is not supported. Names are
    /// case sensitive.
    pub fn from_name(name: &str) -> Option<SignMethod> {
        use Algorithm::{Pair, Secret};
        let methods = [
            ("HS256", Secret(hmac::HMAC_SHA256)),
            ("HS384", Secret(hmac::HMAC_SHA384)),
            ("HS512", Secret(hmac::HMAC_SHA512)),
            ("RS256", Pair(SignatureScheme::RSA_PKCS1_SHA256)),
            ("RS384", Pair(SignatureScheme::RSA_PKCS1_SHA384)),
            ("RS512", Pair(SignatureScheme::RSA_PKCS1_SHA512)),
            ("PS256", Pair(SignatureScheme::RSA_PSS_SHA256)),
            ("PS384", Pair(SignatureScheme::RSA_PSS_SHA384)),
            ("PS512", Pair(SignatureScheme::RSA_PSS_SHA512)),
            ("ES256", Pair(SignatureScheme::ECDSA_NISTP256_SHA256)),
            ("ES384", Pair(SignatureScheme::ECDSA_NISTP384_SHA384)),
            ("ES512", Pair(SignatureScheme::ECDSA_NISTP521_SHA512)),
            ("EdDSA", Pair(SignatureScheme::ED25519)),
        ];
        let found = methods.into_iter().find(|(known, _)| *known == name);
        found.map(|(name, algorithm)| SignMethod { name, algorithm })
    }
}

/// The key material that verifies JWTs, and also signs them if it includes a secret or a private
/// key.
pub(super) enum Key {
    Secret(hmac::Key),
    Pair { scheme: SignatureScheme, public: PublicKey, signer: Option<Box<dyn Signer>> },
}

impl Key {
    /// Reads the key files that `settings` names, and checks that they match the signing method and
    /// each other.
    pub(super) fn read(settings: &JwtSettings) -> Result<Key, TlsError> {
        let JwtSettings { method, public_key, private_key, .. } = settings;
        let missing = |what: &str| TlsError::from_setting("--auth-token", what);
        let scheme = match method.algorithm {
            Algorithm::Pair(scheme) => scheme,
            Algorithm::Secret(algorithm) => {
                let file = private_key
                    .as_deref()
                    .ok_or_else(|| missing("missing priv-key (the HMAC secret)"))?;
                let secret = tenure_tls::read(file)?;
                // Anyone could sign tokens with an empty secret.
                return if secret.is_empty() {
                    Err(TlsError::new(file, &"the secret is empty"))
                } else {
                    Ok(Key::Secret(hmac::Key::new(algorithm, &secret)))
                };
            }
        };
        let private = private_key.as_deref().map(|file| read_private(file, scheme)).transpose()?;
        let public = public_key.as_deref().map(|file| read_public(file, scheme)).transpose()?;
        let (public, signer) = match (public, private) {
            (None, None) => return Err(missing("missing priv-key or pub-key")),
            (Some(public), None) => (public, None),
            (Some(public), Some((own, _))) if public != own => {
                return Err(missing("public and private keys don't match"));
            }
            (_, Some((own, signer))) => (own, Some(signer)),
        };
        Ok(Key::Pair { scheme, public, signer })
    }

    /// Signs `message`. Returns `None` if there is no private key, or if signing fails.
    pub(super) fn sign(&self, message: &[u8]) -> Option<Vec<u8>> {
        match self {
            Key::Secret(key) => Some(hmac::sign(key, message).as_ref().to_vec()),
            Key::Pair { scheme, signer, .. } => {
                let signature = signer.as_ref()?.sign(message).ok()?;
                match ecdsa_width(*scheme) {
                    Some(width) => ecdsa::to_fixed(&signature, width),
                    None => Some(signature),
                }
            }
        }
    }

    /// Whether `signature` is a valid signature of `message` for this key.
    pub(super) fn has_signed(&self, message: &[u8], signature: &[u8]) -> bool {
        match self {
            Key::Secret(key) => hmac::verify(key, message, signature).is_ok(),
            Key::Pair { scheme, public, .. } => match ecdsa_width(*scheme) {
                Some(width) => {
                    signature.len() == 2 * width
                        && public.verifies(*scheme, message, &ecdsa::to_der(signature))
                }
                None => public.verifies(*scheme, message, signature),
            },
        }
    }
}

/// The length in bytes of each of the two integers (r and s) in an ECDSA signature; `None` if
/// `scheme` is not ECDSA.
fn ecdsa_width(scheme: SignatureScheme) -> Option<usize> {
    match scheme {
        SignatureScheme::ECDSA_NISTP256_SHA256 => Some(32),
        SignatureScheme::ECDSA_NISTP384_SHA384 => Some(48),
        SignatureScheme::ECDSA_NISTP521_SHA512 => Some(66),
        _ => None,
    }
}

/// Reads a private key, and returns its public key and a signer for `scheme`.
fn read_private(
    file: &Path,
    scheme: SignatureScheme,
) -> Result<(PublicKey, Box<dyn Signer>), TlsError> {
    let (key, public) = read_private_key(file)?;
    Ok((public, key.choose_scheme(&[scheme]).ok_or_else(|| wrong_key_type(file))?))
}

fn read_public(file: &Path, scheme: SignatureScheme) -> Result<PublicKey, TlsError> {
    Some(read_public_key(file)?)
        .filter(|key| key.is_for(scheme))
        .ok_or_else(|| wrong_key_type(file))
}

fn wrong_key_type(file: &Path) -> TlsError {
    TlsError::new(file, &"the key type does not match the sign-method")
}
