//! The members behind the page: where they are, and in whose name they are asked.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};

use axum::body::{Body, Bytes, to_bytes};
use http::{HeaderMap, HeaderValue, StatusCode, header};
use serde_json::{Value, json};
use tenure_api::ApiError;
use tenure_ctl::dial::Dialer;
use tenure_ctl::options::Options;

use super::calls::{AUTHENTICATE, Call, Kind, MEMBER_LIST};
use super::connections::Connections;

/// Responses that are read here, instead of being passed on as they come, are short.
const MAX_READ_BYTES: usize = 4 << 20;
/// The one option of etcd's calls that the page needs: which voter a promoted learner replaces. etcd ignores it.
const OPTION: &str = "grpc-metadata-tenure-replaces";

/// A response to the page.
pub(super) struct GatewayResponse {
    pub(super) status: StatusCode,
    pub(super) body: Body,
}

/// Why a call has no response of its own.
enum Refusal {
    /// The member does not know the token, or wants one. Its response says so.
    SignedOut(GatewayResponse, Option<HeaderValue>),
    WrongUser(String),
    /// A reason for people.
    NoResponse(String),
}

impl From<String> for Refusal {
    fn from(why: String) -> Refusal {
        Refusal::NoResponse(why)
    }
}

/// How a user is logged in.
enum SignedIn {
    NotYet,
    /// The token; none where users are not enabled.
    As(Option<HeaderValue>),
    /// The name or the password is wrong. To ask again would only load the members.
    Refused(String),
}

pub(super) struct Cluster {
    options: Options,
    endpoints: Vec<String>,
    /// Whether all endpoints are encrypted. Then no others are used.
    is_encrypted: bool,
    /// The addresses in the list of members.
    learned: Mutex<BTreeSet<String>>,
    /// All calls wait while one logs in: to hash a password takes the members a while.
    signed_in: tokio::sync::Mutex<SignedIn>,
    connections: Connections,
}

impl Cluster {
    pub(super) fn new(options: Options, endpoints: Vec<String>) -> Cluster {
        let is_encrypted = |endpoint: &String| {
            Dialer::new(&options, endpoint, b"http/1.1").is_ok_and(|dialer| dialer.is_encrypted())
        };
        Cluster {
            is_encrypted: endpoints.iter().all(is_encrypted),
            endpoints,
            options,
            learned: Mutex::default(),
            signed_in: tokio::sync::Mutex::new(SignedIn::NotYet),
            connections: Connections::default(),
        }
    }

    /// What the page has to know first: where to begin, and who it is.
    pub(super) fn describe(&self) -> Value {
        let user = self.options.credentials().map(|(name, _)| name);
        json!({ "endpoints": self.endpoints, "user": user })
    }

    /// Passes a call on to an endpoint.
    pub(super) async fn ask(
        &self,
        endpoint: &str,
        call: Call,
        headers: &HeaderMap,
        body: Bytes,
    ) -> GatewayResponse {
        let option = headers.get(OPTION);
        let response = match self.ask_once(endpoint, call, option, body.clone()).await {
            // A member forgets a token that was not used for a while. It has not executed the call then.
            Err(Refusal::SignedOut(_, used)) if self.options.credentials().is_some() => {
                self.forget(used.as_ref()).await;
                self.ask_once(endpoint, call, option, body).await
            }
            response => response,
        };
        response.unwrap_or_else(|refusal| match refusal {
            Refusal::SignedOut(response, _) => response,
            Refusal::WrongUser(why) => failure(StatusCode::UNAUTHORIZED, &why),
            Refusal::NoResponse(why) => failure(StatusCode::BAD_GATEWAY, &why),
        })
    }

    async fn ask_once(
        &self,
        endpoint: &str,
        call: Call,
        option: Option<&HeaderValue>,
        body: Bytes,
    ) -> Result<GatewayResponse, Refusal> {
        let token = if call.kind == Kind::Probe { None } else { self.token(endpoint).await? };
        let response = self.send(endpoint, call, token.clone(), option, body).await?;
        // The list of members is read here too.
        if response.status == StatusCode::OK && call.path != MEMBER_LIST {
            return Ok(response);
        }
        let GatewayResponse { status, body } = response;
        let text = read(body).await?;
        let said: Value = serde_json::from_slice(&text).unwrap_or_default();
        if status == StatusCode::OK {
            self.learn(&said);
        }
        let wants_token = [ApiError::InvalidAuthToken, ApiError::AuthOldRevision, ApiError::UserEmpty];
        let is_signed_out = wants_token.iter().any(|error| said["message"] == error.message());
        let response = GatewayResponse { status, body: text.into() };
        if is_signed_out { Err(Refusal::SignedOut(response, token)) } else { Ok(response) }
    }

    /// The token for the next call: none without a user, or where users are not enabled.
    async fn token(&self, endpoint: &str) -> Result<Option<HeaderValue>, Refusal> {
        let Some((name, password)) = self.options.credentials() else { return Ok(None) };
        let mut signed_in = self.signed_in.lock().await;
        match &*signed_in {
            SignedIn::NotYet => {}
            SignedIn::As(token) => return Ok(token.clone()),
            SignedIn::Refused(why) => return Err(Refusal::WrongUser(why.clone())),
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
            *signed_in = SignedIn::Refused(why.clone());
            return Err(Refusal::WrongUser(why));
        } else {
            // There may be no leader now.
            return Err(Refusal::NoResponse(why));
        };
        *signed_in = SignedIn::As(token.clone());
        Ok(token)
    }

    /// Has the next call log in again, unless another one has done that since.
    async fn forget(&self, used: Option<&HeaderValue>) {
        let mut signed_in = self.signed_in.lock().await;
        if matches!(&*signed_in, SignedIn::As(token) if token.as_ref() == used) {
            *signed_in = SignedIn::NotYet;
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
        let dialer = self.dialer(endpoint)?;
        let host = HeaderValue::from_str(dialer.authority()).map_err(|error| error.to_string())?;
        let make = || {
            let is_get = call.method() == http::Method::GET;
            let mut request =
                http::Request::new(if is_get { Body::empty() } else { Body::from(body.clone()) });
            *request.method_mut() = call.method();
            *request.uri_mut() = http::Uri::from_static(call.path);
            let headers = request.headers_mut();
            headers.insert(header::HOST, host.clone());
            headers.extend(token.clone().map(|token| (header::AUTHORIZATION, token)));
            headers.extend(option.cloned().map(|option| (http::HeaderName::from_static(OPTION), option)));
            request
        };
        let response = self.connections.send(endpoint, dialer, call.kind, make);
        let limit = self.options.command_timeout;
        let response = tokio::time::timeout(limit, response)
            .await
            .map_err(|_| format!("no response within {limit:?}"))??;
        Ok(GatewayResponse { status: response.status(), body: Body::new(response.into_body()) })
    }

    /// For an endpoint that was given, or that the cluster has named as a member's. The page cannot choose any other.
    fn dialer(&self, endpoint: &str) -> Result<Dialer, String> {
        let is_given = self.endpoints.iter().any(|given| given == endpoint);
        if !is_given && !self.learned.lock().unwrap_or_else(PoisonError::into_inner).contains(endpoint) {
            return Err(format!("{endpoint} is no member's"));
        }
        let dialer = Dialer::new(&self.options, endpoint, b"http/1.1")?;
        if self.is_encrypted && !dialer.is_encrypted() {
            return Err("it is not encrypted, unlike --endpoints".to_owned());
        }
        Ok(dialer)
    }

    /// Remembers where the members are.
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

/// In the form of the members' own refusals.
fn failure(status: StatusCode, message: &str) -> GatewayResponse {
    GatewayResponse { status, body: json!({ "message": message }).to_string().into() }
}
