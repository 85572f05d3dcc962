//! TLS settings and user authentication of the client.

use std::fmt;
use std::sync::{Arc, PoisonError, RwLock};

use tenure_connection::{Connection, Token, retry};
use tonic::Status;
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Identity};

/// The TLS certificates and the user name and password of a client. Any field may be left empty.
#[derive(Clone, Default)]
pub struct Credentials {
    /// The CA certificates that the members' certificates are verified against (PEM). If set, TCP
    /// connections use TLS.
    pub authorities: Vec<u8>,
    /// The client's certificate (PEM).
    pub certificate: Vec<u8>,
    /// The private key of the client's certificate (PEM).
    pub key: Vec<u8>,
    /// The user to authenticate as.
    pub user: String,
    /// The user's password.
    pub password: String,
}

/// Prints only the user name, so that no secret is logged.
impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials").field("user", &self.user).finish_non_exhaustive()
    }
}

impl Credentials {
    /// Returns the TLS configuration, or `None` if no CA certificate is set.
    pub(crate) fn tls(&self) -> Option<ClientTlsConfig> {
        if self.authorities.is_empty() {
            return None;
        }
        let tls = ClientTlsConfig::new().ca_certificate(Certificate::from_pem(&self.authorities));
        let has_identity = !self.certificate.is_empty();
        Some(if has_identity {
            tls.identity(Identity::from_pem(&self.certificate, &self.key))
        } else {
            tls
        })
    }
}

/// The user's authentication state. Shared by all connections, since a token is valid on every
/// member.
#[derive(Clone, Debug)]
pub(crate) struct Authenticator {
    credentials: Arc<Credentials>,
    /// The token for requests, or `None` if the client must log in before its next request.
    token: Arc<RwLock<Option<Token>>>,
}

impl Authenticator {
    pub(crate) fn new(credentials: Credentials) -> Authenticator {
        let token = credentials.user.is_empty().then_some(Token::ANONYMOUS);
        Authenticator { credentials: Arc::new(credentials), token: Arc::new(RwLock::new(token)) }
    }

    fn token(&self) -> Option<Token> {
        self.token.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn set(&self, token: Option<Token>) {
        *self.token.write().unwrap_or_else(PoisonError::into_inner) = token;
    }

    /// Returns a connection on `channel` that carries the user's token. Logs in first if necessary.
    pub(crate) async fn sign_in(&self, channel: &Channel) -> Result<Connection, Status> {
        if let Some(token) = self.token() {
            return Ok(token.attach(channel.clone()));
        }
        let Credentials { user, password, .. } = &*self.credentials;
        let token = Token::log_in(channel, user, password).await?;
        self.set(Some(token.clone()));
        Ok(token.attach(channel.clone()))
    }

    /// Whether `status` means that the client must log in again and retry. If so, discards the
    /// token.
    pub(crate) fn needs_new_token(&self, status: &Status) -> bool {
        let needs_new_token =
            !self.credentials.user.is_empty() && retry::needs_new_token(status.message());
        if needs_new_token {
            self.set(None);
        }
        needs_new_token
    }
}
