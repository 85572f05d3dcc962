//! The CPU time of each kind of thread, which shows whether a single thread limits the member.

use std::collections::BTreeMap;
use std::fmt;
use std::fs;
use std::sync::{Mutex, PoisonError};

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;

/// The unit of the CPU times in `/proc`, which is the same on all supported architectures.
const TICKS_PER_SECOND: f64 = 100.0;

/// A collector that reads the CPU time of the process's threads at each scrape. It reports nothing
/// on a system without Linux's `/proc`.
#[derive(Debug, Default)]
pub(crate) struct ThreadMetrics(Mutex<Totals>);

/// The CPU times in ticks. A total keeps the time of its threads that have ended, as of their last
/// scrape, because a counter must not fall.
#[derive(Debug, Default)]
struct Totals {
    by_name: BTreeMap<String, u64>,
    /// The time of each thread at the last scrape, by its id.
    counted: BTreeMap<u64, u64>,
}

/// A thread's line in `/proc`; see proc_pid_stat(5).
struct Stat {
    id: u64,
    name: String,
    ticks: u64,
}

impl Stat {
    fn parse(line: &str) -> Option<Stat> {
        let (id, rest) = line.split_once(" (")?;
        let (name, fields) = rest.rsplit_once(") ")?;
        // The user and the system time are the fields 14 and 15, and the name is field 2.
        let times = fields.split(' ').skip(11).take(2).map(|it| it.parse::<u64>().ok());
        let id = id.parse().ok()?;
        // The main thread has the name of the executable, which may differ between members.
        let name = if id == u64::from(std::process::id()) { "main" } else { name };
        Some(Stat { id, name: name.to_owned(), ticks: times.sum::<Option<_>>()? })
    }
}

impl Totals {
    fn update(&mut self, threads: impl Iterator<Item = Stat>) {
        let before = std::mem::take(&mut self.counted);
        for Stat { id, name, ticks } in threads {
            // A lower time belongs to a new thread with the same id.
            let counted = before.get(&id).copied().filter(|&counted| counted <= ticks);
            *self.by_name.entry(name).or_default() += ticks - counted.unwrap_or(0);
            self.counted.insert(id, ticks);
        }
    }
}

impl Collector for ThreadMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder) -> Result<(), fmt::Error> {
        let Ok(directories) = fs::read_dir("/proc/self/task") else { return Ok(()) };
        // A thread may end before its file is read.
        let lines = directories.flatten().flat_map(|it| fs::read_to_string(it.path().join("stat")));
        let mut totals = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        totals.update(lines.filter_map(|line| Stat::parse(&line)));
        let mut family = encoder.encode_descriptor(
            "tenure_thread_cpu_seconds",
            "CPU time of the threads with this name.",
            None,
            MetricType::Counter,
        )?;
        for (name, &ticks) in &totals.by_name {
            // Label values are not escaped, and a thread's name may have any character.
            let name = name.replace(['"', '\\', '\n'], "_");
            let seconds = ticks as f64 / TICKS_PER_SECOND;
            let labels = [("thread", name.as_str())];
            family.encode_family(&labels)?.encode_counter::<NoLabelSet, _, f64>(&seconds, None)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the process's thread with the given number. The main thread has the number 0.
    fn stat(number: u32, name: &str, user: u64) -> Stat {
        let id = std::process::id() + number;
        let line = format!("{id} ({name}) S 1 7 7 0 -1 4194368 90 0 0 0 {user} 1 0 0 20 0 9\n");
        Stat::parse(&line).expect("it is a valid line")
    }

    #[test]
    fn totals_include_threads_that_have_ended() {
        let mut totals = Totals::default();
        totals.update([stat(1, "a) b", 9), stat(2, "pool", 19), stat(3, "pool", 29)].into_iter());
        totals.update([stat(1, "a) b", 14), stat(3, "pool", 1)].into_iter());
        assert_eq!(totals.by_name, [("a) b".into(), 15), ("pool".into(), 52)].into());
    }

    #[test]
    fn the_main_thread_is_not_named_after_the_executable() {
        assert_eq!(stat(0, "tenure-0.2.0", 9).name, "main");
    }
}
