//! Measures the median latency of single requests, in round trips between members.

use std::time::{Duration, Instant};

use tokio::time::sleep;

use super::writers::Writers;
use crate::cluster::client::{Client, Endpoint, Request};
use crate::cluster::figures::{RoundRecorder, median};
use crate::cluster::members::Cluster;

/// The rows of the report, for an idle cluster and again for a busy one.
const ROWS: [(&str, Request, Role); 6] = [
    ("put at a follower", Request::Put, Role::Follower),
    ("get at a follower", Request::Get, Role::Follower),
    ("keep-alive at a follower", Request::KeepAlive, Role::Follower),
    ("put at the leader", Request::Put, Role::Leader),
    ("get at the leader", Request::Get, Role::Leader),
    ("keep-alive at the leader", Request::KeepAlive, Role::Leader),
];
/// The number of attempts to measure a row without a change of leader.
const ATTEMPTS: u32 = 3;

#[derive(Clone, Copy)]
enum Role {
    Follower,
    Leader,
}

/// The parameters of a latency scenario.
pub(super) struct Plan {
    pub(super) round_trip: Duration,
    /// The number of other writers at each member of a busy cluster.
    pub(super) clients: u32,
    pub(super) warm_up: Duration,
    pub(super) samples: u32,
}

/// Measures all rows, first beside other writes, and then without them.
pub(super) async fn measure(
    cluster: &Cluster,
    plan: &Plan,
    recorder: &mut RoundRecorder<'_>,
) -> Result<(), String> {
    // The pauses keep the writers from falling into step with each other.
    let writers = Writers::start(&cluster.endpoints, plan.clients, plan.round_trip / 4);
    sleep(plan.warm_up).await;
    measure_rows(cluster, plan, "beside other writes", recorder).await?;
    drop(writers);
    measure_rows(cluster, plan, "idle", recorder).await?;
    cluster.check_running()
}

async fn measure_rows(
    cluster: &Cluster,
    plan: &Plan,
    load: &str,
    recorder: &mut RoundRecorder<'_>,
) -> Result<(), String> {
    let members = cluster.endpoints.len();
    let heading = format!("round trips of {:?}, {members} members, {load}", plan.round_trip);
    for (name, request, role) in ROWS {
        if request != Request::KeepAlive || cluster.endpoints[0].speaks_grpc {
            let round_trips = measure_row(cluster, plan, request, role).await?;
            eprintln!("  {name}, {load}: {round_trips:.2} round trips");
            recorder.add(&heading, name, round_trips);
        }
    }
    Ok(())
}

async fn measure_row(
    cluster: &Cluster,
    plan: &Plan,
    request: Request,
    role: Role,
) -> Result<f64, String> {
    for _ in 0..ATTEMPTS {
        let leader = cluster.leader().await?;
        let member = match role {
            Role::Follower => cluster.followers(leader)[0],
            Role::Leader => leader,
        };
        let round_trips = sample(&cluster.endpoints[member], plan, request).await;
        if cluster.leader().await? == leader {
            return round_trips;
        }
        eprintln!("  the leader has changed; measuring again");
    }
    Err("the leader keeps changing".to_owned())
}

async fn sample(endpoint: &Endpoint, plan: &Plan, request: Request) -> Result<f64, String> {
    let mut client = Client::new(endpoint, "probe");
    // The first request also connects, and grants the lease.
    client.send(request).await?;
    let mut random = fastrand::Rng::with_seed(0);
    let mut samples = Vec::new();
    for _ in 0..plan.samples {
        // Lets the messages of the previous request arrive, and avoids a fixed phase with the
        // heartbeats and the other writers.
        sleep(plan.round_trip.mul_f64(0.5 + random.f64())).await;
        let began = Instant::now();
        client.send(request).await?;
        samples.push(began.elapsed().div_duration_f64(plan.round_trip));
    }
    Ok(median(samples.into_iter()).expect("there is at least one sample"))
}
