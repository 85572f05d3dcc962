//! Decides the steps of a declared recovery, which is a two-phase commit.
//!
//! First every declared process promises durably not to run its member. Then one of them commits,
//! by storing the new history in its member's record. Until then, nothing has changed, and the
//! recovery can be withdrawn or refused.

use std::collections::BTreeSet;

use tenure_replica::identity::History;

use super::action::{Action, Origin};
use super::observation::{Observation, may_be_peers, proves_obsolete};
use super::quorum::is_quorum;
use crate::declaration::{Declaration, Recovery, RecoverySource};
use crate::status::{Data, Pause, Recoveries, Status, StoredLog};

/// Returns the recovery numbers that this process must remember after this observation.
pub(crate) fn known_recoveries(seen: &Observation) -> Recoveries {
    let mut known = seen.own.recoveries;
    for contact in seen.contacts() {
        known.refused = known.refused.max(contact.recoveries.refused);
        // This keeps the process from bootstrapping if a scale-down later hides the survivors.
        if seen.own.data.is_none() {
            known.witnessed =
                known.witnessed.max(contact.data.as_ref().map(|data| data.history.recovery));
        }
    }
    known
}

/// Returns the number of the pending recovery and the reason, if that recovery must be refused
/// because it would replace members that have not agreed to it.
///
/// A refusal is final. A recovery that only waited would succeed in the next network partition.
pub(crate) fn refusal(seen: &Observation) -> Option<(u64, String)> {
    let number = seen.pending_recovery()?.number;
    let declaration = seen.declaration()?;
    let may_run = |data: &Data| {
        !data.is_rejected
            && data.state.pause.is_none()
            && !seen.all().any(|status| proves_obsolete(status, data))
    };
    let is_rival = |status: &&Status| {
        !declaration.contains(&status.process.name) && status.data.as_ref().is_some_and(may_run)
    };
    if let Some(rival) = seen.contacts().find(is_rival) {
        return Some((number, format!("{} runs, and is not declared", rival.process.name)));
    }
    // The status ports of the other voters may be unreachable.
    let view = seen.own.view.as_ref().filter(|view| view.has_quorum)?;
    let declared = view.voters().filter(|voter| voter.is_declared_in(declaration));
    let declared: Vec<_> = declared.map(|voter| voter.id).collect();
    let reason = "the cluster serves, and the declared members are no quorum of it";
    (!is_quorum(&view.configuration, &declared)).then(|| (number, reason.to_owned()))
}

/// Returns the next step of a recovery that all members of `declaration` report.
pub(super) fn recover(
    seen: &Observation,
    declaration: &Declaration,
    recovery: &Recovery,
) -> Result<Action, String> {
    let needs_logs = recovery.from == RecoverySource::Survivors;
    let creators = if needs_logs { &declaration.members[..] } else { &declaration.members[..1] };
    let creators: BTreeSet<String> = creators.iter().map(|member| member.name.clone()).collect();
    let preparation = |status: &Status| {
        let data = status.data.as_ref()?;
        let mut pause = Pause { recovery: recovery.number, creators: creators.clone() };
        // An earlier promise still holds.
        pause.creators.extend(data.state.pause.iter().flat_map(|it| it.creators.clone()));
        if data.state.pause.as_ref() != Some(&pause) {
            return Some(Action::Pause(pause));
        }
        (needs_logs && data.log.is_none()).then_some(Action::ReadLog)
    };
    if let Some(action) = preparation(&seen.own) {
        return Ok(action);
    }
    if let Some(peer) = seen.others().find(|peer| preparation(peer).is_some()) {
        return Err(format!("{} is preparing for the recovery", peer.process.name));
    }
    let first = &declaration.members[0].name;
    if !needs_logs {
        create_at(seen, declaration, first, Origin::Restore(recovery.clone()))
    } else if seen.latest_recovery().is_none() {
        // The recovery was left in the declaration of a new installation.
        create_at(seen, declaration, first, Origin::Empty)
    } else {
        create_at(seen, declaration, best_survivor(seen, recovery)?, Origin::OwnLog)
    }
}

/// Ends a pause if no process can complete the recovery any more. A process that has begun it
/// reports it as pending until it has either failed, or replaced this history.
pub(super) fn resume(seen: &Observation, pause: &Pause) -> Result<Action, String> {
    for name in pause.creators.iter().chain([&seen.own.process.name]) {
        let mut statuses = seen.contacts().chain([&seen.own]);
        let Some(status) = statuses.find(|status| status.process.name == *name) else {
            return Err(format!(
                "{name} may have completed it, and does not respond. Declare and start that \
                 member, or declare a recovery without it"
            ));
        };
        if status.declaration.is_none() || seen.recovery_of(status).is_some() {
            return Err(format!("{name} has not withdrawn it"));
        }
    }
    Ok(Action::Resume)
}

/// A declared process whose data no earlier recovery has replaced.
struct Survivor<'a> {
    name: &'a str,
    data: &'a Data,
    log: &'a StoredLog,
}

impl Survivor<'_> {
    /// Whether this survivor's log has all entries that `other` knows to be committed.
    fn covers(&self, other: &Survivor<'_>) -> bool {
        let committed = &other.log.committed;
        may_be_peers(self.data, other.data)
            && (committed.0.is_none() || self.log.whole.contains(committed))
    }

    fn describe(&self) -> String {
        let StoredLog { last_index, last_term, is_rolled_back, is_disputed, .. } = self.log;
        let rollback = if *is_rolled_back { ", rolled back" } else { "" };
        let dispute = if *is_disputed { ", possibly corrupt" } else { "" };
        format!("{} (entry {last_index} of term {last_term}{rollback}{dispute})", self.name)
    }
}

/// Returns the name of the process whose log continues.
///
/// That is usually the most up-to-date log (paper §5.4.1). But terms say nothing after a rollback,
/// so the log must provably have all committed entries of the others.
fn best_survivor<'a>(seen: &'a Observation, recovery: &Recovery) -> Result<&'a str, String> {
    let survivor = |status: &'a Status| {
        let data = status.data.as_ref().filter(|data| !seen.is_replaced(data))?;
        Some(Survivor { name: &status.process.name, data, log: data.log.as_ref()? })
    };
    let survivors: Vec<_> = seen.all().filter_map(survivor).collect();
    let usable = || survivors.iter().filter(|it| it.log.can_force);
    if usable().next().is_none() {
        return Err("no declared member has a usable log. Declare more, or a restore".to_owned());
    }
    let is_eligible = |it: &&Survivor<'_>| match &recovery.survivor {
        Some(name) => it.name == name,
        // Forcing a cluster would make a corrupt state the reference for all members.
        None if it.log.is_disputed && survivors.len() > 1 => false,
        None => survivors.iter().all(|other| it.covers(other)),
    };
    let best = usable()
        .filter(is_eligible)
        .max_by_key(|it| (!it.log.is_rolled_back, it.log.last_term, it.log.last_index, it.name));
    best.map(|it| it.name).ok_or_else(|| {
        let obstacle = match &recovery.survivor {
            Some(name) => format!("{name} has no usable log"),
            None => "each survivor lacks writes of another, or may be corrupt".to_owned(),
        };
        let choices: Vec<_> = usable().map(Survivor::describe).collect();
        format!(
            "{obstacle}. Set the recovery's \"survivor\" to one of {}. The data of the others will \
             be moved aside",
            choices.join(", ")
        )
    })
}

/// Begins a new history if this process is `creator`, and otherwise waits for that process.
pub(super) fn create_at(
    seen: &Observation,
    declaration: &Declaration,
    creator: &str,
    origin: Origin,
) -> Result<Action, String> {
    if creator != seen.own.process.name {
        return Err(format!("{creator} is creating the cluster, and logs any failure"));
    }
    let recovery = declaration.recovery.as_ref().map_or(0, |recovery| recovery.number);
    let mut replaced = History { recovery, ..History::default() };
    for data in seen.all_data() {
        replaced.replace(&data.history);
    }
    Ok(Action::Create { origin, replaced })
}
