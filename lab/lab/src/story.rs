//! Describes Raft events and faults in plain sentences, for users who are learning the protocol.

use std::collections::BTreeMap;

use tenure_raft::{Event, NodeId, StepDownReason, VoteRefusal};
use tenure_replica::{AutomaticTransfer, TransferReason};

use crate::labels;

/// The maximum number of senders that the description of a network fault or repair lists by name.
/// With more, a generic sentence is used.
const MAX_SENDERS: usize = 2;

/// Returns the category and the description of a Raft event, or `None` if the event is not shown.
pub(crate) fn describe_event(member: NodeId, event: &Event) -> Option<(&'static str, String)> {
    Some(match event {
        Event::BecamePreCandidate { proposed_term } => (
            "vote",
            format!("{member} hears no leader, and asks whether it would win term {proposed_term}"),
        ),
        Event::BecameCandidate { term } => {
            ("vote", format!("{member} begins term {term}, votes for itself and asks the others"))
        }
        Event::BecameLeader { term, .. } => ("leader", format!("{member} leads term {term}")),
        Event::SteppedDown { term, reason } => {
            let why = match reason {
                StepDownReason::HigherTerm => "it hears of a later term",
                StepDownReason::LostQuorum => "no majority answers it",
                StepDownReason::DiskStalled => "its disk stalls",
                StepDownReason::ReplicationStalled => "its entries reach no quorum",
                StepDownReason::Removed => "it is no longer a member",
            };
            ("leader", format!("{member} no longer leads term {term}: {why}"))
        }
        Event::VoteGranted { term, candidate } if *candidate != member => {
            ("vote", format!("{member} votes for {candidate} in term {term}"))
        }
        Event::VoteRefused { candidate, why } => {
            let why = match why {
                VoteRefusal::LeaderAlive => "it has a leader",
                VoteRefusal::AlreadyVoted => "it has voted in this term",
                VoteRefusal::LogBehind => "its own log is more up to date",
                VoteRefusal::TermBehind => "it knows a later term",
            };
            ("vote", format!("{member} refuses {candidate} its vote: {why}"))
        }
        Event::AppendRejected { prev } => (
            "log",
            format!(
                "{member} refuses entries: it lacks entry {} of term {}",
                prev.index, prev.term
            ),
        ),
        Event::Truncated { first, .. } => {
            ("log", format!("{member} drops its entries from {first} on: the leader has others"))
        }
        Event::SnapshotInstalled { last_included } => (
            "log",
            format!("{member} has a snapshot instead of the entries up to {}", last_included.index),
        ),
        Event::SnapshotDamaged { .. } => ("log", format!("{member} finds a snapshot damaged")),
        Event::TransferStarted { target } => {
            ("leader", format!("{member} is handing its leadership to {target}"))
        }
        Event::TransferAborted { target } => {
            ("leader", format!("{member} goes on leading: {target} has not taken over"))
        }
        Event::ConfigurationChanged { configuration } => {
            ("members", format!("{member} now counts {}", labels::members(configuration)))
        }
        Event::VoteGranted { .. } | Event::BecameFollower { .. } | Event::CommitAdvanced { .. } => {
            return None;
        }
    })
}

/// Describes why the leader `member` has started a transfer by itself.
pub(crate) fn describe_transfer(member: NodeId, transfer: AutomaticTransfer) -> String {
    let AutomaticTransfer { target, reason, latency_us, target_latency_us } = transfer;
    match reason {
        TransferReason::Priority => format!("{member} finds that {target} has a higher priority"),
        TransferReason::Connectivity => format!("{member} finds that {target} reaches more voters"),
        TransferReason::Impeded | TransferReason::Stalled | TransferReason::Congested => {
            format!("{member} cannot lead, and gives way to {target}")
        }
        TransferReason::SlowNetwork
        | TransferReason::SlowDisk
        | TransferReason::SchedulingDelay => format!(
            "{member} needs {} ms for a write, and finds that {target} would need {} ms",
            latency_us / 1_000,
            target_latency_us / 1_000
        ),
    }
}

/// Replaces the operating system's messages for simulated disk errors in `text` with fixed ones.
/// The messages differ between systems, and WebAssembly has none.
pub(crate) fn normalize_disk_errors(text: &str) -> String {
    let errors =
        [(5, "the disk has failed"), (24, "too many files are open"), (28, "the disk is full")];
    errors.into_iter().fold(text.to_owned(), |text, (code, ours)| {
        text.replace(&std::io::Error::from_raw_os_error(code).to_string(), ours)
    })
}

/// Describes the cut of `links`: as a partition if the network now has exactly two sides, and
/// otherwise link by link. `is_cut` gives the state of any link after the cut.
pub(crate) fn describe_cut(
    links: &[(usize, usize)],
    is_cut: impl Fn((usize, usize)) -> bool,
    machines: usize,
) -> String {
    let all = || 0..machines;
    // One side is the first machine of the cut, with all machines that are still connected to it in
    // both directions.
    let first = links.first().map_or(0, |link| link.0);
    let side: Vec<usize> = all()
        .filter(|&other| other == first || !is_cut((first, other)) && !is_cut((other, first)))
        .collect();
    let others: Vec<usize> = all().filter(|other| !side.contains(other)).collect();
    let is_split = !others.is_empty()
        && all().all(|from| {
            all().all(|to| {
                from == to || is_cut((from, to)) == (side.contains(&from) != side.contains(&to))
            })
        });
    if is_split {
        return format!(
            "the network splits, with {} on one side and {} on the other",
            names(&side),
            names(&others)
        );
    }
    each_way(links, "no longer hears", "no longer hear")
}

/// Returns a sentence that tells the user that the network links `links` work again.
pub(crate) fn describe_heal(links: &[(usize, usize)], machines: usize) -> String {
    if links.len() > machines {
        "the network is whole again".to_owned()
    } else {
        each_way(links, "hears", "hear")
    }
}

/// Describes directed network links in words, such as “n2 n3 hear n1”. There is one clause per
/// sender, or a single clause if all links have the same receiver. `hears` and `hear` are the
/// singular and plural of the verb to use.
fn each_way(links: &[(usize, usize)], hears: &str, hear: &str) -> String {
    let mut by_sender: BTreeMap<usize, Vec<usize>> = BTreeMap::new();
    for &(from, to) in links {
        by_sender.entry(from).or_default().push(to);
    }
    if let Some(&(_, receiver)) = links.first()
        && links.iter().all(|&(_, to)| to == receiver)
    {
        return format!(
            "{} {hears} {}",
            names(&[receiver]),
            names(&by_sender.into_keys().collect::<Vec<_>>())
        );
    }
    if by_sender.len() > MAX_SENDERS {
        return format!("some members {hear} some others");
    }
    let told = by_sender.iter().map(|(from, to)| {
        format!("{} {} {}", names(to), if to.len() == 1 { hears } else { hear }, names(&[*from]))
    });
    told.collect::<Vec<_>>().join(", ")
}

fn names(machines: &[usize]) -> String {
    machines.iter().map(|machine| format!("n{}", machine + 1)).collect::<Vec<_>>().join(" ")
}
