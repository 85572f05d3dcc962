//! Public keys and signature verification.

use aws_lc_rs::signature::{self as algorithms, UnparsedPublicKey, VerificationAlgorithm};
use rustls::SignatureScheme;
use x509_parser::prelude::{AlgorithmIdentifier, FromDer, SubjectPublicKeyInfo};
use x509_parser::public_key::RSAPublicKey;
use x509_parser::signature_algorithm::SignatureAlgorithm;

/// A public key of a kind that Go's TLS supports.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PublicKey {
    kind: Kind,
    /// The encoded key: a curve point, or an RSA key in PKCS #1 format.
    bytes: Vec<u8>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Kind {
    Rsa,
    P256,
    P384,
    P521,
    Ed25519,
}

/// A signature algorithm, with its hash function.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Algorithm {
    RsaPkcs1(Hash),
    RsaPss(Hash),
    /// ECDSA on any supported curve.
    Ecdsa(Hash),
    Ed25519,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Hash {
    Sha256,
    Sha384,
    Sha512,
}

/// The supported TLS signature schemes in order of preference, each with its algorithm and key
/// type.
const SCHEMES: [(SignatureScheme, Algorithm, Kind); 10] = [
    (SignatureScheme::ECDSA_NISTP256_SHA256, Algorithm::Ecdsa(Hash::Sha256), Kind::P256),
    (SignatureScheme::ECDSA_NISTP384_SHA384, Algorithm::Ecdsa(Hash::Sha384), Kind::P384),
    (SignatureScheme::ECDSA_NISTP521_SHA512, Algorithm::Ecdsa(Hash::Sha512), Kind::P521),
    (SignatureScheme::ED25519, Algorithm::Ed25519, Kind::Ed25519),
    (SignatureScheme::RSA_PSS_SHA256, Algorithm::RsaPss(Hash::Sha256), Kind::Rsa),
    (SignatureScheme::RSA_PSS_SHA384, Algorithm::RsaPss(Hash::Sha384), Kind::Rsa),
    (SignatureScheme::RSA_PSS_SHA512, Algorithm::RsaPss(Hash::Sha512), Kind::Rsa),
    (SignatureScheme::RSA_PKCS1_SHA256, Algorithm::RsaPkcs1(Hash::Sha256), Kind::Rsa),
    (SignatureScheme::RSA_PKCS1_SHA384, Algorithm::RsaPkcs1(Hash::Sha384), Kind::Rsa),
    (SignatureScheme::RSA_PKCS1_SHA512, Algorithm::RsaPkcs1(Hash::Sha512), Kind::Rsa),
];

/// The TLS signature schemes that can be verified, in order of preference.
pub(crate) fn schemes() -> Vec<SignatureScheme> {
    SCHEMES.map(|(scheme, ..)| scheme).into()
}

impl Algorithm {
    /// The algorithm of a TLS signature scheme, or `None` if the scheme is not supported.
    pub(crate) fn from_scheme(scheme: SignatureScheme) -> Option<Algorithm> {
        SCHEMES.into_iter().find_map(|(known, algorithm, _)| (known == scheme).then_some(algorithm))
    }

    /// Parses the algorithm of a certificate's signature (RFC 4055, RFC 5758, RFC 8410). If the
    /// algorithm is not accepted, the error describes it.
    pub(crate) fn from_identifier(
        identifier: &AlgorithmIdentifier<'_>,
    ) -> Result<Algorithm, String> {
        let id = identifier.algorithm.to_id_string();
        let unsupported = || format!("the unsupported algorithm {id}");
        Ok(match id.as_str() {
            "1.2.840.113549.1.1.11" => Algorithm::RsaPkcs1(Hash::Sha256),
            "1.2.840.113549.1.1.12" => Algorithm::RsaPkcs1(Hash::Sha384),
            "1.2.840.113549.1.1.13" => Algorithm::RsaPkcs1(Hash::Sha512),
            "1.2.840.10045.4.3.2" => Algorithm::Ecdsa(Hash::Sha256),
            "1.2.840.10045.4.3.3" => Algorithm::Ecdsa(Hash::Sha384),
            "1.2.840.10045.4.3.4" => Algorithm::Ecdsa(Hash::Sha512),
            "1.3.101.112" => Algorithm::Ed25519,
            "1.2.840.113549.1.1.10" => {
                let Ok(SignatureAlgorithm::RSASSA_PSS(parameters)) = identifier.try_into() else {
                    return Err(unsupported());
                };
                match (
                    parameters.hash_algorithm_oid().to_id_string().as_str(),
                    parameters.salt_length(),
                ) {
                    ("2.16.840.1.101.3.4.2.1", 32) => Algorithm::RsaPss(Hash::Sha256),
                    ("2.16.840.1.101.3.4.2.2", 48) => Algorithm::RsaPss(Hash::Sha384),
                    ("2.16.840.1.101.3.4.2.3", 64) => Algorithm::RsaPss(Hash::Sha512),
                    _ => {
                        return Err(
                            "RSA-PSS with a salt that is not as long as its SHA-2 hash".to_owned()
                        );
                    }
                }
            }
            "1.2.840.113549.1.1.4" | "1.2.840.113549.1.1.5" | "1.2.840.10045.4.1" => {
                return Err("SHA-1 or MD5, which is insecure".to_owned());
            }
            _ => return Err(unsupported()),
        })
    }
}

impl PublicKey {
    /// Parses a `SubjectPublicKeyInfo` in DER. Fails with a human-readable message if it is
    /// malformed or unsupported.
    pub fn parse(der: &[u8]) -> Result<PublicKey, String> {
        let (_, info) = SubjectPublicKeyInfo::from_der(der)
            .map_err(|_| "it is not a valid public key".to_owned())?;
        PublicKey::from_info(&info)
    }

    pub(crate) fn from_info(info: &SubjectPublicKeyInfo<'_>) -> Result<PublicKey, String> {
        let AlgorithmIdentifier { algorithm, parameters } = &info.algorithm;
        let curve = parameters
            .as_ref()
            .and_then(|curve| curve.as_oid().ok())
            .map(|curve| curve.to_id_string());
        let bytes = &info.subject_public_key.data;
        let kind = match (algorithm.to_id_string().as_str(), curve.as_deref()) {
            ("1.2.840.113549.1.1.1", _) => return PublicKey::from_pkcs1(bytes),
            ("1.2.840.10045.2.1", Some("1.2.840.10045.3.1.7")) => Kind::P256,
            ("1.2.840.10045.2.1", Some("1.3.132.0.34")) => Kind::P384,
            ("1.2.840.10045.2.1", Some("1.3.132.0.35")) => Kind::P521,
            ("1.3.101.112", _) => Kind::Ed25519,
            _ => {
                return Err(
                    "unsupported key type: expected RSA, P-256, P-384, P-521 or Ed25519".to_owned()
                );
            }
        };
        Ok(PublicKey { kind, bytes: bytes.to_vec() })
    }

    /// Parses an RSA public key in PKCS #1 format. The key must have 2048 to 8192 bits.
    pub(crate) fn from_pkcs1(der: &[u8]) -> Result<PublicKey, String> {
        let (_, key) =
            RSAPublicKey::from_der(der).map_err(|_| "it is not a valid RSA key".to_owned())?;
        let bits = 8 * key.modulus.iter().skip_while(|&&digit| digit == 0).count();
        if !(2048..=8192).contains(&bits) {
            return Err(format!("its RSA key has {bits} bits, and 2048 to 8192 are supported"));
        }
        Ok(PublicKey { kind: Kind::Rsa, bytes: der.to_vec() })
    }

    /// Whether this type of key can be used with a signature scheme.
    pub fn is_for(&self, scheme: SignatureScheme) -> bool {
        SCHEMES.iter().any(|&(known, _, kind)| (known, kind) == (scheme, self.kind))
    }

    /// Whether this key [matches](Self::is_for) the scheme, and the signature is valid. ECDSA
    /// signatures are in DER.
    pub fn verifies(&self, scheme: SignatureScheme, message: &[u8], signature: &[u8]) -> bool {
        let Some(algorithm) = Algorithm::from_scheme(scheme) else { return false };
        self.is_for(scheme) && self.has_signed(algorithm, message, signature)
    }

    pub(crate) fn has_signed(
        &self,
        algorithm: Algorithm,
        message: &[u8],
        signature: &[u8],
    ) -> bool {
        use Algorithm::{Ecdsa, RsaPkcs1, RsaPss};
        use Hash::{Sha256, Sha384, Sha512};
        let algorithm: &'static dyn VerificationAlgorithm = match (self.kind, algorithm) {
            (Kind::Rsa, RsaPkcs1(Sha256)) => &algorithms::RSA_PKCS1_2048_8192_SHA256,
            (Kind::Rsa, RsaPkcs1(Sha384)) => &algorithms::RSA_PKCS1_2048_8192_SHA384,
            (Kind::Rsa, RsaPkcs1(Sha512)) => &algorithms::RSA_PKCS1_2048_8192_SHA512,
            (Kind::Rsa, RsaPss(Sha256)) => &algorithms::RSA_PSS_2048_8192_SHA256,
            (Kind::Rsa, RsaPss(Sha384)) => &algorithms::RSA_PSS_2048_8192_SHA384,
            (Kind::Rsa, RsaPss(Sha512)) => &algorithms::RSA_PSS_2048_8192_SHA512,
            (Kind::P256, Ecdsa(Sha256)) => &algorithms::ECDSA_P256_SHA256_ASN1,
            (Kind::P256, Ecdsa(Sha384)) => &algorithms::ECDSA_P256_SHA384_ASN1,
            (Kind::P256, Ecdsa(Sha512)) => &algorithms::ECDSA_P256_SHA512_ASN1,
            (Kind::P384, Ecdsa(Sha256)) => &algorithms::ECDSA_P384_SHA256_ASN1,
            (Kind::P384, Ecdsa(Sha384)) => &algorithms::ECDSA_P384_SHA384_ASN1,
            (Kind::P384, Ecdsa(Sha512)) => &algorithms::ECDSA_P384_SHA512_ASN1,
            (Kind::P521, Ecdsa(Sha256)) => &algorithms::ECDSA_P521_SHA256_ASN1,
            (Kind::P521, Ecdsa(Sha384)) => &algorithms::ECDSA_P521_SHA384_ASN1,
            (Kind::P521, Ecdsa(Sha512)) => &algorithms::ECDSA_P521_SHA512_ASN1,
            (Kind::Ed25519, Algorithm::Ed25519) => &algorithms::ED25519,
            _ => return false,
        };
        UnparsedPublicKey::new(algorithm, &self.bytes).verify(message, signature).is_ok()
    }
}
