//! Log matching (paper §5.3, figure 3): "if two logs contain an entry with the same index and term,
//! then the logs are identical in all entries up through the given index" (behaviour R2).
//!
//! By induction it is enough that an entry with an index and a term is always the same, and always
//! follows an entry of the same term. So every entry that is written to a log, sent to a follower
//! or found on a disk is compared with its first occurrence.

use tenure_raft::{Entry, EntryId, Event, Index, Message, Payload};
use tenure_replica::{LogJob, PeerMessage};
use tenure_sim_cluster::history::{Entries, History};

use crate::checkers::checker::{Checker, Moment};
use crate::checkers::judge::Judge;
use crate::checkers::violation::CheckResult;
use crate::observation::{MemberView, Observation};
use crate::rule::Rule;

/// Checks that an index and a term identify the same entry, with the same preceding entry, in all
/// logs.
#[derive(Clone, Default, Debug)]
pub(crate) struct LogMatching;

impl Checker for LogMatching {
    #[inline]
    fn observe(&mut self, moment: &Moment<'_>, observation: &Observation<'_>) -> CheckResult {
        let judge = moment.judge;
        let history = moment.history;
        match observation {
            Observation::Sent { message: PeerMessage::Raft(envelope), .. } => {
                match &envelope.message {
                    Message::AppendEntries { slice, .. } => {
                        check(judge, &history.entries, slice.prev(), slice.entries())
                    }
                    _ => Ok(()),
                }
            }
            Observation::LogJobBegun { member, job: LogJob::Write { entries, .. }, .. } => {
                let Some(first) = entries.first() else { return Ok(()) };
                let prev_index = first.id.index.previous();
                let prev_term = history.disks.log_of(*member).term_at(prev_index);
                judge.require(Rule::LogMatching, prev_term.is_some(), || {
                    format!("{} is written behind a hole", first.id)
                })?;
                check(
                    judge,
                    &history.entries,
                    EntryId::new(prev_index, prev_term.unwrap_or_default()),
                    entries,
                )
            }
            Observation::Started { recovered, .. } => {
                check(judge, &history.entries, recovered.start, &recovered.entries)
            }
            Observation::Raft { member, event: Event::CommitAdvanced { commit } } => {
                check_proposed(judge, history, member, *commit)
            }
            _ => Ok(()),
        }
    }
}

/// Checks that `entries` follow `prev` without a gap, and that each equals the entry with the same
/// index and term in `known`, if one was observed before.
fn check(judge: &Judge, known: &Entries, mut prev: EntryId, entries: &[Entry]) -> CheckResult {
    for Entry { id, payload, .. } in entries {
        judge.require(
            Rule::LogMatching,
            prev.index.next() == id.index && prev.term <= id.term,
            || format!("{id} follows {prev}"),
        )?;
        if let Some(known) = known.known(*id) {
            judge.require(Rule::LogMatching, known.prev_term == prev.term, || {
                format!(
                    "{id} follows an entry of term {} here and of term {} there",
                    prev.term, known.prev_term
                )
            })?;
            judge.require(Rule::LogMatching, is_same(&known.payload, payload), || {
                format!("{id} is one thing here and another there")
            })?;
        }
        prev = *id;
    }
    Ok(())
}

/// Checks that every newly committed entry up to `commit` was observed earlier, in a log write or a
/// message.
fn check_proposed(
    judge: &Judge,
    history: &History,
    member: &MemberView<'_>,
    commit: EntryId,
) -> CheckResult {
    for index in (history.committed.last_index().0 + 1..=commit.index.0).map(Index) {
        let id = EntryId::new(index, member.node().log().term_at(index).unwrap_or_default());
        judge.require(Rule::LogMatching, history.entries.known(id).is_some(), || {
            format!("{id} is committed, and nobody ever proposed it")
        })?;
    }
    Ok(())
}

/// Whether two payloads are equal. Pointers are compared first, since members usually share the
/// bytes of a command in memory.
fn is_same(one: &Payload, other: &Payload) -> bool {
    match (one, other) {
        (Payload::Command(one), Payload::Command(other)) => {
            (one.as_ptr() == other.as_ptr() && one.len() == other.len()) || one == other
        }
        (one, other) => one == other,
    }
}

#[cfg(test)]
mod tests {
    use tenure_raft::{ClusterTime, Term};

    use super::*;

    fn entry(index: u64, term: u64, command: &'static str) -> Entry {
        Entry {
            id: EntryId::new(Index(index), Term(term)),
            time: ClusterTime(0),
            payload: Payload::Command(command.into()),
        }
    }

    /// Checks `entries` as if they were written after an entry of `prev_term`, and records them in
    /// `known`.
    fn written(known: &mut Entries, prev_term: u64, entries: &[Entry]) -> CheckResult {
        let prev = EntryId::new(entries[0].id.index.previous(), Term(prev_term));
        check(&Judge::default(), known, prev, entries)?;
        known.learn(prev, entries);
        Ok(())
    }

    #[test]
    fn two_commands_with_the_same_index_and_term_are_detected() {
        let mut log = Entries::default();
        written(&mut log, 0, &[entry(1, 1, "a"), entry(2, 1, "b")]).unwrap();
        written(&mut log, 1, &[entry(2, 2, "c")]).unwrap();
        written(&mut log, 1, &[entry(2, 1, "b")]).unwrap();
        assert_eq!(
            written(&mut log, 1, &[entry(2, 1, "x")]).unwrap_err().checker,
            Rule::LogMatching.name()
        );
    }

    #[test]
    fn same_entry_with_different_prefixes_is_detected() {
        let mut log = Entries::default();
        written(&mut log, 0, &[entry(1, 1, "a"), entry(2, 3, "b")]).unwrap();
        assert!(written(&mut log, 2, &[entry(2, 3, "b")]).is_err());
    }

    #[test]
    fn a_gap_is_detected() {
        let entries = [entry(3, 1, "a"), entry(5, 1, "b")];
        assert!(
            check(
                &Judge::default(),
                &Entries::default(),
                EntryId::new(Index(2), Term(1)),
                &entries
            )
            .is_err()
        );
    }
}
