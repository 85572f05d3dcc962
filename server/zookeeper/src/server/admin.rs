//! The four-letter words, which health checks and monitoring send instead of a handshake.

use std::fmt::Write;

use tenure_service::Error;
use tenure_service::admission::fd_budget;
use tenure_store::znodes::Session;

use super::config_node::{self, server_id};
use super::shared::{LastResponse, Latency, Peer, Server};
use crate::wire::opcode;

/// The version that the server reports. Clients choose features by its number, and go-zookeeper can
/// parse the date only in this format.
const VERSION: &str =
    concat!("3.10.0-tenure-", env!("CARGO_PKG_VERSION"), ", built on 01/01/1970 00:00 UTC");

/// The lag, in entries, below which a connected follower counts as synced.
const MAX_SYNCED_LAG: u64 = 1_000;

const NOT_SERVING: &str = "This ZooKeeper instance is not currently serving requests\n";

/// All four-letter words that ZooKeeper defines.
const WORDS: [&str; 18] = [
    "conf", "cons", "crst", "dirs", "dump", "envi", "gtmk", "hash", "isro", "mntr", "ruok", "srst",
    "srvr", "stat", "stmk", "wchc", "wchp", "wchs",
];

/// Returns the response to a four-letter word, or `None` if ZooKeeper has no such word.
pub(super) async fn respond(server: &Server, word: [u8; 4]) -> Option<String> {
    let word = WORDS.into_iter().find(|known| known.as_bytes() == word)?;
    // `srvr` is always allowed, because ZooKeeper's own scripts need it.
    if word != "srvr"
        && !server.options.allowed_words.iter().any(|allowed| allowed == word || allowed == "*")
    {
        return Some(format!("{word} is not executed because it is not in the whitelist.\n"));
    }
    let is_serving = server.service.leadership().borrow().leader_id.is_some();
    Some(match word {
        "ruok" => "imok".to_owned(),
        "isro" => if is_serving { "rw" } else { "null" }.to_owned(),
        "envi" => {
            format!("Environment:\nzookeeper.version={VERSION}\nos.name={}\n", std::env::consts::OS)
        }
        _ if !is_serving => NOT_SERVING.to_owned(),
        "srvr" => summary(server, ""),
        "stat" => summary(server, &format!("Clients:\n{}", connections(server, false))),
        "mntr" => monitoring(server) + &followers(server).await,
        "conf" => configuration(server),
        "cons" => connections(server, true),
        "wchs" => watches(server),
        "dump" => {
            dump(server).await.unwrap_or_else(|error| format!("dump is not executed: {error}\n"))
        }
        _ => format!("{word} is not executed because Tenure does not support it.\n"),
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

/// Returns the minimum, average and maximum latency in milliseconds, and the number of outstanding
/// requests.
fn load(server: &Server) -> (u64, f64, u64, usize) {
    let state = server.lock();
    let Latency { count, sum_us, min_us, max_us } = state.latency;
    let outstanding = state.peers.keys().map(|&id| state.processor.usage(id).requests).sum();
    (min_us / 1000, (sum_us / count.max(1)) as f64 / 1e3, max_us / 1000, outstanding)
}

fn summary(server: &Server, clients: &str) -> String {
    let metrics = &server.service.metrics().zookeeper;
    let (min, average, max, outstanding) = load(server);
    format!(
        "Zookeeper version: {VERSION}\n{clients}\
         Latency min/avg/max: {min}/{average:.3}/{max}\n\
         Received: {}\nSent: {}\nConnections: {}\n\
         Outstanding: {outstanding}\nZxid: {:#x}\nMode: {}\nNode count: {}\n",
        metrics.requests.get(),
        metrics.responses.get(),
        metrics.connections.get(),
        metrics.zxid.get(),
        mode(server),
        metrics.znodes.get(),
    )
}

fn connections(server: &Server, has_details: bool) -> String {
    let state = server.lock();
    let mut text = String::new();
    for (&id, peer) in &state.peers {
        let queued = state.processor.usage(id).requests;
        let Peer { remote, received, sent, .. } = peer;
        let session = if has_details { state.processor.session(id) } else { None };
        let details = session.map(|session| details(peer, session)).unwrap_or_default();
        let _ =
            writeln!(text, " /{remote}[1](queued={queued},recved={received},sent={sent}{details})");
    }
    text + "\n"
}

/// Formats the details of a connection for the admin command `cons`. Client libraries depend on the
/// order of the fields.
fn details(peer: &Peer, session: Session) -> String {
    let LastResponse { opcode, xid, zxid, time_ms, latency_us } = peer.last;
    let Latency { count, sum_us, min_us, max_us } = peer.latency;
    let [last, min, average, max] =
        [latency_us, min_us, sum_us / count.max(1), max_us].map(|us| us / 1000);
    format!(
        ",sid={:#x},lop={},est={},to={},lcxid={xid:#x},lzxid={zxid:#x},lresp={time_ms},\
         llat={last},minlat={min},avglat={average},maxlat={max}",
        session.id,
        opcode::abbreviation(opcode),
        peer.established_ms,
        session.timeout_ms,
    )
}

fn watches(server: &Server) -> String {
    let state = server.lock();
    let (connections, paths) = state.processor.watch_spread();
    format!(
        "{connections} connections watching {paths} paths\nTotal watches:{}\n",
        state.processor.watch_count()
    )
}

/// Returns the response to `dump`: all sessions and their ephemeral znodes, in the format that
/// ZooKeeper's followers use.
async fn dump(server: &Server) -> Result<String, Error> {
    let permit = server.service.pool().read_permit().await?;
    let tree = server.lock().processor.tree().clone();
    let text = server.service.pool().run(move || {
        let mut text =
            format!("SessionTracker dump:\nGlobal Sessions({}):\n", tree.session_count());
        for session in tree.sessions() {
            let _ = writeln!(text, "{:#x}\t{}ms", session.id, session.timeout_ms);
        }
        let owners = || {
            tree.sessions()
                .map(|session| session.id)
                .filter(|&id| tree.ephemerals(id).next().is_some())
        };
        let _ = writeln!(
            text,
            "ephemeral nodes dump:\nSessions with Ephemerals ({}):",
            owners().count()
        );
        for id in owners() {
            let _ = writeln!(text, "{id:#x}:");
            for path in tree.ephemerals(id) {
                let _ = writeln!(text, "\t{}", String::from_utf8_lossy(path));
            }
        }
        drop(permit);
        text + "Connections dump:\n"
    });
    Ok(text.await? + &connections(server, true))
}

fn monitoring(server: &Server) -> String {
    let metrics = &server.service.metrics().zookeeper;
    let (min, average, max, outstanding) = load(server);
    let mut text = format!(
        "zk_version\t{VERSION}\nzk_server_state\t{}\nzk_avg_latency\t{average:.3}\n",
        mode(server)
    );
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
    if let Some((open, max)) = fd_budget::descriptors() {
        let _ = writeln!(
            text,
            "zk_open_file_descriptor_count\t{open}\nzk_max_file_descriptor_count\t{max}"
        );
    }
    text
}

/// Returns the lines of `mntr` about followers, which only a leader reports.
async fn followers(server: &Server) -> String {
    let Ok(status) = server.service.member().status().await else { return String::new() };
    if mode(server) != "leader" {
        return String::new();
    }
    let members = server.service.member().members();
    let peers = &server.service.member().metrics().peers;
    let connected =
        || members.iter().filter(|it| it.id != status.raft.id && peers.has_connection(it.id));
    let is_synced =
        |id| status.lags.iter().any(|lag| lag.follower == id && lag.entries < MAX_SYNCED_LAG);
    let synced = |is_learner| {
        connected().filter(|it| it.is_learner == is_learner && is_synced(it.id)).count()
    };
    let values = [
        // The name of `learners` before ZooKeeper 3.6, which many dashboards still use.
        ("followers", connected().count()),
        ("learners", connected().count()),
        ("synced_followers", synced(false)),
        ("synced_observers", synced(true)),
        ("pending_syncs", server.lock().processor.pending_syncs()),
    ];
    values.map(|(key, value)| format!("zk_{key}\t{value}\n")).concat()
}

fn configuration(server: &Server) -> String {
    let min = server.options.min_session_timeout_ms;
    let max = server.options.max_session_timeout_ms;
    let membership = config_node::text(server.lock().processor.tree());
    format!(
        "clientPort={}\ntickTime={}\nmaxClientCnxns=0\n\
         minSessionTimeout={min}\nmaxSessionTimeout={max}\nserverId={}\n\
         membership: \n{membership}",
        server.port,
        min / 2,
        server_id(server.service.member().id()),
    )
}
