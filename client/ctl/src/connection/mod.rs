//! Sends requests to endpoints, and turns failures into messages that say what to do next.

use std::cell::Cell;
use std::error::Error;
use std::pin::Pin;
use std::time::{Duration, Instant};

use tenure_api::ApiError;
use tenure_api::error::REASON;
use tenure_connection::{DEV_PORT, Dialer, Token, retry};
use tokio::sync::oneshot;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Status};

use super::dial::Connector;
use super::options::Options;
use super::{Failure, exit};

/// The delay before a request is retried after its endpoints were unavailable.
pub(super) const RETRY_PAUSE: Duration = Duration::from_millis(200);

mod hedging;
mod preface;
mod retrying;

pub(crate) use hedging::{first_success, request_hedged, retry_until_answered};
pub(crate) use retrying::RetryingConnection;
pub(crate) use tenure_connection::Connection;

/// The kind of a request, which determines whether it may be retried on another endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// A request that is safe to repeat. If an endpoint is unavailable, the request is retried on
    /// the next endpoint.
    Read,
    /// A request that is sent only once. If the response is lost, the outcome is unknown.
    Write,
}

/// Authenticates on `channel` if the options name a user. If the cluster has authentication
/// disabled, returns a connection without a token.
async fn sign_in(options: &Options, channel: Channel) -> Result<Connection, Status> {
    if let Some(token) = options.shared_token.as_ref().and_then(|shared| shared.get()) {
        return Ok(token.clone().attach(channel));
    }
    let token = match options.credentials() {
        Some((name, password)) => {
            options.trace(format_args!("logging in as {name}"));
            Token::log_in(&channel, name, password).await?
        }
        None => Token::ANONYMOUS,
    };
    if let Some(shared) = &options.shared_token {
        shared.get_or_init(|| token.clone());
    }
    Ok(token.attach(channel))
}

/// Connects to `endpoint`, without failover, and authenticates.
pub(crate) async fn open(options: &Options, endpoint: &str) -> Result<Connection, Status> {
    let channel = connect(options, endpoint).await.map_err(Status::unavailable)?;
    with_deadline(options.command_timeout, sign_in(options, channel)).await
}

/// A type-erased call, which stores its response instead of returning it. Erasing the type lets the
/// code that connects, authenticates and retries be compiled once, not once per command.
type Call<'a> = dyn Fn(Connection) -> Pin<Box<dyn Future<Output = Result<(), Status>> + 'a>> + 'a;

/// Wraps `call` in a [`Call`] that stores its response in `response`.
fn erase<'a, T>(
    call: &'a impl AsyncFn(Connection) -> Result<T, Status>,
    response: &'a Cell<Option<T>>,
) -> Box<Call<'a>> {
    Box::new(move |connection| {
        Box::pin(async move { call(connection).await.map(|it| response.set(Some(it))) })
    })
}

/// Sends a request to the first endpoint that can serve it. A write is repeated at the next one
/// only if it was certainly not executed.
pub(crate) async fn request<T>(
    options: &Options,
    kind: Kind,
    call: impl AsyncFn(Connection) -> Result<T, Status>,
) -> Result<T, Failure> {
    let response = Cell::new(None);
    Box::pin(try_endpoints(options, kind, &*erase(&call, &response))).await?;
    Ok(response.into_inner().expect("the call has succeeded"))
}

async fn try_endpoints(options: &Options, kind: Kind, call: &Call<'_>) -> Result<(), Failure> {
    let mut refusal = None;
    let mut failures = Vec::new();
    let mut was_reached = false;
    for endpoint in options.endpoints()? {
        match connect(options, endpoint).await {
            Err(reason) => failures.push(format!("{endpoint}: {reason}")),
            Ok(channel) => match ask(options, channel, call).await {
                Ok(()) => return Ok(()),
                Err(status) if kind == Kind::Read && status.code() == Code::Unavailable => {
                    was_reached |= !retry::is_connection_error(&status);
                    failures.push(format!("{endpoint}: {}", describe(&status)));
                }
                Err(status)
                    if status.code() == Code::Unavailable && retry::had_no_effect(&status) =>
                {
                    refusal = Some(refused(endpoint, kind, &status));
                }
                Err(status) => return Err(refused(endpoint, kind, &status)),
            },
        }
    }
    Err(refusal.unwrap_or_else(|| unavailable(&failures, was_reached)))
}

/// Makes a call without a timeout, and retries it on one endpoint after another for as long as they
/// are unavailable.
///
/// Fails if a server rejects the call, or if no endpoint is reachable in the first round.
pub(crate) async fn retry_while_unavailable<T>(
    options: &Options,
    mut call: impl AsyncFnMut(Connection) -> Result<T, Status>,
) -> Result<T, Failure> {
    let mut was_reached = false;
    loop {
        let mut failures = Vec::new();
        for endpoint in options.endpoints()? {
            match connect(options, endpoint).await {
                Err(reason) => failures.push(format!("{endpoint}: {reason}")),
                Ok(channel) => match async { call(sign_in(options, channel).await?).await }.await {
                    Ok(response) => return Ok(response),
                    Err(status) if retry::is_unavailable(&status) => was_reached = true,
                    Err(status) => return Err(Failure::new(exit_code(&status), describe(&status))),
                },
            }
        }
        if !was_reached {
            return Err(unavailable(&failures, false));
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

/// Sends a request to `endpoint`, without failover. An error is a message for the user.
pub(crate) async fn request_at<T>(
    options: &Options,
    endpoint: &str,
    call: impl AsyncFn(Connection) -> Result<T, Status>,
) -> Result<T, String> {
    let response = Cell::new(None);
    Box::pin(try_endpoint(options, endpoint, &*erase(&call, &response))).await?;
    Ok(response.into_inner().expect("the call has succeeded"))
}

async fn try_endpoint(options: &Options, endpoint: &str, call: &Call<'_>) -> Result<(), String> {
    let channel = connect(options, endpoint).await?;
    ask(options, channel, call).await.map_err(|status| describe(&status))
}

async fn ask(options: &Options, channel: Channel, call: &Call<'_>) -> Result<(), Status> {
    with_deadline(options.command_timeout, async { call(sign_in(options, channel).await?).await })
        .await
        .inspect_err(|status| options.trace(format_args!("request failed: {}", describe(status))))
}

pub(super) async fn with_deadline<T>(
    timeout: Duration,
    call: impl Future<Output = Result<T, Status>>,
) -> Result<T, Status> {
    let too_late = |_| Status::deadline_exceeded(format!("no response within {timeout:?}"));
    tokio::time::timeout(timeout, call).await.map_err(too_late)?
}

/// Connects to `endpoint`, and waits for the server's HTTP/2 preface. An error is a message for the
/// user.
async fn connect(options: &Options, endpoint: &str) -> Result<Channel, String> {
    let connector = Connector::new(options, endpoint, b"h2")?;
    connector.prefetch().await;
    let transport = if connector.is_encrypted() { "with TLS" } else { "without TLS" };
    options.trace(format_args!("{endpoint}: connecting {transport}"));
    let began = Instant::now();
    let result = dial(options, connector).await;
    let outcome = result.as_ref().err().map_or("connected", String::as_str);
    options.trace(format_args!("{endpoint}: {outcome}, after {:.1?}", began.elapsed()));
    result
}

async fn dial(options: &Options, connector: Connector) -> Result<Channel, String> {
    // The connector establishes the connection, including TLS, so tonic always sees `http://`.
    let builder = Endpoint::from_shared(format!("http://{}", connector.authority()));
    let mut dialer = Dialer::new(builder.map_err(|error| root_cause(&error))?);
    if !options.keepalive_time.is_zero() && !options.keepalive_timeout.is_zero() {
        dialer = dialer.with_keep_alive(options.keepalive_time, options.keepalive_timeout);
    }
    let (sender, preface) = oneshot::channel();
    let mut sender = Some(sender);
    let dialer = dialer.with_connector(move || {
        let connector = connector.clone();
        let sender = sender.take();
        async move { connector.connect().await.map(|stream| preface::Observed { stream, sender }) }
    });
    let channel = match tokio::time::timeout(options.dial_timeout, dialer.dial()).await {
        Ok(channel) => channel.map_err(|error| root_cause(&error))?,
        Err(_) => return Err(format!("no connection within {:?}", options.dial_timeout)),
    };
    // A busy server gets as much time to send its preface as to respond to a request.
    let timeout = options.dial_timeout.max(options.command_timeout);
    match tokio::time::timeout(timeout, preface).await {
        Ok(Ok(result)) => result.map(|()| channel),
        Ok(Err(_)) => Err(preface::CLOSED.to_owned()),
        Err(_) => Err(format!("context deadline exceeded (no response within {timeout:?})")),
    }
}

/// Returns the message of an error's innermost source, such as "Connection refused" for tonic's
/// "transport error".
fn root_cause(error: &dyn Error) -> String {
    let mut cause = error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    cause.to_string()
}

/// Returns the failure of a request that no endpoint has served.
fn unavailable(failures: &[String], was_reached: bool) -> Failure {
    let lines = failures.join("\n  ");
    let message = if was_reached {
        format!("no endpoint can serve the request\n  {lines}")
    } else {
        format!(
            "no endpoint answers\n  {lines}\n\
             Is a member running there? --endpoints or TENURE_ENDPOINTS selects other endpoints.\n\
             `tenure dev` starts three members on this machine; by default, the first one listens \
             on 127.0.0.1:{DEV_PORT}."
        )
    };
    Failure::new(exit::ERROR, message)
}

/// Formats a status as etcdctl does, followed by the reason if the server gave one.
pub(super) fn describe(status: &Status) -> String {
    let reason = status.metadata().get(REASON).and_then(|reason| reason.to_str().ok());
    let text = describe_as_etcdctl(status);
    reason.map_or_else(|| text.clone(), |reason| format!("{text}: {reason}"))
}

fn describe_as_etcdctl(status: &Status) -> String {
    // etcd's client recognizes the errors with this prefix, and prints them without the gRPC code.
    let is_named = ApiError::from_message(status.message()).is_some();
    if is_named && status.message().starts_with("etcdserver: ") {
        status.message().to_owned()
    } else if status.code() == Code::DeadlineExceeded {
        format!("context deadline exceeded ({})", status.message())
    } else if retry::is_connection_error(status) {
        format!("the connection was lost ({})", root_cause(status))
    } else {
        format!("rpc error: code = {:?} desc = {}", status.code(), status.message())
    }
}

fn refused(endpoint: &str, kind: Kind, status: &Status) -> Failure {
    let mut message = describe(status);
    if retry::was_interrupted(status) {
        if kind == Kind::Write {
            message
                .push_str("\nThe write may have been applied anyway: check before you retry it.");
        }
        message.push_str("\n`tenure status --endpoints ");
        message.push_str(endpoint);
        message.push_str("` shows whether there is a leader; --command-timeout waits longer.");
    }
    Failure::new(exit_code(status), message)
}

/// Returns the exit code for a failed request. A failed login is recognized by its message.
fn exit_code(status: &Status) -> u8 {
    if status.message().contains("authentication failed") {
        exit::BAD_CONNECTION
    } else {
        exit::ERROR
    }
}

#[cfg(test)]
mod tests;
