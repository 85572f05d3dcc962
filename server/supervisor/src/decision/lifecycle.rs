//! Decides whether a process runs its member, and how it gets a member if it has none.
//!
//! A bootstrap, a restore and a forced recovery all create a cluster of one member. The other
//! processes then join it in the same way as they would after a change of the declared size.

use std::collections::BTreeSet;
use std::fmt;

use super::observation::{Observation, proves_obsolete};
use crate::declaration::{Declaration, DeclaredMember, Recovery, RecoverySource, host_of};
use crate::status::{Data, Lineage, Status};

/// The next step of a supervisor. Every action except `Run` first stops a running member.
#[derive(PartialEq, Eq, Debug)]
pub(crate) enum Action {
    /// Start the member, or keep it running.
    Run,
    /// Do nothing, for the given reason.
    Wait(String),
    /// Begin a new lineage, with this process as its only member.
    Create { origin: Origin, recovery: u64, replaces: Vec<u64> },
    /// Become the member `member_id`, which the cluster of `contact` has added for this process.
    Join { contact: DeclaredMember, lineage: Lineage, member_id: u64 },
    /// Record in the empty data directory that a cluster with this recovery number exists.
    Witness(u64),
    /// Promise these processes durably not to run the member.
    Pause(BTreeSet<String>),
    /// Withdraw the promise of `Pause`.
    Resume,
    /// Read and publish the end of the log.
    ReadLog,
    /// Remove all other members, to complete `Create` with `Origin::OwnLog`.
    Force,
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Action::Run => write!(f, "running"),
            Action::Wait(reason) => write!(f, "waiting: {reason}"),
            Action::Create { origin: Origin::Empty, .. } => write!(f, "bootstrapping the cluster"),
            Action::Create { recovery, .. } => write!(f, "carrying out recovery {recovery}"),
            Action::Join { contact, .. } => write!(f, "joining the cluster of {}", contact.name),
            Action::Witness(_) => write!(f, "recording that the cluster exists"),
            Action::Pause(_) => write!(f, "pausing for a recovery"),
            Action::Resume => write!(f, "resuming, because the recovery was withdrawn"),
            Action::ReadLog => write!(f, "reading the log for a recovery"),
            Action::Force => write!(f, "forcing a new cluster"),
        }
    }
}

/// The initial data of a new lineage.
#[derive(PartialEq, Eq, Debug)]
pub(crate) enum Origin {
    Empty,
    OwnLog,
    Restore(Recovery),
}

pub(crate) fn next_action(seen: &Observation) -> Action {
    // The record keeps this process from bootstrapping if a scale-down later hides the survivors.
    let data_of_contacts = seen.contacts().filter_map(|status| status.data.as_ref());
    if seen.own.data.is_none()
        && let Some(number) = data_of_contacts.map(|data| data.state.lineage.recovery).max()
        && Some(number) > seen.own.witnessed
    {
        return Action::Witness(number);
    }
    // A function below returns `Err` with the reason if the process must wait.
    let action = match (seen.pending_recovery(), &seen.own.data) {
        (Some(recovery), _) => recover(seen, recovery),
        (None, Some(data)) if !seen.contacts().any(|peer| proves_obsolete(peer, data)) => {
            run(seen, data)
        }
        (None, _) if seen.latest_recovery().is_some() => join(seen),
        (None, _) => bootstrap(seen),
    };
    action.unwrap_or_else(Action::Wait)
}

/// Whether a waiting process should let a rolling update go on to the other pods, by reporting that
/// it is ready. That is so if no cluster serves, and one is to be created.
///
/// A StatefulSet is updated from its last pod to its first, each when the previous one is ready. An
/// update could otherwise never repair the pods that block a bootstrap or a recovery. The first pod
/// stays unready, so that the update does not appear to be complete.
pub(crate) fn yields_to_update(seen: &Observation) -> bool {
    seen.own_declaration().is_ok_and(|it| it.members[0].name != seen.own.process.name)
        && !seen.all().any(Status::has_quorum)
        && (seen.latest_recovery().is_none() || seen.pending_recovery().is_some())
}

fn run(seen: &Observation, data: &Data) -> Result<Action, String> {
    if !data.state.paused_for.is_empty() {
        return resume(seen, data).map_err(|why| format!("paused for a recovery: {why}"));
    }
    if data.state.is_forcing {
        return Ok(Action::Force);
    }
    if data.is_rejected {
        seen.own_declaration()?;
        return Err(format!("the cluster has rejected this member's data. {}", needs_quorum(seen)));
    }
    if seen.own.view.is_none() && is_copied(seen, data) {
        return Err(format!(
            "this data belongs to a cluster on the hosts {:?}. If that cluster has moved here, \
             declare a recovery from the survivors. To copy it, restore a snapshot or the backup",
            data.state.member_hosts
        ));
    }
    // Of two unrelated clusters that both have a quorum, only the one with more processes serves.
    let rank = |status: &Status, data: &Data| {
        let id = data.state.lineage.id;
        let size = seen.all_data().filter(|other| other.state.lineage.id == id).count();
        (status.has_quorum(), size, id)
    };
    for peer in seen.others().filter(|peer| peer.has_quorum()) {
        if let Some(other) = &peer.data
            && other.state.lineage.id != data.state.lineage.id
            && !seen.is_replaced(other)
            && rank(peer, other) > rank(&seen.own, data)
        {
            return Err(format!(
                "{} serves another cluster than the one in this data directory. Delete the data \
                 of the cluster that you do not want",
                peer.process.name
            ));
        }
    }
    Ok(Action::Run)
}

/// Ends a pause if no process can complete the recovery any more. A process that has begun it
/// reports the old declaration until it has either failed, or replaced this lineage.
fn resume(seen: &Observation, data: &Data) -> Result<Action, String> {
    let declaration = seen.unanimous()?;
    match data.state.paused_for.iter().find(|name| !declaration.contains(name)) {
        Some(name) => Err(format!(
            "{name} may have completed it. Declare that member again, or declare a recovery"
        )),
        None => Ok(Action::Resume),
    }
}

/// Whether `data` is from a cluster of several members, none of which is declared here. Such a copy
/// must not start: it would dial the original members, and could take the place of one.
fn is_copied(seen: &Observation, data: &Data) -> bool {
    let hosts = &data.state.member_hosts;
    let declared = seen.peers.iter().map(|(member, _)| member).chain([&seen.own.process]);
    let mut declared_hosts = declared.filter_map(|member| host_of(&member.peer_url));
    // The list is out of date if the others have moved while this member was down.
    let mut serving = seen.others().filter(|it| it.has_quorum()).filter_map(|it| it.data.as_ref());
    !serving.any(|other| other.state.lineage.id == data.state.lineage.id)
        && hosts.len() > 1
        && !declared_hosts.any(|host| hosts.contains(&host))
}

fn needs_quorum(seen: &Observation) -> String {
    format!(
        "The leader will add this process as a new member. If the quorum is lost permanently, \
         declare a recovery with a number above {}",
        seen.latest_recovery().unwrap_or(0)
    )
}

fn join(seen: &Observation) -> Result<Action, String> {
    seen.own_declaration()?;
    if seen.contacts().all(|status| status.data.is_none()) {
        return Err(
            "a cluster has existed, but no member with its data responds. Declare and start \
            the members that have data, or declare a restore. To begin with an empty cluster, stop \
            all members and delete their data directories"
                .to_owned(),
        );
    }
    let offer = |peer: &Status| {
        let view = peer.view.as_ref().filter(|view| view.has_quorum)?;
        let entry = view.find(&seen.own.process).filter(|entry| !entry.has_started())?;
        let data = peer.data.as_ref().filter(|data| !seen.is_replaced(data))?;
        let may_join = seen.own.data.as_ref().is_none_or(|own| proves_obsolete(peer, own));
        may_join.then(|| Action::Join {
            contact: peer.process.clone(),
            lineage: data.state.lineage.clone(),
            member_id: entry.id,
        })
    };
    let action = seen.contacts().find_map(offer);
    action.ok_or_else(|| format!("the cluster exists. {}", needs_quorum(seen)))
}

fn bootstrap(seen: &Observation) -> Result<Action, String> {
    // A process that does not respond may hold the only copy of the data.
    let declaration =
        seen.unanimous().map_err(|why| format!("a bootstrap needs all members, but {why}"))?;
    create_at(seen, declaration, &declaration.members[0].name, Origin::Empty)
}

fn recover(seen: &Observation, recovery: &Recovery) -> Result<Action, String> {
    let declaration = match seen.unanimous() {
        Ok(declaration) => declaration,
        // A running member continues, in case the recovery never becomes possible. A stopped one
        // does not start: its data may be damaged, and the process must stay up for the recovery.
        Err(_) if seen.own.view.is_some() && seen.own_declaration().is_ok() => {
            return Ok(Action::Run);
        }
        Err(why) => {
            return Err(format!("recovery {} needs all members, but {why}", recovery.number));
        }
    };
    let needs_logs = recovery.from == RecoverySource::Survivors;
    let creators = if needs_logs { &declaration.members[..] } else { &declaration.members[..1] };
    let creators: BTreeSet<String> = creators.iter().map(|member| member.name.clone()).collect();
    let preparation = |status: &Status| match &status.data {
        Some(data) if !data.state.paused_for.is_superset(&creators) => {
            Some(Action::Pause(creators.clone()))
        }
        Some(data) if needs_logs && data.log_end.is_none() => Some(Action::ReadLog),
        _ => None,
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
        create_at(seen, declaration, best_survivor(seen)?, Origin::OwnLog)
    }
}

/// Returns the name of the process with the most up-to-date log, which has every committed entry
/// that any survivor has (paper §5.4.1).
fn best_survivor(seen: &Observation) -> Result<&str, String> {
    let mut lineages = BTreeSet::new();
    let mut best = None;
    for status in seen.all() {
        let Some(data) = status.data.as_ref().filter(|data| !seen.is_replaced(data)) else {
            continue;
        };
        lineages.insert(data.state.lineage.id);
        if let Some(end) = data.log_end.filter(|end| end.can_force) {
            best = best.max(Some((end.term, end.index, status.process.name.as_str())));
        }
    }
    match best {
        _ if lineages.len() > 1 => Err("the survivors belong to different clusters. Delete the \
            data of the cluster that you do not want"
            .to_owned()),
        Some((_, _, name)) => Ok(name),
        None => Err("no declared member has a usable log. Declare more, or a restore".to_owned()),
    }
}

/// Begins a new lineage if this process is `creator`, and otherwise waits for that process.
fn create_at(
    seen: &Observation,
    declaration: &Declaration,
    creator: &str,
    origin: Origin,
) -> Result<Action, String> {
    if creator != seen.own.process.name {
        return Err(format!("{creator} is creating the cluster"));
    }
    let mut replaces = BTreeSet::new();
    for data in seen.all_data() {
        replaces.insert(data.state.lineage.id);
        replaces.extend(&data.state.lineage.replaces);
    }
    let recovery = declaration.recovery.as_ref().map_or(0, |recovery| recovery.number);
    Ok(Action::Create { origin, recovery, replaces: replaces.into_iter().collect() })
}
