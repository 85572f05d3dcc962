//! The protocols that are taught beside Raft, as small state machines, with the mistakes that they
//! are known for.
//!
//! These are models to learn from, not what Tenure runs. Each is one file, written to be read
//! beside its source: a [`Server`] that is told of messages, of its timer and of requests, and that
//! sends, writes and answers. All are played on one simulated network (`network.rs`), with the same
//! faults, and checked by the same rules (`checker.rs`): one leader at a time, nothing acknowledged
//! is lost, all or nothing, one order for all. The laboratory shows their runs beside those of
//! Raft.
//!
//! What this crate does not know: Raft, sockets, threads, real time.
//!
//! ```
//! use tenure_lab_models::{Act, Id, Plan, Protocol, bully};
//!
//! // Of seven servers, two are separated from the others.
//! let side = [5, 6];
//! let links = side.into_iter().flat_map(|one| (0..5).flat_map(move |other| [(Id(one), Id(other)), (Id(other), Id(one))]));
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
mod random;
mod trace;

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
pub use server::{ClientResponse, Id, Io, Mistake, Request, Server, Times, Words};
pub use trace::{Asked, Flight, Health, Moment, Seen, Trace};
pub use view::{Entry, Part, View};

use network::Network;

/// All protocols.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Protocol {
    /// See [`bully`].
    Bully,
    /// See [`zab`].
    Zab,
    /// See [`paxos`].
    Paxos,
    /// See [`viewstamped`].
    Viewstamped,
    /// See [`arbiter`].
    Arbiter,
    /// See [`fault_tolerant_vm`].
    FaultTolerantVm,
    /// See [`chain`].
    Chain,
    /// Chain replication with reads at all servers.
    Craq,
    /// See [`leases`].
    Leases,
    /// See [`frangipani`].
    Frangipani,
    /// See [`gfs`].
    Gfs,
    /// See [`two_phase`].
    TwoPhase,
    /// See [`paxos_commit`].
    PaxosCommit,
    /// See [`quorums`].
    Quorums,
}

impl Protocol {
    /// Plays it. The same plan always gives the same run.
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

    /// The mistakes that can be switched on.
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

    /// What stands before the number that colours a server; nothing if the number means nothing to
    /// people.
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
