//! The safety rules that every protocol must satisfy under any faults: at most one leader at a
//! time, no read that misses an acknowledged write, no partly committed transaction, and no
//! disagreement about the committed log.

use std::collections::BTreeMap;

use crate::server::{ClientResponse, Id, Request};
use crate::view::{Part, View};

/// A violation of a safety rule.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Verdict {
    /// The time of the violation, in microseconds.
    pub at_us: u64,
    /// The name of the violated rule, such as `one leader at a time`.
    pub rule: &'static str,
    /// A description of the violation.
    pub cause: String,
}

/// A write's key, the time of its invocation, and the time at which it was first acknowledged or
/// read.
struct Write {
    key: char,
    asked_us: u64,
    known_us: Option<u64>,
}

/// Checks the safety rules during a run, and records the first violation.
#[derive(Default)]
pub(crate) struct Checker {
    pub(crate) verdict: Option<Verdict>,
    /// All writes, by their unique value.
    writes: BTreeMap<u32, Write>,
    /// For each log position, the first server that committed an entry there, and the text of that
    /// entry.
    settled: Vec<(Id, String)>,
}

impl Checker {
    fn object(&mut self, at_us: u64, rule: &'static str, cause: String) {
        self.verdict.get_or_insert(Verdict { at_us, rule, cause });
    }

    /// Checks the states of the running servers: at most one leader per epoch, no disagreement
    /// about committed entries, and no transaction that is both committed and aborted.
    pub(crate) fn look(&mut self, at_us: u64, running: &[(Id, &View)]) {
        let mut leaders: BTreeMap<u64, Id> = BTreeMap::new();
        for &(id, view) in running.iter().filter(|(_, view)| view.part == Part::Leads) {
            if let Some(other) = leaders.insert(view.epoch, id) {
                self.object(at_us, "one leader at a time", format!("{other} and {id} both lead"));
            }
        }
        for &(id, view) in running.iter().filter(|(_, view)| view.is_agreed) {
            for (at, entry) in view.log.iter().take(view.settled).enumerate() {
                match self.settled.get(at) {
                    None => self.settled.push((id, entry.text.clone())),
                    Some((_, first)) if *first == entry.text => {}
                    Some((other, first)) => {
                        let cause = format!("{other} has settled {first}, and {id} {}", entry.text);
                        self.object(at_us, "one order for all", cause);
                    }
                }
            }
        }
        let mut decided: BTreeMap<u32, (Id, bool)> = BTreeMap::new();
        for &(id, view) in running {
            for &(transaction, commits) in &view.decided {
                let (first, is_committed) = *decided.entry(transaction).or_insert((id, commits));
                if is_committed != commits {
                    let (yes, no) = if commits { (id, first) } else { (first, id) };
                    let cause = format!("{yes} has committed what {no} has aborted");
                    self.object(at_us, "all or nothing", cause);
                }
            }
        }
    }

    pub(crate) fn on_asked(&mut self, at_us: u64, request: Request) {
        if let Some(value) = request.value {
            self.writes.insert(value, Write { key: request.key, asked_us: at_us, known_us: None });
        }
    }

    /// Records that a write was acknowledged, or checks that a read is not stale. The client sent
    /// `request` at `asked_us`, and received `response` at `at_us`.
    pub(crate) fn on_response(
        &mut self,
        at_us: u64,
        asked_us: u64,
        request: Request,
        response: ClientResponse,
    ) {
        match response {
            ClientResponse::Done => {
                let write = request.value.and_then(|value| self.writes.get_mut(&value));
                if let Some(write) = write {
                    write.known_us.get_or_insert(at_us);
                }
            }
            ClientResponse::Value(seen) => self.on_read(at_us, asked_us, request.key, seen),
            ClientResponse::Refused => {}
        }
    }

    /// Checks that a read did not miss a write that was acknowledged or read before the read began.
    ///
    /// All values are unique, so `seen` identifies the write that the read observed. From now on,
    /// later reads must not miss that write either.
    fn on_read(&mut self, at_us: u64, asked_us: u64, key: char, seen: Option<u32>) {
        if let Some(write) = seen.and_then(|value| self.writes.get_mut(&value)) {
            write.known_us.get_or_insert(at_us);
        }
        let seen = seen.and_then(|value| self.writes.get(&value));
        // Whether the read saw nothing, or a write that had completed before `write` began.
        let is_older = |write: &Write| {
            seen.is_none_or(|seen| seen.known_us.is_some_and(|known_us| known_us < write.asked_us))
        };
        let missed = self.writes.iter().find(|(_, write)| {
            write.key == key
                && write.known_us.is_some_and(|known_us| known_us < asked_us)
                && is_older(write)
        });
        if let Some((&value, _)) = missed {
            let cause =
                format!("{key}={value} was acknowledged or read, and a later read does not see it");
            self.object(at_us, "nothing acknowledged is lost", cause);
        }
    }
}
