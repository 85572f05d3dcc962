//! Waits that fail as soon as a member exits, instead of at their timeout.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::POLL_INTERVAL;
use crate::error::Error;
use crate::member::AsMember;

/// Calls `probe` until it succeeds, and returns its result. Fails if one of `members` exits, or if
/// a call fails after `timeout`. The message of that error begins with `what`.
///
/// A call is not cancelled at the timeout, so `probe` needs a time limit of its own.
pub async fn wait_until<T>(
    members: &[impl AsMember],
    what: &str,
    timeout: Duration,
    mut probe: impl AsyncFnMut() -> Result<T, String>,
) -> Result<T, Error> {
    let deadline = Instant::now() + timeout;
    let poll = async {
        loop {
            match probe().await {
                Ok(value) => return Ok(value),
                Err(_) if Instant::now() < deadline => sleep(POLL_INTERVAL).await,
                Err(cause) => return Err(Error::Timeout { what: what.to_owned(), timeout, cause }),
            }
        }
    };
    unless_exited(members, poll).await?
}

/// Awaits `future`, but fails as soon as one of the running `members` exits.
pub fn unless_exited<T>(
    members: &[impl AsMember],
    future: impl Future<Output = T>,
) -> impl Future<Output = Result<T, Error>> {
    // The future of a request is large, and an `async fn` would reserve its size several times.
    let future = Box::pin(future);
    let exited = async move {
        loop {
            match members.iter().try_for_each(AsMember::check_running) {
                Ok(()) => sleep(POLL_INTERVAL).await,
                Err(error) => return error,
            }
        }
    };
    async {
        tokio::select! {
            biased;
            error = exited => Err(error),
            value = future => Ok(value),
        }
    }
}
