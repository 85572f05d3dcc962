//! The lines that a node writes, and their parser. `docs/reference/raft-tester.md` specifies them.
//!
//! The bodies of messages between nodes, and stored values, are passed on as they were written.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use serde_json::value::RawValue;

/// The version of the lockstep extension of Maelstrom's protocol.
pub const VERSION: u64 = 1;
/// The address of the tester, as the source of ticks and the destination of `store` and `idle`.
pub const TESTER: &str = "lab";
/// The client that sends `init`, membership changes and leadership transfers.
pub(crate) const ADMINISTRATOR: &str = "c0";
/// Maelstrom's codes for a request that has had no effect, and never will.
pub(crate) const DEFINITE_ERRORS: [u64; 9] = [1, 10, 11, 12, 14, 20, 21, 22, 30];
/// The maximum length of a quotation from a node's output, in characters.
const MAX_QUOTE: usize = 240;

/// The id of a node, counted from 0. Its name is counted from 1: `NodeId(0)` is `n1`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct NodeId(pub usize);

impl NodeId {
    /// An extra instance of the program, which is not part of the cluster. The tester starts it
    /// with the name and the disk of another node, to see what that node would recover.
    pub const SPARE: NodeId = NodeId(u8::MAX as usize);
}

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "n{}", self.0 + 1)
    }
}

impl FromStr for NodeId {
    type Err = String;

    fn from_str(name: &str) -> Result<NodeId, String> {
        name.strip_prefix('n')
            .and_then(|number| number.parse::<u8>().ok()?.checked_sub(1))
            .map(|number| NodeId(number.into()))
            .ok_or_else(|| format!("“{}” is not the name of a node", quote(name)))
    }
}

impl TryFrom<String> for NodeId {
    type Error = String;

    fn try_from(name: String) -> Result<NodeId, String> {
        name.parse()
    }
}

impl From<NodeId> for String {
    fn from(id: NodeId) -> String {
        id.to_string()
    }
}

/// A node's role in Raft.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// The node accepts entries from a leader.
    #[default]
    Follower,
    /// The node collects pre-votes (thesis §9.6).
    Precandidate,
    /// The node collects votes.
    Candidate,
    /// The node has won the election of its term.
    Leader,
}

/// One line of a node's output.
pub(crate) enum Output {
    /// A message to a node. `client` is the `src` of a forwarded client request.
    Message {
        to: NodeId,
        client: Option<String>,
        body: Box<RawValue>,
    },
    Response(Response),
    InitOk(Capabilities),
    Store(Store),
    Idle(Idle),
}

/// The response to a client's request.
#[derive(Deserialize)]
pub(crate) struct Response {
    #[serde(skip)]
    pub(crate) client: String,
    #[serde(rename = "type")]
    pub(crate) kind: String,
    pub(crate) in_reply_to: usize,
    #[serde(default)]
    pub(crate) value: Value,
    pub(crate) code: Option<u64>,
}

/// The properties that a node declares in `init_ok`.
#[derive(Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Capabilities {
    lockstep: u64,
    election_timeout: f64,
    pub(crate) ordered_links: bool,
    pub(crate) steady_clock: bool,
    /// Whether the program can replace all voters in one request.
    pub(crate) set_voters: bool,
    /// The sizes of the quorums by the number of voters, where they are not majorities.
    quorums: BTreeMap<usize, QuorumSizes>,
}

#[derive(Clone, Deserialize)]
struct QuorumSizes {
    election: usize,
    commit: usize,
}

/// The decision for which a quorum is needed.
#[derive(Clone, Copy)]
pub(crate) enum Quorum {
    Election,
    Commit,
}

/// The members of the cluster (paper §6).
#[derive(Clone, PartialEq, Eq, Default, Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Configuration {
    /// The voters; in a joint configuration, those of C-new.
    pub voters: BTreeSet<NodeId>,
    /// The voters of C-old in a joint configuration; otherwise empty.
    pub old_voters: BTreeSet<NodeId>,
    /// The members that receive the log, but do not vote.
    pub learners: BTreeSet<NodeId>,
}

impl fmt::Display for Configuration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts = [
            ("voters", &self.voters),
            (", old voters", &self.old_voters),
            (", learners", &self.learners),
        ];
        for (label, nodes) in parts.into_iter().filter(|(_, nodes)| !nodes.is_empty()) {
            f.write_str(label)?;
            nodes.iter().try_for_each(|node| write!(f, " {node}"))?;
        }
        Ok(())
    }
}

impl Configuration {
    /// Returns the voters, old and new, and the learners.
    pub fn members(&self) -> BTreeSet<NodeId> {
        self.voters.iter().chain(&self.old_voters).chain(&self.learners).copied().collect()
    }

    /// Returns the configuration whose voters are the first `count` nodes.
    pub(crate) fn of_first(count: usize) -> Configuration {
        Configuration { voters: (0..count).map(NodeId).collect(), ..Configuration::default() }
    }
}

impl Capabilities {
    /// Returns the longest election timeout, which is the unit of all delays and deadlines.
    pub(crate) fn timeout_ms(&self) -> u64 {
        self.election_timeout.ceil() as u64
    }

    pub(crate) fn quorum_size(&self, quorum: Quorum, voters: usize) -> usize {
        self.quorums.get(&voters).map_or(voters / 2 + 1, |sizes| match quorum {
            Quorum::Election => sizes.election,
            Quorum::Commit => sizes.commit,
        })
    }

    /// Whether `nodes` include a quorum of `configuration`, or of both its halves if it is joint.
    pub(crate) fn is_quorum(
        &self,
        quorum: Quorum,
        configuration: &Configuration,
        nodes: &[NodeId],
    ) -> bool {
        let suffice = |voters: &BTreeSet<NodeId>| {
            let count = nodes.iter().filter(|node| voters.contains(node)).count();
            count >= self.quorum_size(quorum, voters.len())
        };
        let Configuration { voters, old_voters, .. } = configuration;
        suffice(voters) && (old_voters.is_empty() || suffice(old_voters))
    }

    fn validate(self) -> Result<Capabilities, String> {
        if self.lockstep != VERSION {
            return Err(format!(
                "init_ok lacks \"lockstep\": {VERSION}; a node that runs in real time, as on \
                 Maelstrom, cannot be tested"
            ));
        }
        if !(50..=60_000).contains(&self.timeout_ms()) {
            return Err("election_timeout must be from 50 to 60000 milliseconds".to_owned());
        }
        for (&voters, &QuorumSizes { election, commit }) in &self.quorums {
            if election.max(commit) > voters || election.min(commit) <= voters - election {
                return Err(format!(
                    "the quorums for {voters} voters must not exceed that number, and an election \
                     quorum must overlap every other quorum"
                ));
            }
        }
        Ok(self)
    }
}

/// The last line of a step.
#[derive(Deserialize)]
pub(crate) struct Idle {
    pub(crate) wake: Option<f64>,
    pub(crate) state: Option<ReportedState>,
}

/// A node's state. Indexes have 32 bits, so that no arithmetic on them overflows.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object with the node's state")]
pub(crate) struct ReportedState {
    pub(crate) role: Role,
    pub(crate) term: u64,
    pub(crate) voted_for: Option<NodeId>,
    #[serde(default)]
    pub(crate) commit_index: u32,
    #[serde(default)]
    pub(crate) snapshot_index: u32,
    pub(crate) snapshot_term: Option<u64>,
    pub(crate) last_applied: Option<u32>,
    pub(crate) state_machine: Option<Value>,
    pub(crate) log_from: Option<u32>,
    pub(crate) log: Option<Vec<ReportedEntry>>,
    pub(crate) next_index: Option<BTreeMap<NodeId, u64>>,
    pub(crate) match_index: Option<BTreeMap<NodeId, u64>>,
    pub(crate) configuration: Option<Configuration>,
}

#[derive(Deserialize)]
#[serde(expecting = "a log entry with term and command")]
pub(crate) struct ReportedEntry {
    pub(crate) term: u64,
    #[serde(default)]
    pub(crate) command: Value,
}

#[derive(Deserialize)]
struct Envelope<'a> {
    src: String,
    dest: String,
    #[serde(borrow)]
    body: &'a RawValue,
}

#[derive(Deserialize)]
#[serde(expecting = "a body, which is an object with a type")]
struct Header {
    #[serde(rename = "type")]
    kind: String,
}

/// An atomic write to the disk.
#[derive(Clone, Deserialize)]
pub(crate) struct Store {
    /// The new values. A key without a value is deleted.
    #[serde(default)]
    pub(crate) values: BTreeMap<String, Option<Box<RawValue>>>,
    sync: Option<bool>,
}

impl Store {
    /// Whether this write and all earlier ones become durable.
    pub(crate) fn syncs(&self) -> bool {
        self.sync.unwrap_or(true)
    }
}

impl Output {
    /// Parses a line of `sender`, in a cluster of `nodes` nodes. The error says what is wrong.
    pub(crate) fn parse(line: &str, sender: NodeId, nodes: usize) -> Result<Output, String> {
        if !line.trim_start().starts_with('{') {
            return Err("it is not a JSON object".to_owned());
        }
        let Envelope { src, dest, body } = decode(line)?;
        let kind = decode::<Header>(body.get())?.kind;
        if kind == "init_ok" {
            return decode::<Capabilities>(body.get())?.validate().map(Output::InitOk);
        }
        if dest == TESTER {
            return match kind.as_str() {
                "store" => decode(body.get()).map(Output::Store),
                "idle" => decode(body.get()).map(Output::Idle),
                _ => Err(format!("a message to {TESTER} must have the type store or idle")),
            };
        }
        if is_client(&dest) {
            return Ok(Output::Response(Response { client: dest, ..decode(body.get())? }));
        }
        let to: NodeId = dest.parse()?;
        if to.0 >= nodes {
            return Err(format!("this cluster has no node {to}"));
        }
        if !is_client(&src) && src.parse() != Ok(sender) {
            return Err(format!("src must be {sender}, or the client of a forwarded request"));
        }
        Ok(Output::Message { to, client: is_client(&src).then_some(src), body: body.to_owned() })
    }
}

fn is_client(name: &str) -> bool {
    name.strip_prefix('c').is_some_and(|number| number.parse::<u32>().is_ok())
}

fn decode<'a, T: Deserialize<'a>>(json: &'a str) -> Result<T, String> {
    serde_json::from_str(json).map_err(|error| {
        // The parser's line and column refer to a part of the line, so quote the place instead.
        let text = error.to_string();
        let reason = text.rsplit_once(" at line ").map_or(text.as_str(), |(reason, _)| reason);
        let end = error.column().min(json.len());
        let place = String::from_utf8_lossy(&json.as_bytes()[end.saturating_sub(30)..end]);
        format!("{}, after `{place}`", quote(reason))
    })
}

/// Returns the `type` of a message's body, shortened for display.
pub(crate) fn kind_of(body: &str) -> String {
    decode::<Header>(body).map(|header| header.kind.chars().take(40).collect()).unwrap_or_default()
}

/// Shortens a node's text for an explanation.
pub fn quote(text: &str) -> String {
    match text.char_indices().nth(MAX_QUOTE) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

/// Shortens two texts to the parts around their first difference.
pub(crate) fn quote_difference(first: &str, second: &str) -> [String; 2] {
    let common = first.chars().zip(second.chars()).take_while(|(a, b)| a == b).count();
    [first, second].map(|text| match common.saturating_sub(MAX_QUOTE / 2) {
        0 => quote(text),
        skipped => format!("…{}", quote(&text.chars().skip(skipped).collect::<String>())),
    })
}
