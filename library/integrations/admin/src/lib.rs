//! An HTTP service for operating a cluster.
//!
#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]
#![warn(missing_docs)]

mod response;
mod routes;

use std::convert::Infallible;
use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll};

use http::{Request, Response};
use http_body_util::{BodyExt, Limited};
use tenure_runtime::{Member, StateMachine};

pub use self::response::Body;
use self::response::Refusal;

/// The maximum size of a request's body.
const MAX_BODY_BYTES: usize = 64 << 10;

/// The [`Service`](tower_service::Service) with the routes for one member. It has **no
/// authentication**. Like a [`Member`], it keeps its member running.
pub struct Admin<M: StateMachine> {
    member: Member<M>,
}

impl<M: StateMachine> Admin<M> {
    /// Creates the service. It expects paths without the prefix at which it is mounted.
    pub fn new(member: Member<M>) -> Admin<M> {
        Admin { member }
    }
}

impl<M: StateMachine> Clone for Admin<M> {
    fn clone(&self) -> Self {
        Admin::new(self.member.clone())
    }
}

impl<M: StateMachine> fmt::Debug for Admin<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Admin").field(&self.member).finish()
    }
}

impl<M: StateMachine, B> tower_service::Service<Request<B>> for Admin<M>
where
    B: http_body::Body<Data: Send, Error: Into<Box<dyn std::error::Error + Send + Sync>>>,
    B: Send + 'static,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<Response<Body>, Infallible>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        let member = self.member.clone();
        let (head, body) = request.into_parts();
        let body: Pin<Box<dyn Future<Output = _> + Send>> =
            Box::pin(Limited::new(body, MAX_BODY_BYTES).collect());
        let respond = async move {
            let body = body.await.map_err(Refusal::invalid)?.to_bytes();
            routes::route(&member, &head, &body).await
        };
        Box::pin(async { Ok(respond.await.unwrap_or_else(Refusal::into_response)) })
    }
}
