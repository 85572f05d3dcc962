//! Makes gRPC clients leave a member that is [draining](LeaderLoss) (ADR 63).
//!
//! A client balances its calls over all its ready connections, whatever errors they return. So a
//! connection on which a call is refused gets a GOAWAY, and the handshake of the next connection is
//! delayed. Connections are never refused: operators need them most when there is no quorum, and
//! gRPC's reconnection backoff would outlast the outage.

use std::time::Duration;

use axum::http::{HeaderMap, Response, header};
use tenure_api::ApiError;
use tenure_service::{LeaderLoss, Service};
use tokio::sync::watch;
use tonic::Status;
use tonic::body::Body;
use tonic_health::ServingStatus;
use tonic_health::server::HealthReporter;

use crate::grpc::cancellation::requires_leader;
use crate::grpc::response_body::Call;

/// The delay of an HTTP/2 handshake. It is longer than the 250 ms after which gRPC's `pick_first`
/// tries the next address, and shorter than the timeouts of etcdctl and of probes.
pub(super) const HANDSHAKE_DELAY: Duration = Duration::from_millis(500);
/// One of the two messages after which etcd's Go client retries a write. Source: clientv3 3.7.3.
const RETRIED_BY_GO: &str = "there is no connection available";

/// Whether the member now closes and delays connections. A read replica never does, because that
/// would slow down the serializable reads for which it exists.
pub(super) fn drains_connections(service: &Service) -> bool {
    service.leader_loss().is_draining() && !service.leadership().borrow().is_read_replica
}

/// The form in which a client is told that its call was not executed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Refusal {
    /// The status of the call, unchanged.
    Plain,
    /// The status that etcd's Go client retries up to 100 times. It would retry a refused stream
    /// only once, perhaps at a second draining member.
    RetriedByGo,
    /// A reset with `REFUSED_STREAM`, which gRPC for Java retries. For gRPC's C core and for tonic,
    /// it would only be a less helpful error (`findings/grpc-core-refused-stream.sh`).
    RefusedStream,
}

impl Refusal {
    /// Chooses the form that the sender of a call with these headers retries, if there is one.
    pub(super) fn for_call(headers: &HeaderMap) -> Refusal {
        let agent = headers.get(header::USER_AGENT).and_then(|it| it.to_str().ok()).unwrap_or("");
        if requires_leader(headers) {
            Refusal::Plain
        } else if agent.contains("grpc-go") && headers.contains_key("client-api-version") {
            Refusal::RetriedByGo
        } else if agent.contains("grpc-java") {
            Refusal::RefusedStream
        } else {
            Refusal::Plain
        }
    }

    /// Wraps a call that has arrived without a leader. If the call is refused because the member
    /// drains, asks for a GOAWAY on its connection, and converts the response.
    pub(super) fn wrap(self, call: Call, service: Service, go_away: watch::Sender<()>) -> Call {
        Box::pin(async move {
            let Ok(response) = call.await;
            let status = Status::from_header_map(response.headers());
            let refusal = match status.and_then(|it| ApiError::from_message(it.message())) {
                Some(ApiError::NoLeader | ApiError::NotCaughtUp) => self,
                // Clients resume their streams anyway, and a lock request may have had an effect.
                Some(ApiError::Draining) => Refusal::Plain,
                _ => return Ok(response),
            };
            if !service.leader_loss().is_draining() {
                return Ok(response);
            }
            if drains_connections(&service) {
                go_away.send_replace(());
                // The GOAWAY must come first, or the retry could use the same connection.
                go_away.closed().await;
            }
            Ok(refusal.convert(response))
        })
    }

    fn convert(self, mut response: Response<Body>) -> Response<Body> {
        match self {
            Refusal::Plain => response,
            Refusal::RetriedByGo => Status::unavailable(RETRIED_BY_GO).into_http(),
            Refusal::RefusedStream => {
                response.extensions_mut().insert(h2::Reason::REFUSED_STREAM);
                response
            }
        }
    }
}

/// Keeps the status of the gRPC health service current, until the member stops serving clients.
pub(super) async fn report_health(
    reporter: HealthReporter,
    leader_loss: LeaderLoss,
    mut stopping: watch::Receiver<bool>,
) {
    let report = async {
        loop {
            leader_loss.draining().await;
            reporter.set_service_status("", ServingStatus::NotServing).await;
            leader_loss.ends().await;
            reporter.set_service_status("", ServingStatus::Serving).await;
        }
    };
    tokio::select! {
        biased;
        _ = stopping.wait_for(|stop| *stop) => {}
        () = report => {}
    }
}
