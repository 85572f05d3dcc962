//! TLS settings and user authentication of the client.

use std::fmt;
use std::sync::{Arc, PoisonError, RwLock};

use tenure_api::ApiError;
use tenure_api::pb::etcdserverpb::AuthenticateRequest;
use tenure_api::pb::etcdserverpb::auth_client::AuthClient;
use tonic::metadata::AsciiMetadataValue;
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Identity};
use tonic::{Request, Status};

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

/// A connection whose requests carry the user's token.
pub(crate) type Connection = InterceptedService<Channel, Authenticator>;

/// The user's authentication state. Shared by all connections, since a token is valid on every
/// member.
#[derive(Clone, Debug)]
pub(crate) struct Authenticator {
    credentials: Arc<Credentials>,
    state: Arc<RwLock<State>>,
}

/// Whether the client has an auth token, or needs one.
#[derive(Clone, Debug)]
enum State {
    /// The client must authenticate before its next request.
    Out,
    /// Authentication is disabled, or the client has no user.
    NotNeeded,
    In(AsciiMetadataValue),
}

impl Authenticator {
    pub(crate) fn new(credentials: Credentials) -> Authenticator {
        let state = if credentials.user.is_empty() { State::NotNeeded } else { State::Out };
        Authenticator { credentials: Arc::new(credentials), state: Arc::new(RwLock::new(state)) }
    }

    fn state(&self) -> State {
        self.state.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn set(&self, state: State) {
        *self.state.write().unwrap_or_else(PoisonError::into_inner) = state;
    }

    /// Authenticates the user and stores the token, unless the client has a token or needs none.
    pub(crate) async fn sign_in(&self, connection: &Connection) -> Result<(), Status> {
        if !matches!(self.state(), State::Out) {
            return Ok(());
        }
        let Credentials { user, password, .. } = &*self.credentials;
        let request = AuthenticateRequest { name: user.clone(), password: password.clone() };
        let state =
            match AuthClient::new(connection.clone()).authenticate(request).await {
                Ok(response) => {
                    let token = response.into_inner().token.parse();
                    State::In(token.map_err(|_| {
                        Status::internal("the auth token is not a valid header value")
                    })?)
                }
                Err(status) if is(&status, ApiError::AuthNotEnabled) => State::NotNeeded,
                Err(status) => return Err(status),
            };
        self.set(state);
        Ok(())
    }

    /// Whether `status` means that the client must authenticate again and retry: its token has
    /// expired or is outdated, or authentication has been enabled meanwhile. If so, discards the
    /// token.
    pub(crate) fn needs_new_token(&self, status: &Status) -> bool {
        let errors = [ApiError::InvalidAuthToken, ApiError::AuthOldRevision, ApiError::UserEmpty];
        let needs_new_token =
            !self.credentials.user.is_empty() && errors.into_iter().any(|error| is(status, error));
        if needs_new_token {
            self.set(State::Out);
        }
        needs_new_token
    }
}

fn is(status: &Status, error: ApiError) -> bool {
    ApiError::from_message(status.message()) == Some(error)
}

impl Interceptor for Authenticator {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let State::In(token) = self.state() {
            request.metadata_mut().insert("token", token);
        }
        Ok(request)
    }
}
