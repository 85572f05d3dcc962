//! Measures the scheduling delay for leader placement: the time for which the operating system
//! keeps this process from running.
//!
//! The measuring thread has no other work, so its delay does not grow with the member's load. But
//! Linux enforces a cgroup's CPU quota for each CPU separately, and a thread that uses almost no
//! CPU time can escape it. So the cgroup's own count of throttled time is read too.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::sync::mpsc::{self, UnboundedReceiver};
use tokio::time::{Instant, timeout_at};

use crate::host::Host;
use crate::input::Input;

/// The time by which tokio's timers may be late on an idle machine.
const TIMER_RESOLUTION: Duration = Duration::from_millis(1);
/// The default period of a cgroup's CPU quota.
const QUOTA_PERIOD: Duration = Duration::from_millis(100);

/// Sleeps until each time in `queue`, and reports the scheduling delay to the event loop.
pub(super) async fn measure(
    mut queue: UnboundedReceiver<Instant>,
    inputs: mpsc::Sender<Input>,
    host: Host,
) -> Result<(), String> {
    let files = if host.is_simulated() {
        Vec::new()
    } else {
        statistics_files(&fs::read_to_string("/proc/self/cgroup").unwrap_or_default())
    };
    let mut previous: Option<(Instant, Duration)> = None;
    while let Some(due) = queue.recv().await {
        // No other job arrives before the result, so the wait ends early only if the member stops.
        if timeout_at(due, queue.recv()).await.is_ok() {
            break;
        }
        let now = Instant::now();
        let mut delay = (now - due).saturating_sub(TIMER_RESOLUTION);
        let statistics = files.iter().filter_map(|file| fs::read_to_string(file).ok());
        let throttled: Duration = statistics.filter_map(|text| throttled_time(&text)).sum();
        if let Some((then, before)) = previous.replace((now, throttled)) {
            delay = delay.max(throttling_delay(throttled.saturating_sub(before), now - then));
        }
        // Sending fails only if the member has stopped.
        let _ = inputs.send(Input::SchedulingDelay(delay)).await;
    }
    Ok(())
}

/// Returns the CPU statistics files of the cgroups in `membership`, the text of
/// `/proc/self/cgroup`, and of their ancestors.
fn statistics_files(membership: &str) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for (controllers, path) in
        membership.lines().filter_map(|line| line.split_once(':')?.1.split_once(':'))
    {
        let root = match controllers {
            "" => Path::new("/sys/fs/cgroup"),
            _ if controllers.split(',').any(|name| name == "cpu") => {
                Path::new("/sys/fs/cgroup/cpu")
            }
            _ => continue,
        };
        let groups = Path::new(path.trim_start_matches('/')).ancestors();
        files.extend(groups.map(|group| root.join(group).join("cpu.stat")));
    }
    files
}

/// Parses the total throttled time from the statistics of a cgroup of version 2 or 1.
fn throttled_time(statistics: &str) -> Option<Duration> {
    statistics.lines().find_map(|line| match line.split_once(' ')? {
        ("throttled_usec", time) => time.parse().ok().map(Duration::from_micros),
        ("throttled_time", time) => time.parse().ok().map(Duration::from_nanos),
        _ => None,
    })
}

/// Returns the mean wait for the next quota period: the probability of arriving during the pause,
/// times half of the pause.
fn throttling_delay(throttled: Duration, elapsed: Duration) -> Duration {
    let share = throttled.div_duration_f64(elapsed.max(QUOTA_PERIOD)).min(1.0);
    QUOTA_PERIOD.mul_f64(share * share / 2.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn throttling_is_read_from_both_versions_of_cgroups() {
        let expected = ["cpu/pod/cpu.stat", "cpu/cpu.stat", "cpu.stat"];
        assert_eq!(
            statistics_files("3:cpuset:/other\n2:cpu,cpuacct:/pod\n0::/\n"),
            expected.map(|file| Path::new("/sys/fs/cgroup").join(file))
        );
        for text in ["nr_throttled 9\nthrottled_usec 900000\n", "throttled_time 900000000\n"] {
            let delay = throttling_delay(throttled_time(text).unwrap(), Duration::from_secs(1));
            assert_eq!(delay.as_millis(), 40);
        }
    }
}
