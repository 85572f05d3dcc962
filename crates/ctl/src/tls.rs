//! Encrypted connections of the client commands.

use std::io;
use std::path::Path;
use std::sync::Arc;

use rustls::ClientConfig;
use rustls::sign::SingleCertAndKey;
use tenure_tls::{TlsError, Verifier};
use tokio_rustls::TlsConnector;

/// Whom to trust, and what to show.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct TlsOptions {
    /// Trust servers whose certificates are of these CAs (PEM) [default: those of the system]
    #[arg(
        id = "tls_cacert",
        long = "cacert",
        value_name = "FILE",
        default_value = "",
        hide_default_value = true
    )]
    pub(crate) authorities: String,
    /// Certificate to show to servers (PEM)
    #[arg(
        id = "tls_cert",
        long = "cert",
        value_name = "FILE",
        default_value = "",
        hide_default_value = true
    )]
    pub(crate) certificate: String,
    /// Key of --cert (PEM)
    #[arg(id = "tls_key", long = "key", value_name = "FILE", default_value = "", hide_default_value = true)]
    pub(crate) key: String,
    /// Trust any server: the connection is encrypted, but the other side may be anybody
    #[arg(id = "tls_insecure_skip_tls_verify", long = "insecure-skip-tls-verify")]
    pub(crate) trusts_anybody: bool,
}

impl TlsOptions {
    /// For another cluster than that of the options.
    pub(crate) fn new(authorities: String, certificate: String, key: String) -> TlsOptions {
        TlsOptions { authorities, certificate, key, trusts_anybody: false }
    }

    /// Whether an endpoint without a scheme is connected to with TLS, as in etcdctl.
    pub(crate) fn is_wanted(&self) -> bool {
        !self.authorities.is_empty() || !self.certificate.is_empty() || self.trusts_anybody
    }

    /// Encrypts connections on which this protocol is spoken, and checks the servers' certificates.
    pub(crate) fn connector(&self, protocol: &[u8]) -> io::Result<TlsConnector> {
        let mut config = self.config().map_err(io::Error::other)?;
        config.alpn_protocols = vec![protocol.to_vec()];
        Ok(TlsConnector::from(Arc::new(config)))
    }

    fn config(&self) -> Result<ClientConfig, TlsError> {
        let unusable = |error: rustls::Error| TlsError::of_setting(&self.certificate, &error.to_string());
        let provider = Arc::new(tenure_tls::provider());
        let config = ClientConfig::builder_with_provider(provider);
        let config = config.with_safe_default_protocol_versions().map_err(unusable)?;
        let verifier = if self.trusts_anybody {
            Verifier::insecure()
        } else if self.authorities.is_empty() {
            Verifier::of_system()
        } else {
            Verifier::of_file(Path::new(&self.authorities))?
        };
        let config = config.dangerous().with_custom_certificate_verifier(Arc::new(verifier));
        if self.certificate.is_empty() {
            return Ok(config.with_no_client_auth());
        }
        let identity = tenure_tls::identity(Path::new(&self.certificate), Path::new(&self.key))?;
        Ok(config.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity))))
    }
}
