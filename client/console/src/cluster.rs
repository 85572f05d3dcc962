//! Forwards the API calls of the console's web page to the members, authenticated as the console's
//! user.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use axum::body::{Body, Bytes, to_bytes};
use http::{HeaderMap, HeaderValue, StatusCode, header};
use serde_json::{Value, json};
use tenure_api::ApiError;
use tenure_connection::retry;
use tenure_ctl::dial::Connector;
use tenure_ctl::options::Options;

use super::calls::{AUTHENTICATE, Call, Kind, MEMBER_LIST, USAGE};
use super::connections::Connections;

/// The size limit for member responses that the console buffers in order to parse them. Other
/// responses are streamed to the browser.
const MAX_READ_BYTES: usize = 4 << 20;
/// The minimum timeout of a report of sizes, for which a member scans its state at a low priority.
const MIN_USAGE_TIMEOUT: Duration = Duration::from_mins(1);
/// The only request header that is forwarded from the browser to a member. When a learner is
/// promoted, it names the voter that the learner replaces. etcd ignores it.
const REPLACES_HEADER: &str = "grpc-metadata-tenure-replaces";

/// The HTTP response that the console sends to the browser for a forwarded API call.
pub(super) struct GatewayResponse {
    pub(super) status: StatusCode,
    pub(super) body: Body,
}

/// The reason why an attempt to forward a call has failed.
enum Refusal {
    /// The member has rejected the token, or requires one. Holds the member's response, and the
    /// token that was sent.
    SignedOut(GatewayResponse, Option<HeaderValue>),
    WrongUser(String),
    /// The member could not be reached or could not log the user in. Holds a human-readable reason.
    NoResponse(String),
}

impl From<String> for Refusal {
    fn from(why: String) -> Refusal {
        Refusal::NoResponse(why)
    }
}

/// The state of the console's login to the cluster.
enum AuthState {
    NotYet,
    /// The user is logged in with this token, which is `None` if authentication is disabled.
    As(Option<HeaderValue>),
    /// The user name or the password is wrong. The login is not retried, since that would only load
    /// the members.
    Refused(String),
}

pub(super) struct Cluster {
    options: Options,
    endpoints: Vec<String>,
    /// Whether all configured endpoints use TLS. If so, plaintext URLs from the member list are not
    /// used.
    is_encrypted: bool,
    /// The client URLs in the most recent member list.
    learned: Mutex<BTreeSet<String>>,
    /// The authentication state. It stays locked during a login, so that concurrent calls share one
    /// login: hashing a password is expensive for the members.
    signed_in: tokio::sync::Mutex<AuthState>,
    connections: Connections,
}

impl Cluster {
    pub(super) fn new(options: Options, endpoints: Vec<String>) -> Cluster {
        let is_encrypted = |endpoint: &String| {
            Connector::new(&options, endpoint, b"http/1.1")
                .is_ok_and(|connector| connector.is_encrypted())
        };
        Cluster {
            is_encrypted: endpoints.iter().all(is_encrypted),
            endpoints,
            options,
            learned: Mutex::default(),
            signed_in: tokio::sync::Mutex::new(AuthState::NotYet),
            connections: Connections::default(),
        }
    }

    /// Returns the initial configuration for the console's web page: the endpoints and the user.
    pub(super) fn describe(&self) -> Value {
        let user = self.options.credentials().map(|(name, _)| name);
        json!({ "endpoints": self.endpoints, "user": user })
    }

    /// Forwards a call to `endpoint`, and returns the response for the browser. If the member
    /// rejects the token, logs in again and retries once.
    pub(super) async fn forward(
        &self,
        endpoint: &str,
        call: Call,
        headers: &HeaderMap,
        body: Bytes,
    ) -> GatewayResponse {
        let option = headers.get(REPLACES_HEADER);
        let response = match self.forward_once(endpoint, call, option, body.clone()).await {
            // The token may have expired while idle. The member has not executed the call, so even
            // a write can be retried.
            Err(Refusal::SignedOut(_, used)) if self.options.credentials().is_some() => {
                self.forget(used.as_ref()).await;
                self.forward_once(endpoint, call, option, body).await
            }
            response => response,
        };
        response.unwrap_or_else(|refusal| match refusal {
            Refusal::SignedOut(response, _) => response,
            Refusal::WrongUser(why) => failure(StatusCode::UNAUTHORIZED, &why),
            Refusal::NoResponse(why) => failure(StatusCode::BAD_GATEWAY, &why),
        })
    }

    async fn forward_once(
        &self,
        endpoint: &str,
        call: Call,
        option: Option<&HeaderValue>,
        body: Bytes,
    ) -> Result<GatewayResponse, Refusal> {
        let token = if call.kind == Kind::Probe { None } else { self.token(endpoint).await? };
        let response = self.send(endpoint, call, token.clone(), option, body).await?;
        // Only errors and the member list are parsed here. Other responses are streamed.
        if response.status == StatusCode::OK && call.path != MEMBER_LIST {
            return Ok(response);
        }
        let GatewayResponse { status, body } = response;
        let text = read(body).await?;
        let said: Value = serde_json::from_slice(&text).unwrap_or_default();
        if status == StatusCode::OK {
            self.learn(&said);
        }
        let is_signed_out = said["message"].as_str().is_some_and(retry::needs_new_token);
        let response = GatewayResponse { status, body: text.into() };
        if is_signed_out { Err(Refusal::SignedOut(response, token)) } else { Ok(response) }
    }

    /// Returns the token for the next call, and logs in at `endpoint` if necessary. Returns `None`
    /// if no user is configured, or if authentication is disabled.
    async fn token(&self, endpoint: &str) -> Result<Option<HeaderValue>, Refusal> {
        let Some((name, password)) = self.options.credentials() else { return Ok(None) };
        let mut signed_in = self.signed_in.lock().await;
        match &*signed_in {
            AuthState::NotYet => {}
            AuthState::As(token) => return Ok(token.clone()),
            AuthState::Refused(why) => return Err(Refusal::WrongUser(why.clone())),
        }
        let body = json!({ "name": name, "password": password }).to_string();
        let response = self.send(endpoint, AUTHENTICATE, None, None, body.into()).await?;
        let said: Value = serde_json::from_slice(&read(response.body).await?).unwrap_or_default();
        let message = said["message"].as_str().unwrap_or_default();
        let why = format!("cannot log in as {name}: {message}");
        let token = if let Some(token) = said["token"].as_str() {
            Some(HeaderValue::from_str(token).map_err(|error| error.to_string())?)
        } else if message == ApiError::AuthNotEnabled.message() {
            None
        } else if message.contains("authentication failed") {
            *signed_in = AuthState::Refused(why.clone());
            return Err(Refusal::WrongUser(why));
        } else {
            // The failure may be transient, such as a missing leader, so it is not cached.
            return Err(Refusal::NoResponse(why));
        };
        *signed_in = AuthState::As(token.clone());
        Ok(token)
    }

    /// Discards the rejected token `used`, so that the next call logs in again. Does nothing if
    /// another call has already replaced the token.
    async fn forget(&self, used: Option<&HeaderValue>) {
        let mut signed_in = self.signed_in.lock().await;
        if matches!(&*signed_in, AuthState::As(token) if token.as_ref() == used) {
            *signed_in = AuthState::NotYet;
        }
    }

    async fn send(
        &self,
        endpoint: &str,
        call: Call,
        token: Option<HeaderValue>,
        option: Option<&HeaderValue>,
        body: Bytes,
    ) -> Result<GatewayResponse, Refusal> {
        let connector = self.connector(endpoint)?;
        let host =
            HeaderValue::from_str(connector.authority()).map_err(|error| error.to_string())?;
        let make = || {
            let is_get = call.method() == http::Method::GET;
            let mut request =
                http::Request::new(if is_get { Body::empty() } else { Body::from(body.clone()) });
            *request.method_mut() = call.method();
            *request.uri_mut() = http::Uri::from_static(call.path);
            let headers = request.headers_mut();
            headers.insert(header::HOST, host.clone());
            headers.extend(token.clone().map(|token| (header::AUTHORIZATION, token)));
            headers.extend(
                option
                    .cloned()
                    .map(|option| (http::HeaderName::from_static(REPLACES_HEADER), option)),
            );
            request
        };
        let response = self.connections.send(endpoint, connector, call.kind, make);
        let limit = self.options.command_timeout;
        let limit = if call.path == USAGE { limit.max(MIN_USAGE_TIMEOUT) } else { limit };
        let response = tokio::time::timeout(limit, response)
            .await
            .map_err(|_| format!("no response within {limit:?}"))??;
        Ok(GatewayResponse { status: response.status(), body: Body::new(response.into_body()) })
    }

    /// Returns a connector for `endpoint`. Fails unless the endpoint is configured or in the member
    /// list, so that the browser cannot reach arbitrary addresses.
    fn connector(&self, endpoint: &str) -> Result<Connector, String> {
        let is_given = self.endpoints.iter().any(|given| given == endpoint);
        if !is_given
            && !self.learned.lock().unwrap_or_else(PoisonError::into_inner).contains(endpoint)
        {
            return Err(format!("{endpoint} is not an endpoint of any member"));
        }
        let connector = Connector::new(&self.options, endpoint, b"http/1.1")?;
        if self.is_encrypted && !connector.is_encrypted() {
            return Err("it is not encrypted, unlike --endpoints".to_owned());
        }
        Ok(connector)
    }

    /// Records the client URLs in a member list response.
    fn learn(&self, list: &Value) {
        let members = list["members"].as_array().into_iter().flatten();
        let urls = members.flat_map(|member| member["clientURLs"].as_array().into_iter().flatten());
        let urls = urls.filter_map(Value::as_str).map(str::to_owned);
        *self.learned.lock().unwrap_or_else(PoisonError::into_inner) = urls.collect();
    }
}

async fn read(body: Body) -> Result<Bytes, String> {
    to_bytes(body, MAX_READ_BYTES).await.map_err(|error| error.to_string())
}

/// Builds an error response in the format of etcd's JSON gateway.
fn failure(status: StatusCode, message: &str) -> GatewayResponse {
    GatewayResponse { status, body: json!({ "message": message }).to_string().into() }
}
