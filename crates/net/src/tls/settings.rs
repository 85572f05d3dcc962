//! The certificates and algorithms that the settings name.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::sign::CertifiedKey;
use rustls::version::{TLS12, TLS13};
use rustls::{ALL_VERSIONS, CipherSuite, SupportedCipherSuite, SupportedProtocolVersion};
use tenure_tls::{TlsError, identity};

use crate::tls_settings::{TlsProtocol, TlsSettings};

impl TlsSettings {
    /// Whether the certificate is generated. One that is given comes first, as in etcd.
    pub(super) fn is_automatic(&self) -> bool {
        self.auto_tls && self.cert_file.is_none() && self.key_file.is_none()
    }

    pub(super) fn server_identity(&self) -> Result<Arc<CertifiedKey>, TlsError> {
        let (Some(certificate), Some(key)) = (&self.cert_file, &self.key_file) else {
            return Err(TlsError::of_setting("TLS", "both a certificate file and a key file are required"));
        };
        identity(certificate, key)
    }

    pub(super) fn client_identity(&self) -> Result<Arc<CertifiedKey>, TlsError> {
        match (&self.client_cert_file, &self.client_key_file) {
            (None, None) => self.server_identity(),
            (Some(certificate), Some(key)) => identity(certificate, key),
            _ => Err(TlsError::of_setting(
                "TLS",
                "the client certificate and the client key must be set together",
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
            let names: Vec<String> = aws_lc_rs::ALL_CIPHER_SUITES
                .iter()
                .map(SupportedCipherSuite::suite)
                .filter(|&suite| !is_tls13(suite))
                .map(|suite| format!("{suite:?}"))
                .collect();
            let why = format!("none of them is supported; supported suites: {}", names.join(","));
            return Err(TlsError::of_setting("TlsProtocol::cipher_suites", &why));
        }
        Ok(provider)
    }
}

/// The name without the hash, which Go leaves out of the names of some suites.
fn name_of(suite: CipherSuite) -> String {
    format!("{suite:?}").trim_end_matches("_SHA256").to_owned()
}
