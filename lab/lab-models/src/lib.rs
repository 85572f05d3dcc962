//! Small models of the protocols that are taught alongside Raft, each with well-known mistakes that
//! can be enabled.
//!
//! The models are for teaching; Tenure does not run them. Each is one file, meant to be read
//! alongside its paper. It implements a [`Server`]: a state machine that handles messages, its
//! timer and client requests, and that sends messages, writes to its disk and responds to clients.
//! All models run on the same simulated network (`network.rs`), with the same faults, and are
//! checked against the same rules (`checker.rs`): “one leader at a time”, “nothing acknowledged is
//! lost”, “all or nothing” and “one order for all”. The laboratory shows their runs beside those of
//! Raft.
//!
//! The module [`raft`] has the Raft of the paper, which runs on the Raft tester instead.
//!
//! This crate does not depend on Tenure's Raft, and uses no sockets, threads or real time.
//!
//! ```
//! use tenure_lab_models::{Act, Id, Plan, Protocol, bully};
//!
//! // Two of seven servers are partitioned from the others.
//! let side = [5, 6];
//! let links = side.into_iter().flat_map(|one| {
//!     (0..5).flat_map(move |other| [(Id(one), Id(other)), (Id(other), Id(one))])
//! });
//! let mut plan = Plan::usual(7, 1_000);
//! plan.acts = vec![(300_000, Act::Cut(links.collect()))];
//! assert_eq!(Protocol::Bully.play(&plan).verdict, None);
//!
//! plan.mistakes = vec![bully::ANY_WINNER];
//! assert_eq!(Protocol::Bully.play(&plan).verdict.unwrap().rule, "one leader at a time");
//! ```
#![forbid(unsafe_code)]
#![warn(missing_docs)]

mod log;
mod server;
mod view;

mod checker;
mod network;
mod trace;

pub mod raft;

pub mod bully;
pub mod zab;

pub mod paxos;
pub mod viewstamped;

pub mod arbiter;
pub mod chain;
pub mod fault_tolerant_vm;
pub mod frangipani;
pub mod gfs;
pub mod leases;
pub mod paxos_commit;
pub mod quorums;
pub mod two_phase;

pub use checker::Verdict;
pub use log::Logged;
pub use network::{Act, Plan};
pub use server::{ClientResponse, Id, Io, MessageLabel, Mistake, Request, Server, Times};
pub use trace::{Flight, Health, Moment, RequestRecord, Seen, Trace};
pub use view::{Entry, Part, View};

use network::Network;

/// A protocol that has a model in this crate.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Protocol {
    /// The bully algorithm; see [`bully`].
    Bully,
    /// Leader election and replication as in ZAB; see [`zab`].
    Zab,
    /// Single-decree Paxos; see [`paxos`].
    Paxos,
    /// Viewstamped Replication; see [`viewstamped`].
    Viewstamped,
    /// Primary-backup replication with a single arbiter; see [`arbiter`].
    Arbiter,
    /// Primary-backup replication as in VMware FT; see [`fault_tolerant_vm`].
    FaultTolerantVm,
    /// Chain replication; see [`chain`].
    Chain,
    /// CRAQ, which is chain replication with reads at all servers; see [`chain`].
    Craq,
    /// Leases with drifting clocks; see [`leases`].
    Leases,
    /// Frangipani's locks, caches and logs; see [`frangipani`].
    Frangipani,
    /// Record append in the Google File System; see [`gfs`].
    Gfs,
    /// Two-phase commit; see [`two_phase`].
    TwoPhase,
    /// Two-phase commit with replicated coordinators; see [`paxos_commit`].
    PaxosCommit,
    /// Leaderless read and write quorums; see [`quorums`].
    Quorums,
}

impl Protocol {
    /// Runs this protocol's model according to `plan`, and returns the trace. The same plan always
    /// gives the same trace.
    pub fn play(self, plan: &Plan) -> Trace {
        match self {
            Protocol::Bully => Network::<bully::Bully>::play(plan),
            Protocol::Zab => Network::<zab::Zab>::play(plan),
            Protocol::Paxos => Network::<paxos::Paxos>::play(plan),
            Protocol::Viewstamped => Network::<viewstamped::Replica>::play(plan),
            Protocol::Arbiter => Network::<arbiter::Machine>::play(plan),
            Protocol::FaultTolerantVm => Network::<fault_tolerant_vm::Machine>::play(plan),
            Protocol::Chain => Network::<chain::Link<false>>::play(plan),
            Protocol::Craq => Network::<chain::Link<true>>::play(plan),
            Protocol::Leases => Network::<leases::Member>::play(plan),
            Protocol::Frangipani => Network::<frangipani::Machine>::play(plan),
            Protocol::Gfs => Network::<gfs::Machine>::play(plan),
            Protocol::TwoPhase => Network::<two_phase::Participant>::play(plan),
            Protocol::PaxosCommit => Network::<paxos_commit::Member>::play(plan),
            Protocol::Quorums => Network::<quorums::Replica>::play(plan),
        }
    }

    /// Returns the deliberate bugs that a run can enable in this protocol.
    pub fn mistakes(self) -> &'static [Mistake] {
        match self {
            Protocol::Bully => &[bully::ANY_WINNER, bully::STUBBORN, bully::FORGETFUL],
            Protocol::Zab => &[zab::BY_NUMBER, zab::NO_DISK],
            Protocol::Paxos => &[paxos::FORGETFUL, paxos::OWN_VALUE, paxos::SAME_BALLOTS],
            Protocol::Viewstamped => {
                &[viewstamped::NO_RECOVERY, viewstamped::LONGEST, viewstamped::HASTY]
            }
            Protocol::Arbiter => &[arbiter::NO_ARBITER, arbiter::HASTY],
            Protocol::FaultTolerantVm => {
                &[fault_tolerant_vm::NO_OUTPUT_RULE, fault_tolerant_vm::NO_FLAG]
            }
            Protocol::Chain => &[chain::NO_MANAGER, chain::READ_ANYWHERE],
            Protocol::Craq => &[chain::NO_MANAGER, chain::DIRTY],
            Protocol::Leases => &[leases::NO_MARGIN, leases::FROM_RESPONSE, leases::FORGETFUL],
            Protocol::Frangipani => &[
                frangipani::NO_WRITE_BACK,
                frangipani::NO_RECOVERY,
                frangipani::REPLAY_ALL,
                frangipani::NO_LEASE,
            ],
            Protocol::Gfs => &[gfs::READ_STALE, gfs::NO_FILTER, gfs::NO_LEASE],
            Protocol::TwoPhase => &[two_phase::IMPATIENT, two_phase::UNWRITTEN],
            Protocol::PaxosCommit => {
                &[paxos_commit::ALONE, paxos_commit::HEEDLESS, paxos_commit::FORGETFUL]
            }
            Protocol::Quorums => &[quorums::READ_ONE, quorums::WRITE_ONE, quorums::NO_WRITE_BACK],
        }
    }

    /// Returns the label that is displayed before [`View::term`]: this protocol's equivalent of
    /// Raft's "term", such as `"view "`. Empty if the protocol uses that field only to colour the
    /// servers.
    pub fn term_name(self) -> &'static str {
        match self {
            Protocol::Bully => "under n",
            Protocol::Zab => "epoch ",
            Protocol::Paxos => "ballot ",
            Protocol::Arbiter | Protocol::Viewstamped => "view ",
            Protocol::Chain | Protocol::Craq => "chain ",
            Protocol::Gfs => "version ",
            Protocol::Leases => "lease of n",
            Protocol::FaultTolerantVm
            | Protocol::Frangipani
            | Protocol::TwoPhase
            | Protocol::PaxosCommit
            | Protocol::Quorums => "",
        }
    }
}
