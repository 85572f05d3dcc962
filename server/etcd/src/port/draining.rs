//! Makes gRPC clients leave a member that is [draining](Fitness) (docs/internals/design/health.md).
//!
//! A client balances its calls over all its ready connections, whatever errors they return. So a
//! connection on which a call is refused gets a GOAWAY, and the handshake of the next connection is
//! delayed. Connections are never refused: operators need them most when there is no quorum, and
//! gRPC's reconnection backoff would outlast the outage.

use std::time::Duration;

use axum::http::{HeaderMap, Response, header};
use tenure_api::ApiError;
use tenure_service::{AuthReadiness, Draining, Fitness, Service};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use tonic::Status;
use tonic::body::Body;
use tonic_health::ServingStatus;
use tonic_health::server::HealthReporter;

use crate::grpc::cancellation::{call_timeout, requires_leader};
use crate::grpc::response_body::Call;
use crate::methods::{is_key_write, is_leader_stream};

/// The delay of an HTTP/2 handshake. It is longer than the 250 ms after which gRPC's `pick_first`
/// tries the next address, and shorter than the timeouts of etcdctl and of probes.
const HANDSHAKE_DELAY: Duration = Duration::from_millis(500);
/// One of the two messages after which etcd's Go client retries a write. Source: clientv3 3.7.3.
const RETRIED_BY_GO: &str = "there is no connection available";
/// The start of the user agent of Tenure's own clients, which fail over after a refusal.
const OWN_CLIENTS: &str = "tenure/";
/// The longest delay of a refusal: etcd's request timeout, after which its calls fail too.
const MAX_REFUSAL_DELAY: Duration = Duration::from_secs(7);
/// The longest delay of a refusal that ends during the next handshake, so that a client with other
/// endpoints makes its next attempt at one of them.
const SHORT_REFUSAL_DELAY: Duration = Duration::from_millis(400);
/// The longest delay of the refusal of a write. On etcd, the Go client does not repeat a write that
/// has timed out, so its 100 attempts need only outlast one request timeout.
const WRITE_REFUSAL_DELAY: Duration = Duration::from_millis(100);

/// Whether the member now closes and delays connections. A read replica never does, because that
/// would slow down the serializable reads for which it exists.
fn drains_connections(service: &Service) -> bool {
    service.fitness().drain_duration().is_some() && !service.leadership().borrow().is_read_replica
}

/// Waits for as long as the HTTP/2 handshake of a new connection is to be delayed.
pub(super) async fn delay_handshake(service: &Service) {
    // Until then, every call would wait. The wait ends without a quorum too, so that operators can
    // read the member's status.
    let _ = service.auth_readiness().clone().wait_for(|it| *it != AuthReadiness::NotYet).await;
    if drains_connections(service) {
        let _ = timeout(HANDSHAKE_DELAY, service.fitness().drain_ends()).await;
    }
}

/// The way in which one call is refused if the member drains.
pub(super) struct Refusal {
    form: Form,
    deadline: Option<Instant>,
    max_delay: Duration,
}

/// The form in which a client is told that its call was not executed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Form {
    /// The status of the call, unchanged.
    Plain,
    /// The status that etcd's Go client retries up to 100 times. It would retry a refused stream
    /// only once, perhaps at a second draining member.
    RetriedByGo,
    /// A reset with `REFUSED_STREAM`, which gRPC for Java retries once. For gRPC's C core and for
    /// tonic, it would only be a less helpful error (`findings/grpc-core-refused-stream.sh`).
    RefusedStream,
}

impl Refusal {
    /// Returns the refusal for a new call of the method at `path`, or `None` if the call is to wait
    /// as on etcd.
    pub(super) fn for_call(service: &Service, path: &str, headers: &HeaderMap) -> Option<Refusal> {
        let fitness = service.fitness();
        if !fitness.may_drain_soon() {
            return None;
        }
        // etcd accepts no connection until it has joined, so no client learns from such a member
        // that there is no leader.
        let has_served = service.knows_users();
        let form = if has_served && requires_leader(headers) {
            Form::Plain
        } else {
            Form::for_client(headers)
        };
        // Other clients give up after a few refusals, sooner than they would on etcd.
        let is_retried = form == Form::RetriedByGo || user_agent(headers).starts_with(OWN_CLIENTS);
        let is_harmless = is_retried && !(has_served && is_leader_stream(path));
        let deadline = call_timeout(headers).and_then(|it| Instant::now().checked_add(it));
        let max_delay = if is_key_write(path) { WRITE_REFUSAL_DELAY } else { MAX_REFUSAL_DELAY };
        let refusal = Refusal { form, deadline, max_delay };
        (is_harmless || fitness.draining() == Draining::All).then_some(refusal)
    }

    /// The time that is left until the call's deadline.
    pub(super) fn patience(&self) -> Option<Duration> {
        self.deadline.map(|deadline| deadline - Instant::now())
    }

    /// Wraps a call. If the call is refused because the member drains, asks for a GOAWAY on its
    /// connection, and converts the response.
    pub(super) fn wrap(self, call: Call, service: Service, go_away: watch::Sender<()>) -> Call {
        Box::pin(async move {
            let Ok(response) = call.await;
            let status = Status::from_header_map(response.headers());
            let form = match status.and_then(|it| ApiError::from_message(it.message())) {
                Some(ApiError::NoLeader | ApiError::NotCaughtUp) => self.form,
                // Clients resume their streams anyway.
                Some(ApiError::Draining) => Form::Plain,
                _ => return Ok(response),
            };
            let Some(outage) = service.fitness().drain_duration() else { return Ok(response) };
            if drains_connections(&service) {
                go_away.send_replace(());
                // The GOAWAY must come first, or the retry could use the same connection.
                go_away.closed().await;
            }
            if form == Form::RetriedByGo {
                let delay = delay(outage, self.patience()).min(self.max_delay);
                let _ = timeout(delay, service.fitness().drain_ends()).await;
            }
            Ok(form.convert(response))
        })
    }
}

/// Returns the delay of a refusal, after the member has drained for `outage`.
///
/// The Go client makes 100 attempts, and relies on the server to take its time over each. The delay
/// makes them last for several minutes, but takes only a small part of the call's `remaining` time,
/// because another member may be able to serve it. For a call with a timeout of up to a minute, as
/// kube-apiserver's, the delay is shorter than a handshake.
fn delay(outage: Duration, remaining: Option<Duration>) -> Duration {
    let limit_for = |it: Duration| SHORT_REFUSAL_DELAY.clamp(it / 128, it / 32);
    let limit = remaining.map_or(MAX_REFUSAL_DELAY, limit_for);
    (outage / 10).min(limit).min(MAX_REFUSAL_DELAY)
}

fn user_agent(headers: &HeaderMap) -> &str {
    headers.get(header::USER_AGENT).and_then(|it| it.to_str().ok()).unwrap_or("")
}

impl Form {
    /// Chooses the form that the sender of a call with these headers retries, if there is one.
    fn for_client(headers: &HeaderMap) -> Form {
        let agent = user_agent(headers);
        if agent.contains("grpc-go") && headers.contains_key("client-api-version") {
            Form::RetriedByGo
        } else if agent.contains("grpc-java") {
            Form::RefusedStream
        } else {
            Form::Plain
        }
    }

    fn convert(self, mut response: Response<Body>) -> Response<Body> {
        match self {
            Form::Plain => response,
            Form::RetriedByGo => Status::unavailable(RETRIED_BY_GO).into_http(),
            Form::RefusedStream => {
                response.extensions_mut().insert(h2::Reason::REFUSED_STREAM);
                response
            }
        }
    }
}

/// Keeps the status of the gRPC health service current, until the member stops serving clients.
pub(super) async fn report_health(
    reporter: HealthReporter,
    fitness: Fitness,
    mut stopping: watch::Receiver<bool>,
) {
    let report = async {
        loop {
            fitness.becomes_unfit().await;
            reporter.set_service_status("", ServingStatus::NotServing).await;
            fitness.recovers().await;
            reporter.set_service_status("", ServingStatus::Serving).await;
        }
    };
    tokio::select! {
        biased;
        _ = stopping.wait_for(|stop| *stop) => {}
        () = report => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the time after which a Go client with three draining endpoints has no attempt left.
    fn patience(timeout: Option<Duration>) -> Duration {
        (0..100).fold(Duration::ZERO, |outage, _| {
            let remaining = timeout.map(|timeout| timeout.saturating_sub(outage));
            outage + HANDSHAKE_DELAY / 3 + delay(outage, remaining)
        })
    }

    #[test]
    fn a_go_clients_attempts_last_until_its_deadline_or_for_long() {
        assert!(patience(None) > Duration::from_mins(7));
        for timeout in [1, 5, 30].map(Duration::from_secs) {
            assert!(patience(Some(timeout)) > timeout);
        }
        for timeout in [1, 5, 10].map(Duration::from_mins) {
            assert!(patience(Some(timeout)) > timeout / 3);
        }
    }

    #[test]
    fn a_call_with_a_usual_timeout_is_retried_before_the_next_connection_is_ready() {
        for timeout in [3, 34, 60].map(Duration::from_secs) {
            assert!(delay(Duration::from_hours(1), Some(timeout)) < HANDSHAKE_DELAY);
        }
    }
}
