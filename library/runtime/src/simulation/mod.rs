//! Machines, disks and a network in memory, on which complete members run as tasks of one thread.
//!
//! A member is started as always, with a [simulated host](crate::Host::simulated) in its options.
//! Under tokio's paused clock, timeouts pass at once. All random choices come from the seed, except
//! tokio's own (the order of the branches of `select!`), for which its runtime has the unstable
//! setting `rng_seed`.
//!
//! [`testing::Cluster`](crate::testing::Cluster) is the short way to a cluster.

mod machine;
mod process;
mod world;

pub use tenure_disk::{Crash, MemoryDisk};

pub use self::machine::{DirectoryCopy, Machine, Simulation};
pub(crate) use self::process::Process;
