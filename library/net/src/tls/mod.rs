//! TLS for the client and peer ports. Certificates, keys, CAs and revocation lists are reloaded
//! when their files change.
//!
//! The remote certificate must be issued by a trusted CA, and must also pass the `Rules`, which
//! hold the allowed names and the revoked certificates.

mod address;
mod files;
mod rules;
mod settings;

use std::io;
use std::sync::{Arc, Mutex, PoisonError};

use rustls::client::Resumption;
use rustls::pki_types::ServerName;
use rustls::server::NoServerSessionStorage;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, ServerConfig};
pub use tenure_tls::{Certificate, TlsError, explain_error};
#[doc(hidden)]
pub use tenure_tls::{PemBlock, Verifier, pem_blocks, to_pem};
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};
use tokio_util::either::Either;

use self::files::{Stamp, stamps};
use self::rules::Rules;
use crate::socket::{RemoteAddr, Socket};
pub use crate::stream::Stream;
pub use crate::tls_settings::{HostRules, TlsOptionNames, TlsProtocol, TlsSettings};
use crate::url::Url;

/// The TLS configuration of the client or the peer port, for accepted and outgoing connections.
pub struct Tls {
    settings: TlsSettings,
    protocol: TlsProtocol,
    /// The self-signed certificate, if the settings enable `auto_tls` and name no certificate
    /// files.
    self_signed: Option<Arc<CertifiedKey>>,
    loaded: Mutex<Loaded>,
}

/// The certificates that a [`Tls`] has loaded. A list is empty if its file is not configured.
#[derive(Debug)]
#[non_exhaustive]
pub struct Certificates {
    /// The chain for accepted connections, leaf first.
    pub server: Vec<Certificate>,
    /// The separate chain for outgoing connections, leaf first.
    pub client: Vec<Certificate>,
    /// The trusted CAs, without those of the system.
    pub authorities: Vec<Certificate>,
}

/// The current TLS configuration, and the metadata of the files that it was loaded from, which
/// shows when it must be reloaded.
struct Loaded {
    stamps: Vec<Option<Stamp>>,
    /// The metadata that the TLS files had at the last failed reload. The reload is retried,
    /// because its failure may not be due to the files, but the failure is logged again only if the
    /// files have changed.
    failed: Vec<Option<Stamp>>,
    contents: Arc<Contents>,
}

struct Contents {
    /// The configuration for accepting connections. `None` without a certificate: the member can
    /// then only make outgoing connections.
    server: Option<Arc<ServerConfig>>,
    client: Arc<ClientConfig>,
    rules: Arc<Rules>,
    certificates: Arc<Certificates>,
    /// Whether the CA alone does not tell a peer's certificate from an application's.
    admits_applications: bool,
}

impl Tls {
    /// Loads the TLS configuration for a port that listens at `urls`. Without a certificate, the
    /// result can still connect to servers that require no client certificate.
    ///
    /// # Errors
    ///
    /// If a file cannot be read or is invalid, or the settings are incomplete or unsupported.
    pub fn for_urls(
        settings: &TlsSettings,
        protocol: &TlsProtocol,
        urls: &[Url],
    ) -> Result<Arc<Tls>, TlsError> {
        for url in urls.iter().filter(|url| !url.is_encrypted() && !settings.is_empty()) {
            tracing::warn!(%url, "ignoring TLS certificates for a plaintext URL");
        }
        let suites = protocol.unsupported_suites().join(",");
        if !suites.is_empty() && !settings.is_empty() {
            tracing::warn!(suites, "ignoring unknown or unsupported cipher suites");
        }
        let hosts = urls.iter().map(|url| url.host().to_owned()).collect();
        Ok(Arc::new(Tls::new(settings, protocol, hosts)?))
    }

    /// Reads the files that `settings` names. `hosts` are the subject alternative names of the
    /// self-signed certificate, if one is generated.
    fn new(
        settings: &TlsSettings,
        protocol: &TlsProtocol,
        hosts: Vec<String>,
    ) -> Result<Tls, TlsError> {
        let mut settings = settings.clone();
        let mut protocol = protocol.clone();
        // As in etcd, settings that nothing uses need not be valid.
        if settings.is_empty() && settings.trusted_ca_file.is_none() {
            settings = TlsSettings { server_name: settings.server_name, ..TlsSettings::default() };
        }
        if settings.is_empty() && protocol.provider().is_err() {
            protocol = TlsProtocol {
                strict_certificates: protocol.strict_certificates,
                java_certificate_rules: protocol.java_certificate_rules,
                option_names: protocol.option_names,
                ..TlsProtocol::default()
            };
        }
        let self_signed = settings
            .is_automatic()
            .then(|| files::self_signed(hosts, settings.self_signed_dir.as_deref()))
            .transpose()?;
        let stamps = stamps(&settings);
        let contents = Arc::new(Contents::read(&settings, &protocol, self_signed.as_ref())?);
        Ok(Tls {
            settings,
            protocol,
            self_signed,
            loaded: Mutex::new(Loaded { stamps, failed: Vec::new(), contents }),
        })
    }

    /// Returns the current configuration, after reloading it if a file has changed. If the reload
    /// fails, the previous configuration remains in force.
    fn contents(&self) -> Arc<Contents> {
        let mut loaded = self.loaded.lock().unwrap_or_else(PoisonError::into_inner);
        let stamps = stamps(&self.settings);
        if stamps != loaded.stamps {
            match Contents::read(&self.settings, &self.protocol, self.self_signed.as_ref()) {
                Ok(contents) => {
                    tracing::info!(files = %self.settings, "reloaded TLS certificates");
                    *loaded = Loaded { stamps, failed: Vec::new(), contents: Arc::new(contents) };
                }
                Err(error) => {
                    // A revocation must take effect even while another file is invalid.
                    loaded.contents.rules.reload_crl(&self.settings);
                    // The CRL may no longer match the old stamps, so force a reload even if the old
                    // files are restored.
                    loaded.stamps.clear();
                    if stamps != loaded.failed {
                        loaded.failed = stamps;
                        tracing::warn!(
                            %error,
                            "cannot reload TLS certificates; keeping the previous ones"
                        );
                    }
                }
            }
        }
        loaded.contents.clone()
    }

    /// Returns the certificates that a new connection would use. Files that have changed are
    /// reloaded first.
    pub fn certificates(&self) -> Arc<Certificates> {
        self.contents().certificates.clone()
    }

    /// Performs the server side of a TLS handshake.
    ///
    /// # Errors
    ///
    /// Fails if this member has no certificate, the connection breaks, or either side rejects the
    /// handshake.
    pub async fn accept(&self, stream: Socket) -> io::Result<Stream> {
        let server = self.contents().server.clone();
        let server = server.ok_or_else(|| io::Error::other("this member has no certificate"))?;
        let stream = TlsAcceptor::from(server).accept(stream).await.map_err(explain_error)?;
        Ok(Stream::Encrypted(Box::new(TlsStream::Server(stream))))
    }

    /// Checks that an accepted connection comes from an address that its certificate names, if
    /// `TlsSettings::check_address` is set. `expected_hosts` are the host names of the peers that
    /// may connect.
    ///
    /// # Errors
    ///
    /// `PermissionDenied` if the certificate does not match the address.
    pub async fn check_address(
        &self,
        stream: &Stream,
        remote: RemoteAddr,
        expected_hosts: impl IntoIterator<Item = String>,
    ) -> io::Result<()> {
        match (stream.certificate(), remote) {
            (Some(certificate), RemoteAddr::Address(from)) if self.settings.check_address => {
                let rules = self.settings.host_rules;
                if rules != HostRules::Etcd {
                    let from = Some(from.ip());
                    return address::check_as_zookeeper(&certificate, rules, None, from).await;
                }
                let expected_hosts = expected_hosts.into_iter().collect();
                address::check(&certificate, from.ip(), expected_hosts, self.protocol.option_names)
                    .await
            }
            _ => Ok(()),
        }
    }

    /// Checks that the certificate of an accepted connection [is a member's](Self::is_of_member).
    ///
    /// # Errors
    ///
    /// `PermissionDenied` if it may be an application's.
    pub fn check_member(
        &self,
        stream: &Stream,
        member_hosts: impl IntoIterator<Item = String>,
    ) -> io::Result<()> {
        match stream.certificate() {
            Some(certificate) if !self.is_of_member(&certificate, member_hosts) => {
                let why = format!(
                    "the certificate {:?} names no member's host, and its CA also issues the \
                     certificates of clients",
                    certificate.distinguished_name()
                );
                Err(io::Error::new(io::ErrorKind::PermissionDenied, why))
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Whether a certificate that has passed the handshake belongs to a member, and not to an
    /// application: see [`TlsSettings::application_ca_file`]. `member_hosts` are the hosts in the
    /// members' peer URLs.
    pub fn is_of_member(
        &self,
        certificate: &Certificate,
        member_hosts: impl IntoIterator<Item = String>,
    ) -> bool {
        let mut names = member_hosts.into_iter().chain(self.settings.server_name.clone());
        !self.contents().admits_applications || names.any(|name| certificate.is_for(&name))
    }

    /// Performs the client side of a TLS handshake with the server `host`.
    async fn connect(&self, host: &str, stream: Socket) -> io::Result<Stream> {
        let contents = self.contents();
        let host = self.settings.server_name.as_deref().unwrap_or(host);
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        let address = match &stream {
            Either::Left(stream) => Some(stream.peer_addr()?.ip()),
            Either::Right(_) => None,
        };
        let stream = TlsConnector::from(contents.client.clone())
            .connect(name, stream)
            .await
            .map_err(explain_error)?;
        let stream = Stream::Encrypted(Box::new(TlsStream::Client(stream)));
        // The handshake has checked the name by etcd's rules. The others need the address.
        let rules = self.settings.host_rules;
        if rules != HostRules::Etcd {
            let certificate = stream.certificate().ok_or(io::ErrorKind::InvalidData)?;
            address::check_as_zookeeper(&certificate, rules, Some(host), address).await?;
        }
        Ok(stream)
    }
}

/// Performs the TLS handshake on a new outgoing connection if `url` is encrypted, and otherwise
/// returns the connection as plaintext.
///
/// # Errors
///
/// Fails if the connection breaks, or either side rejects the handshake.
pub async fn connect(url: &Url, stream: Socket, tls: &Tls) -> io::Result<Stream> {
    if url.is_encrypted() {
        tls.connect(url.host(), stream).await
    } else {
        Ok(Stream::Plain(stream))
    }
}

impl Contents {
    fn read(
        settings: &TlsSettings,
        protocol: &TlsProtocol,
        self_signed: Option<&Arc<CertifiedKey>>,
    ) -> Result<Contents, TlsError> {
        let provider = Arc::new(protocol.provider()?);
        let (as_server, as_client) = match self_signed {
            Some(identity) => (Some(identity.clone()), Some(identity.clone())),
            None if settings.is_empty() => (None, None),
            None => (Some(settings.server_identity()?), Some(settings.client_identity()?)),
        };
        let authorities =
            settings.trusted_ca_file.as_deref().map(Verifier::from_file).transpose()?;
        let for_clients =
            settings.client_ca_file.as_deref().map(Verifier::from_file).transpose()?;
        let all = authorities.iter().chain(&for_clients).flat_map(Verifier::authorities);
        let certificates = Arc::new(Certificates {
            server: chain(as_server.as_deref()),
            client: chain(as_client.as_deref().filter(|_| settings.client_cert_file.is_some())),
            authorities: all.cloned().collect(),
        });
        let admits_applications = settings.admits_applications(&certificates.authorities)?;
        let rules = Arc::new(Rules::read(settings)?);
        let with_rules = |verifier: Verifier| {
            let verifier = verifier
                .strict(protocol.strict_certificates)
                .java_rules(protocol.java_certificate_rules)
                .check_name(settings.host_rules == HostRules::Etcd);
            Arc::new(verifier.with_policy(rules.clone()))
        };
        let is_optional = settings.client_cert_optional && !settings.client_cert_auth;
        let [authorities, for_clients] = [authorities, for_clients]
            .map(|verifier| verifier.map(|it| with_rules(it.optional(is_optional))));
        let asks = settings.client_cert_auth || !settings.client_cert_ignored;
        let for_clients = for_clients.or_else(|| authorities.clone()).filter(|_| asks);
        let invalid = |error: rustls::Error| TlsError::from_setting("TLS", &error.to_string());
        let server = ServerConfig::builder_with_provider(provider.clone());
        let server = server.with_protocol_versions(protocol.versions()).map_err(invalid)?;
        let server = match &for_clients {
            None => server.with_no_client_auth(),
            Some(verifier) => server.with_client_cert_verifier(verifier.clone()),
        };
        let server = as_server.map(|identity| {
            let mut server = server.with_cert_resolver(Arc::new(SingleCertAndKey::from(identity)));
            let http2 = settings.offer_http2.then(|| b"h2".to_vec());
            server.alpn_protocols = http2.into_iter().chain([b"http/1.1".to_vec()]).collect();
            if for_clients.is_some() {
                // Disable session resumption: a client that resumes presents no certificate, so a
                // certificate that has expired in the meantime would still be accepted.
                server.session_storage = Arc::new(NoServerSessionStorage {});
                server.send_tls13_tickets = 0;
            }
            Arc::new(server)
        });
        // Members with self-signed certificates cannot verify each other.
        let otherwise =
            if self_signed.is_some() { Verifier::insecure } else { Verifier::from_system_roots };
        let client = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(protocol.versions())
            .map_err(invalid)?
            .dangerous()
            .with_custom_certificate_verifier(
                authorities.unwrap_or_else(|| with_rules(otherwise())),
            );
        let mut client = match as_client {
            Some(identity) => {
                client.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity)))
            }
            None => client.with_no_client_auth(),
        };
        // Never resume as a client either, so that the server's certificate is verified on every
        // connection.
        client.resumption = Resumption::disabled();
        Ok(Contents { server, client: Arc::new(client), rules, certificates, admits_applications })
    }
}

/// Parses the chain of an identity, which was validated when it was loaded.
fn chain(identity: Option<&CertifiedKey>) -> Vec<Certificate> {
    let chain = identity.into_iter().flat_map(|identity| &identity.cert);
    chain.filter_map(|der| Certificate::parse(der).ok()).collect()
}

#[cfg(test)]
mod tests;
