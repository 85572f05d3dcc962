//! The history variables of the model checker: the past events that are needed to check the safety
//! properties (paper, figure 3).

use std::collections::BTreeMap;

use tenure_raft::{Entry, EntryId, Index, NodeId, ReadId, RoleKind, Term};

use super::extension::Extension;
use super::property::require;
use super::server::{Output, Server};
use crate::checkers::CheckResult;

/// The facts that the safety checks need about the steps that led to a state: past leaders,
/// entries, commits and pending reads.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct History {
    /// The leader of each term, and its log when it was elected.
    leaders: BTreeMap<Term, (NodeId, Vec<EntryId>)>,
    /// Every entry that was in any log, with the id of its predecessor. By induction, two logs with
    /// the same entry id are then equal up to that entry.
    entries: BTreeMap<EntryId, (Entry, EntryId)>,
    /// The committed entries, each with the earliest term in which a server knew it to be
    /// committed.
    committed: Vec<(EntryId, Term)>,
    /// For each pending read, the number of entries that were committed when it began.
    reads: BTreeMap<(NodeId, ReadId), usize>,
    extension: Option<Extension>,
}

impl History {
    /// Records a step of a server, and checks the safety properties.
    pub(super) fn record(
        &mut self,
        before: &Server,
        after: &Server,
        output: &Output,
    ) -> CheckResult {
        let id = after.node.id();
        let term = after.node.current_term();
        if let Some(read) = output.begun_read {
            self.reads.insert((id, read), self.committed.len());
        }
        self.match_log(id, &after.log)?;
        if after.node.role() == RoleKind::Leader {
            let log = || {
                after
                    .log
                    .iter()
                    .map(|entry| entry.id)
                    .take_while(|entry| entry.term < term)
                    .collect()
            };
            let (leader, _) = self.leaders.entry(term).or_insert_with(|| (id, log()));
            require("election-safety", *leader == id, || {
                format!("{leader} and {id} lead term {term}")
            })?;
            let led = before.node.role() == RoleKind::Leader && before.node.current_term() == term;
            require("leader-append-only", !led || after.log.starts_with(&before.log), || {
                format!("{id} has changed its log")
            })?;
        }
        let committed = after.log.iter().take(after.node.log().commit_index().0 as usize);
        for entry in committed.chain(&output.applied) {
            self.commit(id, entry.id, term)?;
        }
        self.check_completeness()?;
        self.check_extension(after, output)?;
        for &(read, Index(index)) in &output.ready_reads {
            let needed = self.reads.remove(&(id, read)).unwrap_or_default();
            require("read-sees-committed", index as usize >= needed, || {
                format!(
                    "{id} may read at {index}, and {needed} entries were committed when the read \
                     began"
                )
            })?;
            require("read-index-committed", index as usize <= self.committed.len(), || {
                format!("{id} waits for {index} to serve a read, and that is not committed")
            })?;
        }
        Ok(())
    }

    fn check_extension(&mut self, server: &Server, output: &Output) -> CheckResult {
        if let Some(testimony) = output.testimony {
            let latest_term = self.leaders.keys().next_back().copied().unwrap_or_default();
            let led = self.leaders.iter().rfind(|(_, (id, _))| *id == server.node.id());
            let extension = self.extension.get_or_insert_with(|| Extension::new(latest_term));
            extension.on_response(server, testimony, led.map_or(Term(0), |(&term, _)| term))?;
        }
        let committed = self.committed.iter().map(|&(entry, _)| entry);
        self.extension.as_ref().map_or(Ok(()), |it| it.check_promise(committed))
    }

    fn match_log(&mut self, id: NodeId, log: &[Entry]) -> CheckResult {
        let mut previous = EntryId::default();
        for entry in log {
            let known = self.entries.entry(entry.id).or_insert_with(|| (entry.clone(), previous));
            require("log-matching", (&known.0, known.1) == (entry, previous), || {
                format!("{id} has {} after {previous}, and another log differs from that", entry.id)
            })?;
            previous = entry.id;
        }
        Ok(())
    }

    fn commit(&mut self, id: NodeId, entry: EntryId, term: Term) -> CheckResult {
        let Some((known, since)) = self.committed.get_mut(entry.index.0 as usize - 1) else {
            self.committed.push((entry, term));
            return Ok(());
        };
        *since = term.min(*since);
        require("state-machine-safety", *known == entry, || {
            format!("{id} commits {entry}, and {known} was committed")
        })
    }

    fn check_completeness(&self) -> CheckResult {
        for (&term, (leader, log)) in &self.leaders {
            let lacked =
                self.committed.iter().find(|(entry, since)| *since < term && !log.contains(entry));
            if let Some((entry, since)) = lacked {
                let cause = || {
                    format!(
                        "{leader} leads term {term} without {entry}, \
                         which was committed in term {since}"
                    )
                };
                return require("leader-completeness", false, cause);
            }
        }
        Ok(())
    }
}
