//! Real [`Member`]s on [simulated](crate::simulation) machines, for testing a whole service.
//!
//! The members use no real files, ports or threads. In a `#[tokio::test(start_paused = true)]`,
//! which needs tokio's feature `test-util`, waiting for a timeout takes no real time.
//!
//! ```
//! use tenure_runtime::testing::Cluster;
//! use tenure_runtime::{Context, StateMachine, serde_snapshots};
//!
//! #[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
//! struct Sum(u64);
//!
//! impl StateMachine for Sum {
//!     type Command = u64;
//!     type Output = u64;
//!     type Event = ();
//!
//!     fn apply(&mut self, _: &mut Context, command: &u64) -> u64 {
//!         self.0 += command;
//!         self.0
//!     }
//!
//!     serde_snapshots!();
//! }
//!
//! # #[tokio::main(flavor = "current_thread", start_paused = true)]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let cluster = Cluster::new(7, 3);
//! let members = cluster.start_all(Sum::default).await?;
//! members[0].propose(5).await?;
//! cluster.crash(0);
//! assert_eq!(members[1].read(|sum| sum.0).await?, 5);
//! let restarted = cluster.start(0, Sum::default()).await?;
//! assert_eq!(restarted.read(|sum| sum.0).await?, 5);
//! # Ok(())
//! # }
//! ```

use tenure_disk::Crash;
use tenure_replica::StateMachine;

use crate::error::StartError;
use crate::host::Host;
use crate::member::Member;
use crate::options::Options;
use crate::simulation::{Machine, SimulatedWorld};

/// The simulated machines of a cluster whose members are numbered from 0. This type only provides
/// the members' options and injects faults, so each start may use a different release, different
/// options or a restored backup.
#[derive(Clone, Debug)]
pub struct Cluster {
    simulation: SimulatedWorld,
    size: u8,
}

impl Cluster {
    /// Creates a cluster with `size` founding members, none of which is running yet. Numbers from
    /// `size` upwards are for members that join later.
    pub fn new(seed: u64, size: u8) -> Cluster {
        Cluster { simulation: SimulatedWorld::new(seed), size }
    }

    /// Returns the machine of a member, for injecting other faults.
    pub fn machine(&self, number: u8) -> Machine {
        self.simulation.machine([10, 0, 1, number])
    }

    /// The peer URL of a member.
    pub fn url(&self, number: u8) -> String {
        format!("http://{}:7000", self.machine(number).address())
    }

    /// Returns the options for a new process on a member's machine, and kills the process that is
    /// running there. The data directory is `/data`.
    pub fn options(&self, number: u8) -> Options {
        let members: Vec<_> = (0..self.size.max(number.saturating_add(1)))
            .map(|n| format!("m{n}={}", self.url(n)))
            .collect();
        let options = Options::new(&format!("m{number}"), "/data", &members.join(","));
        Options {
            host: Host::simulated(&self.machine(number)),
            join_existing: number >= self.size,
            bootstrap_alone: self.size == 1,
            ..options
        }
    }

    /// Starts or restarts a member, with the options from [`Self::options`].
    ///
    /// # Errors
    ///
    /// Fails like [`Member::start`].
    pub async fn start<M: StateMachine>(
        &self,
        number: u8,
        machine: M,
    ) -> Result<Member<M>, StartError> {
        Member::start(self.options(number), machine).await
    }

    /// Starts or restarts all founding members, each with a state machine from `new`.
    ///
    /// # Errors
    ///
    /// Fails like [`Member::start`].
    pub async fn start_all<M: StateMachine>(
        &self,
        mut new: impl FnMut() -> M,
    ) -> Result<Vec<Member<M>>, StartError> {
        let mut members = Vec::new();
        for number in 0..self.size {
            members.push(self.start(number, new()).await?);
        }
        Ok(members)
    }

    /// Cuts the power of a member's machine, which may lose any part of its unsynced data. The
    /// [`Member`] stops with an error.
    pub fn crash(&self, number: u8) {
        self.machine(number).crash(Crash::Power);
    }

    /// Partitions a member from all founding members, until [`heal`](Self::heal) is called.
    pub fn isolate(&self, number: u8) {
        for other in (0..self.size).filter(|&other| other != number) {
            self.simulation.cut(&self.machine(number), &self.machine(other));
        }
    }

    /// Ends all partitions.
    pub fn heal(&self) {
        self.simulation.heal();
    }

    /// The underlying simulation, for creating other partitions.
    pub fn simulation(&self) -> &SimulatedWorld {
        &self.simulation
    }
}
