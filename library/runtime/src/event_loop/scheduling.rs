//! Measures the scheduling delay for leader placement: the time for which the operating system
//! keeps this process from running.
//!
//! The measuring thread has no other work, so its delay does not grow with the member's load. But
//! Linux enforces a cgroup's CPU quota for each CPU separately, and a thread that uses almost no
//! CPU time can escape it. So the cgroup's own count of throttled time is read too.

use std::collections::BTreeMap;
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
    let mut previous: Option<(Instant, Cgroups)> = None;
    while let Some(due) = queue.recv().await {
        // No other job arrives before the result, so the wait ends early only if the member stops.
        if timeout_at(due, queue.recv()).await.is_ok() {
            break;
        }
        let now = Instant::now();
        let mut delay = (now - due).saturating_sub(TIMER_RESOLUTION);
        if !host.is_simulated() {
            let cgroups = read_cgroups();
            if let Some((then, before)) = &previous {
                delay = delay.max(longest_delay(before, &cgroups, now - *then));
            }
            previous = Some((now, cgroups));
        }
        // Sending fails only if the member has stopped.
        let _ = inputs.send(Input::SchedulingDelay(delay)).await;
    }
    Ok(())
}

/// The totals of this process's cgroups, by their statistics files.
type Cgroups = BTreeMap<PathBuf, Totals>;

/// Reads the membership too, because a running process can be moved to another cgroup.
fn read_cgroups() -> Cgroups {
    let files = statistics_files(&fs::read_to_string("/proc/self/cgroup").unwrap_or_default());
    files.iter().map(|file| (file.clone(), Totals::read(file))).collect()
}

/// Returns the longest delay among the cgroups that this process was in at both measurements.
fn longest_delay(before: &Cgroups, after: &Cgroups, elapsed: Duration) -> Duration {
    after
        .iter()
        .filter_map(|(file, totals)| Some(totals.delay_since(*before.get(file)?, elapsed)))
        .max()
        .unwrap_or_default()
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

/// The times that a cgroup has accumulated, each summed over all CPUs. Unknown times are zero.
#[derive(Clone, Copy, Default)]
struct Totals {
    throttled: Duration,
    running: Duration,
}

impl Totals {
    fn read(statistics_file: &Path) -> Totals {
        let mut totals = Totals::parse(&fs::read_to_string(statistics_file).unwrap_or_default());
        if totals.running.is_zero() && !totals.throttled.is_zero() {
            // Version 1 has this time in a file of its own.
            let usage = fs::read_to_string(statistics_file.with_file_name("cpuacct.usage"));
            totals.running =
                Duration::from_nanos(usage.unwrap_or_default().trim().parse().unwrap_or(0));
        }
        totals
    }

    /// Parses the statistics of a cgroup of version 2 or 1.
    fn parse(statistics: &str) -> Totals {
        let mut totals = Totals::default();
        for (name, value) in statistics.lines().filter_map(|line| line.split_once(' ')) {
            let value = value.parse().unwrap_or(0);
            match name {
                "throttled_usec" => totals.throttled = Duration::from_micros(value),
                "throttled_time" => totals.throttled = Duration::from_nanos(value),
                "usage_usec" => totals.running = Duration::from_micros(value),
                _ => {}
            }
        }
        totals
    }

    /// Returns the mean wait for the next quota period: the probability of arriving during the
    /// pause, times half of the pause.
    fn delay_since(self, before: Totals, elapsed: Duration) -> Duration {
        let throttled = self.throttled.saturating_sub(before.throttled);
        // On several CPUs, this sum exceeds the elapsed time.
        let runnable = throttled + self.running.saturating_sub(before.running);
        let share = throttled.div_duration_f64(runnable.max(elapsed).max(QUOTA_PERIOD));
        QUOTA_PERIOD.mul_f64(share * share / 2.0)
    }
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
        for (text, delay_ms) in [
            ("nr_throttled 9\nthrottled_usec 900000\n", 40),
            ("throttled_time 900000000\n", 40),
            // Eight busy CPUs, each paused for a quarter of the time.
            ("usage_usec 6000000\nthrottled_usec 2000000\n", 3),
        ] {
            let delay = Totals::parse(text).delay_since(Totals::default(), Duration::from_secs(1));
            assert_eq!(delay.as_millis(), delay_ms);
        }
    }

    #[test]
    fn throttling_before_a_move_into_the_cgroup_does_not_count() {
        let cgroups = |name: &str, text| Cgroups::from([(name.into(), Totals::parse(text))]);
        let after = cgroups("new", "throttled_usec 900000");
        let delay = |before| longest_delay(&before, &after, Duration::from_secs(1)).as_millis();
        assert_eq!(delay(cgroups("old", "")), 0);
        assert_eq!(delay(cgroups("new", "")), 40);
    }
}
