//! The supervisor's interface to its environment.

use std::future::ready;
use std::pin::Pin;
use std::time::Duration;

use tenure_server::Config;
use tokio::time::timeout;

use crate::declaration::{Declaration, Recovery};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// A boxed future that need not be `Send`.
pub type LocalFuture<'a, T> = Pin<Box<dyn Future<Output = T> + 'a>>;

/// The services that differ between a real deployment and a simulation. Errors are messages for the
/// operator; the supervisor logs them and tries again.
pub trait Platform {
    /// Reads the current declaration.
    fn read_declaration(&self) -> LocalFuture<'_, Result<Declaration, String>>;

    /// Fails if the platform knows of an undeclared member's volume that is older than this
    /// process's. That volume may have the data of a cluster, so no other may be created.
    fn check_no_earlier_volumes<'a>(
        &'a self,
        _: &'a Declaration,
    ) -> LocalFuture<'a, Result<(), String>> {
        Box::pin(ready(Ok(())))
    }

    /// Restores the backup or the snapshot that `recovery` names, as the one-member cluster and
    /// into the empty data directory that `config` describes.
    fn restore<'a>(
        &'a self,
        recovery: &'a Recovery,
        config: &'a Config,
    ) -> LocalFuture<'a, Result<(), String>>;
}

/// Awaits a short request to the platform.
pub(crate) async fn with_timeout<T>(
    request: LocalFuture<'_, Result<T, String>>,
) -> Result<T, String> {
    let result = timeout(REQUEST_TIMEOUT, request).await;
    result.unwrap_or_else(|_| Err("the request has timed out".to_owned()))
}
