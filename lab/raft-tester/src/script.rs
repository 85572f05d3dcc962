//! The faults, repairs and client requests of a run, in the notation of the laboratory's scripts:
//! `400 crash n1`. `docs/reference/raft-tester.md` lists the verbs.

use std::fmt;

use crate::protocol::{NodeId, quote};

const UNKNOWN_VERB: &str = "unknown verb, or wrong number of arguments";

/// A directed link: the sender and the receiver.
pub type Link = (NodeId, NodeId);

/// An action and its time. A step comes before all other events of its millisecond.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Step {
    /// The time, in milliseconds.
    pub at_ms: u64,
    /// The action.
    pub action: Action,
}

/// A fault, a repair or a client request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Action {
    /// Stops a node, which keeps only its disk.
    Crash(NodeId),
    /// Crashes a node during the next step that changes its disk, and restarts it at once. The
    /// crash follows the given number of output lines, or else precedes the step's last change.
    Interrupt(NodeId, Option<usize>),
    /// Starts a node that has crashed.
    Start(NodeId),
    /// Holds back all inputs of a node.
    Pause(NodeId),
    /// Ends a pause.
    Resume(NodeId),
    /// Advances a node's clock by its longest election timeout.
    Timeout(NodeId),
    /// Repeats `Timeout` until the node leads. The later steps of the script wait for that.
    Elect(NodeId),
    /// Gives links a fault, until they are healed.
    Break(LinkFault, Links),
    /// Ends all faults of these links.
    Heal(Links),
    /// Drops a message in flight on a link. The messages are numbered from 1, oldest first.
    Drop(Link, usize),
    /// Delays a message, numbered as for `Drop`, by further milliseconds.
    Hold(Link, usize, u64),
    /// Sends a client's request for a key to a node.
    Request(NodeId, Operation, char),
    /// Repeats the latest write or compare-and-set of a key whose outcome is unknown, at a node.
    Retry(NodeId, char),
    /// Sends an administrator's request to the first node, about the second.
    Admin(NodeId, Change, NodeId),
    /// Asks a node to make these nodes the voters, and to remove all other members.
    SetVoters(NodeId, Vec<NodeId>),
}

/// The kind of an administrator's request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Change {
    /// Adds a voter, or promotes a learner.
    AddVoter,
    /// Adds a learner, or demotes a voter.
    AddLearner,
    /// Removes a voter or a learner.
    Remove,
    /// Transfers the leadership.
    Transfer,
}

impl Change {
    pub(crate) const ALL: [Change; 4] =
        [Change::AddVoter, Change::AddLearner, Change::Remove, Change::Transfer];

    /// Returns the type of the request, which is also its verb in a script.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Change::AddVoter => "add_voter",
            Change::AddLearner => "add_learner",
            Change::Remove => "remove",
            Change::Transfer => "transfer",
        }
    }

    /// Returns a phrase that follows the word "to".
    pub(crate) fn describe(self, node: NodeId) -> String {
        match self {
            Change::AddVoter => format!("make {node} a voter"),
            Change::AddLearner => format!("make {node} a learner"),
            Change::Remove => format!("remove {node}"),
            Change::Transfer => format!("transfer the leadership to {node}"),
        }
    }
}

/// The kind of a client's request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Operation {
    /// Writes a value that no other request writes.
    Write,
    /// Writes 0, which a program may mistake for the absence of a value.
    WriteZero,
    /// Reads the value.
    Read,
    /// Compares and sets. Most expect the value that a client saw last.
    Cas,
}

/// A lasting fault of a link.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum LinkFault {
    /// Drops all messages, including those that are in flight and arrive before the repair.
    Cut,
    /// Drops half of the messages.
    Lose,
    /// Delays all messages by half an election timeout.
    Delay,
    /// Delivers messages twice.
    Double,
    /// Delays half of the messages by up to three election timeouts.
    Reorder,
}

/// A set of directed links.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Links {
    /// All links.
    All,
    /// The links between these nodes and all others, in both directions.
    Around(Vec<NodeId>),
    /// The links from a node.
    From(NodeId),
    /// The links to a node.
    To(NodeId),
    /// Both directions between two nodes.
    Between(NodeId, NodeId),
    /// One direction.
    One(Link),
}

impl Links {
    pub(crate) fn contains(&self, (from, to): Link) -> bool {
        from != to
            && match *self {
                Links::All => true,
                Links::Around(ref side) => side.contains(&from) != side.contains(&to),
                Links::From(node) => from == node,
                Links::To(node) => to == node,
                Links::Between(one, other) => [(one, other), (other, one)].contains(&(from, to)),
                Links::One(link) => link == (from, to),
            }
    }

    /// Returns a phrase that follows the word "messages".
    pub(crate) fn describe(&self) -> String {
        match self {
            Links::All => "on all links".to_owned(),
            Links::Around(side) => format!("between {} and the other nodes", names(side, ", ")),
            Links::From(node) => format!("from {node}"),
            Links::To(node) => format!("to {node}"),
            Links::Between(one, other) => format!("between {one} and {other}"),
            Links::One((from, to)) => format!("from {from} to {to}"),
        }
    }
}

/// Joins the names of `nodes`.
pub(crate) fn names(nodes: &[NodeId], separator: &str) -> String {
    nodes.iter().map(NodeId::to_string).collect::<Vec<_>>().join(separator)
}

/// Returns a phrase about [`Action::SetVoters`] that follows the word "to".
pub(crate) fn describe_voters(voters: &[NodeId]) -> String {
    format!("set the voters to {}", names(voters, " "))
}

impl Action {
    /// Whether the action is a fault, rather than a repair or a request.
    pub fn is_fault(&self) -> bool {
        !matches!(
            self,
            Action::Start(_)
                | Action::Resume(_)
                | Action::Heal(_)
                | Action::Request(..)
                | Action::Retry(..)
                | Action::Admin(..)
                | Action::SetVoters(..)
        )
    }

    /// Whether the action is an administrator's request, which only the stage `membership` has.
    pub fn is_administrative(&self) -> bool {
        matches!(self, Action::Admin(..) | Action::SetVoters(..))
    }

    /// Returns the action in words.
    pub fn describe(&self) -> String {
        match self {
            Action::Crash(node) => format!("{node} crashes"),
            Action::Interrupt(node, _) => format!("{node} will crash during its next store"),
            Action::Start(node) => format!("{node} restarts"),
            Action::Pause(node) => format!("{node} is paused"),
            Action::Resume(node) => format!("{node} resumes"),
            Action::Timeout(node) => format!("{node}'s timer expires early"),
            Action::Elect(node) => format!("{node}'s timer expires early until it leads"),
            Action::Break(fault, links) => {
                let verb = match fault {
                    LinkFault::Cut => "drops all",
                    LinkFault::Lose => "drops half of the",
                    LinkFault::Delay => "delays",
                    LinkFault::Double => "duplicates",
                    LinkFault::Reorder => "delays some",
                };
                format!("the network {verb} messages {}", links.describe())
            }
            Action::Heal(links) => format!("the network heals {}", links.describe()),
            Action::Drop((from, to), _) => format!("a message from {from} to {to} is dropped"),
            Action::Hold((from, to), _, ms) => {
                format!("a message from {from} to {to} is delayed by {ms} ms")
            }
            Action::Retry(node, key) => {
                format!("a client repeats its request for the key {key} at {node}")
            }
            Action::Admin(node, change, target) => {
                format!("the administrator asks {node} to {}", change.describe(*target))
            }
            Action::SetVoters(node, voters) => {
                format!("the administrator asks {node} to {}", describe_voters(voters))
            }
            Action::Request(node, operation, key) => {
                let verb = match operation {
                    Operation::Write => "write",
                    Operation::WriteZero => "write 0 to",
                    Operation::Read => "read",
                    Operation::Cas => "compare and set",
                };
                format!("a client asks {node} to {verb} the key {key}")
            }
        }
    }

    /// Parses a verb and its arguments, for a cluster of `nodes` nodes. The error is a reason that
    /// can be shown to the user.
    pub fn parse(text: &str, nodes: usize) -> Result<Action, String> {
        let node = |name: &str| match name.parse()? {
            NodeId(number) if number < nodes => Ok(NodeId(number)),
            id => Err(format!("there is no member {id}")),
        };
        let link = |word: &str| {
            let (from, to) = word.split_once('>').ok_or("expected a link, such as n1>n2")?;
            Ok::<_, String>((node(from)?, node(to)?))
        };
        let links = |words: &[&str]| match *words {
            [] => Ok(Links::All),
            [word] if word.contains('>') => link(word).map(Links::One),
            [name] => Ok(Links::Around(vec![node(name)?])),
            [one, other] => Ok(Links::Between(node(one)?, node(other)?)),
            _ => Err("a link has two members".to_owned()),
        };
        let words: Vec<&str> = text.split_whitespace().collect();
        Ok(match words[..] {
            ["crash", name] => Action::Crash(node(name)?),
            ["interrupt", name] => Action::Interrupt(node(name)?, None),
            ["interrupt", name, count] => Action::Interrupt(node(name)?, Some(number(count)?)),
            ["start", name] => Action::Start(node(name)?),
            ["pause", name] => Action::Pause(node(name)?),
            ["resume", name] => Action::Resume(node(name)?),
            ["timeout", name] => Action::Timeout(node(name)?),
            ["elect", name] => Action::Elect(node(name)?),
            ["mute", name] => Action::Break(LinkFault::Cut, Links::From(node(name)?)),
            ["deafen", name] => Action::Break(LinkFault::Cut, Links::To(node(name)?)),
            ["split", ref side @ ..] => {
                let side = side.iter().map(|name| node(name)).collect::<Result<_, _>>()?;
                Action::Break(LinkFault::Cut, Links::Around(side))
            }
            ["cut", ref rest @ ..] => Action::Break(LinkFault::Cut, links(rest)?),
            ["lose", ref rest @ ..] => Action::Break(LinkFault::Lose, links(rest)?),
            ["delay", ref rest @ ..] => Action::Break(LinkFault::Delay, links(rest)?),
            ["double", ref rest @ ..] => Action::Break(LinkFault::Double, links(rest)?),
            ["reorder", ref rest @ ..] => Action::Break(LinkFault::Reorder, links(rest)?),
            ["heal", ref rest @ ..] => Action::Heal(links(rest)?),
            ["drop" | "hold", _, "0", ..] => return Err("messages count from 1".to_owned()),
            ["drop", word, nth] => Action::Drop(link(word)?, number(nth)?),
            ["hold", word, nth, ms] => Action::Hold(link(word)?, number(nth)?, number(ms)? as u64),
            ["write", name, word, "0"] => {
                Action::Request(node(name)?, Operation::WriteZero, key(word)?)
            }
            // The laboratory's buttons use etcd's verbs for all engines.
            ["write" | "put", name, word] => {
                Action::Request(node(name)?, Operation::Write, key(word)?)
            }
            ["read" | "get", name, word] => {
                Action::Request(node(name)?, Operation::Read, key(word)?)
            }
            ["cas", name, word] => Action::Request(node(name)?, Operation::Cas, key(word)?),
            ["retry", name, word] => Action::Retry(node(name)?, key(word)?),
            ["set_voters", name, ref voters @ ..] if !voters.is_empty() => {
                if (1..voters.len()).any(|at| voters[..at].contains(&voters[at])) {
                    return Err("a voter is named twice".to_owned());
                }
                let voters = voters.iter().map(|name| node(name)).collect::<Result<_, _>>()?;
                Action::SetVoters(node(name)?, voters)
            }
            [verb, name, target] => {
                let change = Change::ALL.into_iter().find(|change| change.name() == verb);
                let change = change.ok_or(UNKNOWN_VERB)?;
                Action::Admin(node(name)?, change, node(target)?)
            }
            _ => return Err(UNKNOWN_VERB.to_owned()),
        })
    }
}

fn number(word: &str) -> Result<usize, String> {
    let number: u32 = word.parse().map_err(|_| format!("“{}” is not a number", quote(word)))?;
    Ok(number as usize)
}

fn key(word: &str) -> Result<char, String> {
    word.parse().ok().filter(char::is_ascii_lowercase).ok_or("a key is one letter".to_owned())
}

/// Parses steps that are separated by commas or newlines, for a cluster of `nodes` nodes. The error
/// names the invalid step.
pub fn parse_script(text: &str, nodes: usize) -> Result<Vec<Step>, String> {
    let step = |line: &str| {
        let (time, action) = line.split_once(' ').ok_or("expected a time and a verb")?;
        Ok::<_, String>(Step { at_ms: number(time)? as u64, action: Action::parse(action, nodes)? })
    };
    text.split(['\n', ','])
        .map(str::trim)
        .filter(|line| !line.is_empty())
        .map(|line| step(line).map_err(|reason| format!("“{}”: {reason}", quote(line))))
        .collect()
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.at_ms, self.action)
    }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Action::Crash(node) => write!(f, "crash {node}"),
            Action::Interrupt(node, None) => write!(f, "interrupt {node}"),
            Action::Interrupt(node, Some(lines)) => write!(f, "interrupt {node} {lines}"),
            Action::Start(node) => write!(f, "start {node}"),
            Action::Pause(node) => write!(f, "pause {node}"),
            Action::Resume(node) => write!(f, "resume {node}"),
            Action::Timeout(node) => write!(f, "timeout {node}"),
            Action::Elect(node) => write!(f, "elect {node}"),
            Action::Break(LinkFault::Cut, Links::From(node)) => write!(f, "mute {node}"),
            Action::Break(LinkFault::Cut, Links::To(node)) => write!(f, "deafen {node}"),
            Action::Break(LinkFault::Cut, Links::Around(side)) if side.len() != 1 => {
                write!(f, "split {}", names(side, " "))
            }
            Action::Break(fault, links) => write!(f, "{}{}", verb(fault), arguments(links)),
            Action::Heal(links) => write!(f, "heal{}", arguments(links)),
            Action::Drop((from, to), nth) => write!(f, "drop {from}>{to} {nth}"),
            Action::Hold((from, to), nth, ms) => write!(f, "hold {from}>{to} {nth} {ms}"),
            Action::Retry(node, key) => write!(f, "retry {node} {key}"),
            Action::Admin(node, change, target) => write!(f, "{} {node} {target}", change.name()),
            Action::SetVoters(node, voters) => {
                write!(f, "set_voters {node} {}", names(voters, " "))
            }
            Action::Request(node, Operation::WriteZero, key) => write!(f, "write {node} {key} 0"),
            Action::Request(node, operation, key) => write!(f, "{} {node} {key}", verb(operation)),
        }
    }
}

fn verb(variant: &dyn fmt::Debug) -> String {
    format!("{variant:?}").to_lowercase()
}

fn arguments(links: &Links) -> String {
    match links {
        Links::All => String::new(),
        Links::Around(side) if side.len() == 1 => format!(" {}", side[0]),
        Links::Between(one, other) => format!(" {one} {other}"),
        Links::One((from, to)) => format!(" {from}>{to}"),
        // The notation has these sets only for cuts.
        Links::Around(_) | Links::From(_) | Links::To(_) => format!(" {}", links.describe()),
    }
}
