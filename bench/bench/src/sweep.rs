//! `--svg`: runs a load at a series of rates, and plots the latency against the rate.

use std::fs;
use std::path::Path;

use super::chart::{Chart, Line};
use super::load::{self, Load};
use super::report::LoadResult;

/// The default request rates of a sweep, in percent of the throughput that was measured without a
/// rate limit (in a closed loop). They are denser near saturation, where latencies change most.
const SHARES: [u64; 9] = [10, 25, 40, 55, 70, 80, 90, 100, 110];
/// The percentiles that are drawn.
const QUANTILES: [(&str, f64); 4] =
    [("p50", 0.5), ("p99", 0.99), ("p99.9", 0.999), ("p99.99", 0.9999)];

/// Runs the load at each rate, writes a chart of the latencies to `path`, and returns all results.
/// If `rates` is empty, the rates are derived from a closed-loop run, whose result comes first.
pub(crate) async fn run(
    load: &Load,
    rates: &[u32],
    path: &Path,
) -> Result<Vec<LoadResult>, String> {
    // If the file cannot be written, fail now rather than after minutes of measuring.
    fs::write(path, "").map_err(|error| format!("cannot write to {}: {error}", path.display()))?;
    let mut results = Vec::new();
    let mut rates = rates.to_vec();
    if rates.is_empty() {
        let closed = load::run(load).await?;
        let most = closed.measurement.throughput() as u64;
        rates = SHARES.map(|share| (most * share / 100).max(1) as u32).to_vec();
        results.push(closed);
    }
    let mut lines = QUANTILES.map(|(name, _)| Line { name, points: Vec::new() });
    for rate in rates {
        let reported = load::run(&Load { rate: Some(rate), ..load.clone() }).await?;
        for (line, (_, quantile)) in lines.iter_mut().zip(QUANTILES) {
            let latency_us = reported.measurement.latency_us.value_at_quantile(quantile);
            line.points.push((rate.into(), latency_us as f64 / 1e3));
        }
        results.push(reported);
    }
    let chart = Chart {
        title: format!("{}: latency over offered load", load.operation.name()),
        x_label: "requests a second",
        y_unit: "ms",
        lines: lines.to_vec(),
    };
    fs::write(path, chart.svg())
        .map_err(|error| format!("cannot write {}: {error}", path.display()))?;
    Ok(results)
}
