//! User authentication: the login request, and the auth token that later requests carry.

use std::fmt;
use std::str::FromStr;

use tenure_api::ApiError;
use tenure_api::pb::etcdserverpb::AuthenticateRequest;
use tenure_api::pb::etcdserverpb::auth_client::AuthClient;
use tonic::codegen::BoxFuture;
use tonic::metadata::AsciiMetadataValue;
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;
use tonic::{Request, Response, Status};

/// A channel whose requests carry a [`Token`]. The stub of any gRPC service can be created from it.
pub type Connection = InterceptedService<Channel, Token>;

/// The auth token of a user, or [`Token::ANONYMOUS`].
#[derive(Clone)]
pub struct Token(Option<AsciiMetadataValue>);

impl Token {
    /// The absence of a token: nothing is added to requests.
    pub const ANONYMOUS: Token = Token(None);

    /// Logs a user in. Returns [`Token::ANONYMOUS`] if the cluster has authentication disabled.
    ///
    /// # Errors
    ///
    /// Fails if the name or the password is wrong, the call fails, or the token in the response is
    /// malformed.
    pub async fn log_in(channel: &Channel, name: &str, password: &str) -> Result<Token, Status> {
        match authenticate(Token::ANONYMOUS.attach(channel.clone()), name, password).await {
            Ok(token) => token.get_ref().parse(),
            Err(status) if status.message() == ApiError::AuthNotEnabled.message() => {
                Ok(Token::ANONYMOUS)
            }
            Err(status) => Err(status),
        }
    }

    /// Returns a connection that adds this token to each request on `channel`.
    pub fn attach(self, channel: Channel) -> Connection {
        InterceptedService::new(channel, self)
    }
}

/// Sends one login request, and returns the text of the token. Unlike [`Token::log_in`], fails if
/// authentication is disabled.
pub fn authenticate(
    connection: Connection,
    name: &str,
    password: &str,
) -> BoxFuture<Response<String>, Status> {
    let request = AuthenticateRequest { name: name.to_owned(), password: password.to_owned() };
    Box::pin(async move {
        Ok(AuthClient::new(connection).authenticate(request).await?.map(|response| response.token))
    })
}

impl FromStr for Token {
    type Err = Status;

    fn from_str(text: &str) -> Result<Token, Status> {
        let invalid = |_| Status::internal("the auth token is not a valid header value");
        Ok(Token(Some(text.parse().map_err(invalid)?)))
    }
}

/// Omits the token's text, so that no secret is logged.
impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Token").finish_non_exhaustive()
    }
}

impl Interceptor for Token {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(token) = &self.0 {
            request.metadata_mut().insert("token", token.clone());
        }
        Ok(request)
    }
}
