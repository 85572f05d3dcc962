//! Queries, which run beside the member.

use std::time::Duration;

use redb::ReadTransaction;
use tenure_adapter::run_query;
use tenure_runtime::{Failure, FeedPosition, Member};

use crate::{Application, Redb};

/// An error from a [`Query`].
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

    /// Like [`query`](Self::query), but may miss the commands that have completed within `max_age`
    /// before this call: see [`Member::read_within`].
    fn query_within<T: Send + 'static>(
        &self,
        max_age: Duration,
        query: impl FnOnce(&ReadTransaction) -> Result<T, redb::Error> + Send + 'static,
    ) -> impl Future<Output = Result<T, QueryError>> + Send;

    /// Like [`query`](Self::query), but also returns the position from which a
    /// [feed](Member::feed) has exactly the events that the query has not seen.
    fn query_with_position<T: Send + 'static>(
        &self,
        query: impl FnOnce(&ReadTransaction) -> Result<T, redb::Error> + Send + 'static,
    ) -> impl Future<Output = Result<(T, FeedPosition), QueryError>> + Send;
}

impl<A: Application> private::Sealed for Member<Redb<A>> {}

impl<A: Application> Query for Member<Redb<A>> {
    async fn query<T: Send + 'static>(
        &self,
        query: impl FnOnce(&ReadTransaction) -> Result<T, redb::Error> + Send + 'static,
    ) -> Result<T, QueryError> {
        let source = self.read(Redb::snapshot).await??;
        Ok(run_query(move || query(&source)).await??)
    }

    async fn query_within<T: Send + 'static>(
        &self,
        max_age: Duration,
        query: impl FnOnce(&ReadTransaction) -> Result<T, redb::Error> + Send + 'static,
    ) -> Result<T, QueryError> {
        let source = self.read_within(max_age, Redb::snapshot).await??;
        Ok(run_query(move || query(&source)).await??)
    }

    async fn query_with_position<T: Send + 'static>(
        &self,
        query: impl FnOnce(&ReadTransaction) -> Result<T, redb::Error> + Send + 'static,
    ) -> Result<(T, FeedPosition), QueryError> {
        let (snapshot, position) = self.read_with_position(Redb::snapshot).await?;
        Ok((run_query(move || query(&snapshot?)).await??, position))
    }
}
