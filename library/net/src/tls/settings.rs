//! Converts the TLS settings to rustls certificates, protocol versions and cipher suites.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::sign::CertifiedKey;
use rustls::version::{TLS12, TLS13};
use rustls::{ALL_VERSIONS, CipherSuite, SupportedCipherSuite, SupportedProtocolVersion};
use tenure_tls::{Certificate, TlsError, Verifier, identity};

use crate::tls_settings::{TlsProtocol, TlsSettings};

impl TlsSettings {
    /// Whether a self-signed certificate is used. As in etcd, a configured certificate takes
    /// precedence over `auto_tls`.
    pub(super) fn is_automatic(&self) -> bool {
        self.auto_tls && self.cert_file.is_none() && self.key_file.is_none()
    }

    pub(super) fn server_identity(&self) -> Result<Arc<CertifiedKey>, TlsError> {
        load_pair(self.cert_file.as_deref(), self.key_file.as_deref())
    }

    pub(super) fn client_identity(&self) -> Result<Arc<CertifiedKey>, TlsError> {
        match (self.client_cert_file.as_deref(), self.client_key_file.as_deref()) {
            (None, None) => self.server_identity(),
            (certificate, key) => load_pair(certificate, key),
        }
    }

    /// Whether an application's certificate may pass the checks of a handshake, in which
    /// `authorities` are trusted.
    pub(super) fn admits_applications(
        &self,
        authorities: &[Certificate],
    ) -> Result<bool, TlsError> {
        let has_allowed_names = !self.allowed_cns.is_empty() || !self.allowed_hostnames.is_empty();
        if authorities.is_empty() || has_allowed_names {
            return Ok(false);
        }
        let file = self.application_ca_file.as_deref().filter(|file| file.exists());
        let Some(theirs) = file.map(Verifier::from_file).transpose()? else { return Ok(false) };
        let is_trusted = |it| authorities.iter().any(|own| own.is_related_to(it));
        Ok(theirs.authorities().iter().any(is_trusted))
    }

    /// The paths of all configured files, in a fixed order.
    pub(super) fn files(&self) -> impl Iterator<Item = &Path> {
        [
            &self.cert_file,
            &self.key_file,
            &self.client_cert_file,
            &self.client_key_file,
            &self.trusted_ca_file,
            &self.client_ca_file,
            &self.crl_file,
            &self.application_ca_file,
        ]
        .into_iter()
        .flatten()
        .map(PathBuf::as_path)
    }
}

/// Loads a certificate and its key. If only one of the two files is set, the error names that file,
/// so that the operator can tell which port is misconfigured.
fn load_pair(
    certificate: Option<&Path>,
    key: Option<&Path>,
) -> Result<Arc<CertifiedKey>, TlsError> {
    match (certificate, key) {
        (Some(certificate), Some(key)) => identity(certificate, key),
        (Some(file), None) | (None, Some(file)) => {
            Err(TlsError::new(file, &"a certificate file and a key file must be set together"))
        }
        (None, None) => {
            Err(TlsError::from_setting("TLS", "a certificate file and a key file are required"))
        }
    }
}

/// Formats the paths of the configured files, for logs.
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
        match (self.tls12, self.tls13) {
            (true, false) => &OLDER,
            (false, true) => &NEWER,
            (true, true) | (false, false) => ALL_VERSIONS,
        }
    }

    /// The configured cipher suites that rustls does not support. They are ignored instead of
    /// rejected, because hardening guides list some of them.
    pub(super) fn unsupported_suites(&self) -> Vec<&str> {
        let is_supported = |name: &&str| {
            aws_lc_rs::ALL_CIPHER_SUITES
                .iter()
                .any(|it| name.trim_end_matches("_SHA256") == name_of(it.suite()))
        };
        let names = self.cipher_suites.iter().chain(&self.tls13_cipher_suites);
        names.map(String::as_str).filter(|name| !is_supported(name)).collect()
    }

    /// Returns the crypto provider, restricted to the configured cipher suites. Fails if a version
    /// is enabled and none of its listed suites is supported.
    pub(super) fn provider(&self) -> Result<CryptoProvider, TlsError> {
        let mut provider = tenure_tls::provider();
        let is_tls13 = |suite: CipherSuite| format!("{suite:?}").starts_with("TLS13_");
        let is_listed = |suite: CipherSuite| {
            let names =
                if is_tls13(suite) { &self.tls13_cipher_suites } else { &self.cipher_suites };
            names.is_empty()
                || names.iter().any(|it| it.trim_end_matches("_SHA256") == name_of(suite))
        };
        provider.cipher_suites.retain(|suite| is_listed(suite.suite()));
        if !provider.cipher_suites.iter().any(|suite| is_tls13(suite.suite())) && self.tls13 {
            return Err(TlsError::from_setting(
                "the cipher suites of TLS 1.3",
                "none is supported",
            ));
        }
        if provider.cipher_suites.iter().all(|suite| is_tls13(suite.suite())) && self.tls12 {
            let names: Vec<String> = aws_lc_rs::ALL_CIPHER_SUITES
                .iter()
                .map(SupportedCipherSuite::suite)
                .filter(|&suite| !is_tls13(suite))
                .map(|suite| format!("{suite:?}"))
                .collect();
            let why = format!("none of them is supported; supported suites: {}", names.join(","));
            return Err(TlsError::from_setting(self.option_names.cipher_suites, &why));
        }
        Ok(provider)
    }
}

/// Go's name for a cipher suite, without the suffix `_SHA256`, which Go omits from some names.
fn name_of(suite: CipherSuite) -> String {
    format!("{suite:?}").trim_end_matches("_SHA256").replace("TLS13_", "TLS_")
}
