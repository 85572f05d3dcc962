//! Private keys. ring signs with those that it can load, which is much faster.

use std::fmt;
use std::sync::Arc;

use p256::ecdsa::signature::Signer as _;
use p256::pkcs8::DecodePrivateKey;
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
    of_ring.or_else(|| Some(Arc::new(CurveKey::load(der)?)))
}

type Sign = dyn Fn(&[u8]) -> Option<Vec<u8>> + Send + Sync;

/// An ECDSA key that ring does not load: of P-521, or without its public half, as Java writes it.
#[derive(Clone)]
struct CurveKey {
    scheme: SignatureScheme,
    public: SubjectPublicKeyInfoDer<'static>,
    sign: Arc<Sign>,
}

impl CurveKey {
    fn load(der: &[u8]) -> Option<CurveKey> {
        macro_rules! load {
            ($curve:ident, $id:ident, $scheme:ident) => {{
                let secret = $curve::SecretKey::from_pkcs8_der(der).ok();
                secret.or_else(|| $curve::SecretKey::from_sec1_der(der).ok()).map(|secret| {
                    let key = $curve::ecdsa::SigningKey::from(secret);
                    let public = public_key_to_spki(&alg_id::$id, key.verifying_key().to_sec1_point(false));
                    let sign = move |message: &[u8]| {
                        let signature: $curve::ecdsa::Signature = key.try_sign(message).ok()?;
                        Some(ecdsa::to_der(&signature.to_bytes()))
                    };
                    CurveKey { scheme: SignatureScheme::$scheme, public, sign: Arc::new(sign) }
                })
            }};
        }
        load!(p256, ECDSA_P256, ECDSA_NISTP256_SHA256)
            .or_else(|| load!(p384, ECDSA_P384, ECDSA_NISTP384_SHA384))
            .or_else(|| load!(p521, ECDSA_P521, ECDSA_NISTP521_SHA512))
    }
}

impl fmt::Debug for CurveKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CurveKey").field("scheme", &self.scheme).finish_non_exhaustive()
    }
}

impl SigningKey for CurveKey {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        offered.contains(&self.scheme).then(|| Box::new(self.clone()) as Box<dyn Signer>)
    }

    fn public_key(&self) -> Option<SubjectPublicKeyInfoDer<'_>> {
        Some(self.public.clone())
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        SignatureAlgorithm::ECDSA
    }
}

impl Signer for CurveKey {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, rustls::Error> {
        (self.sign)(message).ok_or_else(|| rustls::Error::General("signing failed".to_owned()))
    }

    fn scheme(&self) -> SignatureScheme {
        self.scheme
    }
}
