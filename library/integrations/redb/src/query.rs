//! Linearizable queries.

use std::panic::resume_unwind;

use redb::ReadTransaction;
use tenure_runtime::{Failure, Member};
use tokio::task::{JoinError, spawn_blocking};

use crate::{Application, Redb};

/// An error from [`Query::query`].
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum QueryError {
    /// The member cannot serve a linearizable read now. It is safe to retry, on any member.
    #[error(transparent)]
    Failed(#[from] Failure),
    /// The query has failed.
    #[error(transparent)]
    Database(#[from] redb::Error),
}

mod private {
    pub trait Sealed {}
}

/// Queries on a [`Member`] whose state machine is [`Redb`].
pub trait Query: private::Sealed {
    /// Runs `query` in a read transaction that sees every command which has completed, on any
    /// member, before this call. The closure runs on tokio's blocking pool, and delays no command.
    fn query<T: Send + 'static>(
        &self,
        query: impl FnOnce(&ReadTransaction) -> Result<T, redb::Error> + Send + 'static,
    ) -> impl Future<Output = Result<T, QueryError>> + Send;
}

impl<A: Application> private::Sealed for Member<Redb<A>> {}

impl<A: Application> Query for Member<Redb<A>> {
    async fn query<T: Send + 'static>(
        &self,
        query: impl FnOnce(&ReadTransaction) -> Result<T, redb::Error> + Send + 'static,
    ) -> Result<T, QueryError> {
        let transaction = self.read(Redb::snapshot).await??;
        let run = move || query(&transaction);
        match spawn_blocking(run).await.map_err(JoinError::try_into_panic) {
            Ok(result) => Ok(result?),
            Err(Ok(panic)) => resume_unwind(panic),
            Err(Err(_)) => Err(Failure::Stopped.into()),
        }
    }
}
