//! Private keys. ring signs with those that it can load, which is much faster.

use std::fmt;
use std::sync::Arc;

use rsa::PrivateKey;
use rsa::pkcs1::DecodeRsaPrivateKey;
use rsa::pkcs8::{DecodePrivateKey, EncodePublicKey};
use rsa::signature::{SignatureEncoding, Signer as _};
use rustls::pki_types::{PrivateKeyDer, SubjectPublicKeyInfoDer, alg_id};
use rustls::sign::{Signer, SigningKey, public_key_to_spki};
use rustls::{SignatureAlgorithm, SignatureScheme};

use crate::{ecdsa, provider};

/// Loads a key in DER. As in Go, it may be PKCS #8, PKCS #1 or SEC 1, whatever its PEM label says.
pub(crate) fn load(der: &[u8]) -> Option<Arc<dyn SigningKey>> {
    let keys = provider().key_provider;
    let forms =
        [PrivateKeyDer::Pkcs8(der.into()), PrivateKeyDer::Pkcs1(der.into()), PrivateKeyDer::Sec1(der.into())];
    let of_ring = forms.iter().find_map(|form| keys.load_private_key(form.clone_key()).ok());
    of_ring.or_else(|| Some(Arc::new(OtherKey::load_ecdsa(der).or_else(|| OtherKey::load_rsa(der))?)))
}

type Sign = dyn Fn(SignatureScheme, &[u8]) -> Option<Vec<u8>> + Send + Sync;

/// In the order of preference.
const RSA_SCHEMES: &[SignatureScheme] = &[
    SignatureScheme::RSA_PSS_SHA256,
    SignatureScheme::RSA_PSS_SHA384,
    SignatureScheme::RSA_PSS_SHA512,
    SignatureScheme::RSA_PKCS1_SHA256,
    SignatureScheme::RSA_PKCS1_SHA384,
    SignatureScheme::RSA_PKCS1_SHA512,
];

/// A key that ring does not load: of P-521; without its public half, as Java writes it; or RSA with other than 2048, 3072 or
/// 4096 bits.
#[derive(Clone)]
struct OtherKey {
    /// A signer has only the chosen one.
    schemes: &'static [SignatureScheme],
    public: SubjectPublicKeyInfoDer<'static>,
    sign: Arc<Sign>,
}

impl OtherKey {
    fn load_rsa(der: &[u8]) -> Option<OtherKey> {
        let key = PrivateKey::from_pkcs8_der(der).ok().or_else(|| PrivateKey::from_pkcs1_der(der).ok())?;
        let public = key.to_public_key().to_public_key_der().ok()?.into_vec().into();
        let sign = move |scheme, message: &[u8]| {
            macro_rules! sign {
                ($padding:ident, $hash:ident) => {
                    rsa::$padding::SigningKey::<sha2::$hash>::new(key.clone())
                        .try_sign(message)
                        .ok()
                        .map(|it| it.to_vec())
                };
            }
            match scheme {
                SignatureScheme::RSA_PSS_SHA256 => sign!(pss, Sha256),
                SignatureScheme::RSA_PSS_SHA384 => sign!(pss, Sha384),
                SignatureScheme::RSA_PSS_SHA512 => sign!(pss, Sha512),
                SignatureScheme::RSA_PKCS1_SHA256 => sign!(pkcs1v15, Sha256),
                SignatureScheme::RSA_PKCS1_SHA384 => sign!(pkcs1v15, Sha384),
                SignatureScheme::RSA_PKCS1_SHA512 => sign!(pkcs1v15, Sha512),
                _ => None,
            }
        };
        Some(OtherKey { schemes: RSA_SCHEMES, public, sign: Arc::new(sign) })
    }

    fn load_ecdsa(der: &[u8]) -> Option<OtherKey> {
        macro_rules! load {
            ($curve:ident, $id:ident, $scheme:ident) => {{
                let secret = $curve::SecretKey::from_pkcs8_der(der).ok();
                secret.or_else(|| $curve::SecretKey::from_sec1_der(der).ok()).map(|secret| {
                    let key = $curve::ecdsa::SigningKey::from(secret);
                    let public = public_key_to_spki(&alg_id::$id, key.verifying_key().to_sec1_point(false));
                    let sign = move |_, message: &[u8]| {
                        let signature: $curve::ecdsa::Signature = key.try_sign(message).ok()?;
                        Some(ecdsa::to_der(&signature.to_bytes()))
                    };
                    OtherKey { schemes: &[SignatureScheme::$scheme], public, sign: Arc::new(sign) }
                })
            }};
        }
        load!(p256, ECDSA_P256, ECDSA_NISTP256_SHA256)
            .or_else(|| load!(p384, ECDSA_P384, ECDSA_NISTP384_SHA384))
            .or_else(|| load!(p521, ECDSA_P521, ECDSA_NISTP521_SHA512))
    }
}

impl fmt::Debug for OtherKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OtherKey").field("schemes", &self.schemes).finish_non_exhaustive()
    }
}

impl SigningKey for OtherKey {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        let scheme = self.schemes.iter().find(|scheme| offered.contains(scheme))?;
        Some(Box::new(OtherKey { schemes: std::slice::from_ref(scheme), ..self.clone() }))
    }

    fn public_key(&self) -> Option<SubjectPublicKeyInfoDer<'_>> {
        Some(self.public.clone())
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        if self.schemes == RSA_SCHEMES { SignatureAlgorithm::RSA } else { SignatureAlgorithm::ECDSA }
    }
}

impl Signer for OtherKey {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, rustls::Error> {
        (self.sign)(self.scheme(), message).ok_or_else(|| rustls::Error::General("signing failed".to_owned()))
    }

    fn scheme(&self) -> SignatureScheme {
        self.schemes[0]
    }
}
