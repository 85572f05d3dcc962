//! The status of the cluster, in one line of less than 80 characters: the leader, the term, the
//! commit index, the revision, the write rate, and the members that do not respond.

use std::fmt;
use std::io::{self, IsTerminal, Write};
use std::time::{Duration, Instant};

use serde_json::Value;
use tenure_launcher::Member;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::stdout;

/// Timeout for a status request. A member that exceeds it is shown as unresponsive.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(500);
/// The minimum interval between status lines that differ only in the revision, if the output is not
/// a terminal.
const LINE_INTERVAL: Duration = Duration::from_secs(10);

/// Polls the members' status.
pub(crate) struct StatusPoller {
    /// The name and the client port of each member.
    members: Vec<(String, u16)>,
    last: Option<(Instant, i64)>,
    has_leader: bool,
}

/// The status of the cluster, combined from the members' responses to one poll.
#[derive(Clone, PartialEq, Debug, Default)]
pub(crate) struct ClusterStatus {
    leader: Option<String>,
    raft_term: u64,
    commit_index: u64,
    revision: i64,
    writes_per_second: f64,
    silent: Vec<String>,
}

impl StatusPoller {
    pub(crate) fn new(members: &[Member]) -> StatusPoller {
        let members = members.iter().map(|member| (member.name.clone(), member.client_port));
        StatusPoller { members: members.collect(), last: None, has_leader: false }
    }

    /// Whether there was a leader at the last poll.
    pub(crate) fn has_leader(&self) -> bool {
        self.has_leader
    }

    /// Polls all members concurrently, and returns the combined status.
    pub(crate) async fn poll(&mut self) -> ClusterStatus {
        let mut asking = JoinSet::new();
        for (position, &(_, port)) in self.members.iter().enumerate() {
            asking.spawn(async move { (position, timeout(RESPONSE_TIMEOUT, ask(port)).await) });
        }
        let mut responses: Vec<Option<MemberStatus>> = vec![None; self.members.len()];
        while let Some(response) = asking.join_next().await {
            let (position, response) = response.expect("asking does not panic");
            responses[position] = response.ok().flatten();
        }
        let names: Vec<_> = self.members.iter().map(|(name, _)| name.as_str()).collect();
        let mut seen = summarize(&names, &responses);
        self.has_leader = seen.leader.is_some();
        seen.writes_per_second = self.rate(seen.revision);
        seen
    }

    fn rate(&mut self, revision: i64) -> f64 {
        let now = Instant::now();
        // Without a leader nothing is written: the revision then rises only because a restarted
        // member has recovered its state.
        let last = self.has_leader.then_some((now, revision));
        match (std::mem::replace(&mut self.last, last), last) {
            (Some((then, before)), Some(_)) if revision > before => {
                (revision - before) as f64 / (now - then).as_secs_f64().max(f64::EPSILON)
            }
            _ => 0.0,
        }
    }
}

/// The status that one member reports.
#[derive(Clone)]
struct MemberStatus {
    member_id: u64,
    /// The id of the leader; 0 if there is none.
    leader: u64,
    raft_term: u64,
    raft_index: u64,
    revision: i64,
}

/// Reads a member's `/debug/vars`. Unlike the Status call, that needs no user once authentication
/// is enabled, and does not appear as a client's request in `tenure top`.
async fn ask(port: u16) -> Option<MemberStatus> {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).await.ok()?;
    stream.write_all(b"GET /debug/vars HTTP/1.0\r\nHost: 127.0.0.1\r\n\r\n").await.ok()?;
    let mut response = String::new();
    stream.read_to_string(&mut response).await.ok()?;
    let variables: Value = serde_json::from_str(response.split_once("\r\n\r\n")?.1).ok()?;
    let raft = &variables["raft.status"];
    let id = |field: &str| u64::from_str_radix(raft[field].as_str()?, 16).ok();
    Some(MemberStatus {
        member_id: id("id")?,
        leader: id("lead")?,
        raft_term: raft["term"].as_u64()?,
        raft_index: raft["commit"].as_u64()?,
        revision: variables["revision"].as_i64()?,
    })
}

/// Combines the responses; the leader is taken from the member with the highest term.
fn summarize(names: &[&str], responses: &[Option<MemberStatus>]) -> ClusterStatus {
    let responded = || {
        names.iter().zip(responses).filter_map(|(name, response)| Some((*name, response.as_ref()?)))
    };
    let raft_term = responded().map(|(_, response)| response.raft_term).max().unwrap_or(0);
    let leader_id = responded()
        .filter(|(_, response)| response.raft_term == raft_term && response.leader != 0)
        .map(|(_, response)| response.leader)
        .next();
    let leader = responded().find(|(_, response)| Some(response.member_id) == leader_id);
    let silent = names.iter().zip(responses).filter(|(_, response)| response.is_none());
    ClusterStatus {
        leader: leader.map(|(name, _)| name.to_owned()),
        raft_term,
        commit_index: responded().map(|(_, response)| response.raft_index).max().unwrap_or(0),
        revision: responded().map(|(_, response)| response.revision).max().unwrap_or(0),
        writes_per_second: 0.0,
        silent: silent.map(|(&name, _)| name.to_owned()).collect(),
    }
}

impl fmt::Display for ClusterStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ClusterStatus { raft_term, commit_index, revision, writes_per_second, .. } = self;
        match &self.leader {
            Some(leader) => write!(f, "{leader} leads term {raft_term}")?,
            None => write!(f, "no leader, term {raft_term}")?,
        }
        write!(
            f,
            ", commit {commit_index}, revision {revision}, {writes_per_second:.0} writes/s, "
        )?;
        match &self.silent[..] {
            [] => write!(f, "all up"),
            silent => write!(f, "no response: {}", silent.join(", ")),
        }
    }
}

/// Prints the status. On a terminal it updates one line in place; elsewhere it appends lines.
pub(crate) struct StatusPrinter {
    is_terminal: bool,
    shown: Option<(Instant, ClusterStatus)>,
}

impl StatusPrinter {
    pub(crate) fn new() -> StatusPrinter {
        StatusPrinter { is_terminal: io::stdout().is_terminal(), shown: None }
    }

    /// Prints the cluster's status. If the output is not a terminal, does so only if the leader,
    /// the term or the set of unresponsive members has changed, or at most every `LINE_INTERVAL`
    /// for a new revision.
    pub(crate) fn show(&mut self, seen: &ClusterStatus) {
        if self.is_terminal {
            write(&format!("\r\x1b[K{seen}"));
        } else if self.is_news(seen) {
            write(&format!("{seen}\n"));
            self.shown = Some((Instant::now(), seen.clone()));
        }
    }

    fn is_news(&self, seen: &ClusterStatus) -> bool {
        let Some((when, shown)) = &self.shown else { return seen.leader.is_some() };
        let outline =
            |seen: &ClusterStatus| (seen.leader.clone(), seen.raft_term, seen.silent.clone());
        outline(shown) != outline(seen)
            || (shown.revision != seen.revision && when.elapsed() >= LINE_INTERVAL)
    }

    /// Prints a message that the next status line does not overwrite.
    pub(crate) fn note(&self, text: &str) {
        let start = if self.is_terminal { "\r\x1b[K" } else { "" };
        write(start);
        stdout::print_line(text);
    }
}

/// Writes to standard output and ignores errors: a closed output is no reason to stop the members.
fn write(text: &str) {
    let mut stdout = io::stdout().lock();
    let _ = stdout.write_all(text.as_bytes()).and_then(|()| stdout.flush());
}

#[cfg(test)]
mod tests {
    use super::*;

    const NAMES: [&str; 3] = ["n1", "n2", "n3"];

    fn respond(member_id: u64, leader: u64, raft_term: u64, revision: i64) -> MemberStatus {
        let raft_index = revision as u64 + 3;
        MemberStatus { member_id, leader, raft_term, raft_index, revision }
    }

    fn seen_in(responses: &[Option<MemberStatus>]) -> ClusterStatus {
        summarize(&NAMES, responses)
    }

    #[test]
    fn status_line_shows_leader_and_progress() {
        let seen = seen_in(&[
            Some(respond(1, 2, 5, 10)),
            Some(respond(2, 2, 5, 12)),
            Some(respond(3, 2, 5, 11)),
        ]);
        let expected = "n2 leads term 5, commit 15, revision 12, 0 writes/s, all up";
        assert_eq!(seen.to_string(), expected);
    }

    #[test]
    fn a_stale_leader_is_ignored() {
        let seen = seen_in(&[
            Some(respond(1, 1, 5, 10)),
            Some(respond(2, 0, 6, 10)),
            Some(respond(3, 3, 6, 10)),
        ]);
        assert_eq!((seen.leader.as_deref(), seen.raft_term), (Some("n3"), 6));
    }

    #[test]
    fn an_unresponsive_leader_is_not_shown() {
        let seen = seen_in(&[Some(respond(1, 2, 5, 10)), None, Some(respond(3, 2, 5, 10))]);
        assert!(seen.to_string().starts_with("no leader, term 5, "), "{seen}");
        assert!(seen.to_string().ends_with("no response: n2"), "{seen}");
        assert!(seen_in(&[None, None, None]).to_string().ends_with("no response: n1, n2, n3"));
    }

    #[test]
    fn without_a_terminal_only_status_changes_are_printed() {
        let mut display = StatusPrinter { is_terminal: false, shown: None };
        let seen =
            summarize(&NAMES, &[Some(respond(1, 2, 5, 10)), Some(respond(2, 2, 5, 10)), None]);
        assert!(display.is_news(&seen));
        assert!(
            !display.is_news(&ClusterStatus::default()),
            "nothing to tell before there is a leader"
        );
        display.shown = Some((Instant::now(), seen.clone()));
        assert!(!display.is_news(&seen));
        assert!(
            !display.is_news(&ClusterStatus { revision: 11, ..seen.clone() }),
            "numbers can wait"
        );
        assert!(display.is_news(&ClusterStatus { raft_term: 6, ..seen.clone() }));
        assert!(display.is_news(&ClusterStatus { silent: Vec::new(), ..seen }));
    }
}
