//! The cells of the map: their dimensions, their names, and the course of their faults.

use std::fmt;
use std::rc::Rc;
use std::time::Duration;

use tenure_runtime::simulation::SimulatedWorld;
use tokio::task::spawn_local;
use tokio::time::sleep;

use super::load::Traffic;
use super::operation::Operation;
use crate::cluster::Cluster;
use crate::faults;
use crate::faults::impairment::{self, Impairment, Kind, LinkImpairment, Severity, Target};
use crate::server::Server;

const WARM_UP: Duration = Duration::from_secs(3);
/// The warm-up in which leader placement has dealt with a distant leader.
const PLACEMENT_WARM_UP: Duration = Duration::from_secs(8);
const RECOVERY: Duration = Duration::from_secs(8);

/// One fault in one cluster. Its name is `size/kind/severity/target/timing`, followed by its
/// weakness or operation. An operation without a fault is `size/none/operation`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Cell {
    pub(super) members: usize,
    fault: Option<(Kind, Severity, Target)>,
    timing: Timing,
    weakness: Option<Weakness>,
    pub(super) operation: Option<Operation>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Timing {
    Moment,
    Lasting,
    Recurring,
    /// Long enough to show whether a bad transfer of leadership is undone.
    Minute,
}

/// A condition that holds throughout a run, and under which the first leader serves all calls.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Weakness {
    /// The followers send at 200 kbit/s.
    ThinFollowers,
    /// The leader's links have a delay of 40 ms each way.
    DistantLeader,
    /// The followers send at 400 kbit/s, which is less than one client puts at the leader.
    LargePuts,
}

impl Cell {
    /// Returns the cells of the map. To keep it short, a weakness and five members are combined
    /// only with lasting faults, and not with each other, and an operation only with the standstill
    /// of one member, unless `is_exhaustive` is set.
    pub fn all(is_exhaustive: bool) -> Vec<Cell> {
        let mut cells = Vec::new();
        for members in [1, 3, 5] {
            for weakness in [None, Some(Weakness::ThinFollowers), Some(Weakness::DistantLeader)] {
                for timing in [Timing::Moment, Timing::Lasting, Timing::Recurring] {
                    let is_included = match (members, weakness) {
                        (1, Some(_)) => false,
                        (1 | 3, None) => true,
                        (3, Some(_)) | (_, None) => is_exhaustive || timing == Timing::Lasting,
                        _ => is_exhaustive,
                    };
                    if is_included {
                        cells.extend(Cell::all_faults(members, timing, weakness));
                    }
                }
            }
        }
        // Leader placement prefers the followers for their latency, but they cannot carry the load.
        cells.push(Cell {
            members: 3,
            fault: Some((Kind::Delay, Severity::Mild, Target::Leader)),
            timing: Timing::Minute,
            weakness: Some(Weakness::LargePuts),
            operation: None,
        });
        let mut beside = Cell::all_faults(3, Timing::Lasting, None);
        beside.retain(|cell| {
            use Target::{Follower, Leader};
            is_exhaustive
                || matches!(cell.fault, Some((_, Severity::Standstill, Leader | Follower)))
        });
        beside.insert(0, Cell { fault: None, ..beside[0] });
        for operation in Operation::ALL.map(Some) {
            cells.extend(beside.iter().map(|&cell| Cell { operation, ..cell }));
        }
        cells
    }

    fn all_faults(members: usize, timing: Timing, weakness: Option<Weakness>) -> Vec<Cell> {
        let mut cells = Vec::new();
        for kind in Kind::ALL {
            for severity in Severity::ALL {
                let cell = |&target| {
                    let fault = Some((kind, severity, target));
                    Cell { members, fault, timing, weakness, operation: None }
                };
                cells.extend(kind.targets(members).iter().map(cell));
            }
        }
        cells
    }

    pub(super) fn traffic(self) -> Traffic {
        if self.weakness == Some(Weakness::LargePuts) {
            Traffic::LargePutsAtLeader
        } else {
            Traffic::Spread
        }
    }

    /// Plays the warm-up, the fault and the recovery. The first of `servers` is the leader at the
    /// start. The fault's targets are chosen after the warm-up, and do not follow leadership.
    pub(super) async fn play(self, cluster: &Rc<Cluster>, servers: &[Rc<Server>]) {
        let world = &cluster.simulation;
        let (times, seconds) = match self.timing {
            Timing::Moment => (1, 5),
            Timing::Lasting => (1, 20),
            Timing::Recurring => (3, 4),
            Timing::Minute => (1, 60),
        };
        let duration = Duration::from_secs(seconds);
        self.leave_only_weakness(world, servers);
        let is_distant = self.weakness == Some(Weakness::DistantLeader);
        sleep(if is_distant { PLACEMENT_WARM_UP } else { WARM_UP }).await;
        let leader = faults::leader(cluster).await.unwrap_or_else(|| servers[0].clone());
        // A distant member that no longer leads comes last, so that the quorum needs `follower`.
        let mut ranked = servers.to_vec();
        ranked.rotate_left(1);
        ranked.sort_by_key(|server| server.index != leader.index);
        if let Some(operation) = self.operation {
            operation.prepare(cluster, &ranked[self.members - 1]).await;
            self.limit_links(world, servers);
            spawn_local(operation.run(cluster.clone(), ranked.clone()));
        }
        for time in 0..times {
            if time > 0 {
                sleep(duration).await;
            }
            if let Some((kind, severity, target)) = self.fault {
                Impairment::new(kind, severity).impose(world, &ranked, target);
            }
            sleep(duration).await;
            tracing::info!("fault: ends");
            self.leave_only_weakness(world, servers);
            self.limit_links(world, servers);
        }
        sleep(RECOVERY).await;
    }

    fn limit_links(self, world: &SimulatedWorld, servers: &[Rc<Server>]) {
        if let Some(limit) = self.operation.and_then(Operation::kbit_per_s) {
            Impairment::Link(LinkImpairment::KbitPerS(limit)).impose(world, servers, Target::All);
        }
    }

    fn leave_only_weakness(self, world: &SimulatedWorld, servers: &[Rc<Server>]) {
        impairment::lift_all(world, servers);
        for from in servers {
            for to in servers {
                world.set_link_fault(&from.machine, &to.machine, None);
            }
        }
        let (fault, target) = match self.weakness {
            None => return,
            Some(Weakness::ThinFollowers) => (LinkImpairment::KbitPerS(200), Target::Followers),
            Some(Weakness::LargePuts) => (LinkImpairment::KbitPerS(400), Target::Followers),
            Some(Weakness::DistantLeader) => {
                (LinkImpairment::Delay(Duration::from_millis(40)), Target::Leader)
            }
        };
        Impairment::Link(fault).impose(world, servers, target);
    }
}

impl fmt::Display for Cell {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Cell { members, fault, timing, weakness, operation } = self;
        let fault = fault.map_or("none".to_owned(), |(kind, severity, target)| {
            format!("{kind:?}/{severity:?}/{target:?}/{timing:?}")
        });
        let operation = operation.map(|it| format!("/{it:?}")).unwrap_or_default();
        let name = format!("{members}/{fault}{operation}").to_lowercase();
        let suffix = match weakness {
            None => "",
            Some(Weakness::ThinFollowers) => "/thin-followers",
            Some(Weakness::DistantLeader) => "/distant-leader",
            Some(Weakness::LargePuts) => "/large-puts",
        };
        f.pad(&(name + suffix))
    }
}
