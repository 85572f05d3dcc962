//! A connection for many requests, each of which is retried for as long as that is safe.

use tenure_connection::{Failover, retry};
use tonic::{Code, Status};

use super::{Connection, Kind, RETRY_PAUSE, describe, exit_code, open, request, with_deadline};
use crate::Failure;
use crate::options::Options;

/// A connection that fails over from one endpoint to the next.
pub(crate) struct RetryingConnection<'a> {
    options: &'a Options,
    connection: Connection,
    endpoints: Failover<String>,
}

impl RetryingConnection<'_> {
    /// Connects to the first endpoint that responds.
    pub(crate) async fn connect(options: &Options) -> Result<RetryingConnection<'_>, Failure> {
        let connection = request(options, Kind::Read, async |connection| Ok(connection)).await?;
        let endpoints = Failover::new(options.endpoints()?.to_vec()).expect("one has responded");
        Ok(RetryingConnection { options, connection, endpoints })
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
                Err(status) if should_reconnect(&status) => self.replace().await?,
                response => return Ok(response),
            }
        }
    }

    /// Sends a write that is executed at most once: it is retried only if it certainly had no
    /// effect. An attempt with an unknown outcome could be executed after the writes that follow.
    pub(crate) async fn write_once<T>(
        &mut self,
        call: impl AsyncFn(Connection) -> Result<T, Status>,
    ) -> Result<T, Failure> {
        loop {
            match with_deadline(self.options.command_timeout, call(self.connection.clone())).await {
                Ok(response) => return Ok(response),
                Err(status) if !should_reconnect(&status) => return Err(failure(&status)),
                Err(status)
                    if status.code() == Code::Unauthenticated || retry::had_no_effect(&status) =>
                {
                    self.replace().await?;
                }
                Err(status) => {
                    return Err(failure(&status).followed_by(
                        "The write may still be applied, so no later one is sent. Wait until all \
                         members of that cluster are healthy.",
                    ));
                }
            }
        }
    }

    async fn replace(&mut self) -> Result<(), Failure> {
        tokio::time::sleep(RETRY_PAUSE).await;
        let (at, _) = self.endpoints.current();
        self.endpoints.fail_over(at);
        let (_, endpoint) = self.endpoints.current();
        match open(self.options, endpoint).await {
            Ok(connection) => self.connection = connection,
            // Keep the old connection, which may recover.
            Err(status) if should_reconnect(&status) => {}
            Err(status) => return Err(failure(&status)),
        }
        Ok(())
    }
}

fn failure(status: &Status) -> Failure {
    Failure::new(exit_code(status), describe(status))
}

/// Whether a new connection may help. This includes `Unauthenticated`, because an auth token
/// becomes invalid when its server restarts, and reconnecting obtains a new token.
fn should_reconnect(status: &Status) -> bool {
    matches!(status.code(), Code::Unavailable | Code::Unauthenticated)
        || retry::was_interrupted(status)
}
