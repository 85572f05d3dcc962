//! Hedged requests: an endpoint that is slow to respond does not delay the attempt at the next one.
//!
//! A frozen member still accepts connections, so only a timeout reveals it. Trying the endpoints
//! one after another would cost that timeout for each request.

use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tenure_connection::retry;
use tonic::Status;

use super::{Connection, RETRY_PAUSE, connect, describe, exit_code, sign_in, unreachable_message};
use crate::options::Options;
use crate::{Failure, exit};

/// The time after which the next attempt starts, although the earlier ones have not ended.
const HEDGE_DELAY: Duration = Duration::from_millis(500);

/// Starts the attempts in order, each when another has failed or after [`HEDGE_DELAY`]. Returns the
/// first success and cancels the other attempts, or returns all errors in the attempts' order.
pub(crate) async fn first_success<T, E>(
    attempts: impl IntoIterator<Item = impl Future<Output = Result<T, E>>>,
) -> Result<T, Vec<E>> {
    let numbered = |(position, attempt)| async move { (position, attempt.await) };
    let mut waiting = attempts.into_iter().enumerate().map(numbered).peekable();
    let mut running = FuturesUnordered::new();
    let mut errors = Vec::new();
    loop {
        running.extend(waiting.next());
        let ended = if waiting.peek().is_some() {
            tokio::time::timeout(HEDGE_DELAY, running.next()).await
        } else {
            Ok(running.next().await)
        };
        match ended {
            Ok(Some((_, Ok(response)))) => return Ok(response),
            Ok(Some((position, Err(error)))) => errors.push((position, error)),
            Ok(None) => break,
            Err(_) => {}
        }
    }
    errors.sort_by_key(|(position, _)| *position);
    Err(errors.into_iter().map(|(_, error)| error).collect())
}

/// The reason why an endpoint has not served a request.
struct Miss {
    /// The endpoint and the reason, for the user.
    text: String,
    /// Whether a connection was established.
    was_reached: bool,
}

/// Sends an idempotent request, and returns the first response or rejection of any endpoint.
pub(crate) async fn request_hedged<T>(
    options: &Options,
    call: impl AsyncFn(Connection) -> Result<T, Status>,
) -> Result<T, Failure> {
    let attempts = options.endpoints()?.iter().map(|endpoint| attempt(options, endpoint, &call));
    first_success(attempts).await.map_err(unreachable)?
}

/// Like [`request_hedged`], but repeats the request for as long as the endpoints are unavailable.
///
/// Fails if a server rejects the request, or if no endpoint is reachable in the first round.
pub(crate) async fn retry_until_answered<T>(
    options: &Options,
    call: impl AsyncFn(Connection) -> Result<T, Status>,
) -> Result<T, Failure> {
    let mut was_reached = false;
    loop {
        let attempts = options.endpoints()?.iter().map(|it| attempt(options, it, &call));
        let misses = match first_success(attempts).await {
            Ok(result) => return result,
            Err(misses) => misses,
        };
        was_reached |= misses.iter().any(|miss| miss.was_reached);
        if !was_reached {
            return Err(unreachable(misses));
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

/// Sends a request to one endpoint. An `Ok(Err(_))` is a rejection that any endpoint would repeat.
async fn attempt<T>(
    options: &Options,
    endpoint: &str,
    call: &impl AsyncFn(Connection) -> Result<T, Status>,
) -> Result<Result<T, Failure>, Miss> {
    let miss = |was_reached, reason| Miss { text: format!("{endpoint}: {reason}"), was_reached };
    let channel = connect(options, endpoint).await.map_err(|reason| miss(false, reason))?;
    let timeout = options.command_timeout;
    let request = async { call(sign_in(options, channel).await?).await };
    match tokio::time::timeout(timeout, request).await {
        Ok(Ok(response)) => Ok(Ok(response)),
        Ok(Err(status)) if retry::is_unavailable(&status) => Err(miss(true, describe(&status))),
        Ok(Err(status)) => Ok(Err(Failure::new(exit_code(&status), describe(&status)))),
        Err(_) => Err(miss(true, format!("no response within {timeout:?}"))),
    }
}

fn unreachable(misses: Vec<Miss>) -> Failure {
    let texts: Vec<String> = misses.into_iter().map(|miss| miss.text).collect();
    Failure::new(exit::ERROR, unreachable_message(&texts))
}
