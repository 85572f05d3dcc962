//! Faults of processes, disks and the network. Faults may overlap, and may cause the loss of the
//! quorum.

pub(crate) mod impairment;
pub(crate) mod lasting;
mod partial;
pub(crate) mod placement;

use std::num::NonZeroU64;
use std::rc::Rc;
use std::time::Duration;

use tenure_random::Random;
use tenure_runtime::simulation::{Crash, LinkLimits};
use tenure_workload::{Client, Environment, RETRY_DELAY, Rule};
use tokio::time::{Instant, sleep};

use self::impairment::{Impairment, Kind, LinkImpairment, Severity};
use self::partial::{PartialPartition, await_service};
use crate::cluster::{Cluster, LIVENESS_BOUND};
use crate::coverage::Event;
use crate::plan::{Fault, Feature};
use crate::server::{Server, Signal};

/// The longest time for which a fault keeps a server down.
const MAX_DOWNTIME_MS: u64 = 4000;
/// The limits of a link with an MTU black hole.
pub(crate) const BLACK_HOLE: LinkLimits =
    LinkLimits { bytes_per_s: None, max_packet_bytes: Some(1400) };

/// Returns the limits of a link with the given bandwidth.
pub(crate) fn bandwidth(bytes_per_s: u64) -> LinkLimits {
    LinkLimits { bytes_per_s: NonZeroU64::new(bytes_per_s), max_packet_bytes: None }
}

/// Limits the links from `server` to the other servers.
pub(crate) fn limit_uplinks(cluster: &Cluster, server: &Server, limits: LinkLimits) {
    for other in cluster.servers.iter().filter(|other| other.index != server.index) {
        cluster.simulation.set_link_limits(&server.machine, &other.machine, limits);
    }
}

/// Injects random faults from the plan for `duration`, and then heals all of them.
pub(crate) async fn inject(cluster: &Cluster, duration: Duration) {
    let _partition = PartialPartition::begin(cluster, false);
    inject_brief_faults(cluster, duration).await;
}

/// Like [`inject`], for a cluster with which the operator is not busy. A partial partition then
/// lasts until the members have served under it.
pub(crate) async fn inject_and_check(cluster: &Cluster, duration: Duration) {
    let is_partial = cluster.plan.has(Feature::PartialPartitions);
    let isolates = is_partial && cluster.percent(50);
    // A bootstrap may need all founders, and that of a declared cluster needs direct links. A
    // learner can be the hub only once it has joined.
    let must_wait = cluster.plan.is_declared || cluster.plan.has(Feature::Learner);
    if isolates || is_partial && must_wait {
        await_service(cluster, &cluster.servers, LIVENESS_BOUND, Rule::ServiceResumes).await;
    }
    let partition = PartialPartition::begin(cluster, isolates);
    inject_brief_faults(cluster, duration).await;
    if let Some(partition) = partition {
        partition.check().await;
    }
}

async fn inject_brief_faults(cluster: &Cluster, duration: Duration) {
    if cluster.uses(Feature::Placement) {
        Box::pin(placement::disturb(cluster)).await;
    }
    let until = Instant::now() + duration;
    let mut random = cluster.split_random();
    cluster.control_plane.is_flaky.set(cluster.plan.is_declared && random.percent(30));
    while Instant::now() < until {
        if random.percent(cluster.plan.heal_percent) {
            heal(cluster);
        } else {
            let fault = random.pick(&cluster.plan.faults);
            inject_one(cluster, fault, &mut random).await;
        }
        cluster.pause(1500).await;
    }
    heal(cluster);
    placement::end_slowdowns(cluster);
    // Wait until the terminated servers have exited and all downtimes are over.
    sleep(Duration::from_millis(MAX_DOWNTIME_MS)).await;
    while cluster.servers.iter().any(|server| server.is_terminating.get()) {
        sleep(Duration::from_millis(MAX_DOWNTIME_MS)).await;
    }
    for server in &cluster.servers {
        server.has_disk_fault.set(false);
    }
}

/// Kills all members at once with a probability of 30 %, if the plan has that fault. The operator
/// calls this at critical moments that are too brief for the random faults of [`inject`] to hit.
pub(crate) async fn maybe_crash_all(cluster: &Cluster) {
    if cluster.plan.faults.contains(&Fault::CrashAll) && cluster.percent(30) {
        inject_one(cluster, Fault::CrashAll, &mut cluster.split_random()).await;
        sleep(Duration::from_millis(MAX_DOWNTIME_MS)).await;
    }
}

/// Returns a server that reports itself as the leader, or `None` if no server does so within a
/// short timeout.
pub(crate) async fn leader(cluster: &Cluster) -> Option<Rc<Server>> {
    for server in cluster.shuffled() {
        let Some(client) = cluster.dialer.root(server.index, RETRY_DELAY).await else { continue };
        if is_leader(&client).await {
            return Some(server);
        }
    }
    None
}

/// Whether the server of `client` reports itself as the leader.
pub(crate) async fn is_leader(client: &Client) -> bool {
    client
        .status()
        .await
        .is_ok_and(|it| it.header.is_some_and(|header| header.member_id == it.leader))
}

async fn inject_one(cluster: &Cluster, fault: Fault, random: &mut Random) {
    let mut others = cluster.shuffled();
    let leader =
        if fault == Fault::MoveLeader || random.percent(40) { leader(cluster).await } else { None };
    let server = leader.unwrap_or_else(|| others[0].clone());
    others.retain(|other| other.index != server.index);
    let simulation = &cluster.simulation;
    let machine = &server.machine;
    let kill = Signal::Kill(random.pick(&[Crash::Process, Crash::Power]));
    tracing::info!("fault: {fault:?} at {}", server.name());
    cluster.note(Event::Fault(fault));
    match fault {
        Fault::Crash => server.interrupt(kill, cluster.time_up_to(MAX_DOWNTIME_MS)),
        Fault::CrashAll => {
            cluster
                .servers
                .iter()
                .for_each(|server| server.interrupt(kill, cluster.time_up_to(MAX_DOWNTIME_MS)));
        }
        Fault::Restart => {
            server.interrupt(Signal::Terminate, cluster.time_up_to(MAX_DOWNTIME_MS / 4));
        }
        Fault::Isolate => others.iter().for_each(|other| simulation.cut(machine, &other.machine)),
        Fault::CutLink => simulation.cut(machine, &others[0].machine),
        Fault::CutClients => simulation.cut(machine, &cluster.client_machine),
        Fault::ResetConnections => machine.reset_connections(),
        Fault::Delay => machine.set_max_delay(Duration::from_millis(random.pick(&[10, 50, 300]))),
        Fault::StallDisk => {
            server.has_disk_fault.set(true);
            machine.set_disk_stalled(true);
        }
        Fault::FillDisk => {
            server.has_disk_fault.set(true);
            machine
                .directories()
                .values()
                .for_each(|disk| disk.set_capacity_bytes(Some(disk.used_bytes())));
        }
        Fault::FailDisk => {
            server.has_disk_fault.set(true);
            for disk in
                machine.directories().values().filter(|_| random.percent(50)).collect::<Vec<_>>()
            {
                disk.fail_power_after(random.below(12));
            }
        }
        Fault::JumpClock => machine.set_clock_ahead(cluster.time_up_to(1000)),
        Fault::Throttle => {
            limit_uplinks(cluster, &server, bandwidth(random.pick(&[10_000, 100_000])));
        }
        Fault::DropLargePackets => limit_uplinks(cluster, &server, BLACK_HOLE),
        Fault::MoveLeader => transfer(cluster, &server, &others[0]).await,
        Fault::SlowSyncs => impair(cluster, Kind::Disk, server, others, random),
        Fault::StarveCpu => impair(cluster, Kind::Cpu, server, others, random),
        Fault::SlowApply => impair(cluster, Kind::Apply, server, others, random),
        Fault::DelayLinks => impair(cluster, Kind::Delay, server, others, random),
        Fault::LosePackets => impair(cluster, Kind::Loss, server, others, random),
    }
}

/// Imposes a fault of the map with a random severity and target. `server` has the leader's role.
fn impair(
    cluster: &Cluster,
    kind: Kind,
    server: Rc<Server>,
    mut others: Vec<Rc<Server>>,
    random: &mut Random,
) {
    let mut impairments = Severity::ALL.map(|severity| Impairment::new(kind, severity)).to_vec();
    // Stalled links belong to the partial partitions, which outlast these faults.
    impairments.retain(|&it| it != Impairment::Link(LinkImpairment::Stall));
    others.insert(0, server);
    let target = random.pick(kind.targets(others.len()));
    random.pick(&impairments).impose(&cluster.simulation, &others, target);
}

/// Tries once to make `target` the leader.
pub(crate) async fn move_leader(cluster: &Cluster, target: &Server) {
    if let Some(leader) = leader(cluster).await {
        transfer(cluster, &leader, target).await;
    }
}

async fn transfer(cluster: &Cluster, from: &Server, to: &Server) {
    let from = cluster.dialer.root(from.index, RETRY_DELAY).await;
    let to = cluster.dialer.root(to.index, RETRY_DELAY).await;
    if let Some((from, to)) = from.zip(to)
        && let Some(header) = to.status().await.ok().and_then(|status| status.header)
    {
        // The transfer may fail, like any request.
        let _ = from.move_leader(header.member_id).await;
    }
}

fn heal(cluster: &Cluster) {
    tracing::info!("fault: all end");
    cluster.control_plane.is_flaky.set(false);
    cluster.simulation.heal();
    impairment::lift_all(&cluster.simulation, &cluster.servers);
    for server in &cluster.servers {
        server.machine.set_max_delay(Duration::ZERO);
        server.machine.set_disk_stalled(false);
        for disk in server.machine.directories().values() {
            disk.set_capacity_bytes(None);
            disk.fail_power_after(u64::MAX);
            if disk.has_power_failed() {
                server.interrupt(Signal::Kill(Crash::Power), RETRY_DELAY);
            }
        }
    }
}
