//! A listening socket with its TLS settings.

use std::io;
use std::sync::Arc;

use crate::socket::SocketListener;
use crate::tls::Tls;
use crate::url::Url;

/// A listening socket with its TLS configuration.
pub struct Listener {
    /// The listening socket.
    pub socket: SocketListener,
    /// The TLS configuration, or `None` if connections are not encrypted.
    pub tls: Option<Arc<Tls>>,
    /// Whether connections without TLS are accepted. If the address is listed with both schemes,
    /// this is set in addition to `tls`.
    pub accept_plain_text: bool,
}

impl Listener {
    /// Listens at `url`, and uses `tls` if the URL's scheme is encrypted. `reuse_port` sets
    /// `SO_REUSEPORT`.
    ///
    /// # Errors
    ///
    /// Fails if the address cannot be resolved or bound, for example because it is in use.
    pub async fn bind(url: &Url, tls: Option<&Arc<Tls>>, reuse_port: bool) -> io::Result<Listener> {
        Ok(Listener::new(SocketListener::open(url, reuse_port).await?, url, tls))
    }

    /// Wraps a socket that already listens at `url`. Uses `tls` if the URL's scheme is encrypted.
    pub fn new(socket: SocketListener, url: &Url, tls: Option<&Arc<Tls>>) -> Listener {
        let tls = if url.is_encrypted() { tls.cloned() } else { None };
        Listener { socket, tls, accept_plain_text: !url.is_encrypted() }
    }
}
