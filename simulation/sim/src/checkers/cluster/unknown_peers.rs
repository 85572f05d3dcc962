//! Checks that a process that is not a member cannot harm a cluster
//! (`docs/internals/design/identity.md`). While there is a leader, or was one recently, an
//! unknown peer's message has no effect. A member that has had no leader for a long time may have
//! to accept the message, which then raises the member's term by at most a bounded step.

use tenure_kv::{KvReplica, Status};
use tenure_raft::Term;
use tenure_replica::PeerMessage;

use crate::checkers::checker::{Checker, Moment};
use crate::checkers::judge::Judge;
use crate::checkers::violation::CheckResult;
use crate::observation::{MemberView, Observation};
use crate::rule::Rule;

/// Checks that a message from a non-member leaves its receiver's status unchanged or, if a
/// leaderless receiver accepts it, raises the term by only a bounded step.
#[derive(Clone, Default, Debug)]
pub(crate) struct UnknownPeers {
    before: Option<Status>,
}

impl Checker for UnknownPeers {
    #[inline]
    fn observe(&mut self, moment: &Moment<'_>, observation: &Observation<'_>) -> CheckResult {
        let judge = moment.judge;
        match observation {
            Observation::UnknownPeerSpoke { member, message, is_heard: true, .. } => {
                check_heard(judge, member, message)
            }
            Observation::UnknownPeerSpoke { member, .. } => {
                self.before = Some(member.replica.kv_status());
                Ok(())
            }
            Observation::UnknownPeerIgnored { member } => {
                let before = self.before.take();
                let after = member.replica.kv_status();
                judge.require(
                    Rule::UnknownPeersChangeNothing,
                    before.is_none_or(|before| before == after),
                    || format!("{} is moved by an unknown peer, and is {after:?}", member.id()),
                )
            }
            _ => Ok(()),
        }
    }
}

/// Checks a message that a member accepts from a non-member: it must be a Raft message, and may
/// raise the member's term by only a bounded step.
fn check_heard(judge: &Judge, member: &MemberView<'_>, message: &PeerMessage) -> CheckResult {
    let PeerMessage::Raft(envelope) = message else {
        return judge.require(Rule::UnknownPeersChangeNothing, false, || {
            format!("{} listens to {message:?}", member.id())
        });
    };
    let node = member.node();
    check_believed(
        judge,
        node.current_term(),
        envelope.term,
        node.believed_term(envelope.from, envelope.term),
    )
}

/// Checks `believed`, the term that a member takes from a non-member's message. It may exceed the
/// member's own term `current` by only a bounded step. It must be `None` if `named`, the term in
/// the message, is higher than any real cluster reaches.
///
/// The bounds are repeated here, since the constants of the code under test must not decide the
/// check.
fn check_believed(
    judge: &Judge,
    current: Term,
    named: Term,
    believed: Option<Term>,
) -> CheckResult {
    let jump = named.0.saturating_sub(current.0);
    let within = match believed {
        Some(term) => jump <= 1 << 48 && term.0 <= current.0 + (1 << 20),
        None => true,
    };
    judge.require(Rule::UnknownPeersChangeNothing, within, || {
        format!("in term {current} an unknown peer names {named}, and {believed:?} is believed")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn excessive_term_jump_is_detected() {
        check_believed(&Judge::default(), Term(5), Term(9), Some(Term(9))).unwrap();
        check_believed(&Judge::default(), Term(5), Term(1 << 62), None).unwrap();
        assert_eq!(
            check_believed(&Judge::default(), Term(5), Term(1 << 30), Some(Term(1 << 30)))
                .unwrap_err()
                .checker,
            Rule::UnknownPeersChangeNothing.name()
        );
        assert!(check_believed(&Judge::default(), Term(5), Term(1 << 62), Some(Term(6))).is_err());
    }
}
