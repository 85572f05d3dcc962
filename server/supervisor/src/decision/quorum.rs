//! Decides whether a set of members is a quorum, and whether the voters share a declaration.

use tenure_runtime::raft::quorum::quorum_value;
use tenure_runtime::raft::{Configuration, Quorum};

use super::observation::Observation;
use crate::declaration::Declaration;
use crate::status::View;

/// Whether the members with these ids can elect a leader and commit, as Raft counts their votes.
pub(super) fn is_quorum(configuration: &Configuration, ids: &[u64]) -> bool {
    let suffices = |quorum| quorum_value(configuration, quorum, |id| ids.contains(&id.as_u64()));
    suffices(Quorum::Election) && suffices(Quorum::Commit)
}

/// Checks that a quorum reports the members of `declaration`, and that no voter reports others.
/// Until then, a declaration is only one member's opinion.
pub(super) fn check_agreement(
    seen: &Observation,
    view: &View,
    declaration: &Declaration,
) -> Result<(), String> {
    let mut agreeing = Vec::new();
    for status in seen.contacts().chain([&seen.own]) {
        let Some((data, reported)) = status.data.as_ref().zip(status.declaration.as_ref()) else {
            continue;
        };
        if !view.voters().any(|voter| voter.id == data.member_id) {
            continue;
        }
        if !reported.has_same_members(declaration) {
            return Err(format!("{} has read another declaration", status.process.name));
        }
        agreeing.push(data.member_id);
    }
    if is_quorum(&view.configuration, &agreeing) {
        Ok(())
    } else {
        Err("no quorum of the voters reports this declaration".to_owned())
    }
}
