//! Linearizable queries.

use std::panic::resume_unwind;

use rusqlite::Connection;
use tenure_runtime::{Failure, Member};
use tokio::task::{JoinError, spawn_blocking};

use crate::{Application, Sqlite};

/// An error from [`Query::query`].
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum QueryError {
    /// The member cannot serve a linearizable read now. It is safe to retry, on any member.
    #[error(transparent)]
    Failed(#[from] Failure),
    /// The query has failed.
    #[error(transparent)]
    Database(#[from] rusqlite::Error),
}

mod private {
    pub trait Sealed {}
}

/// Queries on a [`Member`] whose state machine is [`Sqlite`].
pub trait Query: private::Sealed {
    /// Runs `query` in a read transaction that sees every command which has completed, on any
    /// member, before this call. The closure runs on tokio's blocking pool, and delays no command.
    fn query<T: Send + 'static>(
        &self,
        query: impl FnOnce(&Connection) -> rusqlite::Result<T> + Send + 'static,
    ) -> impl Future<Output = Result<T, QueryError>> + Send;
}

impl<A: Application> private::Sealed for Member<Sqlite<A>> {}

impl<A: Application> Query for Member<Sqlite<A>> {
    async fn query<T: Send + 'static>(
        &self,
        query: impl FnOnce(&Connection) -> rusqlite::Result<T> + Send + 'static,
    ) -> Result<T, QueryError> {
        let connector = self.read(|database| database.connector.clone()).await?;
        let run = move || query(&*connector.snapshot()?);
        match spawn_blocking(run).await.map_err(JoinError::try_into_panic) {
            Ok(result) => Ok(result?),
            Err(Ok(panic)) => resume_unwind(panic),
            Err(Err(_)) => Err(Failure::Stopped.into()),
        }
    }
}
