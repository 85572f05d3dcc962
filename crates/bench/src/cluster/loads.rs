//! The loads under which the systems are compared.

use super::super::load::{self, Load};
use super::super::locking::{self, Locking};
use super::super::renewing::{self, Renewing};
use super::super::report::Reported;
use super::super::tally::Measurement;
use super::super::target::Target;
use super::super::watching::{self, Watching};
use super::super::workload::{Distribution, Operation};
use super::figures::Book;
use super::members::MEMBERS;

pub(crate) const VALUE_BYTES: usize = 256;
const KEY_SPACE: u32 = 10_000;

/// The names of figures.
pub(crate) const THROUGHPUT: &str = "throughput, /s";
pub(crate) const P50: &str = "p50, µs";
pub(crate) const P99: &str = "p99, µs";
pub(crate) const CPU: &str = "servers' CPU, µs each";

/// Between the name of a load and what else was done for it, such as the puts that watches see.
pub(crate) const BESIDE: &str = "; beside it: ";

/// The figures of a load: their names, and how they are read from a result.
type Figure = (&'static str, fn(&Measurement) -> f64);

const FIGURES: [Figure; 9] = [
    (THROUGHPUT, Measurement::throughput),
    (P50, |measurement| measurement.latency_us.value_at_quantile(0.5) as f64),
    (P99, |measurement| measurement.latency_us.value_at_quantile(0.99) as f64),
    ("p99.9, µs", |measurement| measurement.latency_us.value_at_quantile(0.999) as f64),
    (CPU, |measurement| measurement.per_operation(measurement.servers.unwrap_or_default().cpu_us)),
    ("servers' memory, MiB", |measurement| {
        (measurement.servers.unwrap_or_default().memory_bytes >> 20) as f64
    }),
    ("servers' disks, bytes each", |measurement| {
        measurement.per_operation(measurement.servers.unwrap_or_default().written_bytes.unwrap_or_default())
    }),
    ("own CPU, µs each", |measurement| measurement.per_operation(measurement.own_cpu_us)),
    ("errors", |measurement| measurement.errors.values().sum::<u64>() as f64),
];

/// A load.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Scenario {
    Requests { operation: Operation, clients: usize },
    Watches { watches: usize, key_space: u32, clients: usize, rate: Option<u32> },
    Renewals { clients: usize, rate: u32 },
    Locks { clients: usize },
}

/// It shows the memory of members that have done nothing else.
const IDLE_WATCHES: &str = "10,000 idle watches";

/// All loads.
pub(crate) const LOADS: [(&str, Scenario); 13] = [
    (IDLE_WATCHES, watches(10_000, KEY_SPACE, 1, Some(1))),
    ("puts, 1 client", requests(Operation::Put, 1)),
    ("puts, 64 clients", requests(Operation::Put, 64)),
    ("puts, 256 clients", requests(Operation::Put, 256)),
    ("linearizable gets, 256 clients", requests(Operation::Get { serializable: false }, 256)),
    ("serializable gets, 64 clients", requests(Operation::Get { serializable: true }, 64)),
    ("80 gets to 20 puts, 256 clients", requests(Operation::Mixed { puts: 20 }, 256)),
    ("transactions, 64 clients", requests(Operation::Txn, 64)),
    ("1,000 watches of one key", watches(1000, 1, 8, None)),
    ("10,000 watches of 10,000 keys", watches(10_000, KEY_SPACE, 64, None)),
    ("100 watches, 1,000 puts a second", watches(100, 1, 50, Some(1000))),
    ("keep-alives, 10,000 a second", Scenario::Renewals { clients: 1000, rate: 10_000 }),
    ("one lock, 32 contenders", Scenario::Locks { clients: 32 }),
];

const fn requests(operation: Operation, clients: usize) -> Scenario {
    Scenario::Requests { operation, clients }
}

const fn watches(watches: usize, key_space: u32, clients: usize, rate: Option<u32>) -> Scenario {
    Scenario::Watches { watches, key_space, clients, rate }
}

impl Scenario {
    /// Runs it. The first result is that for which it stands.
    async fn run(self, target: Target) -> Result<Vec<Reported>, String> {
        match self {
            Scenario::Requests { operation, clients } => {
                // A single client uses the members in turn.
                let connections = target.connections.min(clients.max(MEMBERS));
                let load = Load {
                    operation,
                    target: Target { connections, ..target },
                    clients,
                    value_bytes: VALUE_BYTES.into(),
                    key_space: KEY_SPACE,
                    distribution: Distribution::Uniform,
                    rate: None,
                };
                if operation.needs_keys() {
                    load::fill(&load, None).await?;
                }
                Ok(vec![load::run(&load).await?])
            }
            Scenario::Watches { watches, key_space, clients, rate } => {
                let load = Watching { target, watches, key_space, value_bytes: VALUE_BYTES, clients, rate };
                Ok(watching::run(&load).await?.into())
            }
            Scenario::Renewals { clients, rate } => {
                Ok(vec![renewing::run(&Renewing { target, clients, rate: Some(rate) }).await?])
            }
            Scenario::Locks { clients } => Ok(vec![locking::run(&Locking { target, clients }).await?]),
        }
    }
}

/// Runs the loads whose names contain the text.
pub(crate) async fn measure(target: &Target, only: Option<&str>, book: &mut Book<'_>) -> Result<(), String> {
    let chosen = LOADS.iter().filter(|(name, _)| only.is_none_or(|only| name.contains(only)));
    for (name, scenario) in chosen {
        let results = scenario.run(target.clone()).await.map_err(|error| format!("{name}: {error}"))?;
        eprintln!("  {name}: {:.0} /s", results[0].measurement.throughput());
        if *name == IDLE_WATCHES {
            let servers = results[0].measurement.servers.unwrap_or_default();
            book.add(name, "memory of all members, MiB", (servers.memory_bytes >> 20) as f64);
            continue;
        }
        for (position, reported) in results.iter().enumerate() {
            let work =
                if position == 0 { (*name).to_owned() } else { format!("{name}{BESIDE}{}", reported.what) };
            enter(&work, &reported.measurement, book);
        }
    }
    Ok(())
}

/// Writes down all figures of a load.
fn enter(work: &str, measurement: &Measurement, book: &mut Book<'_>) {
    for (figure, read) in FIGURES {
        book.add(work, figure, read(measurement));
    }
}
