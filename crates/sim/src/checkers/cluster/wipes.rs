//! Members whose disks were wiped neither vote nor serve, however many they are (ADR 35).
//!
//! The one exemption is a member that reaches no holder of the data: it cannot tell its start from a first bootstrap.
//! When a holder returns, that member stops too, and the holders continue.

use std::collections::{BTreeMap, BTreeSet};

use tenure_raft::NodeId;
use tenure_replica::PeerMessage;

use crate::checkers::checker::{Checker, Moment, Verdict, require};
use crate::observation::{Fault, Observation};

const STAYS_OUT: &str = "wiped-member-stays-out";
const STOPS: &str = "wiped-member-stops";

/// The members that were wiped, and those that were not.
#[derive(Clone, Default, Debug)]
pub(crate) struct Wipes {
    /// Whether each reaches a holder.
    wiped: BTreeMap<NodeId, bool>,
    /// The members at the end of the ordinary run.
    members: BTreeSet<NodeId>,
}

impl Wipes {
    /// Whether any disk was wiped. From then on a member id has two histories, and no other rule applies.
    pub(crate) fn have_begun(&self) -> bool {
        !self.wiped.is_empty()
    }

    fn may_take_part(&self, member: NodeId) -> bool {
        self.wiped.get(&member) != Some(&true)
    }
}

impl Checker for Wipes {
    const RULES: &'static [&'static str] = &[STAYS_OUT, STOPS];

    #[inline]
    fn observe(&mut self, moment: &Moment<'_>, observation: &Observation<'_>) -> Verdict {
        match observation {
            Observation::Fault { member, fault: Fault::Wiped { reaches_holder } } => {
                self.members = moment.history.configuration().members().collect();
                self.wiped.insert(*member, *reaches_holder);
            }
            _ if !self.have_begun() => {}
            Observation::Sent { member, message: message @ PeerMessage::Raft(_), .. } => {
                let id = member.id();
                require(STAYS_OUT, self.may_take_part(id), || {
                    format!("{id} was wiped, and sends {message:?}")
                })?;
            }
            Observation::Settled { member, .. } if member.replica.has_caught_up() => {
                let id = member.id();
                require(STAYS_OUT, self.may_take_part(id), || format!("{id} was wiped, and serves"))?;
            }
            Observation::AtRest { members } => {
                let running: BTreeSet<NodeId> = members.iter().map(crate::MemberView::id).collect();
                let holders: BTreeSet<NodeId> =
                    self.members.iter().copied().filter(|id| !self.wiped.contains_key(id)).collect();
                require(STOPS, holders.is_empty() || running == holders, || {
                    format!("{running:?} run, and {holders:?} have the data")
                })?;
            }
            _ => {}
        }
        Ok(())
    }
}
