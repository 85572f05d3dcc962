//! The timeout of requests to a bucket. It limits the time without progress, not the duration of a
//! request, so that a transfer succeeds on a slow link.

use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::timeout;

/// A handle through which a [`Bucket`](crate::Bucket) reports the progress of one request. Cheap to
/// clone.
#[derive(Clone, Default, Debug)]
pub struct Activity(Arc<Notify>);

impl Activity {
    /// Records that the request has sent or received data, which restarts its timeout.
    pub fn record(&self) {
        self.0.notify_one();
    }

    /// Awaits `request`, or fails with `TimedOut` once nothing was recorded for `limit`.
    pub(crate) async fn watch<T>(
        &self,
        limit: Duration,
        request: impl Future<Output = io::Result<T>>,
    ) -> io::Result<T> {
        let mut request = pin!(request);
        loop {
            let has_stalled = tokio::select! {
                biased;
                result = &mut request => return result,
                recorded = timeout(limit, self.0.notified()) => recorded.is_err(),
            };
            if has_stalled {
                let why = format!("the request has made no progress for {limit:.0?}");
                return Err(io::Error::new(io::ErrorKind::TimedOut, why));
            }
        }
    }
}

/// Awaits `request`, or fails with `TimedOut` after `limit`.
pub(crate) async fn within<T, E: From<io::Error>>(
    limit: Duration,
    request: impl Future<Output = Result<T, E>>,
) -> Result<T, E> {
    let late =
        || io::Error::new(io::ErrorKind::TimedOut, format!("no response within {limit:.0?}"));
    timeout(limit, request).await.unwrap_or_else(|_| Err(late().into()))
}

#[cfg(test)]
mod tests {
    use tokio::time::{Instant, sleep};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_timeout_counts_from_the_last_progress() {
        let activity = Activity::default();
        let request = async {
            for _ in 0..100 {
                sleep(Duration::from_secs(9)).await;
                activity.record();
            }
            std::future::pending::<io::Result<()>>().await
        };
        let began = Instant::now();
        let error = activity.watch(Duration::from_secs(10), request).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
        assert_eq!(began.elapsed().as_secs(), 910);
    }
}
