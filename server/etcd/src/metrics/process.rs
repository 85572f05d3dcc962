//! Metrics of the process's resource usage, under the standard names of Prometheus' client
//! libraries.

use std::fmt;
use std::fs;
use std::time::{SystemTime, UNIX_EPOCH};

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use rustix::process::{Resource, getrlimit};
use rustix::time::{ClockId, clock_gettime};

/// A collector that reads the process's CPU time, memory and file descriptors at each scrape.
#[derive(Debug)]
pub(crate) struct ProcessMetrics {
    started_at_s: f64,
}

impl ProcessMetrics {
    /// Creates the collector, with the current time as the process's start time.
    pub(crate) fn new() -> ProcessMetrics {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        ProcessMetrics { started_at_s: now.as_secs_f64() }
    }
}

impl Collector for ProcessMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder) -> Result<(), fmt::Error> {
        let mut add = |name, help, metric: &dyn EncodeMetric| {
            metric.encode(encoder.encode_descriptor(name, help, None, metric.metric_type())?)
        };
        let started_at_s = ConstGauge::new(self.started_at_s);
        add("process_start_time_seconds", "Process start time in Unix seconds", &started_at_s)?;
        let cpu = clock_gettime(ClockId::ProcessCPUTime);
        let cpu_s = ConstCounter::new(cpu.tv_sec as f64 + cpu.tv_nsec as f64 / 1e9);
        add("process_cpu_seconds", "CPU time that the process has used", &cpu_s)?;
        let max_fds = ConstGauge::new(
            getrlimit(Resource::Nofile).current.map_or(f64::INFINITY, |most| most as f64),
        );
        add("process_max_fds", "How many files the process may have open", &max_fds)?;
        // Only Linux has these files.
        if let Ok(open) = fs::read_dir("/proc/self/fd") {
            add(
                "process_open_fds",
                "Files that the process has open",
                &ConstGauge::new(open.count() as i64),
            )?;
        }
        if let Some(bytes) =
            resident_bytes(&fs::read_to_string("/proc/self/status").unwrap_or_default())
        {
            add("process_resident_memory_bytes", "Resident memory size", &ConstGauge::new(bytes))?;
        }
        Ok(())
    }
}

/// Parses the resident memory size from `/proc/self/status`, which has a line like
/// `VmRSS: 5120 kB`.
fn resident_bytes(status: &str) -> Option<i64> {
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
    let kib: i64 = line.trim().strip_suffix(" kB")?.parse().ok()?;
    Some(kib << 10)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resident_memory_is_parsed_from_proc_status() {
        assert_eq!(
            resident_bytes("Name:\ttenure\nVmHWM:\t   7 kB\nVmRSS:\t    5120 kB\n"),
            Some(5 << 20)
        );
        assert_eq!(resident_bytes("VmRSS: many\n"), None);
        assert_eq!(resident_bytes(""), None);
    }
}
