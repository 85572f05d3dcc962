//! Encryption of both ports: certificates, keys, CAs and revocation lists, which are read again
//! when their files change.
//!
//! The handshake needs a certificate of a trusted CA that also passes the `Rules`, which know the
//! names that are allowed and the certificates that were revoked.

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
use tenure_tls::Verifier;
pub use tenure_tls::{TlsError, in_words};
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};

use self::files::{Stamp, stamps};
use self::rules::Rules;
use crate::socket::{RemoteAddr, Socket};
pub use crate::stream::Stream;
pub use crate::tls_settings::{TlsProtocol, TlsSettings};
use crate::url::Url;

/// The TLS configuration of the client or the peer port, for accepted and outgoing connections.
pub struct Tls {
    settings: TlsSettings,
    protocol: TlsProtocol,
    /// For a port that needs no files.
    self_signed: Option<Arc<CertifiedKey>>,
    loaded: Mutex<Loaded>,
}

/// What the files contained.
struct Loaded {
    stamps: Vec<Option<Stamp>>,
    /// The files at the last failed attempt. It is repeated, since its cause may not be in them,
    /// but logged only once.
    failed: Vec<Option<Stamp>>,
    contents: Arc<Contents>,
}

struct Contents {
    /// None without a certificate: the member then only dials.
    server: Option<Arc<ServerConfig>>,
    client: Arc<ClientConfig>,
    rules: Arc<Rules>,
}

impl Tls {
    /// Loads the certificates for a port with these URLs. Without any, it can still connect to
    /// servers that require no client certificate.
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

    /// Reads the files. `hosts` are the names of a certificate that is generated, if the settings
    /// ask for one.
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

    /// The contents of the files as they are now. If they are invalid, the former ones remain in
    /// force.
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
                    // A revocation must not wait for another file.
                    loaded.contents.rules.reload_crl(&self.settings);
                    // The contents are no longer those of the former files, which may come back.
                    loaded.stamps.clear();
                    if stamps != loaded.failed {
                        loaded.failed = stamps;
                        tracing::warn!(%error, "cannot reload TLS certificates; keeping the previous ones");
                    }
                }
            }
        }
        loaded.contents.clone()
    }

    /// Performs the server side of a TLS handshake.
    pub async fn accept(&self, stream: Socket) -> io::Result<Stream> {
        let server = self.contents().server.clone();
        let server = server.ok_or_else(|| io::Error::other("this member has no certificate"))?;
        let stream = TlsAcceptor::from(server).accept(stream).await.map_err(in_words)?;
        Ok(Stream::Encrypted(Box::new(TlsStream::Server(stream))))
    }

    /// Checks that an accepted connection comes from an address that its certificate names, if the
    /// settings ask for that. `expected_hosts` are the names of the peers that may connect.
    pub async fn check_address(
        &self,
        stream: &Stream,
        remote: RemoteAddr,
        expected_hosts: impl IntoIterator<Item = String>,
    ) -> io::Result<()> {
        match (stream.certificate(), remote) {
            (Some(certificate), RemoteAddr::Address(from)) if self.settings.checks_address => {
                address::check(&certificate, from.ip(), expected_hosts.into_iter().collect()).await
            }
            _ => Ok(()),
        }
    }

    /// The client's side.
    async fn connect(&self, host: &str, stream: Socket) -> io::Result<Stream> {
        let contents = self.contents();
        let host = self.settings.server_name.as_deref().unwrap_or(host);
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        let stream = TlsConnector::from(contents.client.clone())
            .connect(name, stream)
            .await
            .map_err(in_words)?;
        Ok(Stream::Encrypted(Box::new(TlsStream::Client(stream))))
    }
}

/// Encrypts a new connection to another server if its URL says so.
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
        let authorities = settings.trusted_ca_file.as_deref().map(Verifier::of_file).transpose()?;
        let rules = Arc::new(Rules::read(settings)?);
        let with_rules = |verifier: Verifier| {
            Arc::new(verifier.strict(protocol.strict_certificates).with_policy(rules.clone()))
        };
        let authorities = authorities.map(with_rules);
        let invalid = |error: rustls::Error| TlsError::of_setting("TLS", &error.to_string());
        let server = ServerConfig::builder_with_provider(provider.clone());
        let server = server.with_protocol_versions(protocol.versions()).map_err(invalid)?;
        let server = match &authorities {
            None => server.with_no_client_auth(),
            Some(authorities) => server.with_client_cert_verifier(authorities.clone()),
        };
        let server = as_server.map(|identity| {
            let mut server = server.with_cert_resolver(Arc::new(SingleCertAndKey::from(identity)));
            let http2 = settings.offers_http2.then(|| b"h2".to_vec());
            server.alpn_protocols = http2.into_iter().chain([b"http/1.1".to_vec()]).collect();
            if authorities.is_some() {
                // A client that resumes a session shows no certificate: one that has expired since
                // would stay valid.
                server.session_storage = Arc::new(NoServerSessionStorage {});
                server.send_tls13_tickets = 0;
            }
            Arc::new(server)
        });
        // Members that generate their certificates cannot verify each other's.
        let otherwise =
            if self_signed.is_some() { Verifier::insecure } else { Verifier::of_system };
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
        // The same for the other side's certificate.
        client.resumption = Resumption::disabled();
        Ok(Contents { server, client: Arc::new(client), rules })
    }
}

#[cfg(test)]
mod tests;
