//! A rustls verifier for the certificates of both servers and clients.

use std::io;
use std::path::Path;
use std::sync::{Arc, LazyLock};

use rustls::AlertDescription::{BadCertificate, CertificateExpired, CertificateUnknown, UnknownCA};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, InvalidMessage, OtherError,
    SignatureScheme,
};

use crate::chain::{Purpose, Search};
use crate::public_key::{self, Algorithm};
use crate::{Certificate, PublicKey, TlsError, files};

/// The CAs of the system, or those in `SSL_CERT_FILE` and `SSL_CERT_DIR`. Loaded on first use.
static SYSTEM: LazyLock<Vec<Certificate>> = LazyLock::new(|| {
    let found = rustls_native_certs::load_native_certs().certs;
    found.iter().filter_map(|certificate| Certificate::parse(certificate).ok()).collect()
});

/// Verifies the remote certificate of a connection against trusted CAs.
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "each is a setting")]
pub struct Verifier {
    trust: Trust,
    is_strict: bool,
    follows_java: bool,
    checks_name: bool,
    is_optional: bool,
    policy: Option<Arc<dyn Policy>>,
    /// The subjects of the trusted certificates. A server sends them as hints, by which the client
    /// chooses its certificate.
    hints: Vec<DistinguishedName>,
}

/// Additional checks on a certificate, besides its chain to a trusted CA.
pub trait Policy: std::fmt::Debug + Send + Sync {
    /// Checks the presented certificate chain, leaf first. The error is a human-readable reason.
    fn check(&self, chain: &[CertificateDer<'_>]) -> Result<(), String>;
}

#[derive(Debug)]
enum Trust {
    These(Vec<Certificate>),
    System,
    Anybody,
}

impl Verifier {
    /// Creates a verifier that trusts the certificates in a PEM file, and all certificates that
    /// chain to them.
    ///
    /// # Errors
    ///
    /// Fails if the file cannot be read, or its certificates are missing or invalid.
    pub fn from_file(file: &Path) -> Result<Verifier, TlsError> {
        files::certificates(file).map(Verifier::from_certificates)
    }

    /// Creates a verifier that trusts these certificates, and all that chain to them.
    pub fn from_certificates(trusted: Vec<Certificate>) -> Verifier {
        let hints = trusted.iter().map(|certificate| certificate.subject.clone().into()).collect();
        Verifier { hints, ..Verifier::new(Trust::These(trusted)) }
    }

    /// Creates a verifier that trusts the CAs of the system.
    pub fn from_system_roots() -> Verifier {
        Verifier::new(Trust::System)
    }

    /// Creates a verifier that accepts every certificate: the connection is encrypted, but the
    /// remote side is not authenticated.
    pub fn insecure() -> Verifier {
        Verifier::new(Trust::Anybody)
    }

    fn new(trust: Trust) -> Verifier {
        Verifier {
            trust,
            is_strict: true,
            follows_java: false,
            checks_name: true,
            is_optional: false,
            policy: None,
            hints: Vec::new(),
        }
    }

    /// Sets whether to accept only the chains that webpki accepts, which follows the rules of the
    /// public web. That is the default. Otherwise, chains that Go's TLS accepts are valid too.
    #[must_use]
    pub fn strict(self, is_strict: bool) -> Verifier {
        Verifier { is_strict, ..self }
    }

    /// Sets whether dates and usages are checked as in Java: those of a trusted certificate do not
    /// matter, and the key usage of any other leaf must allow signatures.
    #[must_use]
    pub fn java_rules(self, follows_java: bool) -> Verifier {
        Verifier { follows_java, ..self }
    }

    /// Sets whether a server's certificate must name the server, which is the default. Its chain is
    /// verified either way.
    #[must_use]
    pub fn check_name(self, checks_name: bool) -> Verifier {
        Verifier { checks_name, ..self }
    }

    /// Sets whether a client may connect without a certificate. A certificate that it does present
    /// is verified either way.
    #[must_use]
    pub fn optional(self, is_optional: bool) -> Verifier {
        Verifier { is_optional, ..self }
    }

    /// Adds a policy with further checks. The checks run during the handshake, so that the remote
    /// side receives an alert if it is rejected.
    #[must_use]
    pub fn with_policy(self, policy: Arc<dyn Policy>) -> Verifier {
        Verifier { policy: Some(policy), ..self }
    }

    /// The trusted certificates; empty if those of the system or all are trusted.
    pub fn authorities(&self) -> &[Certificate] {
        match &self.trust {
            Trust::These(trusted) => trusted,
            Trust::System | Trust::Anybody => &[],
        }
    }

    /// Verifies a chain, leaf first, as if a server presented it now. Its names are not checked.
    ///
    /// # Errors
    ///
    /// Fails with a human-readable message if a handshake would.
    pub fn check_server(&self, chain: &[Certificate]) -> Result<(), String> {
        self.check(chain, Purpose::Server)
    }

    /// Verifies a chain, leaf first, as if a client presented it now.
    ///
    /// # Errors
    ///
    /// Fails with a human-readable message if a handshake would.
    pub fn check_client(&self, chain: &[Certificate]) -> Result<(), String> {
        self.check(chain, Purpose::Client)
    }

    fn check(&self, chain: &[Certificate], purpose: Purpose) -> Result<(), String> {
        chain.first().ok_or("there is no certificate")?.check_key()?;
        let chain: Vec<CertificateDer<'_>> = chain.iter().map(|it| it.der[..].into()).collect();
        self.verify(&chain[0], &chain[1..], purpose, UnixTime::now()).map(drop)
    }

    /// Runs the additional checks of the `Policy`, if one is set, and verifies the certificate
    /// chain. Returns the parsed leaf, or `None` if this verifier accepts every certificate.
    fn verify(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        purpose: Purpose,
        now: UnixTime,
    ) -> Result<Option<Certificate>, String> {
        if let Some(policy) = &self.policy {
            policy.check(&[std::slice::from_ref(leaf), intermediates].concat())?;
        }
        let trusted = match &self.trust {
            Trust::These(trusted) => trusted,
            Trust::System => &*SYSTEM,
            Trust::Anybody => return Ok(None),
        };
        let leaf = Certificate::parse(leaf)?;
        let intermediates =
            intermediates.iter().map(|it| Certificate::parse(it)).collect::<Result<Vec<_>, _>>()?;
        let now_s = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
        Search {
            trusted,
            intermediates: &intermediates,
            purpose,
            now_s,
            is_strict: self.is_strict,
            follows_java: self.follows_java,
        }
        .verify(&leaf)?;
        Ok(Some(leaf))
    }
}

/// The error for a rejected certificate, with a human-readable reason.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Rejected(String);

/// Wraps the reason for a rejection in a rustls error. The middle of a long reason is cut out,
/// because the reason is logged, and quotes names that the remote side has chosen.
fn rejected(mut why: String) -> Error {
    const KEPT_BYTES: usize = 200;
    if why.len() > 3 * KEPT_BYTES {
        why.replace_range(
            why.floor_char_boundary(KEPT_BYTES)..why.floor_char_boundary(why.len() - KEPT_BYTES),
            "...",
        );
    }
    CertificateError::Other(OtherError(Arc::new(Rejected(why)))).into()
}

/// Replaces a handshake error with a human-readable message if a certificate was rejected, or the
/// remote side does not use TLS. Other errors are returned unchanged.
pub fn explain_error(error: io::Error) -> io::Error {
    match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        Some(Error::InvalidCertificate(CertificateError::Other(why))) => {
            io::Error::new(error.kind(), why.to_string())
        }
        // Use the wording of Go's errors, which operators search for.
        Some(Error::AlertReceived(
            BadCertificate | CertificateUnknown | UnknownCA | CertificateExpired,
        )) => io::Error::new(
            error.kind(),
            "remote error: tls: bad certificate (the log of the other side says why)",
        ),
        Some(Error::InvalidMessage(InvalidMessage::InvalidContentType)) => {
            io::Error::new(error.kind(), "tls: first record does not look like a TLS handshake")
        }
        _ => error,
    }
}

/// Checks the handshake signature: calls `is_valid` with the public key of the remote certificate.
fn check_signature(
    certificate: &CertificateDer<'_>,
    is_valid: impl FnOnce(&PublicKey) -> bool,
) -> Result<HandshakeSignatureValid, Error> {
    let key = Certificate::parse(certificate).and_then(|certificate| certificate.key);
    let key = key.map_err(|why| rejected(format!("the certificate cannot be used: {why}")))?;
    if is_valid(&key) {
        Ok(HandshakeSignatureValid::assertion())
    } else {
        Err(CertificateError::BadSignature.into())
    }
}

/// Defines the methods that `ServerCertVerifier` and `ClientCertVerifier` have in common.
macro_rules! signature_methods {
    () => {
        /// Verifies a TLS 1.2 handshake signature. In TLS 1.2 an ECDSA scheme specifies only the
        /// hash, so the key may be on any curve.
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            let algorithm = Algorithm::from_scheme(signed.scheme);
            check_signature(certificate, |key| {
                algorithm
                    .is_some_and(|algorithm| key.has_signed(algorithm, message, signed.signature()))
            })
        }

        /// Verifies a TLS 1.3 handshake signature, which must not use RSA PKCS #1 (RFC 8446,
        /// §4.4.3).
        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            let is_allowed =
                !matches!(Algorithm::from_scheme(signed.scheme), Some(Algorithm::RsaPkcs1(_)));
            check_signature(certificate, |key| {
                is_allowed && key.verifies(signed.scheme, message, signed.signature())
            })
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            public_key::schemes()
        }
    };
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let host = name.to_str();
        let webpki_agrees = || {
            webpki::EndEntityCert::try_from(leaf)
                .and_then(|it| it.verify_is_valid_for_subject_name(name))
                .is_ok()
        };
        match self.verify(leaf, intermediates, Purpose::Server, now).map_err(rejected)? {
            Some(_) if !self.checks_name => Ok(ServerCertVerified::assertion()),
            Some(leaf) if !leaf.is_for(&host) || self.is_strict && !webpki_agrees() => {
                Err(rejected(format!(
                    "the certificate {:?} has no subject alternative name for {host}",
                    leaf.shown
                )))
            }
            Some(_) | None => Ok(ServerCertVerified::assertion()),
        }
    }

    signature_methods!();
}

impl ClientCertVerifier for Verifier {
    fn client_auth_mandatory(&self) -> bool {
        !self.is_optional
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.hints
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.verify(leaf, intermediates, Purpose::Client, now).map_err(rejected)?;
        Ok(ClientCertVerified::assertion())
    }

    signature_methods!();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_name_is_shortened_and_the_reason_is_kept() {
        let why = format!("the certificate {} has expired", "ü".repeat(10_000));
        let shown = explain_error(io::Error::other(rejected(why))).to_string();
        assert!(shown.len() < 500 && shown.ends_with("ü has expired"), "{shown}");
    }
}
