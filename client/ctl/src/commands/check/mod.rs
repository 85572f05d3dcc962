//! The command `check`, which tests whether a cluster sustains a given load (`perf`), or measures
//! how much memory a member uses for a given number of keys (`datascale`). The loads, the
//! thresholds and the output are the same as etcdctl's.

mod load;
mod memory;

use std::collections::BTreeMap;
use std::time::Duration;

use clap::ValueEnum;
use clap::builder::PossibleValue;
use load::{Load, Outcome, Stop};
use tenure_api::pb::etcdserverpb::maintenance_client::MaintenanceClient;
use tenure_api::pb::etcdserverpb::{
    CompactionRequest, DefragmentRequest, DeleteRangeRequest, RangeRequest,
};

use crate::commands::kv::client;
use crate::connection::{self, Kind};
use crate::operations::prefix_end;
use crate::options::Options;
use crate::{Failure, exit, print};

/// The timeout for deleting the keys, for a compaction, and for a defragmentation.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(30);
/// The duration of the load of `check perf`.
const PERF_DURATION: Duration = Duration::from_mins(1);

/// Arguments of `check perf`.
#[derive(Clone, Debug, clap::Args)]
pub struct PerfArguments {
    /// The load: 150 (s), 1,000 (m), 8,000 (l) or 15,000 (xl) puts a second
    #[arg(long, value_name = "LOAD", default_value = "s")]
    load: Size,
    /// The prefix of the keys; no existing key may have it
    #[arg(long, value_name = "PREFIX", default_value = "/etcdctl-check-perf/")]
    prefix: String,
    #[command(flatten)]
    cleanup: CleanupArguments,
}

/// Arguments of `check datascale`.
#[derive(Clone, Debug, clap::Args)]
pub struct DatascaleArguments {
    /// The load: 10,000 (s), 100,000 (m), 1,000,000 (l) or 3,000,000 (xl) keys
    #[arg(long, value_name = "LOAD", default_value = "s")]
    load: Size,
    /// The prefix of the keys; no existing key may have it
    #[arg(long, value_name = "PREFIX", default_value = "/etcdctl-check-datascale/")]
    prefix: String,
    #[command(flatten)]
    cleanup: CleanupArguments,
}

#[derive(Clone, Copy, Debug, clap::Args)]
struct CleanupArguments {
    /// Afterwards, compact the history
    #[arg(long)]
    auto_compact: bool,
    /// Afterwards, have each endpoint defragment its storage
    #[arg(long)]
    auto_defrag: bool,
}

/// The size of the load: the value of `--load`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Size {
    Small,
    Medium,
    Large,
    ExtraLarge,
}

impl ValueEnum for Size {
    fn value_variants<'a>() -> &'a [Self] {
        &[Self::Small, Self::Medium, Self::Large, Self::ExtraLarge]
    }

    fn to_possible_value(&self) -> Option<PossibleValue> {
        let (short, long) = match self {
            Self::Small => ("s", "small"),
            Self::Medium => ("m", "medium"),
            Self::Large => ("l", "large"),
            Self::ExtraLarge => ("xl", "xLarge"),
        };
        Some(PossibleValue::new(short).alias(long))
    }
}

impl Size {
    fn clients(self) -> usize {
        match self {
            Self::Small => 50,
            Self::Medium => 200,
            Self::Large => 500,
            Self::ExtraLarge => 1000,
        }
    }

    fn puts_per_s(self) -> u32 {
        match self {
            Self::Small => 150,
            Self::Medium => 1000,
            Self::Large => 8000,
            Self::ExtraLarge => 15_000,
        }
    }

    fn keys(self) -> u64 {
        match self {
            Self::Small => 10_000,
            Self::Medium => 100_000,
            Self::Large => 1_000_000,
            Self::ExtraLarge => 3_000_000,
        }
    }
}

/// Runs `tenure check perf`.
pub(crate) async fn perf(options: &Options, arguments: PerfArguments) -> Result<(), Failure> {
    let PerfArguments { load: size, prefix, cleanup } = arguments;
    refuse_keys(options, &prefix).await?;
    let load = Load {
        prefix: prefix.clone().into(),
        key_bytes: 256,
        value_bytes: 1024,
        clients: size.clients(),
        puts_per_s: Some(size.puts_per_s()),
        stop: Stop::After(PERF_DURATION),
    };
    let outcome = load.run(options).await?;
    // A failed cleanup does not invalidate the measurement.
    if let Err(failure) = clean_up(options, &prefix, cleanup).await {
        print(format!("FAIL: Cleanup failed: {failure}\n").as_bytes())?;
    }
    let (text, passes) = verdict(&outcome, size.puts_per_s());
    print(text.as_bytes())?;
    if passes { Ok(()) } else { Err(Failure::silent(exit::ERROR)) }
}

/// Runs `tenure check datascale`.
pub(crate) async fn datascale(
    options: &Options,
    arguments: DatascaleArguments,
) -> Result<(), Failure> {
    let DatascaleArguments { load: size, prefix, cleanup } = arguments;
    refuse_keys(options, &prefix).await?;
    let load = Load {
        prefix: prefix.clone().into(),
        key_bytes: 512,
        value_bytes: 512,
        clients: size.clients(),
        puts_per_s: None,
        stop: Stop::AfterPuts(size.keys()),
    };
    let before = memory::resident_bytes(options, "before").await?;
    let start = format!(
        "Start data scale check for work load [{} key-value pairs, {} bytes per key-value, \
         {} concurrent clients].\n",
        size.keys(),
        load.key_bytes + load.value_bytes,
        load.clients
    );
    print(start.as_bytes())?;
    let outcome = load.run(options).await?;
    let after = memory::resident_bytes(options, "after").await;
    clean_up(options, &prefix, cleanup).await?;
    let used_mb = (after? - before) / f64::from(1 << 20);
    if !outcome.errors.is_empty() {
        print(errors(&outcome.errors).as_bytes())?;
        return Err(Failure::silent(exit::ERROR));
    }
    print(format!("PASS: Approximate system memory used : {used_mb:.2} MB.\n").as_bytes())
}

/// Fails if any key has the prefix, because `tenure check` deletes all such keys when it ends.
async fn refuse_keys(options: &Options, prefix: &str) -> Result<(), Failure> {
    let key = prefix.to_owned().into();
    let range_end = prefix_end(prefix.as_bytes());
    let request = RangeRequest { key, range_end, limit: 1, ..RangeRequest::default() };
    let read = async |connection| client(options, connection).range(request.clone()).await;
    if connection::request(options, Kind::Read, read).await?.get_ref().kvs.is_empty() {
        return Ok(());
    }
    let message =
        format!("prefix {prefix:?} has keys. Delete with 'tenure del --prefix {prefix}' first");
    Err(Failure::new(exit::INVALID_INPUT, message))
}

/// Deletes the keys with the prefix. Then compacts and defragments, if the options request it.
async fn clean_up(
    options: &Options,
    prefix: &str,
    wanted: CleanupArguments,
) -> Result<(), Failure> {
    let options = &Options { command_timeout: CLEANUP_TIMEOUT, ..options.clone() };
    let key = prefix.to_owned().into();
    let range_end = prefix_end(prefix.as_bytes());
    let request = DeleteRangeRequest { key, range_end, prev_kv: false };
    let delete = async |connection| client(options, connection).delete_range(request.clone()).await;
    let deleted = connection::request(options, Kind::Write, delete).await?;
    if wanted.auto_compact {
        let revision = deleted.get_ref().header.unwrap_or_default().revision;
        print(format!("Compacting with revision {revision}\n").as_bytes())?;
        let request = CompactionRequest { revision, physical: true };
        let compact = async |connection| client(options, connection).compact(request).await;
        connection::request(options, Kind::Write, compact).await?;
        print(format!("Compacted with revision {revision}\n").as_bytes())?;
    }
    if !wanted.auto_defrag {
        return Ok(());
    }
    for endpoint in options.endpoints()? {
        print(format!("Defragmenting {endpoint:?}\n").as_bytes())?;
        let defragment = async |connection| {
            MaintenanceClient::new(connection).defragment(DefragmentRequest {}).await
        };
        let done = connection::request_at(options, endpoint, defragment).await;
        done.map_err(|error| Failure::new(exit::ERROR, error))?;
        print(format!("Defragmented {endpoint:?}\n").as_bytes())?;
    }
    Ok(())
}

fn errors(errors: &BTreeMap<String, usize>) -> String {
    let lines = errors.iter().map(|(error, count)| format!("FAIL: ERROR({error}) -> {count}\n"));
    ["FAIL: too many errors\n".to_owned()].into_iter().chain(lines).collect()
}

/// Returns the report of `check perf`, and whether the check has passed.
fn verdict(outcome: &Outcome, puts_per_s: u32) -> (String, bool) {
    let slowest = outcome.slowest_s();
    let deviation = outcome.deviation_s();
    let rate = outcome.latencies_s.len() as f64 / outcome.took.as_secs_f64();
    let checks = [
        (
            rate > 0.9 * f64::from(puts_per_s),
            "Throughput is",
            "FAIL: Throughput too low:",
            format!("{} writes/s", rate as u64 + 1),
        ),
        (
            slowest <= 0.5,
            "Slowest request took",
            "Slowest request took too long:",
            format!("{slowest:.6}s"),
        ),
        (deviation <= 0.1, "Stddev is", "Stddev too high:", format!("{deviation:.6}s")),
    ];
    let mut text = if outcome.errors.is_empty() { String::new() } else { errors(&outcome.errors) };
    let mut passes = outcome.errors.is_empty();
    for (is_good, good, bad, value) in checks {
        let line = if is_good {
            ["PASS: ", good, " ", &value, "\n"]
        } else {
            ["", bad, " ", &value, "\n"]
        };
        text.extend(line);
        passes &= is_good;
    }
    (text + if passes { "PASS\n" } else { "FAIL\n" }, passes)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn outcome(latencies_s: &[f64], errors: &[(&str, usize)]) -> Outcome {
        let errors = errors.iter().map(|(error, count)| ((*error).to_owned(), *count)).collect();
        Outcome { latencies_s: latencies_s.to_vec(), errors, took: Duration::from_secs(2) }
    }

    #[test]
    fn verdict_text_matches_etcdctl() {
        let good = "PASS: Throughput is 3 writes/s\nPASS: Slowest request took 0.300000s\n\
                    PASS: Stddev is 0.100000s\nPASS\n";
        assert_eq!(verdict(&outcome(&[0.1, 0.3, 0.1, 0.3], &[]), 2), (good.to_owned(), true));
        let bad = "FAIL: too many errors\nFAIL: ERROR(no) -> 7\n\
                   FAIL: Throughput too low: 2 writes/s\n\
                   Slowest request took too long: 0.700000s\nStddev too high: 0.300000s\nFAIL\n";
        assert_eq!(verdict(&outcome(&[0.1, 0.7], &[("no", 7)]), 2), (bad.to_owned(), false));
        assert!(!verdict(&outcome(&[], &[]), 2).1);
    }
}
