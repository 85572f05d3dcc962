//! One member of a replicated counter. Run `replicated LIBRARY ID BASE_PORT IN_FLIGHT SECONDS` in
//! the member's data directory. The member that becomes the leader proposes increments, and prints
//! their rate and latency.

mod with_openraft;

use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use tenure_runtime::{Context, Member, Options, StateMachine};
use tokio::task::JoinSet;

const WARM_UP: Duration = Duration::from_secs(1);

#[derive(Default, Serialize, Deserialize)]
struct Counter(u64);

impl StateMachine for Counter {
    type Command = u64;
    type Output = u64;
    type Event = ();

    fn apply(&mut self, _: &mut Context, amount: &u64) -> u64 {
        self.0 += amount;
        self.0
    }

    tenure_runtime::serde_snapshots!();
}

/// Runs `in_flight` closed-loop clients, each of which proposes again as soon as its proposal is
/// applied. Prints the proposals per second, and the median and 99th percentile of their latency in
/// microseconds.
async fn measure<F>(in_flight: u64, seconds: u64, propose: impl Fn() -> F + Clone + Send + 'static)
where
    F: Future<Output = ()> + Send + 'static,
{
    let begin = Instant::now() + WARM_UP;
    let client = |propose: Box<dyn Fn() -> F + Send>| async move {
        let mut latencies = Vec::new();
        loop {
            let sent = Instant::now();
            if sent >= begin + Duration::from_secs(seconds) {
                return latencies;
            }
            propose().await;
            latencies.extend((sent >= begin).then(|| sent.elapsed().as_micros()));
        }
    };
    let clients: JoinSet<_> = (0..in_flight).map(|_| client(Box::new(propose.clone()))).collect();
    let mut all = clients.join_all().await.concat();
    all.sort_unstable();
    println!("{} {} {}", all.len() as u64 / seconds, all[all.len() / 2], all[all.len() * 99 / 100]);
}

#[tokio::main]
async fn main() {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [id, port, in_flight, seconds] =
        [1, 2, 3, 4].map(|at| arguments[at].parse::<u64>().expect("a number"));
    if arguments[0] == "openraft" {
        let raft = with_openraft::start(id, port).await;
        raft.wait(None).current_leader(id, "it leads").await.expect("it runs");
        // A new leader rejects writes until a quorum has acknowledged it.
        while raft.client_write(1).await.is_err() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        let propose = move || {
            let raft = raft.clone();
            async move { drop(raft.client_write(1).await.expect("it still leads")) }
        };
        measure(in_flight, seconds, propose).await;
    } else {
        let cluster = [1, 2, 3].map(|id| format!("{id}=http://127.0.0.1:{}", port + id)).join(",");
        let options = Options::new(&id.to_string(), "data", &cluster);
        let member = Member::start(options, Counter::default()).await.expect("it starts");
        member.leadership().wait_for(|now| now.is_leader).await.expect("it runs");
        let propose = move || {
            let member = member.clone();
            async move { member.propose(1).await.map(drop).expect("it is applied") }
        };
        measure(in_flight, seconds, propose).await;
    }
}
