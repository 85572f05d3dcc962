//! The commands of the AdminServer, with the keys of ZooKeeper 3.10.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use serde_json::{Value, json};
use tenure_service::Error;

use crate::options::DEFAULT_WORDS;
use crate::server::admin::NOT_SERVING;
use crate::server::config_node::server_id;
use crate::server::monitoring::{self, VERSION, load, mode};
use crate::server::public_paths::{Port, PublicPaths};
use crate::server::shared::{Peer, Server};
use crate::server::statistics::Summary;
use crate::wire::opcode;

/// The four-letter word of each command, and its other names, of which the first is the main one.
const COMMANDS: [(&str, &[&str]); 12] = [
    ("conf", &["configuration", "config"]),
    ("cons", &["connections"]),
    ("dump", &["dump"]),
    ("envi", &["environment", "env"]),
    ("isro", &["is_read_only"]),
    ("mntr", &["monitor"]),
    ("ruok", &["ruok"]),
    ("srvr", &["server_stats"]),
    ("stat", &["stats"]),
    ("wchs", &["watch_summary"]),
    ("wchc", &["watches"]),
    ("wchp", &["watches_by_path"]),
];

/// Returns the main name of each command.
pub(super) fn names() -> impl Iterator<Item = &'static str> {
    COMMANDS.iter().map(|(_, names)| names[0])
}

/// Runs the command `name`, and returns the text of the response.
pub(super) async fn run(server: &Arc<Server>, name: &str) -> String {
    let failed = |error: &str| render(json!({}), name, Some(error));
    let command = COMMANDS.iter().find(|(word, names)| *word == name || names.contains(&name));
    let Some(&(word, names)) = command else { return failed(&format!("Unknown command: {name}")) };
    // ZooKeeper's whitelist does not apply here, so probes expect the harmless commands to work.
    if !DEFAULT_WORDS.split(',').any(|it| it == word) && !server.options.allows_word(word) {
        return failed(&format!("{word} is not in --zookeeper-4lw-whitelist"));
    }
    if word != "envi" && !server.is_serving() {
        return failed(NOT_SERVING.trim_end());
    }
    let fields = match word {
        "conf" => configuration(server),
        "cons" => json!({ "connections": connections(server, true), "secure_connections": [] }),
        "envi" => json!({ "zookeeper.version": VERSION, "os.name": std::env::consts::OS }),
        "isro" => json!({ "read_only": server.is_read_only() }),
        "mntr" => monitor(server).await,
        "srvr" => server_stats(server),
        "stat" => {
            let mut fields = server_stats(server);
            fields["connections"] = connections(server, false);
            fields["secure_connections"] = json!([]);
            fields
        }
        "wchs" => watch_summary(server),
        "dump" | "wchc" | "wchp" => {
            let listed = list(server, word, names[0]).await;
            return listed.unwrap_or_else(|error| failed(&error.to_string()));
        }
        _ => json!({}),
    };
    render(fields, names[0], None)
}

/// Formats a response. Like ZooKeeper's, it has a line for each key and a space before each colon,
/// because some probes search it for `"error" : null`.
fn render(mut fields: Value, command: &str, error: Option<&str>) -> String {
    fields["command"] = command.into();
    fields["error"] = error.into();
    let mut text = String::new();
    for line in format!("{fields:#}").lines() {
        // A quote within a string follows a backslash. No key ends with one.
        let key_end = line.find("\": ").filter(|&at| !line[..at].ends_with('\\'));
        let (key, rest) = line.split_at(key_end.map_or(0, |at| at + 1));
        text.extend([key, if key.is_empty() { "" } else { " " }, rest, "\n"]);
    }
    text
}

fn configuration(server: &Server) -> Value {
    let options = &server.options;
    json!({
        "client_port": server.port.load(Relaxed),
        "tick_time": options.min_session_timeout_ms / 2,
        "max_client_cnxns": options.max_client_connections,
        "min_session_timeout": options.min_session_timeout_ms,
        "max_session_timeout": options.max_session_timeout_ms,
        "server_id": server_id(server.service.member().id()),
    })
}

async fn monitor(server: &Server) -> Value {
    let values = monitoring::values(server, Port::Admin).await.into_iter();
    values
        .map(|(key, text)| (key, text.parse().map_or(Value::String(text), Value::Number)))
        .collect()
}

fn buffer_sizes(bytes: Summary) -> Value {
    let size = |bytes_of_one: u64| if bytes.count == 0 { -1 } else { bytes_of_one as i64 };
    json!({
        "last_buffer_size": size(bytes.last),
        "min_buffer_size": size(bytes.min),
        "max_buffer_size": size(bytes.max),
    })
}

fn server_stats(server: &Server) -> Value {
    let metrics = &server.service.metrics().zookeeper;
    let statistics = server.lock().statistics.clone();
    let (min, average, max, outstanding) = load(server);
    let mode = mode(server);
    let mut fields = json!({
        "version": VERSION,
        "read_only": server.is_read_only(),
        "server_stats": {
            "packets_sent": statistics.sent,
            "packets_received": statistics.received,
            "fsync_threshold_exceed_count": server.service.member().metrics().disk_stalls.get(),
            "client_response_stats": buffer_sizes(statistics.response_bytes),
            "provider_null": false,
            "server_state": mode,
            "outstanding_requests": outstanding,
            "min_latency": min,
            "avg_latency": average,
            "max_latency": max,
            "last_processed_zxid": metrics.zxid.get(),
            "num_alive_client_connections": metrics.connections.get(),
            "uptime": server.started.elapsed().as_millis() as u64,
            "auth_failed_count": statistics.failed_logins,
        },
        "client_response": buffer_sizes(statistics.response_bytes),
        "node_count": metrics.znodes.get(),
    });
    if mode == "leader" {
        fields["proposal_stats"] = buffer_sizes(statistics.proposal_bytes);
    }
    fields
}

fn connections(server: &Server, has_details: bool) -> Value {
    let state = server.lock();
    let copy = |(&id, peer): (&u64, &Peer)| {
        let session = state.processor.session(id).filter(|_| has_details);
        (peer.clone(), state.processor.usage(id).requests, session)
    };
    let peers: Vec<_> = state.peers.iter().map(copy).collect();
    drop(state);
    let mut list = Vec::new();
    for (peer, outstanding, session) in peers {
        let mut fields = json!({
            "remote_socket_address": peer.remote.to_string(),
            "interest_ops": 1,
            "outstanding_requests": outstanding,
            "packets_received": peer.received,
            "packets_sent": peer.sent,
        });
        if let Some(session) = session {
            fields["session_id"] = session.id.into();
            fields["session_timeout"] = session.timeout_ms.into();
            fields["established"] = peer.established_ms.into();
            fields["last_operation"] = opcode::abbreviation(peer.last.opcode).into();
            fields["last_cxid"] = peer.last.xid.into();
            fields["last_zxid"] = peer.last.zxid.into();
            fields["last_response_time"] = peer.last.time_ms.into();
            fields["last_latency"] = (peer.last.latency_us / 1000).into();
            fields["min_latency"] = (peer.latency_us.min / 1000).into();
            fields["avg_latency"] = (peer.latency_us.average() / 1000).into();
            fields["max_latency"] = (peer.latency_us.max / 1000).into();
        }
        list.push(fields);
    }
    list.into()
}

fn watch_summary(server: &Server) -> Value {
    let state = server.lock();
    let (connections, paths) = state.processor.watch_spread();
    json!({
        "num_connections": connections,
        "num_paths": paths,
        "num_total_watches": state.processor.watch_count(),
    })
}

/// Runs `dump`, `wchc` or `wchp`, whose responses may be large, on the blocking pool.
async fn list(
    server: &Arc<Server>,
    word: &'static str,
    name: &'static str,
) -> Result<String, Error> {
    let pool = server.service.pool();
    let permit = pool.hash_permit(server.service.client_id()).await;
    let tree = server.lock().processor.tree().clone();
    let mut public = PublicPaths::new(server, Port::Admin);
    let mut watchers = Vec::new();
    if word != "dump" {
        server.for_each_watcher(|session, paths| watchers.push((session, paths)));
    }
    let text = pool.run(move || {
        let _permit = permit;
        let mut groups = BTreeMap::<String, Vec<Value>>::new();
        let mut add = |session: i64, path: &[u8]| {
            let path = public.show(path).into_owned();
            let (group, item) = if word == "wchp" {
                (path, session.into())
            } else {
                (session.to_string(), path.into())
            };
            groups.entry(group).or_default().push(item);
        };
        for (session, paths) in &watchers {
            for path in paths {
                add(*session, path);
            }
        }
        let fields = match word {
            "wchc" => json!({ "session_id_to_watched_paths": groups }),
            "wchp" => json!({ "path_to_session_ids": groups }),
            _ => {
                for session in tree.sessions() {
                    tree.ephemerals(session.id).for_each(|path| add(session.id, path));
                }
                // ZooKeeper's followers list no expiry times either.
                json!({ "expiry_time_to_session_ids": {}, "session_id_to_ephemeral_paths": groups })
            }
        };
        render(fields, name, None)
    });
    Ok(text.await?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_response_has_zookeepers_spacing_and_its_strings_unchanged() {
        let text = render(json!({ "paths": ["/a\": b"] }), "ruok", None);
        assert!(text.contains("\n  \"error\" : null"), "{text}");
        let parsed: Value = serde_json::from_str(&text).expect("JSON");
        assert_eq!(parsed["paths"][0], "/a\": b");
    }
}
