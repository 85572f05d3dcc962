//! The four-letter words, which health checks and monitoring send instead of a handshake.

use std::fmt::Write;

use tenure_service::Error;
use tenure_store::znodes::Session;

use super::config_node::{self, server_id};
use super::monitoring::{self, VERSION, load, mode};
use super::shared::{LastResponse, Peer, Server};
use crate::wire::opcode;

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
    let is_serving = server.service.leadership().borrow().is_available();
    Some(match word {
        "ruok" => "imok".to_owned(),
        "isro" => if is_serving { "rw" } else { "null" }.to_owned(),
        "envi" => {
            format!("Environment:\nzookeeper.version={VERSION}\nos.name={}\n", std::env::consts::OS)
        }
        _ if !is_serving => NOT_SERVING.to_owned(),
        "srvr" => summary(server, ""),
        "stat" => summary(server, &format!("Clients:\n{}", connections(server, false))),
        "mntr" => monitoring::report(server).await,
        "conf" => configuration(server),
        "cons" => connections(server, true),
        "wchs" => watches(server),
        "dump" => {
            dump(server).await.unwrap_or_else(|error| format!("dump is not executed: {error}\n"))
        }
        _ => format!("{word} is not executed because Tenure does not support it.\n"),
    })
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
    let all_us = peer.latency_us;
    let [last, min, average, max] =
        [latency_us, all_us.min, all_us.average(), all_us.max].map(|us| us / 1000);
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
