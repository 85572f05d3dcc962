//! Early commit (docs/internals/design/consensus.md): the limits on a follower that is the first to
//! commit an entry.
//!
//! The leader's reads cover only the entries that it has announced, and the leader alone decides
//! when a configuration is committed. A client rarely notices a violation, so the rules themselves
//! are checked. The quorum is checked in [`quorum`](super::quorum), as for a leader.

use std::collections::BTreeMap;

use tenure_raft::{EntryId, Envelope, Event, Index, Message, Node, NodeId, Term};
use tenure_replica::PeerMessage;

use crate::checkers::checker::{Checker, Moment};
use crate::checkers::judge::Judge;
use crate::checkers::violation::CheckResult;
use crate::observation::Observation;
use crate::rule::Rule;

/// Checks the entries that a follower commits before its leader.
#[derive(Clone, Default, Debug)]
pub(crate) struct EarlyCommits {
    /// The highest index in each member's `DurableNotice` messages of each term.
    announced: BTreeMap<(NodeId, Term), Index>,
    leaders: BTreeMap<Term, NodeId>,
}

impl Checker for EarlyCommits {
    #[inline]
    fn observe(&mut self, moment: &Moment<'_>, observation: &Observation<'_>) -> CheckResult {
        let committed = &moment.history.committed;
        match observation {
            Observation::Sent { message: PeerMessage::Raft(envelope), .. } => {
                if let Envelope { from, term, message: Message::DurableNotice { index }, .. } =
                    *envelope
                {
                    let known = self.announced.entry((from, term)).or_default();
                    *known = index.max(*known);
                }
                Ok(())
            }
            Observation::Raft { member, event: Event::BecameLeader { term, .. } } => {
                self.leaders.insert(*term, member.id());
                Ok(())
            }
            Observation::Raft { member, event: Event::CommitAdvanced { commit } }
                if committed.is_news(*commit) =>
            {
                self.check(moment.judge, member.node(), committed.last_index(), *commit)
            }
            _ => Ok(()),
        }
    }
}

impl EarlyCommits {
    /// Checks `node`, which is the first to commit the entries after `known`, up to `commit`.
    fn check(&self, judge: &Judge, node: &Node, known: Index, commit: EntryId) -> CheckResult {
        let id = node.id();
        // A leader may have stepped down since it committed the entry.
        if node.leader_id() == Some(id) || self.leaders.get(&commit.term) == Some(&id) {
            return Ok(());
        }
        let Some(leader) = node.leader_id() else {
            judge.skip(Rule::EarlyCommitAnnounced, "the follower has lost its leader since");
            return Ok(());
        };
        let term = node.current_term();
        let announced = self.announced.get(&(leader, term)).copied().unwrap_or_default();
        judge.require(
            Rule::EarlyCommitAnnounced,
            commit.term == term && commit.index <= announced,
            || {
                format!(
                    "{id} commits {commit}, and the leader of term {term} has announced {announced}"
                )
            },
        )?;
        let change = node.log().configuration_index();
        judge.require(Rule::EarlyCommitAnnounced, change <= known, || {
            format!("{id} commits {commit} before its leader commits the configuration at {change}")
        })
    }
}
