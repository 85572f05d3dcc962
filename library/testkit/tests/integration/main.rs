//! Tests of the simulator, with correct and faulty state machines.

mod databases;
mod machines;
mod upgrades;

/// The seeds on which a correct state machine is run: the first `count`, or with `ALL_SEEDS=1`
/// enough to show that the checks raise no false alarm.
fn seeds(count: u64) -> std::ops::Range<u64> {
    0..if std::env::var_os("ALL_SEEDS").is_some() { 1_000 } else { count }
}
