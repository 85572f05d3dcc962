//! Hedged requests: an endpoint that is slow to respond does not delay the attempt at the next one.
//!
//! A frozen member still accepts connections, so only a timeout reveals it. Trying the endpoints
//! one after another would cost that timeout for each request.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tenure_connection::retry;
use tonic::Status;

use super::{Connection, RETRY_PAUSE, connect, describe, exit_code, sign_in, unavailable};
use crate::Failure;
use crate::options::Options;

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
/// Each endpoint is retried on its own, so a frozen one does not delay the others' retries.
///
/// Fails if a server rejects the request, or if no endpoint is reachable at its first attempt.
pub(crate) async fn retry_until_answered<T>(
    options: &Options,
    call: impl AsyncFn(Connection) -> Result<T, Status>,
) -> Result<T, Failure> {
    let endpoints = options.endpoints()?;
    let attempt_at = async |position: usize| attempt(options, &endpoints[position], &call).await;
    retry_each(endpoints.len(), attempt_at).await.map_err(unreachable)?
}

/// Starts `count` attempts like [`first_success`], and repeats each that fails after a pause.
async fn retry_each<T>(
    count: usize,
    attempt: impl AsyncFn(usize) -> Result<T, Miss>,
) -> Result<T, Vec<Miss>> {
    let start = async |position: usize, is_retry: bool| {
        if is_retry {
            tokio::time::sleep(RETRY_PAUSE).await;
        }
        (position, attempt(position).await)
    };
    let mut waiting = 0..count;
    let mut running = FuturesUnordered::new();
    let mut misses = BTreeMap::new();
    let mut was_reached = false;
    while was_reached || misses.len() < count {
        running.extend(waiting.next().map(|position| start(position, false)));
        match tokio::time::timeout(HEDGE_DELAY, running.next()).await {
            Ok(Some((_, Ok(response)))) => return Ok(response),
            Ok(Some((position, Err(miss)))) => {
                was_reached |= miss.was_reached;
                misses.insert(position, miss);
                running.push(start(position, true));
            }
            Ok(None) | Err(_) => {}
        }
    }
    Err(misses.into_values().collect())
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
    let was_reached = misses.iter().any(|miss| miss.was_reached);
    let texts: Vec<String> = misses.into_iter().map(|miss| miss.text).collect();
    unavailable(&texts, was_reached)
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    fn miss(was_reached: bool) -> Miss {
        Miss { text: String::new(), was_reached }
    }

    #[tokio::test]
    async fn a_frozen_endpoint_does_not_delay_the_retry_of_another() {
        let has_failed = Cell::new(false);
        let attempt = async |position| match position {
            0 => std::future::pending().await,
            _ if has_failed.replace(true) => Ok(position),
            _ => Err(miss(true)),
        };
        let result = tokio::time::timeout(Duration::from_mins(1), retry_each(2, attempt)).await;
        assert!(matches!(result, Ok(Ok(1))));
    }

    #[tokio::test]
    async fn unreachable_endpoints_are_not_retried_forever() {
        let result = retry_each(2, async |_| Err::<(), _>(miss(false))).await;
        assert!(result.is_err_and(|misses| misses.len() == 2));
    }
}
