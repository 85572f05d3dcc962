//! Opens sockets to a peer that has several URLs, of which some may be silent.

use std::collections::BTreeSet;
use std::io;
use std::time::Duration;

use tenure_net::Url;
use tenure_net::socket::Socket;
use tenure_peer::Lane;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::handshake::HANDSHAKE_TIMEOUT;
use crate::host::Host;

/// The time after which the next URL is tried, while earlier attempts continue (RFC 8305 §5).
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);

/// The connection attempts of one sender. An attempt outlasts the failure of another, so a URL that
/// has refused a connection is retried without waiting for a silent one.
#[derive(Default)]
pub(super) struct Dialer {
    attempts: JoinSet<(Url, io::Result<Socket>)>,
    /// The URLs of `attempts`.
    in_flight: BTreeSet<Url>,
    /// The position in the peer's URLs at which the next attempt begins.
    position: usize,
}

impl Dialer {
    /// Returns the result of the next attempt that ends. `urls` must not be empty. Cancel safe.
    pub(super) async fn next(
        &mut self,
        host: &Host,
        urls: &[Url],
        lane: Lane,
    ) -> (Url, io::Result<Socket>) {
        let (url, result) = loop {
            // A waiting socket comes first, or new ones would always wait until they are stale.
            if let Some(Ok(ended)) = self.attempts.try_join_next() {
                break ended;
            }
            self.start_attempt(host, urls, lane);
            tokio::select! {
                biased;
                Some(Ok(ended)) = self.attempts.join_next() => break ended,
                () = sleep(ATTEMPT_DELAY) => {}
            }
        };
        self.in_flight.remove(&url);
        (url, result)
    }

    /// Cancels all attempts. The next connection is first tried at `working`, if that is given.
    pub(super) fn reset(&mut self, urls: &[Url], working: Option<&Url>) {
        let position = urls.iter().position(|url| Some(url) == working).unwrap_or(0);
        *self = Dialer { position, ..Dialer::default() };
    }

    /// Starts an attempt at the next URL that has none in flight, if there is one.
    fn start_attempt(&mut self, host: &Host, urls: &[Url], lane: Lane) {
        let mut positions = (0..urls.len()).map(|offset| (self.position + offset) % urls.len());
        let Some(position) = positions.find(|&at| !self.in_flight.contains(&urls[at])) else {
            return;
        };
        self.position = position + 1;
        let url = urls[position].clone();
        let host = host.clone();
        self.in_flight.insert(url.clone());
        self.attempts.spawn(async move {
            let result = timeout(HANDSHAKE_TIMEOUT, host.connect_lane(&url, lane)).await;
            (url, result.unwrap_or_else(|elapsed| Err(elapsed.into())))
        });
    }
}
