//! A connection for many requests, each of which is retried until it gets a response.

use tonic::{Code, Status};

use super::{
    Connection, Kind, RETRY_PAUSE, describe, exit_code, is_timeout, open, request, with_deadline,
};
use crate::Failure;
use crate::options::Options;

/// A connection that fails over from one endpoint to the next.
pub(crate) struct RetryingConnection<'a> {
    options: &'a Options,
    connection: Connection,
    /// The number of attempts to reconnect so far, which selects the next endpoint.
    replaced: usize,
}

impl RetryingConnection<'_> {
    /// Connects to the first endpoint that responds.
    pub(crate) async fn connect(options: &Options) -> Result<RetryingConnection<'_>, Failure> {
        let connection = request(options, Kind::Read, async |connection| Ok(connection)).await?;
        Ok(RetryingConnection { options, connection, replaced: 0 })
    }

    /// Sends a request, and retries it on one endpoint after another until it gets a response. The
    /// request may be executed more than once, so it must be idempotent.
    pub(crate) async fn request<T>(
        &mut self,
        call: impl AsyncFn(Connection) -> Result<T, Status>,
    ) -> Result<T, Failure> {
        self.respond(call).await?.map_err(|status| failure(&status))
    }

    /// Sends an idempotent request with retries and failover, like [`Self::request`]. If the server
    /// rejects the request, returns its status as `Ok(Err(status))`.
    pub(crate) async fn respond<T>(
        &mut self,
        call: impl AsyncFn(Connection) -> Result<T, Status>,
    ) -> Result<Result<T, Status>, Failure> {
        loop {
            match with_deadline(self.options.command_timeout, call(self.connection.clone())).await {
                Err(status) if is_transient(&status) => self.replace().await?,
                response => return Ok(response),
            }
        }
    }

    async fn replace(&mut self) -> Result<(), Failure> {
        tokio::time::sleep(RETRY_PAUSE).await;
        let endpoints = self.options.endpoints()?;
        self.replaced += 1;
        match open(self.options, &endpoints[self.replaced % endpoints.len()]).await {
            Ok(connection) => self.connection = connection,
            // Keep the old connection, which may recover.
            Err(status) if is_transient(&status) => {}
            Err(status) => return Err(failure(&status)),
        }
        Ok(())
    }
}

fn failure(status: &Status) -> Failure {
    Failure::new(exit_code(status), describe(status))
}

/// Whether the error is transient. This includes `Unauthenticated`, because an auth token becomes
/// invalid when its server restarts, and reconnecting obtains a new token.
fn is_transient(status: &Status) -> bool {
    matches!(status.code(), Code::Unavailable | Code::DeadlineExceeded | Code::Unauthenticated)
        || std::error::Error::source(status).is_some()
        || is_timeout(status)
}
