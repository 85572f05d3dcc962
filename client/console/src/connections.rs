//! A pool of HTTP/1 connections to the members. Connections are reused because the page polls each
//! member every second.

use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};

use axum::body::Body;
use hyper::body::Incoming;
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper_util::rt::TokioIo;
use tenure_ctl::dial::Connector;

use super::calls::Kind;

type Connection = SendRequest<Body>;

/// The open connections, by endpoint. A connection whose response is still being read stays in the
/// pool, but is not reused until it is ready.
#[derive(Default)]
pub(super) struct Connections(Mutex<HashMap<String, Vec<Connection>>>);

impl Connections {
    /// Sends the request that `make` builds. An error is the reason why there is no response.
    ///
    /// A member may close an idle connection just as a request is sent on it, which leaves the
    /// outcome of the request unknown. A write is therefore always sent on a new connection.
    pub(super) async fn send(
        &self,
        endpoint: &str,
        connector: Connector,
        kind: Kind,
        make: impl Fn() -> http::Request<Body>,
    ) -> Result<http::Response<Incoming>, String> {
        if kind != Kind::Write
            && let Some(mut used) = self.take(endpoint)
            && let Ok(response) = used.send_request(make()).await
        {
            self.keep(endpoint, used);
            return Ok(response);
        }
        let stream = connector.connect().await.map_err(|error| error.to_string())?;
        let (mut new, connection) =
            handshake(TokioIo::new(stream)).await.map_err(|error| error.to_string())?;
        // An error of the connection is also reported to the request in flight.
        tokio::spawn(async { drop(connection.await) });
        let response = new.send_request(make()).await.map_err(|error| error.to_string())?;
        self.keep(endpoint, new);
        Ok(response)
    }

    fn take(&self, endpoint: &str) -> Option<Connection> {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let open = all.get_mut(endpoint)?;
        open.retain(|connection| !connection.is_closed());
        let ready = open.iter().position(SendRequest::is_ready)?;
        Some(open.swap_remove(ready))
    }

    fn keep(&self, endpoint: &str, connection: Connection) {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.entry(endpoint.to_owned()).or_default().push(connection);
    }
}
