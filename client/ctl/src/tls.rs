//! TLS for the client commands.

use std::io;
use std::path::Path;
use std::sync::Arc;

use rustls::ClientConfig;
use rustls::sign::SingleCertAndKey;
use tenure_tls::{TlsError, Verifier};
use tokio_rustls::TlsConnector;

use crate::boolean::GoBool;

/// The client's TLS flags, such as the trusted CAs and the client certificate.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct TlsOptions {
    /// Verify server certificates with these CAs (PEM) [default: the system's CAs]
    #[arg(
        id = "tls_cacert",
        long = "cacert",
        value_name = "FILE",
        default_value = "",
        hide_default_value = true
    )]
    pub(crate) authorities: String,
    /// Client certificate (PEM)
    #[arg(
        id = "tls_cert",
        long = "cert",
        value_name = "FILE",
        default_value = "",
        hide_default_value = true
    )]
    pub(crate) certificate: String,
    /// Key of --cert (PEM)
    #[arg(
        id = "tls_key",
        long = "key",
        value_name = "FILE",
        default_value = "",
        hide_default_value = true
    )]
    pub(crate) key: String,
    /// Skip server certificate verification: the connection is encrypted, but the server is not
    /// authenticated
    #[arg(id = "tls_insecure_skip_tls_verify", long = "insecure-skip-tls-verify", go_bool = false)]
    pub(crate) insecure_skip_tls_verify: bool,
    /// Allow plain text for endpoints without a scheme, if no certificates are given
    #[arg(id = "tls_insecure_transport", long = "insecure-transport", go_bool = true)]
    pub(crate) insecure_transport: bool,
}

impl TlsOptions {
    /// Whether an endpoint without a scheme uses TLS. As in etcdctl, setting any TLS option enables
    /// it.
    pub(crate) fn is_wanted(&self) -> bool {
        !self.authorities.is_empty()
            || !self.certificate.is_empty()
            || !self.key.is_empty()
            || self.insecure_skip_tls_verify
            || !self.insecure_transport
    }

    /// Builds a TLS connector from these options that offers the ALPN protocol `protocol`.
    pub(crate) fn connector(&self, protocol: &[u8]) -> io::Result<TlsConnector> {
        let mut config = self.config().map_err(io::Error::other)?;
        config.alpn_protocols = vec![protocol.to_vec()];
        Ok(TlsConnector::from(Arc::new(config)))
    }

    fn config(&self) -> Result<ClientConfig, TlsError> {
        let unusable =
            |error: rustls::Error| TlsError::from_setting(&self.certificate, &error.to_string());
        let provider = Arc::new(tenure_tls::provider());
        let config = ClientConfig::builder_with_provider(provider);
        let config = config.with_safe_default_protocol_versions().map_err(unusable)?;
        let verifier = if self.insecure_skip_tls_verify {
            Verifier::insecure()
        } else if self.authorities.is_empty() {
            Verifier::from_system_roots()
        } else {
            Verifier::from_file(Path::new(&self.authorities))?
        };
        // Every certificate that etcdctl accepts must work.
        let verifier = verifier.strict(false);
        let config = config.dangerous().with_custom_certificate_verifier(Arc::new(verifier));
        if self.certificate.is_empty() != self.key.is_empty() {
            let given = if self.key.is_empty() { &self.certificate } else { &self.key };
            return Err(TlsError::from_setting(
                given,
                "a certificate file and a key file must be set together",
            ));
        }
        if self.certificate.is_empty() {
            return Ok(config.with_no_client_auth());
        }
        let identity = tenure_tls::identity(Path::new(&self.certificate), Path::new(&self.key))?;
        Ok(config.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity))))
    }
}
