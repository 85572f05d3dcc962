//! A running member exports every metric that the dashboard and the alerts in `packaging/` query.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use serde_json::Value;

use crate::cluster::Cluster;
use crate::http::get;
use crate::process::tenure;

fn packaged(file: &str) -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../packaging").join(file);
    fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// Collects the PromQL queries (the `expr` fields) anywhere in a dashboard's JSON.
fn queries(value: &Value) -> Vec<String> {
    match value {
        Value::Object(fields) => fields
            .iter()
            .flat_map(|(name, value)| match value.as_str() {
                Some(query) if name == "expr" => vec![query.to_owned()],
                _ => queries(value),
            })
            .collect(),
        Value::Array(values) => values.iter().flat_map(queries).collect(),
        _ => Vec::new(),
    }
}

/// Returns the metric names in a PromQL query: its identifiers, without functions, operators,
/// labels and ranges.
fn metrics(query: &str) -> BTreeSet<String> {
    let mut rest: String = query
        .split_inclusive(['}', ']'])
        .filter_map(|part| part.split(['{', '[']).next())
        .collect();
    while let Some((before, labels)) = rest.split_once(" by (") {
        let (_, after) = labels.split_once(')').expect("a list of labels ends");
        rest = format!("{before}{after}");
    }
    let rest = rest.replace(" (", "(");
    let words =
        rest.split_inclusive(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
    let is_name = |word: &&str| {
        word.starts_with(|first: char| first.is_ascii_lowercase()) && !word.ends_with('(')
    };
    let without_end =
        |word: &str| word.trim_end_matches(|end: char| !end.is_ascii_alphanumeric()).to_owned();
    let is_operator = |word: &String| word == "and" || word == "or";
    words.filter(is_name).map(without_end).filter(|word| !is_operator(word)).collect()
}

#[test]
fn the_metrics_of_a_query_are_found() {
    for (query, expected) in [
        ("sum by (code) (rate(a_total{x=\"b (c)\"}[5m])) > 0.05 * b", vec!["a_total", "b"]),
        (
            "histogram_quantile(0.9, sum by (le) (rate(a_bucket[$__rate_interval])))",
            vec!["a_bucket"],
        ),
        ("scalar(max(a{x=\"y\"})) - b{x=\"y\"}", vec!["a", "b"]),
        ("a / (b > 0) > 0.8", vec!["a", "b"]),
        ("a > 0 or b > 0 and time() - c < 9", vec!["a", "b", "c"]),
    ] {
        assert_eq!(metrics(query).into_iter().collect::<Vec<_>>(), expected, "{query}");
    }
}

#[tokio::test]
async fn every_metric_of_the_dashboard_and_the_alerts_is_exported() {
    let dashboard = serde_json::from_str(&packaged("grafana/tenure.json")).expect("JSON");
    let rules = packaged("prometheus/tenure.rules.yml");
    let rules =
        rules.lines().filter_map(|line| line.trim().strip_prefix("expr: ")).map(str::to_owned);
    let queries: Vec<String> = queries(&dashboard).into_iter().chain(rules).collect();
    assert!(queries.len() > 20, "{queries:?}");

    let bucket = tempfile::tempdir().expect("a directory");
    let url = format!("--backup-url=file://{}", bucket.path().display());
    let cluster = Cluster::with_flags(1, &[&url, "--backup-unencrypted", "--peer-auto-tls"]).await;
    let mut set_quota = tenure();
    set_quota.args(["quota", "set", "/app/", "--keys=1", "--bytes=1", "--command-timeout=1m"]);
    let output = set_quota.args(["--endpoints", &cluster.endpoints()]).output().expect("it starts");
    assert!(output.status.success(), "{output:?}");
    let (status, text) = get(cluster.members[0].client_port, "/metrics").await;
    assert_eq!(status, 200);
    let exported: BTreeSet<&str> =
        text.lines().filter_map(|line| line.split(['{', ' ']).next()).collect();
    for query in queries {
        let metrics = metrics(&query);
        assert!(!metrics.is_empty(), "no metric in {query}");
        for metric in metrics {
            // Prometheus itself generates `up`, and a single member has no peers.
            let absent = ["up", "tenure_peer_relayed", "tenure_peer_round_trip_seconds"];
            assert!(
                absent.contains(&&*metric) || exported.contains(&*metric),
                "{metric} in {query} is not in {text}"
            );
        }
    }
}
