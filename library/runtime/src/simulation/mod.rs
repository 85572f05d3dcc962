//! In-memory machines, disks and a network, on which complete members run as tasks of one thread.
//!
//! Start a member as usual, with a [simulated host](crate::Host::simulated) in its options. With
//! tokio's clock paused, timeouts elapse immediately. All random choices come from the seed, except
//! tokio's own (the order in which `select!` polls its branches), which the runtime's unstable
//! `rng_seed` setting controls.
//!
//! [`testing::Cluster`](crate::testing::Cluster) is the easiest way to set up a simulated cluster.

mod machine;
mod process;
mod world;

pub use tenure_disk::{Crash, MemoryDisk};

pub use self::machine::{DirectoryCopy, Machine, SimulatedWorld};
pub(crate) use self::process::Process;
pub use self::world::{Filter, LinkFault, LinkLimits};
