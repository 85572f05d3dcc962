//! Measures the share of its throughput that a cluster keeps under a lasting fault.
//!
//! The clients write at the members that were followers before the fault, and stay with them. The
//! share can exceed 1 if one of these members becomes the leader, since its clients then save a
//! round trip.

use std::convert::Infallible;
use std::time::{Duration, Instant};
use std::{future, io};

use tenure_launcher::{Member, Signal};
use tenure_proxy::{Link, Outage, Timer};
use tokio::time::sleep;

use super::writers::Writers;
use crate::cluster::figures::RoundRecorder;
use crate::cluster::members::Cluster;
use crate::cluster::system::Disk;

/// The one-way delay of a healthy link.
pub(super) const DELAY: Duration = Duration::from_millis(1);
/// The one-way delay of a slow link.
const SLOW_DELAY: Duration = Duration::from_millis(50);
/// The bandwidth of a thin link, which the default clients fill.
const THIN_BYTES_PER_S: u64 = 50_000;
/// The time for which a throttled process runs in each period.
const RUNNING: Duration = Duration::from_millis(10);
/// The time for which it is stopped.
const STOPPED: Duration = Duration::from_millis(90);
/// The number of attempts to count the puts before the fault without a change of leader.
const ATTEMPTS: u32 = 3;

/// A fault that lasts until the cluster is stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    None,
    SlowCpu,
    SlowLinks,
    SlowFsync,
    /// The first follower and the leader cannot reach each other. Only that follower has clients.
    CutLink,
    /// The leader is isolated, and the other followers reach only the first one, whose log is
    /// behind. So the only member that reaches a quorum cannot win an election.
    Star,
    /// All links are thin from the start, and the last follower and the leader cannot reach each
    /// other. Only the first follower has clients.
    ThinCut,
    /// The followers' uplinks are thin from the start, and the leader's links become slow.
    ThinFollowers,
}

impl Fault {
    fn description(self) -> &'static str {
        match self {
            Fault::None => "no fault",
            Fault::SlowCpu => "the leader runs for 10 ms in every 100",
            Fault::SlowLinks => "the leader's links take 50 ms instead of 1",
            Fault::SlowFsync => "the leader's fsync takes 200 ms",
            Fault::CutLink => "at a follower that is cut off from the leader",
            Fault::Star => "5 members, a star around an outdated follower",
            Fault::ThinCut => "400 kbit/s, the other follower's link is cut",
            Fault::ThinFollowers => "400 kbit/s from followers, leader 50 ms away",
        }
    }

    /// The disks that the members need for this fault.
    pub(super) fn disk(self) -> Disk {
        if self == Fault::SlowFsync { Disk::Switchable } else { Disk::Normal }
    }

    /// Injects the fault, and keeps it up. Returns only after an error.
    async fn inject(self, cluster: &Cluster, leader: usize) -> io::Result<Infallible> {
        let network = &cluster.network;
        let followers = cluster.followers(leader);
        match self {
            Fault::None => {}
            Fault::SlowCpu => return throttle(&cluster.members()[leader]).await,
            Fault::SlowLinks | Fault::ThinFollowers => {
                network.update_between(leader, &followers, |link| link.delay = SLOW_DELAY);
            }
            Fault::SlowFsync => {
                cluster.slow_sync.as_ref().expect("the members are wrapped").slow_down(leader)?;
            }
            Fault::CutLink => network.update_between(leader, &followers[..1], cut),
            Fault::ThinCut => network.update_between(leader, &followers[1..], cut),
            Fault::Star => {
                isolate(cluster, leader);
                for &follower in &followers[1..] {
                    isolate(cluster, follower);
                }
                network.update_between(followers[0], &followers[1..], |link| link.outage = None);
            }
        }
        future::pending().await
    }
}

/// Cuts a link silently.
fn cut(link: &mut Link) {
    link.outage = Some(Outage::Drop);
}

/// Cuts all links of `member`.
fn isolate(cluster: &Cluster, member: usize) {
    cluster.network.update_between(member, &cluster.followers(member), cut);
}

/// Limits the bandwidth of each link from each of `members`.
fn thin_uplinks(cluster: &Cluster, members: &[usize]) {
    for &from in members {
        for to in cluster.followers(from) {
            cluster.network.update(from, to, |link| link.bytes_per_s = Some(THIN_BYTES_PER_S));
        }
    }
}

/// Stops and resumes a member, as the exhausted CPU quota of a container does.
async fn throttle(member: &Member) -> io::Result<Infallible> {
    let mut timer = Timer::new()?;
    loop {
        for (signal, duration) in [(Signal::STOP, STOPPED), (Signal::CONT, RUNNING)] {
            let end = Instant::now() + duration;
            member.signal(signal);
            timer.at(end).await?;
        }
    }
}

/// The parameters of a fault scenario.
pub(super) struct Plan {
    pub(super) fault: Fault,
    /// The number of writers at each member that has any.
    pub(super) clients: u32,
    pub(super) warm_up: Duration,
    /// The duration of each count.
    pub(super) seconds: u32,
    /// The time from the fault to the second count.
    pub(super) settle_seconds: u32,
}

/// Counts the puts before and after the fault, and records their ratio.
pub(super) async fn measure(
    cluster: &Cluster,
    plan: &Plan,
    recorder: &mut RoundRecorder<'_>,
) -> Result<(), String> {
    let (leader, writers, before) = baseline(cluster, plan).await?;
    eprintln!("  puts in each second before: {before:.0?}; leader: {}", Member::name_at(leader));
    if plan.fault == Fault::Star {
        // A cut from the leader alone would not do, since another member might relay the entries.
        isolate(cluster, cluster.followers(leader)[0]);
        if mean(&writers.rates(1).await) == 0.0 {
            return Err("no put was acknowledged while a follower was to fall behind".to_owned());
        }
    }
    writers.take_errors();
    let end = plan.settle_seconds.saturating_add(plan.seconds);
    let observe =
        async { (writers.rates(end).await, writers.take_errors(), cluster.leaders().await) };
    let (after, errors, leaders) = tokio::select! {
        Err(error) = plan.fault.inject(cluster, leader) => {
            return Err(format!("cannot inject the fault: {error}"));
        }
        observed = observe => observed,
    };
    cluster.check_running()?;
    let leaders: Vec<String> = leaders.into_iter().map(Member::name_at).collect();
    let leaders = if leaders.is_empty() { "none".to_owned() } else { leaders.join(" and ") };
    eprintln!("  after: {after:.0?}; leader: {leaders}");
    for (error, count) in errors {
        eprintln!("  {count} puts failed: {error}");
    }
    let heading =
        format!("puts {} to {end} s after a fault, as a share of before", plan.settle_seconds);
    let share = mean(&after[plan.settle_seconds as usize..]) / mean(&before);
    recorder.add(&heading, plan.fault.description(), share);
    recorder.add("puts a second before the fault", plan.fault.description(), mean(&before));
    Ok(())
}

/// Starts the writers. Returns the leader, the writers, and their rates in a healthy cluster.
async fn baseline(cluster: &Cluster, plan: &Plan) -> Result<(usize, Writers, Vec<f64>), String> {
    for _ in 0..ATTEMPTS {
        let leader = cluster.leader().await?;
        let followers = cluster.followers(leader).into_iter();
        let mut endpoints: Vec<_> = followers.map(|at| cluster.endpoints[at].clone()).collect();
        if plan.fault == Fault::ThinCut {
            thin_uplinks(cluster, &[leader]);
        }
        if matches!(plan.fault, Fault::ThinCut | Fault::ThinFollowers) {
            thin_uplinks(cluster, &cluster.followers(leader));
        }
        if matches!(plan.fault, Fault::CutLink | Fault::ThinCut) {
            endpoints.truncate(1);
        }
        let writers = Writers::start(&endpoints, plan.clients, Duration::ZERO);
        sleep(plan.warm_up).await;
        let rates = writers.rates(plan.seconds).await;
        if cluster.leader().await? == leader && mean(&rates) > 0.0 {
            return Ok((leader, writers, rates));
        }
        eprintln!("  the leader has changed or stalled before the fault; measuring again");
    }
    Err("the cluster is unstable even without a fault".to_owned())
}

fn mean(rates: &[f64]) -> f64 {
    rates.iter().sum::<f64>() / rates.len() as f64
}
