//! The recording of a run, from which the page can draw any moment. `docs/internals/laboratory.md`
//! says how to get one as JSON.

use serde::{Serialize, Serializer};

use crate::state::{Health, Role, Seen, State, write_changes};

/// A recorded run. Times are in simulated microseconds, and machines are numbered from 0.
#[derive(Default, Serialize)]
pub struct Recording {
    /// The number of machines.
    pub machines: usize,
    /// The length of the recording, in microseconds.
    pub length_us: u64,
    /// The hash that identifies the simulator's run, as `tenure sim` prints it. Empty for protocols
    /// other than Raft.
    pub hash: String,
    /// Whether the recording ends early because it reached its size limit.
    pub is_cut_short: bool,
    /// The time before which the recording of a tested program has gaps, to limit its size.
    pub complete_from_us: u64,
    /// The states of all members over time.
    #[serde(serialize_with = "write_changes")]
    pub(crate) states: Vec<Seen>,
    /// The messages between members, in the order in which they were sent.
    pub flights: Vec<Flight>,
    /// The log entries of a Raft run: index, term, and a label for the content.
    pub entries: Vec<(u64, u64, String)>,
    /// The changes of directed links: time, sender, receiver, and whether the link is now cut.
    pub links: Vec<(u64, usize, usize, bool)>,
    /// The client requests, in the order in which they were sent.
    pub requests: Vec<Request>,
    /// The notable events of the run, described in words.
    pub moments: Vec<Moment>,
    /// The rule violation that a checker found, if any.
    pub verdict: Option<Verdict>,
    /// The expected outcomes of the scripted scenario, each with whether it holds in this run.
    /// Empty if the run was generated from a seed.
    pub facts: Vec<Fact>,
}

/// A message from one machine to another, with its send and arrival times. Serialized as a JSON
/// array.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Flight {
    /// The time at which the message was sent, in microseconds.
    pub left_us: u64,
    /// The time at which the message arrived, in microseconds; 0 if it was lost.
    pub arrives_us: u64,
    /// The sender's machine.
    pub from: usize,
    /// The receiver's machine.
    pub to: usize,
    /// The kind of the message, such as `RequestVote` or `RequestVote yes`.
    pub kind: &'static str,
    /// The sender's term; 0 if the message has none.
    pub term: u64,
    /// A description of the message's content.
    pub text: String,
    /// The properties that most messages do not have.
    pub(crate) details: Details,
}

/// The optional properties of a [`Flight`].
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize)]
pub(crate) struct Details {
    /// A tested program's own name for the kind of the message.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) name: Option<String>,
    /// The time until which a lost message was in flight, unless it was lost at once.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) dropped_us: Option<u64>,
    /// The machine through which the message travels, because the direct link is cut.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) relay: Option<usize>,
}

impl Serialize for Flight {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Flight { left_us, arrives_us, from, to, kind, term, text, details } = self;
        if *details == Details::default() {
            (left_us, arrives_us, from, to, kind, term, text).serialize(serializer)
        } else {
            (left_us, arrives_us, from, to, kind, term, text, details).serialize(serializer)
        }
    }
}

/// A client request and its response. Times are in microseconds, and are 0 for stages that the
/// request did not reach.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize)]
pub struct Request {
    /// The number of the request. A retry has the same number as the first attempt.
    pub id: u32,
    /// A description of the request, such as `put a=1`.
    pub text: String,
    /// The machine to which the request was sent.
    pub machine: usize,
    /// The time at which the client sent the request.
    pub asked_us: u64,
    /// The time at which the member received the request.
    pub received_us: u64,
    /// The time at which the member sent the response.
    #[serde(rename = "answered_us")]
    pub responded_us: u64,
    /// The time at which the client received the response, or gave up waiting.
    pub known_us: u64,
    /// The outcome as the client saw it, such as `done`, `a=1` or `unknown`.
    pub response: String,
}

/// A notable event of a run, described in words for the user.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Moment {
    /// The time of the event, in microseconds.
    #[serde(rename = "t")]
    pub at_us: u64,
    /// The machine that the event concerns, if it concerns a single one.
    #[serde(rename = "m")]
    pub machine: Option<usize>,
    /// The category of the event: `leader`, `vote`, `log`, `client`, `members`, `fault` or
    /// `healed`.
    pub kind: &'static str,
    /// The description of the event.
    pub text: String,
}

/// A rule violation that a checker found in a run.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Verdict {
    /// The time of the violation, in microseconds.
    #[serde(rename = "t")]
    pub at_us: u64,
    /// The name of the checker, as in the simulator's reports. For a protocol other than Raft, the
    /// name of the violated rule.
    pub checker: &'static str,
    /// The definition of the rule, if the Raft tester has checked it; otherwise empty.
    pub statement: &'static str,
    /// A description of the violation. The page marks the members, the entry and the requests that
    /// it names (`page/marks.js`).
    pub cause: String,
    /// The machine whose step violated the rule, if the engine knows it.
    pub machine: Option<usize>,
}

impl Recording {
    /// Returns the state of `member` (counted from 1) after all events up to and including `at_ms`.
    pub fn state_at(&self, member: usize, at_ms: u64) -> State {
        let until = self.states.iter().take_while(|seen| seen.at_us <= at_ms * 1_000);
        let its = until.filter(|seen| seen.machine + 1 == member).last();
        its.map(|seen| seen.state.clone()).unwrap_or_default()
    }

    /// Returns the state of `member` (counted from 1) at the end of the run.
    pub fn last_state(&self, member: usize) -> State {
        self.state_at(member, self.length_us)
    }

    /// Records that the message at `position` among those in flight on `link` was delayed at
    /// `at_us`, or dropped if `delay_us` is `None`.
    pub(crate) fn intercept(
        &mut self,
        at_us: u64,
        link: (usize, usize),
        position: usize,
        delay_us: Option<u64>,
    ) {
        // An intervention comes before all other events of its microsecond.
        let mut in_flight = (self.flights.iter_mut())
            .filter(|it| (it.from, it.to) == link && it.left_us < at_us && at_us <= it.arrives_us);
        let Some(flight) = in_flight.nth(position) else { return };
        let effect = if let Some(delay_us) = delay_us {
            flight.arrives_us += delay_us;
            format!("delayed by {} ms", delay_us / 1_000)
        } else {
            flight.arrives_us = 0;
            flight.details.dropped_us = Some(at_us);
            "dropped".to_owned()
        };
        let kind = match flight.kind.split_once(' ') {
            Some((request, _)) => &format!("response to {request}"),
            None => flight.kind,
        };
        let text = format!("one {kind} from n{} to n{} is {effect}", link.0 + 1, link.1 + 1);
        let place = self.moments.partition_point(|moment| moment.at_us < at_us);
        self.moments.insert(place, Moment { at_us, machine: None, kind: "fault", text });
    }

    /// Returns the terms of all members' entries at `at_ms`, such as `112` for a log of three.
    pub(crate) fn logs_at(&self, at_ms: u64) -> Vec<String> {
        let terms = |state: State| {
            (1..=state.last).filter_map(|at| state.term_at(at)).map(|it| it.to_string()).collect()
        };
        (1..=self.machines).map(|member| terms(self.state_at(member, at_ms))).collect()
    }

    /// Returns the periods of leadership: machine, term, start and end time.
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

    /// Returns the time, in microseconds, of the first [`Moment`] whose text contains `words`.
    pub fn told(&self, words: &str) -> Option<u64> {
        self.moments.iter().find(|moment| moment.text.contains(words)).map(|moment| moment.at_us)
    }

    /// Returns the client request at position `number` (from 0), in the order in which the requests
    /// were sent.
    ///
    /// Returns an empty request if there is none, so that a scene's checks do not panic when a run
    /// ends early.
    pub fn request(&self, number: usize) -> Request {
        self.requests.get(number).cloned().unwrap_or_default()
    }

    /// Returns the label of the log entry with this index and term, or an empty string if there is
    /// no such entry.
    pub fn entry(&self, index: u64, term: u64) -> &str {
        let entry = self.entries.iter().find(|(at, of, _)| (*at, *of) == (index, term));
        entry.map_or("", |(_, _, text)| text)
    }
}

/// An expected outcome of a scripted scenario, and whether it holds in this run. Faults and
/// requests that the user adds may make it false.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Fact {
    /// The statement, as it is shown to the user.
    pub text: &'static str,
    /// Whether the statement is true of this run.
    pub holds: bool,
}

impl Fact {
    /// Creates a fact from a statement and its truth value.
    pub fn new(text: &'static str, holds: bool) -> Fact {
        Fact { text, holds }
    }
}
