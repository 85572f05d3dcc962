//! What a run was like, for a page to draw at any moment. `docs/internals/laboratory.md` describes
//! the JSON.

use serde::{Serialize, Serializer};

use crate::state::{Health, Role, Seen, State, write_changes};

/// A recorded run.
#[derive(Default, Serialize)]
pub struct Recording {
    /// The number of machines.
    pub machines: usize,
    /// Its length.
    pub length_us: u64,
    /// The trace hash, as `tenure sim` prints it.
    pub hash: String,
    /// Whether there would be more, but for the bounds on a recording.
    pub is_cut_short: bool,
    /// The states of all members over time.
    #[serde(serialize_with = "write_changes")]
    pub(crate) states: Vec<Seen>,
    /// The messages between members, in the order in which they left.
    pub flights: Vec<Flight>,
    /// What the entries of logs contain: index, term, content.
    pub entries: Vec<(u64, u64, String)>,
    /// When links were cut or healed: time, from, to, whether it is cut.
    pub links: Vec<(u64, usize, usize, bool)>,
    /// The requests of clients.
    pub requests: Vec<Request>,
    /// What is worth telling, in words.
    pub moments: Vec<Moment>,
    /// The rule that was broken, if one was.
    pub verdict: Option<Verdict>,
    /// What the run shows, if it belongs to a scene.
    pub facts: Vec<Fact>,
}

/// A message on its way from one machine to another. In JSON an array.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Flight {
    /// When it left.
    pub left_us: u64,
    /// When it arrived; 0 if it was lost.
    pub arrives_us: u64,
    /// The sender's machine.
    pub from: usize,
    /// The receiver's machine.
    pub to: usize,
    /// The name of its kind.
    pub kind: &'static str,
    /// The sender's term.
    pub term: u64,
    /// What it says.
    pub text: String,
}

impl Serialize for Flight {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Flight { left_us, arrives_us, from, to, kind, term, text } = self;
        (left_us, arrives_us, from, to, kind, term, text).serialize(serializer)
    }
}

/// A request of a client. Times are 0 for what did not happen.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize)]
pub struct Request {
    /// Its number.
    pub id: u32,
    /// What is asked.
    pub text: String,
    /// The machine that is asked.
    pub machine: usize,
    /// When the client asked.
    pub asked_us: u64,
    /// When the member received it.
    pub received_us: u64,
    /// When the member answered.
    pub answered_us: u64,
    /// When the client knew.
    pub known_us: u64,
    /// What the client knew then.
    pub response: String,
}

/// Something worth telling.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Moment {
    /// When.
    #[serde(rename = "t")]
    pub at_us: u64,
    /// The machine that it is about, if it is about one.
    #[serde(rename = "m")]
    pub machine: Option<usize>,
    /// What it is about: `leader`, `vote`, `log`, `client`, `members`, `fault` or `healed`.
    pub kind: &'static str,
    /// What happened.
    pub text: String,
}

/// A rule that was broken.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Verdict {
    /// When.
    #[serde(rename = "t")]
    pub at_us: u64,
    /// The checker, as in docs/internals/simulation.md.
    pub checker: &'static str,
    /// What it saw.
    pub cause: String,
}

impl Recording {
    /// The state of a member, counted from 1, after everything that happened until then.
    pub fn state_at(&self, member: usize, at_ms: u64) -> State {
        let until = self.states.iter().take_while(|seen| seen.at_us <= at_ms * 1_000);
        let its = until.filter(|seen| seen.machine + 1 == member).last();
        its.map(|seen| seen.state.clone()).unwrap_or_default()
    }

    /// The state of a member at the end.
    pub fn last_state(&self, member: usize) -> State {
        self.state_at(member, self.length_us)
    }

    /// The leaders of all terms, and when they led: machine, term, from, to.
    pub(crate) fn reigns(&self) -> Vec<(usize, u64, u64, u64)> {
        let mut reigns: Vec<(usize, u64, u64, u64)> = Vec::new();
        let mut open: Vec<Option<usize>> = vec![None; self.machines];
        for Seen { at_us, machine, state } in &self.states {
            let leads = state.role == Role::Leader && state.health != Health::Down;
            match open[*machine] {
                Some(reign) if leads && reigns[reign].1 == state.term => {}
                Some(reign) => {
                    reigns[reign].3 = *at_us;
                    open[*machine] = None;
                }
                None => {}
            }
            if leads && open[*machine].is_none() {
                open[*machine] = Some(reigns.len());
                reigns.push((*machine, state.term, *at_us, self.length_us));
            }
        }
        reigns
    }

    /// Whether a moment with these words was told, and when the first was.
    pub fn told(&self, words: &str) -> Option<u64> {
        self.moments.iter().find(|moment| moment.text.contains(words)).map(|moment| moment.at_us)
    }

    /// A client's request, by its place in the script. An empty one if the run ended before: facts
    /// must not fail for that.
    pub fn request(&self, number: usize) -> Request {
        self.requests.get(number).cloned().unwrap_or_default()
    }

    /// What an entry contains.
    pub fn entry(&self, index: u64, term: u64) -> &str {
        let entry = self.entries.iter().find(|(at, of, _)| (*at, *of) == (index, term));
        entry.map_or("", |(_, _, text)| text)
    }
}

/// Something that the run of a scene shows, and whether it does. Interventions may change that.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Fact {
    /// What.
    pub text: &'static str,
    /// Whether it is so.
    pub holds: bool,
}

impl Fact {
    /// A fact.
    pub fn new(text: &'static str, holds: bool) -> Fact {
        Fact { text, holds }
    }
}
