//! The TLS settings, which have the same meaning as in etcd.

use std::path::PathBuf;

/// TLS settings of the client or the peer port, including the certificate for outgoing connections.
///
/// Start from the default value and assign the fields. Mutual TLS needs `cert_file`, `key_file` and
/// `trusted_ca_file`.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "each is a setting")]
#[non_exhaustive]
pub struct TlsSettings {
    /// The PEM file with the certificate, followed by its intermediates.
    pub cert_file: Option<PathBuf>,
    /// The PEM file with the private key for `cert_file`.
    pub key_file: Option<PathBuf>,
    /// The client certificate for outgoing connections, if it differs from `cert_file`.
    pub client_cert_file: Option<PathBuf>,
    /// The PEM file with the private key for `client_cert_file`.
    pub client_key_file: Option<PathBuf>,
    /// The PEM file with the trusted CAs. If it is set, every client must present a certificate
    /// from one of these CAs. If not, other servers are verified against the system's CAs.
    pub trusted_ca_file: Option<PathBuf>,
    /// The PEM file with the CAs for accepted connections, if they differ from `trusted_ca_file`.
    pub client_ca_file: Option<PathBuf>,
    /// Whether every client must present a certificate. This setting needs `trusted_ca_file`, and
    /// so do `crl_file`, `allowed_cns` and `allowed_hostnames`.
    pub client_cert_auth: bool,
    /// Whether a client may connect without a certificate although `trusted_ca_file` is set. No
    /// check of certificates applies to such a client. `client_cert_auth` overrides this setting.
    pub client_cert_optional: bool,
    /// Whether no client is asked for a certificate, so that `trusted_ca_file` serves only outgoing
    /// connections. `client_cert_auth` overrides this setting.
    pub client_cert_ignored: bool,
    /// The file with the certificate revocation lists: one or more, in DER or PEM.
    pub crl_file: Option<PathBuf>,
    /// The common names that the remote certificate may have. An empty list allows any.
    pub allowed_cns: Vec<String>,
    /// The host names or IP addresses of which the remote certificate must match at least one. An
    /// empty list allows any.
    pub allowed_hostnames: Vec<String>,
    /// The name to verify in other servers' certificates, instead of the host in their URL.
    pub server_name: Option<String>,
    /// Whether a client must connect from an address that its certificate names.
    pub check_address: bool,
    /// The rules by which a certificate matches a host, for servers and for `check_address`.
    pub host_rules: HostRules,
    /// The PEM file with the CAs that issue the certificates of applications, if these are the
    /// settings of the peer port. If one of them is in `trusted_ca_file`, or has issued or was
    /// issued by one in that file, a peer's certificate must name a member's host or `server_name`.
    /// `allowed_cns` or `allowed_hostnames` replace that check. A missing file is ignored.
    pub application_ca_file: Option<PathBuf>,
    /// Whether HTTP/2 is offered by ALPN, besides HTTP/1.1.
    pub offer_http2: bool,
    /// Whether to generate a self-signed certificate if none is configured. The remote side cannot
    /// verify such a certificate.
    pub auto_tls: bool,
    /// The directory in which the self-signed certificate is stored, as `cert.pem` and `key.pem`.
    /// Without a directory, each start generates a new certificate.
    pub self_signed_dir: Option<PathBuf>,
}

/// The rules by which a remote certificate matches the host that presents it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub enum HostRules {
    /// etcd's rules. A server needs an alternative name for the host in its URL. A client needs one
    /// that belongs to its address, unless it has no alternative names at all.
    #[default]
    Etcd,
    /// ZooKeeper's rules. The certificate must name the remote address, or for a server the host in
    /// its URL. The common name counts if there are no alternative names.
    ZooKeeper,
    /// Like `ZooKeeper`, but the name from a reverse lookup of the address counts too.
    ZooKeeperWithReverseLookup,
    /// Every certificate matches. Its chain is still verified.
    Unchecked,
}

/// TLS protocol settings, shared by the client and peer ports.
#[derive(Clone, PartialEq, Eq, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "each is a setting")]
#[non_exhaustive]
pub struct TlsProtocol {
    /// Whether TLS 1.2 is enabled.
    pub tls12: bool,
    /// Whether TLS 1.3 is enabled.
    pub tls13: bool,
    /// The names of the enabled TLS 1.2 cipher suites. An empty list enables all supported suites.
    pub cipher_suites: Vec<String>,
    /// The same for TLS 1.3.
    pub tls13_cipher_suites: Vec<String>,
    /// Whether to accept only certificates that webpki accepts; true by default. Otherwise an
    /// unaudited fallback also accepts the certificates that Go accepts, such as X.509 v1.
    pub strict_certificates: bool,
    /// Whether dates and usages are checked as in Java: those of a trusted certificate do not
    /// matter, and the key usage of any other remote certificate must allow signatures.
    pub java_certificate_rules: bool,
    /// The names by which errors refer to the TLS settings; [`TlsOptionNames::DEFAULT`] by default.
    pub option_names: &'static TlsOptionNames,
}

/// The names by which errors refer to TLS settings. A program that has flags or configuration keys
/// for these settings supplies its own names for them.
///
/// This struct is deliberately exhaustive: when errors begin to mention another setting, a program
/// that lists all fields does not compile until it names that setting too.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TlsOptionNames {
    /// The setting that lists the enabled cipher suites.
    pub cipher_suites: &'static str,
    /// The setting that turns off the check of a client's address.
    pub skip_address_check: &'static str,
}

impl TlsOptionNames {
    /// The names of the fields of [`TlsProtocol`] and [`TlsSettings`].
    pub const DEFAULT: TlsOptionNames = TlsOptionNames {
        cipher_suites: "TlsProtocol::cipher_suites",
        skip_address_check: "TlsSettings::check_address = false",
    };
}

impl TlsProtocol {
    /// Returns the default settings without [`strict_certificates`](Self::strict_certificates).
    pub fn lenient() -> TlsProtocol {
        TlsProtocol { strict_certificates: false, ..TlsProtocol::default() }
    }
}

impl Default for TlsProtocol {
    fn default() -> Self {
        Self {
            tls12: true,
            tls13: true,
            cipher_suites: Vec::new(),
            tls13_cipher_suites: Vec::new(),
            strict_certificates: true,
            java_certificate_rules: false,
            option_names: &TlsOptionNames::DEFAULT,
        }
    }
}

impl TlsSettings {
    /// Whether `cert_file` and `key_file` are both unset and `auto_tls` is off.
    pub fn is_empty(&self) -> bool {
        self.cert_file.is_none() && self.key_file.is_none() && !self.auto_tls
    }

    /// Which checks on the remote certificate are configured, in this order:
    /// `client_cert_auth`, `allowed_hostnames`, `allowed_cns` and `crl_file`.
    #[doc(hidden)]
    pub fn requirements(&self) -> [bool; 4] {
        [
            self.client_cert_auth,
            !self.allowed_hostnames.is_empty(),
            !self.allowed_cns.is_empty(),
            self.crl_file.is_some(),
        ]
    }
}
