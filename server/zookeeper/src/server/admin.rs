//! The four-letter words, which health checks and monitoring send instead of a handshake.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use tenure_service::Error;
use tenure_store::znodes::Session;

use super::config_node::{self, server_id};
use super::monitoring::{self, VERSION, load, mode};
use super::public_paths::{Port, PublicPaths};
use super::shared::{LastResponse, Peer, Server};
use super::statistics::{Statistics, Summary};
use crate::wire::opcode;

pub(super) const NOT_SERVING: &str = "This ZooKeeper instance is not currently serving requests\n";

/// All four-letter words that ZooKeeper defines.
pub const WORDS: [&str; 18] = [
    "conf", "cons", "crst", "dirs", "dump", "envi", "gtmk", "hash", "isro", "mntr", "ruok", "srst",
    "srvr", "stat", "stmk", "wchc", "wchp", "wchs",
];

/// Returns the response to a four-letter word, or `None` if ZooKeeper has no such word.
pub(super) async fn respond(server: &Arc<Server>, word: [u8; 4]) -> Option<String> {
    let word = WORDS.into_iter().find(|known| known.as_bytes() == word)?;
    if !server.options.allows_word(word) {
        return Some(format!("{word} is not executed because it is not in the whitelist.\n"));
    }
    let is_read_only = server.is_read_only();
    let is_serving = server.is_serving();
    let failed = |error| format!("{word} is not executed: {error}\n");
    Some(match word {
        "ruok" => "imok".to_owned(),
        "isro" if is_read_only => "ro".to_owned(),
        "isro" => if is_serving { "rw" } else { "null" }.to_owned(),
        "envi" => {
            format!("Environment:\nzookeeper.version={VERSION}\nos.name={}\n", std::env::consts::OS)
        }
        _ if !is_serving => NOT_SERVING.to_owned(),
        "srvr" => summary(server, ""),
        "stat" => summary(server, &format!("Clients:\n{}", connections(server, false))),
        "mntr" => {
            let line = |(key, value)| format!("zk_{key}\t{value}\n");
            monitoring::values(server, Port::Clients).await.into_iter().map(line).collect()
        }
        "conf" => configuration(server),
        "cons" => connections(server, true),
        "wchs" => watches(server),
        "wchc" | "wchp" => list_watches(server, word == "wchp").await.unwrap_or_else(failed),
        "dump" => dump(server).await.unwrap_or_else(failed),
        "srst" => {
            server.lock().statistics.reset();
            "Server stats reset.\n".to_owned()
        }
        "crst" => {
            for peer in server.lock().peers.values_mut() {
                peer.received = 0;
                peer.sent = 0;
                peer.latency_us = Summary::default();
            }
            "Connection stats reset.\n".to_owned()
        }
        _ => format!("{word} is not executed because Tenure does not support it.\n"),
    })
}

fn summary(server: &Server, clients: &str) -> String {
    let metrics = &server.service.metrics().zookeeper;
    let (min, average, max, outstanding) = load(server);
    let Statistics { received, sent, .. } = server.lock().statistics;
    format!(
        "Zookeeper version: {VERSION}\n{clients}\
         Latency min/avg/max: {min}/{average:.3}/{max}\n\
         Received: {received}\nSent: {sent}\nConnections: {}\n\
         Outstanding: {outstanding}\nZxid: {:#x}\nMode: {}\nNode count: {}\n",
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

/// Lists the watched paths of each session or, if `by_path`, the watching sessions of each path.
async fn list_watches(server: &Arc<Server>, by_path: bool) -> Result<String, Error> {
    let pool = server.service.pool();
    let permit = pool.hash_permit(server.service.client_id()).await;
    let mut public = PublicPaths::new(server, Port::Clients);
    let mut watchers = Vec::new();
    server.for_each_watcher(|session, paths| watchers.push((session, paths)));
    let text = pool.run(move || {
        let _permit = permit;
        let mut groups = BTreeMap::<String, String>::new();
        for (session, paths) in watchers {
            let session = format!("{session:#x}");
            for path in paths {
                let path = public.show(&path);
                let (group, item) = if by_path { (&*path, &*session) } else { (&*session, &*path) };
                let _ = write!(groups.entry(group.to_owned()).or_default(), "\n\t{item}");
            }
        }
        groups.into_iter().map(|(group, items)| group + &items + "\n").collect::<String>() + "\n"
    });
    Ok(text.await?)
}

/// Returns the response to `dump`: all sessions and their ephemeral znodes, in the format that
/// ZooKeeper's followers use.
async fn dump(server: &Server) -> Result<String, Error> {
    let permit = server.service.pool().read_permit(server.service.client_id()).await;
    let tree = server.lock().processor.tree().clone();
    let mut public = PublicPaths::new(server, Port::Clients);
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
                let _ = writeln!(text, "\t{}", public.show(path));
            }
        }
        drop(permit);
        text + "Connections dump:\n"
    });
    let mut text = text.await?;
    let state = server.lock();
    let _ = writeln!(text, "Connections Sets (1)/({}):", state.peers.len());
    for (&id, peer) in &state.peers {
        let session = state.processor.session(id).map_or(0, |session| session.id);
        let _ = writeln!(text, "\tip: /{} sessionId: {session:#x}", peer.remote);
    }
    Ok(text)
}

fn configuration(server: &Server) -> String {
    let min = server.options.min_session_timeout_ms;
    let max = server.options.max_session_timeout_ms;
    let membership = config_node::text(server.lock().processor.tree());
    format!(
        "clientPort={}\ntickTime={}\nmaxClientCnxns={}\n\
         minSessionTimeout={min}\nmaxSessionTimeout={max}\nserverId={}\n\
         membership: \n{membership}",
        server.port.load(Relaxed),
        min / 2,
        server.options.max_client_connections,
        server_id(server.service.member().id()),
    )
}
