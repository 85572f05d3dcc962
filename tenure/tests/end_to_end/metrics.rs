//! Reads a member's metrics. Tests rely on metrics rather than on the wording of log messages.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use h2::client::SendRequest;

use crate::eventually;
use crate::http::get;

/// The body of one response from `/metrics`, in the Prometheus text format.
pub(crate) struct Scrape(String);

impl Scrape {
    pub(crate) async fn from_port(port: u16) -> Scrape {
        Scrape(get(port, "/metrics").await.1)
    }

    /// Scrapes over an existing connection, for a member that has reached its connection limit.
    pub(crate) async fn from_connection(connection: &SendRequest<Bytes>) -> Scrape {
        let request = http::Request::get("http://localhost/metrics").body(()).expect("a request");
        let mut sender = connection.clone().ready().await.expect("the connection is open");
        let (response, _) = sender.send_request(request, true).expect("the connection is open");
        let mut body = response.await.expect("a response").into_body();
        let mut text = Vec::new();
        while let Some(data) = body.data().await {
            let data = data.expect("the rest of the response");
            body.flow_control().release_capacity(data.len()).expect("it was received");
            text.extend_from_slice(&data);
        }
        Scrape(String::from_utf8(text).expect("text"))
    }

    /// Returns the sum of the samples of metric `name` whose labels contain the string `labels`.
    pub(crate) fn sum(&self, name: &str, labels: &str) -> u64 {
        let samples = self.0.lines().filter_map(|line| line.strip_prefix(name)?.rsplit_once(' '));
        let samples =
            samples.filter(|(found, _)| !found.starts_with('_') && found.contains(labels));
        samples.map(|(_, value)| value.parse::<u64>().expect("a number")).sum()
    }

    /// Returns the type, the label names and the help text of each metric that has a sample, by
    /// metric name.
    pub(crate) fn families(&self) -> BTreeMap<&str, (&str, String, &str)> {
        let families = self.0.split("# HELP ").filter_map(|family| {
            let mut lines = family.lines();
            let (name, help) = lines.next()?.split_once(' ')?;
            let (_, kind) = lines.next()?.rsplit_once(' ')?;
            let labels =
                lines.next()?.split(['{', ',']).filter_map(|label| Some(label.split_once('=')?.0));
            let labels: BTreeSet<&str> = labels.filter(|label| *label != "le").collect();
            Some((name, (kind, Vec::from_iter(labels).join(","), help)))
        });
        families.collect()
    }
}

/// Waits until the `Scrape::sum` of `name` and `labels` on the member at `port` is at least
/// `least`.
pub(crate) async fn reaches(port: u16, name: &str, labels: &str, least: u64) {
    eventually(name, async || {
        (Scrape::from_port(port).await.sum(name, labels) >= least).then_some(())
    })
    .await;
}
