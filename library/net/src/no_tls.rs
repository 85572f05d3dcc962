//! The stub of the `tls` module for builds without the feature `tls`. An encrypted URL is an error.

use std::io;
use std::sync::Arc;

use crate::socket::{RemoteAddr, Socket};
pub use crate::stream::Stream;
pub use crate::tls_settings::{HostRules, TlsOptionNames, TlsProtocol, TlsSettings};
use crate::url::Url;

/// TLS is required, but this build does not support it.
#[derive(Debug, thiserror::Error)]
#[error("this program is built without TLS: enable the Cargo feature `tls`")]
pub struct TlsError;

/// A placeholder for the TLS configuration in builds without TLS.
pub struct Tls;

#[expect(clippy::unused_async, reason = "it has the signatures of the real one")]
impl Tls {
    /// Returns the placeholder. Fails if a certificate is configured or a URL is encrypted.
    pub fn for_urls(
        settings: &TlsSettings,
        _: &TlsProtocol,
        urls: &[Url],
    ) -> Result<Arc<Tls>, TlsError> {
        if settings.is_empty() && !urls.iter().any(Url::is_encrypted) {
            Ok(Arc::new(Tls))
        } else {
            Err(TlsError)
        }
    }

    /// Always fails, because this build cannot perform a TLS handshake.
    pub async fn accept(&self, _: Socket) -> io::Result<Stream> {
        Err(io::Error::other(TlsError))
    }

    /// Always fails, because this build cannot check certificates.
    pub async fn check_address(
        &self,
        _: &Stream,
        _: RemoteAddr,
        _: impl IntoIterator<Item = String>,
    ) -> io::Result<()> {
        Err(io::Error::other(TlsError))
    }

    /// Always fails, because this build cannot check certificates.
    pub fn check_member(&self, _: &Stream, _: impl IntoIterator<Item = String>) -> io::Result<()> {
        Err(io::Error::other(TlsError))
    }
}

/// Returns `stream` as a plaintext connection. Fails if the URL is encrypted.
#[expect(clippy::unused_async, reason = "it has the signature of the real one")]
pub async fn connect(url: &Url, stream: Socket, _: &Tls) -> io::Result<Stream> {
    if url.is_encrypted() { Err(io::Error::other(TlsError)) } else { Ok(Stream::Plain(stream)) }
}

/// Returns the error unchanged: there are no TLS errors.
pub fn explain_error(error: io::Error) -> io::Error {
    error
}
