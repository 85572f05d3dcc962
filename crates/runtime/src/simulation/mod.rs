//! Machines, disks and a network in memory, on which complete members run as tasks of one thread.
//!
//! A member is started as always, with a [simulated host](crate::Host::simulated) in its options. Under tokio's paused clock, timeouts
//! pass at once. All random choices come from the seed, except tokio's own (the order of the branches of `select!`), for which its
//! runtime has the unstable setting `rng_seed`.
//!
//! ```
//! use tenure_runtime::simulation::{Crash, Simulation};
//! use tenure_runtime::{Context, Host, Member, Options, StateMachine, serde_snapshots};
//!
//! #[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
//! struct Sum(u64);
//!
//! impl StateMachine for Sum {
//!     type Command = u64;
//!     type Output = u64;
//!
//!     fn apply(&mut self, _: &mut Context<'_>, command: &u64) -> u64 {
//!         self.0 += command;
//!         self.0
//!     }
//!
//!     serde_snapshots!();
//! }
//!
//! # #[tokio::main(flavor = "current_thread", start_paused = true)]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let simulation = Simulation::new(7);
//! let cluster = "a=http://10.0.0.1:7000,b=http://10.0.0.2:7000,c=http://10.0.0.3:7000";
//! let (mut machines, mut members) = (Vec::new(), Vec::new());
//! for (name, number) in [("a", 1), ("b", 2), ("c", 3)] {
//!     let machine = simulation.machine([10, 0, 0, number]);
//!     let options = Options { host: Host::simulated(&machine), ..Options::new(name, "/data", cluster) };
//!     members.push(Member::start(options, Sum::default()).await?);
//!     machines.push(machine);
//! }
//! members[0].propose(5).await?;
//! machines[0].crash(Crash::Power);
//! assert_eq!(members[1].read(|sum| sum.0).await?, 5);
//! # Ok(())
//! # }
//! ```

mod machine;
mod process;
mod world;

pub use tenure_disk::{Crash, MemoryDisk};

pub use self::machine::{DirectoryCopy, Machine, Simulation};
pub(crate) use self::process::Process;
