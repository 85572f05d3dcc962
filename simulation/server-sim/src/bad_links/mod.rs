//! Checks that a quorum serves its clients *while* its links are bad.
//!
//! If requests fail, the same fault and load are repeated as a control, with the same leader, and
//! without early commit, relays and leader placement. Some outages occur in the control too, so
//! there are also absolute checks.

mod cut_off;
mod load;

use std::rc::Rc;
use std::time::Duration;

use tenure_runtime::simulation::Crash;
use tenure_workload::{Environment, RETRY_DELAY, Rule, TIMEOUT};
use tokio::time::{Instant, sleep};

use self::load::{Load, Results, TTL};
use crate::clients::scrape;
use crate::cluster::{Cluster, LIVENESS_BOUND};
use crate::coverage::Event;
use crate::faults::placement::{IMPEDED, end_slowdowns, impeded_transfers, set_own_priority};
use crate::faults::{self, BLACK_HOLE, bandwidth, limit_uplinks};
use crate::plan::BadLinks;
use crate::server::{Server, Signal};

/// The number of percentage points by which fewer puts, or fewer reads, may succeed than in the
/// control.
const TOLERANCE_PERCENT: usize = 15;
/// The two bandwidths from which a trial derives its links and its load.
const SLOW_BYTES_PER_S: u64 = 62_500;
const FAST_BYTES_PER_S: u64 = 125_000;
/// The time in which the cluster must replace a leader that cannot replicate.
const RECOVERY_TIME: Duration = Duration::from_secs(10);
/// The time that leader placement takes to measure a change, and to act on it.
const PLACEMENT_TIME: Duration = Duration::from_secs(5);
/// The time in which thin uplinks forward the puts that were admitted while there was no progress.
const BACKLOG_TIME: Duration = Duration::from_secs(10);
/// The time in which messages return to a repaired link, even after repeated failures
/// (docs/internals/design/health.md).
const DIRECT_LINK_TIME: Duration = Duration::from_secs(90);

/// A fault of the links and its load, with all their random choices.
struct Trial<'a> {
    cluster: &'a Cluster,
    kind: BadLinks,
    leader: Rc<Server>,
    /// The other servers. A fault of one follower hits the first.
    followers: Vec<Rc<Server>>,
    bytes_per_s: u64,
    /// The time between the failures of two links.
    stagger: Duration,
    /// The index of the server that gets a large put, or is cut off.
    victim: usize,
}

/// Runs a trial of `kind` in a cluster that has no other faults of the network.
pub(crate) async fn check(cluster: &Cluster, kind: BadLinks) {
    let mut random = cluster.split_random();
    await_direct_links(cluster).await;
    // Earlier transfers must not keep leader placement from acting, nor this trial afterwards.
    reset_priorities(cluster).await;
    let leader = cluster.retry(async |_| faults::leader(cluster).await);
    let leader =
        cluster.report.within(LIVENESS_BOUND, Rule::ServiceResumes, "a leader", leader).await;
    let mut followers = cluster.shuffled();
    followers.retain(|server| server.index != leader.index);
    let mut bytes_per_s = random.pick(&[SLOW_BYTES_PER_S, FAST_BYTES_PER_S]);
    if kind == BadLinks::ThinAfterTransfer {
        // The backlog needs spare bandwidth. On the slower link, the follower's own puts and its
        // acknowledgements of the other clients' entries can take all of it.
        bytes_per_s = FAST_BYTES_PER_S;
    }
    let trial = Trial {
        cluster,
        kind,
        leader,
        followers,
        bytes_per_s,
        stagger: Duration::from_millis(random.pick(&[0, 1500])),
        victim: cluster.any_member(),
    };
    cluster.note(Event::BadLinks(kind));
    let impeded_before = impeded_transfers(cluster).await;
    let (results, thin_leadership) = trial.run().await;
    trial.check_absolute(&results);
    let report = &cluster.report;
    let excuse = (impeded_transfers(cluster).await != impeded_before).then_some(IMPEDED);
    if !trial.thin_servers().is_empty() {
        report.require_unless(
            excuse,
            thin_leadership <= RECOVERY_TIME,
            Rule::TransferUndone,
            || format!("{kind:?}: a member with thin uplinks leads for {thin_leadership:?}"),
        );
    }
    if results.puts_percent.min(results.reads_percent) + TOLERANCE_PERCENT >= 100 {
        // No control could be better by more than the tolerance.
        report.pass(Rule::NoWorseThanPlainRaft);
    } else {
        trial.compare_with_control(&results).await;
    }
    reset_priorities(cluster).await;
}

impl Trial<'_> {
    /// Returns what the clients have seen, and for how long members with thin uplinks have led.
    async fn run(&self) -> (Results, Duration) {
        let Trial { cluster, kind, bytes_per_s, .. } = *self;
        tracing::info!("fault: {kind:?} at {bytes_per_s} B/s, while {} leads", self.leader.name());
        let mut thin_leadership = Duration::ZERO;
        let results = tokio::select! {
            biased;
            results = Box::pin(self.load().run(cluster, self.impair_links())) => results,
            never = self.time_thin_leadership(&mut thin_leadership) => never,
        };
        tracing::info!("fault: {kind:?} ends with {results:?}");
        cluster.simulation.heal();
        cluster.simulation.clear_link_limits();
        end_slowdowns(cluster);
        cluster.settle().await;
        (results, thin_leadership)
    }

    /// The servers whose uplinks cannot carry the load.
    fn thin_servers(&self) -> &[Rc<Server>] {
        match self.kind {
            BadLinks::ThinFavourite | BadLinks::ThinAfterTransfer => &self.followers[..1],
            BadLinks::ThinNeighbours => &self.followers,
            _ => &[],
        }
    }

    async fn time_thin_leadership(&self, total: &mut Duration) -> ! {
        if self.kind == BadLinks::ThinAfterTransfer {
            sleep(PLACEMENT_TIME).await;
        }
        let mut clients = Vec::new();
        for server in self.thin_servers() {
            clients.extend(self.cluster.dialer.root(server.index, TIMEOUT).await);
        }
        loop {
            let began = Instant::now();
            sleep(Duration::from_millis(250)).await;
            for client in &clients {
                if faults::is_leader(client).await {
                    *total += began.elapsed();
                    break;
                }
            }
        }
    }

    fn load(&self) -> Load {
        let all_except = |excluded: Option<&Rc<Server>>| {
            let all = 0..self.cluster.servers.len();
            all.filter(|&index| excluded.is_none_or(|it| it.index != index)).collect()
        };
        let usual = Load {
            members: all_except(None),
            bytes_per_s: self.bytes_per_s * 2 / 3,
            requests_per_s: 5,
            put_timeout: TIMEOUT,
            large_put: None,
            warm_up: Duration::ZERO,
        };
        match self.kind {
            BadLinks::BlackHole => Load {
                members: all_except(Some(&self.leader)),
                bytes_per_s: 15_000,
                warm_up: RECOVERY_TIME + self.stagger * (self.followers.len() as u32 - 1),
                ..usual
            },
            BadLinks::CutWhileBusy => Load {
                members: all_except(self.followers.first()),
                warm_up: PLACEMENT_TIME,
                ..usual
            },
            BadLinks::StarvedFollower => {
                Load { members: all_except(self.followers.first()), bytes_per_s: 15_000, ..usual }
            }
            BadLinks::CutOff => Load {
                members: all_except(self.cluster.servers.get(self.victim)),
                bytes_per_s: 100,
                warm_up: PLACEMENT_TIME,
                ..usual
            },
            BadLinks::ThinFavourite | BadLinks::ThinNeighbours => usual,
            BadLinks::ThinAfterTransfer => {
                Load { warm_up: PLACEMENT_TIME + RECOVERY_TIME + BACKLOG_TIME, ..usual }
            }
            BadLinks::LargePut => {
                let large_put = Some((self.victim, 8 * self.bytes_per_s));
                Load { bytes_per_s: 100, large_put, ..usual }
            }
            BadLinks::Overload => Load {
                bytes_per_s: 2 * self.bytes_per_s,
                requests_per_s: 10,
                // The last put waits for 16 s on a link that is fully used, so the successes
                // measure throughput. With a shorter timeout, the queue settles at that, and chance
                // decides.
                put_timeout: Duration::from_secs(20),
                ..usual
            },
        }
    }

    async fn impair_links(&self) {
        let Trial { cluster, leader, followers, .. } = self;
        let limit = |servers: &[Rc<Server>], bytes_per_s| {
            for server in servers {
                limit_uplinks(cluster, server, bandwidth(bytes_per_s));
            }
        };
        let thin_bytes_per_s = self.bytes_per_s * 2 / 5;
        match self.kind {
            BadLinks::BlackHole => {
                for follower in followers {
                    for [from, to] in [[leader, follower], [follower, leader]] {
                        cluster.simulation.set_link_limits(&from.machine, &to.machine, BLACK_HOLE);
                    }
                    sleep(self.stagger).await;
                }
            }
            BadLinks::CutWhileBusy => {
                limit(&cluster.servers, self.bytes_per_s);
                cluster.simulation.cut(&leader.machine, &followers[0].machine);
            }
            BadLinks::CutOff => cut_off::isolate(cluster, &cluster.servers[self.victim]).await,
            BadLinks::StarvedFollower => cut_off::starve(cluster, &followers[0]).await,
            BadLinks::ThinFavourite => {
                limit(self.thin_servers(), thin_bytes_per_s);
                set_priority(cluster, &followers[0], 10).await;
            }
            BadLinks::ThinAfterTransfer => {
                set_priority(cluster, &followers[0], 10).await;
                sleep(PLACEMENT_TIME).await;
                limit(self.thin_servers(), thin_bytes_per_s);
            }
            BadLinks::ThinNeighbours => {
                limit(self.thin_servers(), thin_bytes_per_s);
                leader.machine.set_link_delay(Duration::from_millis(80));
            }
            BadLinks::LargePut | BadLinks::Overload => limit(&cluster.servers, self.bytes_per_s),
        }
    }

    fn check_absolute(&self, results: &Results) {
        let report = &self.cluster.report;
        let what = || format!("{:?}: {results:?}", self.kind);
        if self.kind == BadLinks::BlackHole {
            let serves = results.puts_percent + TOLERANCE_PERCENT >= 100;
            report.require(serves, Rule::StalledLeaderReplaced, what);
        }
        if self.kind == BadLinks::Overload {
            // etcd's Go client renews after a third of the TTL, and gives up at its end.
            report.require(
                results.longest_renewal < TTL * 2 / 3,
                Rule::SessionsSurviveOverload,
                what,
            );
        }
        report.require(results.lost_leases == 0, Rule::RenewedLeaseLives, what);
        report.require(results.abandoned_lease_expired, Rule::AbandonedLeaseExpires, what);
    }

    async fn compare_with_control(&self, results: &Results) {
        let cluster = self.cluster;
        restart_all(cluster, true).await;
        let move_back = async {
            while faults::leader(cluster).await.is_none_or(|it| it.index != self.leader.index) {
                faults::move_leader(cluster, &self.leader).await;
                sleep(RETRY_DELAY).await;
            }
        };
        cluster.report.within(LIVENESS_BOUND, Rule::ServiceResumes, "move-leader", move_back).await;
        let (control, _) = self.run().await;
        let is_no_worse = results.puts_percent + TOLERANCE_PERCENT >= control.puts_percent
            && results.reads_percent + TOLERANCE_PERCENT >= control.reads_percent;
        cluster.report.require(is_no_worse, Rule::NoWorseThanPlainRaft, || {
            format!("{:?}: {results:?}, but {control:?} in the control", self.kind)
        });
        restart_all(cluster, false).await;
    }
}

/// Waits until the relays of an earlier partition are no longer used. Relayed entries yield to
/// others, so their receiver would begin the trial with a backlog that the control does not have.
async fn await_direct_links(cluster: &Cluster) {
    let uses_relay = async |server: &Server| {
        let metrics = scrape(cluster, server.index).await.unwrap_or_default();
        metrics.iter().any(|(name, &value)| name.starts_with("tenure_peer_relayed") && value > 0.0)
    };
    let all_direct = async {
        for server in &cluster.servers {
            while uses_relay(server).await {
                sleep(RETRY_DELAY).await;
            }
        }
    };
    cluster.report.within(DIRECT_LINK_TIME, Rule::ServiceResumes, "direct links", all_direct).await;
}

async fn restart_all(cluster: &Cluster, is_plain: bool) {
    for server in &cluster.servers {
        server.is_plain.set(is_plain);
        server.interrupt(Signal::Kill(Crash::Process), RETRY_DELAY);
    }
    cluster.settle().await;
}

/// Sets all priorities to 0. At least one changes, which resets the hysteresis of leader placement.
async fn reset_priorities(cluster: &Cluster) {
    set_priority(cluster, &cluster.servers[0], 1).await;
    for server in &cluster.servers {
        set_priority(cluster, server, 0).await;
    }
}

async fn set_priority(cluster: &Cluster, server: &Server, priority: u32) {
    let set = cluster.retry(async |_| {
        set_own_priority(&cluster.dialer.root(server.index, TIMEOUT).await?, priority).await
    });
    cluster.report.within(LIVENESS_BOUND, Rule::ServiceResumes, "a priority is set", set).await;
}
