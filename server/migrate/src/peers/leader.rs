//! The client calls that this member forwards to etcd's leader.

use bytes::Bytes;
use hyper::{Method, StatusCode};
use prost::Message;
use tenure_api::pb::etcdserverpb as pb;
use tenure_net::Url;
use tenure_replica::Failure;
use tenure_service::{Forwarded, Predecessor};
use tokio::time::{Duration, sleep, timeout};

use super::{Event, Shared, client, tokens};

/// The delay before a failed call is retried.
const RETRY: Duration = Duration::from_millis(20);

/// etcd's `LeaseInternalRequest`, which asks the leader for the remaining time of a lease.
#[derive(Clone, PartialEq, Message)]
struct TimeToLiveRequest {
    #[prost(message, optional, tag = "1")]
    request: Option<pb::LeaseTimeToLiveRequest>,
}

/// etcd's `LeaseInternalResponse`, the response to a [`TimeToLiveRequest`].
#[derive(Clone, PartialEq, Message)]
struct TimeToLiveResponse {
    #[prost(message, optional, tag = "1")]
    response: Option<pb::LeaseTimeToLiveResponse>,
}

impl Shared {
    /// Retries `attempt` with a URL of etcd's current leader until it returns `Some`.
    ///
    /// Returns `Ok(None)` if the member switches to Tenure's protocol first, and an error after the
    /// request timeout.
    async fn with_leader<T, F: Future<Output = Option<T>>>(
        &self,
        attempt: impl Fn(Url) -> F,
    ) -> Result<Option<T>, Failure> {
        let mut view = self.view.subscribe();
        let attempts = async {
            for number in 0.. {
                let ready = view
                    .wait_for(|view| !view.is_following || !view.leader.is_empty())
                    .await
                    .ok()?
                    .clone();
                let url = ready.leader.get(number % ready.leader.len().max(1))?.clone();
                tokio::select! {
                    result = attempt(url) => match result {
                        Some(result) => return Some(result),
                        None => sleep(RETRY).await,
                    },
                    _ = view.changed() => {}
                }
            }
            None
        };
        timeout(self.request_timeout, attempts).await.map_err(|_| Failure::TimedOut)
    }

    /// Posts a request about a lease to etcd's leader, and returns the lease's TTL. `ttl` extracts
    /// the TTL from the response, and `missing` is returned for a lease that does not exist.
    async fn ask_about_lease(
        &self,
        path: &str,
        request: Vec<u8>,
        ttl: fn(Bytes) -> Option<i64>,
        missing: i64,
    ) -> Result<Option<i64>, Failure> {
        let request = &request;
        self.with_leader(|url| async move {
            let request = client::request(Method::POST, path, request.clone());
            let response = self.client.call(&url, request, 2 * self.client.timeout).await.ok()?;
            match response.status() {
                // A Tenure member may run at the leader's address by now.
                _ if response.headers().contains_key(client::TENURE) => None,
                StatusCode::OK => ttl(response.into_body()),
                StatusCode::NOT_FOUND if response.body().starts_with(b"lease not found") => {
                    Some(missing)
                }
                _ => None,
            }
        })
        .await
    }

    /// Waits until an etcd member has applied all entries that it knows to be committed, by looking
    /// up a nonexistent lease: etcd waits for that before a lookup. Returns `None` if the call
    /// fails.
    pub(super) async fn await_apply(&self, url: &Url) -> Option<()> {
        let body = TimeToLiveRequest { request: Some(pb::LeaseTimeToLiveRequest::default()) }
            .encode_to_vec();
        let request = client::request(Method::POST, "/leases/internal", body);
        let response = self.client.call(url, request, 2 * self.client.timeout).await.ok()?;
        (response.status() == StatusCode::NOT_FOUND).then_some(())
    }
}

impl Predecessor for Shared {
    fn is_followed(&self) -> bool {
        self.is_following()
    }

    fn renew(&self, id: i64) -> Forwarded<'_, i64> {
        let ttl =
            |bytes| pb::LeaseKeepAliveResponse::decode(bytes).ok().map(|response| response.ttl);
        Box::pin(self.ask_about_lease(
            "/leases",
            pb::LeaseKeepAliveRequest { id }.encode_to_vec(),
            ttl,
            0,
        ))
    }

    fn remaining_s(&self, id: i64) -> Forwarded<'_, i64> {
        let request =
            TimeToLiveRequest { request: Some(pb::LeaseTimeToLiveRequest { id, keys: false }) };
        let ttl = |bytes| Some(TimeToLiveResponse::decode(bytes).ok()?.response?.ttl);
        Box::pin(self.ask_about_lease("/leases/internal", request.encode_to_vec(), ttl, -1))
    }

    fn issue_token<'a>(&'a self, user: &'a str) -> Forwarded<'a, String> {
        Box::pin(self.with_leader(move |_| async move {
            let prefix = tokens::random_prefix()?;
            self.events
                .send(Event::Login { user: user.to_owned(), prefix: prefix.clone() })
                .await
                .ok()?;
            timeout(self.client.timeout, self.tokens.wait_for(&prefix)).await.ok()
        }))
    }

    fn user_of(&self, token: &str) -> Option<String> {
        self.tokens.user_of(token)
    }
}
