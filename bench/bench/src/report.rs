//! Formats the result of a load as text or JSON.

use std::fmt::Write;

use hdrhistogram::Histogram;
use serde_json::{Value, json};

use super::tally::Measurement;
use super::target::Target;

/// The percentiles that are shown.
const QUANTILES: [(&str, f64); 5] =
    [("p50", 0.5), ("p90", 0.9), ("p99", 0.99), ("p99.9", 0.999), ("p99.99", 0.9999)];

/// The result of a load, together with the load's description.
#[derive(Clone, Debug)]
pub(crate) struct LoadResult {
    /// The name of the measured operation, such as `put`.
    pub(crate) what: &'static str,
    /// The parameters of the load, as pairs of name and value.
    pub(crate) parameters: Vec<(&'static str, String)>,
    pub(crate) target: Target,
    pub(crate) measurement: Measurement,
}

/// Formats a result as text.
pub(crate) fn text(reported: &LoadResult) -> String {
    let LoadResult { what, parameters, target, measurement } = reported;
    let mut out = format!("{what}: ");
    for (name, value) in parameters {
        write!(out, "{} {value}, ", name.replace('_', " ")).expect("a string takes everything");
    }
    writeln!(out, "connections {}, endpoints {}", target.connections, target.endpoints.len())
        .expect("a string takes everything");
    let mut row = |name: &str, value: String| {
        writeln!(out, "  {name:<16}{value}").expect("a string takes everything");
    };
    row("done", format!("{} in {:.2} s", measurement.done, measurement.window.as_secs_f64()));
    row("throughput", format!("{:.0} /s", measurement.throughput()));
    row("latency", latencies(&measurement.latency_us));
    if let Some(late_us) = &measurement.late_us {
        row("  sent late by", latencies(late_us));
    }
    if let Some(servers) = measurement.servers {
        row("servers' CPU", cpu(measurement, servers.cpu_us));
        let [memory, peak] =
            [servers.memory_bytes, servers.peak_memory_bytes].map(|bytes| bytes >> 20);
        row("servers' memory", format!("{memory} MiB, at most {peak} MiB"));
        if let Some(bytes) = servers.written_bytes {
            row(
                "servers' disks",
                format!("{:.0} bytes written each", measurement.per_operation(bytes)),
            );
        }
    }
    row("own CPU", cpu(measurement, measurement.own_cpu_us));
    if measurement.errors.is_empty() {
        row("errors", "none".to_owned());
    }
    for (error, count) in &measurement.errors {
        row("errors", format!("{count} times: {error}"));
    }
    if !measurement.refusal_us.is_empty() {
        row("  refused after", latencies(&measurement.refusal_us));
    }
    out
}

fn latencies(histogram: &Histogram<u64>) -> String {
    let mut out = format!("min {}, mean {:.0}", histogram.min(), histogram.mean());
    for (name, quantile) in QUANTILES {
        write!(out, ", {name} {}", histogram.value_at_quantile(quantile))
            .expect("a string takes everything");
    }
    out + &format!(", max {} µs", histogram.max())
}

fn cpu(measurement: &Measurement, cpu_us: u64) -> String {
    format!(
        "{:.1} µs each ({:.2} cores)",
        measurement.per_operation(cpu_us),
        measurement.cores(cpu_us)
    )
}

fn latencies_json(histogram: &Histogram<u64>) -> Value {
    let mut json =
        json!({ "min": histogram.min(), "mean": histogram.mean(), "max": histogram.max() });
    for (name, quantile) in QUANTILES {
        json[name] = json!(histogram.value_at_quantile(quantile));
    }
    json
}

/// Formats a result as JSON. Latencies and CPU times are in microseconds.
pub(crate) fn json(reported: &LoadResult) -> Value {
    let LoadResult { what, parameters, target, measurement } = reported;
    let servers = measurement.servers;
    let refusal_us = &measurement.refusal_us;
    let mut json = json!({
        "what": what,
        "connections": target.connections,
        "endpoints": target.endpoints,
        "window_s": measurement.window.as_secs_f64(),
        "done": measurement.done,
        "throughput_per_s": measurement.throughput(),
        "latency_us": latencies_json(&measurement.latency_us),
        "sent_late_us": measurement.late_us.as_ref().map(latencies_json),
        "servers_cpu_us_each": servers.map(|servers| measurement.per_operation(servers.cpu_us)),
        "servers_memory_bytes": servers.map(|servers| servers.memory_bytes),
        "servers_peak_memory_bytes": servers.map(|servers| servers.peak_memory_bytes),
        "servers_written_bytes": servers.and_then(|servers| servers.written_bytes),
        "own_cpu_us_each": measurement.per_operation(measurement.own_cpu_us),
        "refusal_us": (!refusal_us.is_empty()).then(|| latencies_json(refusal_us)),
        "errors": measurement.errors,
    });
    for (name, value) in parameters {
        json[*name] = value.parse::<u64>().map_or_else(|_| json!(value), |number| json!(number));
    }
    json
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::time::Duration;

    use super::super::usage::Usage;
    use super::*;

    fn example() -> LoadResult {
        let target = Target {
            endpoints: vec!["127.0.0.1:1".to_owned(), "127.0.0.1:2".to_owned()],
            connections: 8,
            pids: vec![1],
            warm_up: Duration::ZERO,
            duration: Duration::from_secs(2),
        };
        let mut latency_us = Histogram::new(3).expect("three digits");
        for value in 1..=1000 {
            latency_us.record(value).expect("it grows");
        }
        let measurement = Measurement {
            window: Duration::from_secs(2),
            done: 1000,
            late_us: Some(latency_us.clone()),
            refusal_us: latency_us.clone(),
            latency_us,
            errors: BTreeMap::from([("etcdserver: too many requests".to_owned(), 7)]),
            servers: Some(Usage {
                cpu_us: 50_000,
                memory_bytes: 90 << 20,
                peak_memory_bytes: 120 << 20,
                written_bytes: Some(300_000),
            }),
            own_cpu_us: 10_000,
        };
        LoadResult {
            what: "put",
            parameters: vec![("clients", "4".to_owned()), ("value_bytes", "64-256".to_owned())],
            target,
            measurement,
        }
    }

    #[test]
    fn text_report_has_rates_latencies_cpu_and_errors() {
        let expected = "\
put: clients 4, value bytes 64-256, connections 8, endpoints 2
  done            1000 in 2.00 s
  throughput      500 /s
  latency         min 1, mean 500, p50 500, p90 900, p99 990, p99.9 999, p99.99 1000, max 1000 µs
    sent late by  min 1, mean 500, p50 500, p90 900, p99 990, p99.9 999, p99.99 1000, max 1000 µs
  servers' CPU    50.0 µs each (0.03 cores)
  servers' memory 90 MiB, at most 120 MiB
  servers' disks  300 bytes written each
  own CPU         10.0 µs each (0.01 cores)
  errors          7 times: etcdserver: too many requests
    refused after min 1, mean 500, p50 500, p90 900, p99 990, p99.9 999, p99.99 1000, max 1000 µs
";
        assert_eq!(text(&example()), expected);
    }

    #[test]
    fn json_report_has_rates_latencies_cpu_and_errors() {
        let json = json(&example());
        assert_eq!(json["clients"], 4);
        assert_eq!(json["value_bytes"], "64-256");
        assert_eq!(json["throughput_per_s"], 500.0);
        assert_eq!(json["latency_us"]["p99"], 990);
        assert_eq!(json["servers_cpu_us_each"], 50.0);
        assert_eq!(json["errors"]["etcdserver: too many requests"], 7);
    }
}
