//! The settings of TLS, with etcd's meaning.

use std::path::PathBuf;

/// TLS settings of the client or the peer port, including the certificate for outgoing connections.
/// Begin with the default, and assign the fields: mutual TLS needs `cert_file`, `key_file` and
/// `trusted_ca_file`.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "each is a setting")]
#[non_exhaustive]
pub struct TlsSettings {
    /// The certificate, followed by its intermediates (PEM).
    pub cert_file: Option<PathBuf>,
    /// Its key (PEM).
    pub key_file: Option<PathBuf>,
    /// The client certificate for outgoing connections, if it differs from `cert_file`.
    pub client_cert_file: Option<PathBuf>,
    /// Its key.
    pub client_key_file: Option<PathBuf>,
    /// The CAs whose certificates are accepted (PEM). With them, every client needs a certificate.
    /// Without them, other servers need one of the system's CAs.
    pub trusted_ca_file: Option<PathBuf>,
    /// Whether every client needs a certificate. This and the next three need CAs.
    pub requires_certificate: bool,
    /// Certificate revocation lists: any number, in DER or PEM.
    pub crl_file: Option<PathBuf>,
    /// The common names that certificates may have; empty for any.
    pub allowed_cns: Vec<String>,
    /// The remote certificate must match one of these host names or IP addresses; empty allows any.
    pub allowed_hostnames: Vec<String>,
    /// The name to verify in other servers' certificates, instead of the host in their URL.
    pub server_name: Option<String>,
    /// Whether a client must connect from an address that its certificate names.
    pub checks_address: bool,
    /// Whether HTTP/2 is offered by ALPN, besides HTTP/1.1.
    pub offers_http2: bool,
    /// Generate a self-signed certificate if none is given. The other side cannot verify it.
    pub auto_tls: bool,
    /// Where that certificate is kept, as `cert.pem` and `key.pem`. Without a directory, each start
    /// makes a new one.
    pub self_signed_dir: Option<PathBuf>,
}

/// TLS protocol settings, shared by the client and peer ports.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct TlsProtocol {
    /// Enables TLS 1.2.
    pub speaks_tls12: bool,
    /// Enables TLS 1.3.
    pub speaks_tls13: bool,
    /// The cipher suites of TLS 1.2, by their names; empty for all.
    pub cipher_suites: Vec<String>,
    /// Accept only certificates that webpki accepts. By default, those that Go accepts are accepted
    /// too, such as X.509 v1.
    pub strict_certificates: bool,
}

impl Default for TlsProtocol {
    fn default() -> Self {
        Self {
            speaks_tls12: true,
            speaks_tls13: true,
            cipher_suites: Vec::new(),
            strict_certificates: false,
        }
    }
}

impl TlsSettings {
    /// Whether `cert_file` and `key_file` are both unset and `auto_tls` is off.
    pub fn is_empty(&self) -> bool {
        self.cert_file.is_none() && self.key_file.is_none() && !self.auto_tls
    }

    /// What is required of the other side's certificate: whether it must have one, one of some host
    /// names, one of some common names, and not be revoked.
    #[doc(hidden)]
    pub fn requirements(&self) -> [bool; 4] {
        [
            self.requires_certificate,
            !self.allowed_hostnames.is_empty(),
            !self.allowed_cns.is_empty(),
            self.crl_file.is_some(),
        ]
    }
}
