//! Chooses the symbols for a tested program's messages, whose names are the program's own.
//!
//! The choice is a guess from the usual names. The page also shows the real name and the body.

use std::collections::BTreeMap;

use serde_json::Value;
use tenure_raft_tester::Message;

use super::json;
use super::limits::{clip, escaped_bytes, newest};
use crate::recording::{Details, Flight};

/// The maximum length of a message's body, in characters.
const MAX_BODY: usize = 1_000;
/// The endings of the name of a response.
const RESPONSES: [&str; 7] = ["reply", "res", "resp", "response", "result", "ok", "ack"];

/// Returns the kinds of a request, and of its positive, negative and other responses.
macro_rules! kinds {
    ($name:literal) => {
        [$name, concat!($name, " yes"), concat!($name, " no"), concat!($name, " reply")]
    };
}

/// The kinds for each part of a name. The first match counts.
const FAMILIES: [(&str, [&str; 4]); 5] = [
    ("prevote", kinds!("PreVote")),
    ("vote", kinds!("RequestVote")),
    ("snap", kinds!("InstallSnapshot")),
    ("heartbeat", kinds!("Heartbeat")),
    ("app", kinds!("AppendEntries")),
];

/// Converts the last `messages`. Returns the omitted ones too.
pub(super) fn flights(messages: &[Message]) -> (&[Message], Vec<Flight>) {
    let (omitted, mut flights) = newest(messages, |message| {
        let name = message.kind();
        let text = clip(&message.body, MAX_BODY);
        let bytes = escaped_bytes(&name) + escaped_bytes(&text);
        let body = json::parse(&message.body).unwrap_or_default();
        // A cut drops a message on arrival, which comes after the steps of that millisecond.
        let dropped_us = (message.lost_ms.filter(|ms| *ms > message.sent_ms))
            .map(|ms| ms * 1_000 + u64::from(ms == message.arrives_ms));
        let flight = Flight {
            left_us: message.sent_ms * 1_000,
            arrives_us: if message.lost_ms.is_some() { 0 } else { message.arrives_ms * 1_000 },
            from: message.link.0.0,
            to: message.link.1.0,
            kind: if message.client.is_some() { "Forward" } else { kind_of(&name, &body) },
            term: message.term,
            text,
            details: Details { name: Some(name), dropped_us, relay: None },
        };
        (flight, bytes)
    });
    mark_heartbeat_responses(&mut flights);
    (omitted, flights)
}

fn kind_of(name: &str, body: &Value) -> &'static str {
    let name = name.to_lowercase().replace(['_', '-'], "");
    let family = FAMILIES.iter().find(|(part, _)| name.contains(part));
    let [request, yes, no, reply] = family.map_or(kinds!("Message"), |(_, kinds)| *kinds);
    let field = |part: &str| {
        let found = body.as_object()?.iter().find(|(key, _)| key.to_lowercase().contains(part));
        found.map(|(_, value)| value)
    };
    let flag = |part| field(part)?.as_bool();
    let is_response = name.starts_with("resp") || RESPONSES.iter().any(|end| name.ends_with(end));
    let is_empty = |it: &Value| it.is_null() || it.as_array().is_some_and(Vec::is_empty);
    match flag("success").or(flag("grant")).or(flag("reject").map(|it| !it)) {
        Some(true) if is_response => yes,
        Some(false) if is_response => no,
        None if is_response => reply,
        _ if request == "AppendEntries" && field("entries").is_some_and(is_empty) => "Heartbeat",
        _ => request,
    }
}

/// Gives the success of an empty AppendEntries the inconspicuous symbol of a heartbeat's response.
fn mark_heartbeat_responses(flights: &mut [Flight]) {
    let mut are_heartbeats = BTreeMap::new();
    for Flight { left_us, arrives_us, from, to, kind, .. } in flights {
        *are_heartbeats.entry((*from, *to, *arrives_us)).or_insert(true) &= *kind == "Heartbeat";
        if *kind == "AppendEntries yes"
            && are_heartbeats.get(&(*to, *from, *left_us)) == Some(&true)
        {
            *kind = "Heartbeat yes";
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_usual_names_get_the_symbols_of_the_paper() {
        for (name, body, kind) in [
            ("append_entries_res", json!({ "success": false }), "AppendEntries no"),
            ("append_entries", json!({ "entries": [] }), "Heartbeat"),
            ("MsgApp", json!({ "entries": [1], "reject": false }), "AppendEntries"),
            ("MsgPreVoteResp", json!({ "reject": false }), "PreVote yes"),
            ("response_vote", json!({}), "RequestVote reply"),
            ("__proto__", json!({}), "Message"),
        ] {
            assert_eq!(kind_of(name, &body), kind);
        }
    }
}
