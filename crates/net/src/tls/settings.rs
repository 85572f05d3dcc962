//! The settings of TLS, with etcd's meaning.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::crypto::{CryptoProvider, ring};
use rustls::sign::CertifiedKey;
use rustls::version::{TLS12, TLS13};
use rustls::{ALL_VERSIONS, CipherSuite, SupportedCipherSuite, SupportedProtocolVersion};
use tenure_tls::{TlsError, identity};

/// How one of the two ports is encrypted, and how this member identifies itself to such ports of others.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "each is a setting")]
pub struct TlsSettings {
    /// The certificate, followed by those that link it to its CA (PEM).
    pub cert_file: Option<PathBuf>,
    /// Its key (PEM).
    pub key_file: Option<PathBuf>,
    /// The certificate to show to other servers, if it is another one.
    pub client_cert_file: Option<PathBuf>,
    /// Its key.
    pub client_key_file: Option<PathBuf>,
    /// The CAs whose certificates are accepted (PEM). With them, every client needs a certificate. Without them, other
    /// servers need one of the system's CAs.
    pub trusted_ca_file: Option<PathBuf>,
    /// Whether every client needs a certificate. This and the next three need CAs.
    pub requires_certificate: bool,
    /// Lists of revoked certificates: any number, in DER or PEM.
    pub crl_file: Option<PathBuf>,
    /// The common names that certificates may have; empty for any.
    pub allowed_cns: Vec<String>,
    /// The host names or addresses of which a certificate must be for one; empty for any.
    pub allowed_hostnames: Vec<String>,
    /// The name for which other servers need a certificate, in place of the host in their URL.
    pub server_name: Option<String>,
    /// Whether a client must connect from an address that its certificate names.
    pub checks_address: bool,
    /// Whether HTTP/2 is offered by ALPN, besides HTTP/1.1.
    pub offers_http2: bool,
    /// Without a certificate, one is made up that nobody can check.
    pub makes_up_certificate: bool,
    /// Where that certificate is kept, as `cert.pem` and `key.pem`. Without a directory, each start makes a new one.
    pub self_signed_dir: Option<PathBuf>,
}

/// What both ports have in common.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TlsProtocol {
    /// Whether TLS 1.2 is spoken.
    pub speaks_tls12: bool,
    /// Whether TLS 1.3 is spoken.
    pub speaks_tls13: bool,
    /// The cipher suites of TLS 1.2, by their names; empty for all.
    pub cipher_suites: Vec<String>,
}

impl Default for TlsProtocol {
    fn default() -> Self {
        Self { speaks_tls12: true, speaks_tls13: true, cipher_suites: Vec::new() }
    }
}

impl TlsSettings {
    /// Whether there is neither a certificate nor a way to one.
    pub fn is_empty(&self) -> bool {
        self.cert_file.is_none() && self.key_file.is_none() && !self.makes_up_certificate
    }

    /// Whether the certificate is made up. One that is given comes first, as in etcd.
    pub(super) fn is_automatic(&self) -> bool {
        self.makes_up_certificate && self.cert_file.is_none() && self.key_file.is_none()
    }

    /// What is required of the other side's certificate: whether it must have one, one of some host names, one of some common
    /// names, and not be revoked.
    #[doc(hidden)]
    pub fn requirements(&self) -> [bool; 4] {
        [
            self.requires_certificate,
            !self.allowed_hostnames.is_empty(),
            !self.allowed_cns.is_empty(),
            self.crl_file.is_some(),
        ]
    }

    pub(super) fn server_identity(&self) -> Result<Arc<CertifiedKey>, TlsError> {
        let (Some(certificate), Some(key)) = (&self.cert_file, &self.key_file) else {
            return Err(TlsError::of_setting("TLS", "a certificate and a key are needed, each in a file"));
        };
        identity(certificate, key)
    }

    pub(super) fn client_identity(&self) -> Result<Arc<CertifiedKey>, TlsError> {
        match (&self.client_cert_file, &self.client_key_file) {
            (None, None) => self.server_identity(),
            (Some(certificate), Some(key)) => identity(certificate, key),
            _ => Err(TlsError::of_setting(
                "TLS",
                "a certificate for clients needs a key, and a key a certificate",
            )),
        }
    }

    /// All files, in a fixed order.
    pub(super) fn files(&self) -> impl Iterator<Item = &Path> {
        [
            &self.cert_file,
            &self.key_file,
            &self.client_cert_file,
            &self.client_key_file,
            &self.trusted_ca_file,
            &self.crl_file,
        ]
        .into_iter()
        .flatten()
        .map(PathBuf::as_path)
    }
}

/// The names of the files.
impl fmt::Display for TlsSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let files: Vec<_> = self.files().map(|file| file.display().to_string()).collect();
        f.write_str(&files.join(", "))
    }
}

impl TlsProtocol {
    pub(super) fn versions(&self) -> &'static [&'static SupportedProtocolVersion] {
        static OLDER: [&SupportedProtocolVersion; 1] = [&TLS12];
        static NEWER: [&SupportedProtocolVersion; 1] = [&TLS13];
        match (self.speaks_tls12, self.speaks_tls13) {
            (true, false) => &OLDER,
            (false, true) => &NEWER,
            (true, true) | (false, false) => ALL_VERSIONS,
        }
    }

    /// The algorithms. As in Go, a list of cipher suites concerns TLS 1.2 alone.
    pub(super) fn provider(&self) -> Result<CryptoProvider, TlsError> {
        let mut provider = tenure_tls::provider();
        if self.cipher_suites.is_empty() {
            return Ok(provider);
        }
        let is_tls13 = |suite: CipherSuite| format!("{suite:?}").starts_with("TLS13_");
        let is_listed = |suite: CipherSuite| {
            self.cipher_suites.iter().any(|name| name.trim_end_matches("_SHA256") == name_of(suite))
        };
        provider.cipher_suites.retain(|suite| is_tls13(suite.suite()) || is_listed(suite.suite()));
        if provider.cipher_suites.iter().all(|suite| is_tls13(suite.suite())) && self.speaks_tls12 {
            let names: Vec<String> = ring::ALL_CIPHER_SUITES
                .iter()
                .map(SupportedCipherSuite::suite)
                .filter(|&suite| !is_tls13(suite))
                .map(|suite| format!("{suite:?}"))
                .collect();
            let why = format!("none of them is supported; these are: {}", names.join(","));
            return Err(TlsError::of_setting("TlsProtocol::cipher_suites", &why));
        }
        Ok(provider)
    }
}

/// The name without the hash, which Go leaves out of the names of some suites.
fn name_of(suite: CipherSuite) -> String {
    format!("{suite:?}").trim_end_matches("_SHA256").to_owned()
}
