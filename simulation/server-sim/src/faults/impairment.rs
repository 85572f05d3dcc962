//! Faults that make members or their links slow, in any degree up to a standstill. The fault map
//! and the seeds impose them with the same code.
//!
//! The links between clients and members are never impaired.

use std::num::NonZeroU64;
use std::rc::Rc;
use std::time::Duration;

use tenure_runtime::simulation::{LinkFault, LinkLimits, Machine, SimulatedWorld};

use crate::server::Server;

/// The delay of a disk or a state machine that makes no progress.
const STALL: Duration = Duration::MAX;

/// The resource that a fault impairs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Kind {
    Disk,
    Cpu,
    Apply,
    Delay,
    Bandwidth,
    Loss,
    Mtu,
}

/// The degree of a fault. [`Impairment::new`] has the figures.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Severity {
    Mild,
    Moderate,
    Severe,
    Standstill,
}

/// The members or links that a fault hits.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Target {
    Leader,
    Follower,
    Followers,
    All,
    /// The link between the leader and one follower.
    Link,
}

/// A kind of fault with its figures.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Impairment {
    Machine(MachineImpairment),
    Link(LinkImpairment),
}

/// A fault of a member's machine.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum MachineImpairment {
    SyncDelay(Duration),
    CpuThrottle { pause: Duration, period: Duration },
    ApplyDelay(Duration),
}

/// A fault of one direction of a link.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum LinkImpairment {
    Delay(Duration),
    /// An unbounded delay, under which TCP does not time out.
    Stall,
    KbitPerS(u64),
    LossPercent(u8),
    MaxPacketBytes(usize),
}

impl Kind {
    pub(crate) const ALL: [Kind; 7] =
        [Self::Disk, Self::Cpu, Self::Apply, Self::Delay, Self::Bandwidth, Self::Loss, Self::Mtu];

    pub(crate) fn concerns_links(self) -> bool {
        !matches!(self, Self::Disk | Self::Cpu | Self::Apply)
    }

    /// Returns the distinct targets of this kind of fault in a cluster of `members`.
    pub(crate) fn targets(self, members: usize) -> &'static [Target] {
        use Target::{All, Follower, Followers, Leader, Link};
        match (members, self.concerns_links()) {
            (1, true) => &[],
            (1, false) => &[Leader],
            // Every link has a follower at one end, so `Followers` hits only what they send.
            (_, true) => &[Leader, Follower, Followers, All, Link],
            (_, false) => &[Leader, Follower, Followers, All],
        }
    }
}

impl Severity {
    pub(crate) const ALL: [Severity; 4] =
        [Self::Mild, Self::Moderate, Self::Severe, Self::Standstill];
}

impl Target {
    /// Whether the target includes the member with this rank. The leader has rank 0.
    fn has_member(self, rank: usize) -> bool {
        match self {
            Self::Leader => rank == 0,
            Self::Follower => rank == 1,
            Self::Followers => rank > 0,
            Self::All => true,
            Self::Link => false,
        }
    }

    /// Whether the target includes the link from one rank to another.
    fn has_link(self, from: usize, to: usize) -> bool {
        match self {
            Self::Leader | Self::Follower => self.has_member(from) || self.has_member(to),
            Self::Followers | Self::All => self.has_member(from),
            Self::Link => from.max(to) == 1,
        }
    }
}

impl Impairment {
    pub(crate) fn new(kind: Kind, severity: Severity) -> Impairment {
        use LinkImpairment::{Delay, KbitPerS, LossPercent, MaxPacketBytes, Stall};
        use MachineImpairment::{ApplyDelay, CpuThrottle, SyncDelay};
        let ms = Duration::from_millis;
        let level = severity as usize;
        let job_delay = [ms(300), ms(1100), ms(2500), STALL][level];
        match kind {
            Kind::Disk => Self::Machine(SyncDelay(job_delay)),
            Kind::Apply => Self::Machine(ApplyDelay(job_delay)),
            Kind::Cpu => {
                let (pause, period) = [(80, 100), (450, 500), (1900, 2000), (1, 1)][level];
                Self::Machine(CpuThrottle { pause: ms(pause), period: ms(period) })
            }
            Kind::Delay => {
                Self::Link([Delay(ms(80)), Delay(ms(300)), Delay(ms(800)), Stall][level])
            }
            Kind::Bandwidth => Self::Link(KbitPerS([1000, 400, 100, 8][level])),
            Kind::Loss => Self::Link(LossPercent([3, 10, 30, 100][level])),
            Kind::Mtu => Self::Link(MaxPacketBytes([6000, 1400, 200, 0][level])),
        }
    }

    /// Imposes the fault on `target`. The first of `servers` counts as the leader.
    pub(crate) fn impose(self, world: &SimulatedWorld, servers: &[Rc<Server>], target: Target) {
        tracing::info!("fault: {self:?} at {target:?}, with {} as the leader", servers[0].name());
        for (rank, server) in servers.iter().enumerate() {
            match self {
                Self::Machine(fault) if target.has_member(rank) => fault.impose(server),
                Self::Machine(_) => {}
                Self::Link(fault) => {
                    let peers = (0..servers.len()).filter(|&to| to != rank);
                    for to in peers.filter(|&to| target.has_link(rank, to)) {
                        fault.impose(world, &server.machine, &servers[to].machine);
                    }
                }
            }
        }
    }
}

impl MachineImpairment {
    fn impose(self, server: &Server) {
        let machine = &server.machine;
        match self {
            Self::SyncDelay(delay) => {
                // A member may exit because of a stalled disk, but not because of a slow one.
                server.has_disk_fault.update(|has_fault| has_fault || delay == STALL);
                machine.set_sync_delay(delay);
            }
            Self::CpuThrottle { pause, period } => machine.set_cpu_throttle(pause, period),
            Self::ApplyDelay(delay) => machine.set_apply_delay(delay),
        }
    }
}

impl LinkImpairment {
    fn impose(self, world: &SimulatedWorld, from: &Machine, to: &Machine) {
        let limits = world.link_limits(from, to);
        match self {
            Self::Delay(delay) => world.set_link_delay(from, to, delay),
            Self::Stall => world.set_link_fault(from, to, Some(LinkFault::Stalled)),
            Self::LossPercent(percent) => world.set_packet_loss(from, to, percent),
            Self::KbitPerS(rate) => {
                // A fault must not widen a link that is thin already.
                let rates = [limits.bytes_per_s, NonZeroU64::new(rate * 125)];
                let bytes_per_s = rates.into_iter().flatten().min();
                world.set_link_limits(from, to, LinkLimits { bytes_per_s, ..limits });
            }
            Self::MaxPacketBytes(max) => {
                let limits = LinkLimits { max_packet_bytes: Some(max), ..limits };
                world.set_link_limits(from, to, limits);
            }
        }
    }
}

/// Lifts all impairments, except [`LinkImpairment::Stall`], which a partial partition may own.
pub(crate) fn lift_all(world: &SimulatedWorld, servers: &[Rc<Server>]) {
    world.clear_link_limits();
    for server in servers {
        server.machine.set_sync_delay(Duration::ZERO);
        server.machine.set_apply_delay(Duration::ZERO);
        server.machine.set_cpu_throttle(Duration::ZERO, Duration::ZERO);
        for other in servers {
            world.set_link_delay(&server.machine, &other.machine, Duration::ZERO);
            world.set_packet_loss(&server.machine, &other.machine, 0);
        }
    }
}

#[cfg(test)]
mod tests {
    use tenure_verdicts::Verdict;
    use tenure_workload::Rule;
    use tokio::time::sleep;

    use super::*;
    use crate::plan::Plan;
    use crate::run::{Outcome, simulate};

    /// Starts a cluster of one, calls `impair` with it, and sends SIGTERM during a write.
    fn terminate_after(impair: fn(&SimulatedWorld, &[Rc<Server>])) -> Outcome {
        let (outcome, _) = simulate(&Plan::empty(1, 1), None, |cluster| async move {
            let server = &cluster.servers[0];
            server.start();
            sleep(Duration::from_secs(2)).await;
            server.terminate().await;
            impair(&cluster.simulation, &cluster.servers[..1]);
            // The restarted member writes its vote for itself.
            server.start();
            sleep(Duration::from_secs(2)).await;
            server.terminate().await;
        });
        outcome
    }

    #[test]
    fn a_member_may_exit_with_an_error_if_its_syncs_never_complete() {
        let outcome = terminate_after(|world, servers| {
            Impairment::new(Kind::Disk, Severity::Standstill).impose(world, servers, Target::All);
        });
        assert_eq!(outcome.violation, None);
        assert_eq!(outcome.verdicts.get(Rule::MemberRuns.name()), Some(&Verdict::Passed));
    }

    #[test]
    fn slow_syncs_do_not_excuse_an_exit() {
        let outcome = terminate_after(|world, servers| {
            let slow = MachineImpairment::SyncDelay(Duration::from_secs(30));
            Impairment::Machine(slow).impose(world, servers, Target::All);
        });
        assert_eq!(outcome.verdicts.get(Rule::MemberRuns.name()), Some(&Verdict::Failed));
    }
}
