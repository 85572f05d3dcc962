//! The four-letter words, which health checks and monitoring send instead of a handshake.

use std::fmt::Write;
use std::sync::atomic::Ordering::Relaxed;

use tenure_runtime::ClusterMember;

use super::config_node::{self, server_id};
use super::shared::{Latency, Server};

/// Clients choose features by the number. go-zookeeper parses the date only in this form.
const VERSION: &str = concat!("3.10.0-tenure-", env!("CARGO_PKG_VERSION"), ", built on 01/01/1970 00:00 UTC");

/// A connected follower that lacks fewer entries counts as synced.
const MAX_SYNCED_LAG: u64 = 1_000;

const NOT_SERVING: &str = "This ZooKeeper instance is not currently serving requests\n";

/// The response to a word; none if it is no word of ZooKeeper's.
pub(super) async fn respond(server: &Server, word: [u8; 4]) -> Option<String> {
    let is_serving = server.service.leadership().borrow().leader_id.is_some();
    Some(match &word {
        b"ruok" => "imok".to_owned(),
        b"isro" => if is_serving { "rw" } else { "null" }.to_owned(),
        b"envi" => format!("Environment:\nzookeeper.version={VERSION}\nos.name={}\n", std::env::consts::OS),
        b"srvr" | b"stat" | b"mntr" | b"conf" if !is_serving => NOT_SERVING.to_owned(),
        b"srvr" => summary(server, ""),
        b"stat" => summary(server, &clients(server)),
        b"mntr" => monitoring(server) + &followers(server).await,
        b"conf" => configuration(server),
        b"cons" | b"crst" | b"dirs" | b"dump" | b"gtmk" | b"hash" | b"srst" | b"stmk" | b"wchc" | b"wchp"
        | b"wchs" => {
            format!("{} is not executed because Tenure does not support it.\n", word.escape_ascii())
        }
        _ => return None,
    })
}

fn mode(server: &Server) -> &'static str {
    let leadership = *server.service.leadership().borrow();
    match (leadership.is_leader, leadership.is_learner) {
        (true, _) if server.service.member().members().len() == 1 => "standalone",
        (true, _) => "leader",
        (false, true) => "observer",
        (false, false) => "follower",
    }
}

/// The minimum, average and maximum latency in milliseconds, and the requests without a response.
fn load(server: &Server) -> (u64, f64, u64, usize) {
    let state = server.lock();
    let Latency { count, sum_us, min_us, max_us } = state.latency;
    let outstanding = state.peers.keys().map(|&id| state.processor.usage(id).requests).sum();
    (min_us / 1000, (sum_us / count.max(1)) as f64 / 1e3, max_us / 1000, outstanding)
}

fn summary(server: &Server, clients: &str) -> String {
    let (metrics, (min, average, max, outstanding)) = (&server.service.metrics().zookeeper, load(server));
    format!(
        "Zookeeper version: {VERSION}\n{clients}Latency min/avg/max: {min}/{average:.3}/{max}\nReceived: {}\nSent: {}\nConnections: {}\n\
         Outstanding: {outstanding}\nZxid: {:#x}\nMode: {}\nNode count: {}\n",
        metrics.requests.get(),
        metrics.responses.get(),
        metrics.connections.get(),
        metrics.zxid.get(),
        mode(server),
        metrics.znodes.get(),
    )
}

fn clients(server: &Server) -> String {
    let (state, mut text) = (server.lock(), "Clients:\n".to_owned());
    for (&id, peer) in &state.peers {
        let (queued, received, sent) =
            (state.processor.usage(id).requests, peer.received.load(Relaxed), peer.sent.load(Relaxed));
        let _ = writeln!(text, " /{}[1](queued={queued},recved={received},sent={sent})", peer.remote);
    }
    text + "\n"
}

fn monitoring(server: &Server) -> String {
    let (metrics, (min, average, max, outstanding)) = (&server.service.metrics().zookeeper, load(server));
    let mut text =
        format!("zk_version\t{VERSION}\nzk_server_state\t{}\nzk_avg_latency\t{average:.3}\n", mode(server));
    for (key, value) in [
        ("min_latency", min),
        ("max_latency", max),
        ("packets_received", metrics.requests.get()),
        ("packets_sent", metrics.responses.get()),
        ("num_alive_connections", metrics.connections.get() as u64),
        ("outstanding_requests", outstanding as u64),
        ("znode_count", metrics.znodes.get() as u64),
        ("watch_count", metrics.watches.get() as u64),
        ("ephemerals_count", metrics.ephemerals.get() as u64),
        ("approximate_data_size", metrics.size_bytes.get() as u64),
        ("global_sessions", metrics.sessions.get() as u64),
        ("uptime", server.started.elapsed().as_millis() as u64),
    ] {
        let _ = writeln!(text, "zk_{key}\t{value}");
    }
    text
}

/// What only a leader reports.
async fn followers(server: &Server) -> String {
    let Ok(status) = server.service.member().status().await else { return String::new() };
    if mode(server) != "leader" {
        return String::new();
    }
    let (members, peers) = (server.service.member().members(), &server.service.member().metrics().peers);
    let synced = |is_learner| {
        let is_synced = |member: &&ClusterMember| {
            member.id != status.raft.id
                && peers.has_connection(member.id)
                && status.lags.iter().any(|lag| lag.follower == member.id && lag.entries < MAX_SYNCED_LAG)
        };
        members.iter().filter(|member| member.is_learner == is_learner).filter(is_synced).count()
    };
    let (followers, observers) = (synced(false), synced(true));
    format!(
        "zk_learners\t{}\nzk_synced_followers\t{followers}\nzk_synced_observers\t{observers}\n",
        followers + observers
    )
}

fn configuration(server: &Server) -> String {
    let (min, max) = (server.options.min_session_timeout_ms, server.options.max_session_timeout_ms);
    let membership = config_node::text(server.lock().processor.tree());
    format!(
        "clientPort={}\ntickTime={}\nmaxClientCnxns=0\nminSessionTimeout={min}\nmaxSessionTimeout={max}\nserverId={}\n\
         membership: \n{membership}",
        server.port,
        min / 2,
        server_id(server.service.member().id()),
    )
}
