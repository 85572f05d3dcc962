//! Situations that the simulated operator does not create: volumes of other installations,
//! changes of URLs, and a resize during a recovery.

use super::*;
use crate::declaration::{Declaration, DeclaredMember, Recovery, RecoverySource};
use crate::status::{Data, DurableState, Lineage, ListedMember, LogEnd, Poll, Status, View};

fn process(number: u64) -> DeclaredMember {
    DeclaredMember { name: format!("n{number}"), peer_url: format!("http://n{number}:2380") }
}

/// Returns the statuses of three healthy members with the ids 1 to 3. The first one leads.
fn healthy() -> [Status; 3] {
    let listed = |id| {
        let DeclaredMember { name, peer_url } = process(id);
        ListedMember { id, name, peer_urls: vec![peer_url], is_voter: true }
    };
    [1, 2, 3].map(|id| Status {
        process: process(id),
        declaration: Some(Declaration { members: (1..=3).map(process).collect(), recovery: None }),
        data: Some(Data {
            member_id: id,
            state: DurableState::new(Lineage { id: 100, recovery: 0, replaces: Vec::new() }),
            is_rejected: false,
            log_end: None,
        }),
        view: Some(View {
            is_leader: id == 1,
            has_quorum: true,
            members: (1..=3).map(listed).collect(),
            removed: Vec::new(),
        }),
        witnessed: None,
        shutdown: None,
    })
}

fn seen_by(position: usize, statuses: &[Status]) -> Observation {
    let mut others = statuses.to_vec();
    let own = others.remove(position);
    let polled = |status: Status| (status.process.clone(), Poll::Status(status.into()));
    Observation { own, peers: others.into_iter().map(polled).collect(), callers: Vec::new() }
}

fn data(status: &mut Status) -> &mut Data {
    status.data.as_mut().unwrap()
}

fn declare_recovery(status: &mut Status) {
    let recovery = Recovery { number: 1, from: RecoverySource::Survivors, args: Vec::new() };
    status.declaration.as_mut().unwrap().recovery = Some(recovery);
    status.view = None;
}

#[track_caller]
fn assert_waits(seen: &Observation, reason: &str) {
    let action = next_action(seen);
    assert!(matches!(&action, Action::Wait(found) if found.contains(reason)), "{action}");
}

#[test]
fn a_volume_of_another_installation_neither_displaces_the_cluster_nor_is_discarded() {
    let mut statuses = healthy();
    data(&mut statuses[2]).state.lineage = Lineage { id: 200, recovery: 7, replaces: vec![150] };
    statuses[2].view = None;
    assert_eq!(next_action(&seen_by(0, &statuses)), Action::Run);
    assert_eq!(needed_changes(&seen_by(0, &statuses)), []);
    assert_waits(&seen_by(2, &statuses), "serves another cluster");
}

#[test]
fn a_recovery_does_not_choose_between_two_clusters() {
    let mut statuses = healthy();
    for status in &mut statuses {
        declare_recovery(status);
        data(status).state.paused_for = (1..=3).map(|it| process(it).name).collect();
        data(status).log_end = Some(LogEnd { term: 2, index: 9, can_force: true });
    }
    let forces = Action::Create { origin: Origin::OwnLog, recovery: 1, replaces: vec![100] };
    assert_eq!(next_action(&seen_by(2, &statuses)), forces);
    data(&mut statuses[0]).state.lineage.id = 200;
    assert_waits(&seen_by(2, &statuses), "different clusters");
}

#[test]
fn a_new_installation_uses_up_a_leftover_recovery() {
    let mut statuses = healthy();
    for status in &mut statuses {
        declare_recovery(status);
        status.data = None;
    }
    let bootstraps = Action::Create { origin: Origin::Empty, recovery: 1, replaces: Vec::new() };
    assert_eq!(next_action(&seen_by(0, &statuses)), bootstraps);
}

#[test]
fn a_member_that_has_enabled_tls_updates_its_url_and_counts_as_up() {
    let mut statuses = healthy();
    let peer_url = "https://n3:2380".to_owned();
    statuses[2].process.peer_url.clone_from(&peer_url);
    assert_eq!(needed_changes(&seen_by(2, &statuses)), [Change::Update { id: 3, peer_url }]);

    let mut seen = seen_by(1, &statuses);
    seen.peers[1].1 = Poll::Unreadable(String::new());
    assert_eq!(reason_to_stay(&seen), None);
    seen.peers[1].1 = Poll::Silent(String::new());
    assert!(reason_to_stay(&seen).is_some());
}

#[test]
fn a_voter_is_not_removed_before_its_successor_votes() {
    let mut seen = seen_by(0, &healthy()[..2]);
    seen.own.declaration.as_mut().unwrap().members[2] = process(4);
    assert_eq!(needed_changes(&seen), []);
    seen.own.declaration.as_mut().unwrap().members.pop();
    assert!(matches!(needed_changes(&seen)[..], [Change::Remove { id: 3, .. }]));
}

#[test]
fn of_two_clusters_with_a_quorum_the_smaller_stops() {
    let mut statuses = healthy();
    data(&mut statuses[0]).state.lineage.id = 200;
    assert_waits(&seen_by(0, &statuses), "serves another cluster");
    assert_eq!(next_action(&seen_by(1, &statuses)), Action::Run);
}

#[test]
fn a_pause_outlasts_a_scale_down_that_hides_a_possible_survivor() {
    let mut statuses = healthy();
    data(&mut statuses[0]).state.paused_for.insert("n3".to_owned());
    assert_eq!(next_action(&seen_by(0, &statuses)), Action::Resume);
    data(&mut statuses[0]).state.paused_for.insert("n4".to_owned());
    assert_waits(&seen_by(0, &statuses), "n4 may have completed it");
}

#[test]
fn a_process_that_has_seen_a_survivor_does_not_bootstrap_after_a_scale_down() {
    let mut statuses = healthy();
    (statuses[0].data, statuses[0].view) = (None, None);
    assert_eq!(next_action(&seen_by(0, &statuses)), Action::Witness(0));
    statuses[0].witnessed = Some(0);
    statuses[0].declaration.as_mut().unwrap().members.truncate(1);
    assert_waits(&seen_by(0, &statuses[..1]), "a cluster has existed");
    declare_recovery(&mut statuses[0]);
    assert_waits(&seen_by(0, &statuses[..1]), "no declared member has a usable log");
}

#[test]
fn a_caller_counts_only_if_its_declaration_has_this_process() {
    let [mut own, caller, _] = healthy();
    (own.data, own.view) = (None, None);
    let mut seen = Observation { own, peers: Vec::new(), callers: vec![caller] };
    assert_eq!(next_action(&seen), Action::Witness(0));
    let declared = &mut seen.callers[0].declaration.as_mut().unwrap().members[0];
    declared.peer_url = "http://n1.elsewhere:2380".to_owned();
    assert!(matches!(next_action(&seen), Action::Create { .. }));
}

#[test]
fn a_member_may_move_but_a_copy_of_the_cluster_does_not_start() {
    let mut statuses = healthy();
    for status in &mut statuses {
        status.view = None;
    }
    data(&mut statuses[0]).state.member_hosts = ["old1", "n2"].map(String::from).into();
    assert_eq!(next_action(&seen_by(0, &statuses)), Action::Run);
    data(&mut statuses[0]).state.member_hosts = ["old1", "old2"].map(String::from).into();
    assert_waits(&seen_by(0, &statuses), "belongs to a cluster on the hosts");
    statuses[1] = healthy()[1].clone();
    assert_eq!(next_action(&seen_by(0, &statuses)), Action::Run);
}

#[test]
fn an_undeclared_voter_stays_while_the_quorum_needs_it() {
    let mut statuses = healthy();
    statuses[0].declaration.as_mut().unwrap().members.pop();
    assert!(matches!(needed_changes(&seen_by(0, &statuses))[..], [Change::Remove { id: 3, .. }]));
    statuses[1].view = None;
    assert_eq!(needed_changes(&seen_by(0, &statuses)), []);
}

#[test]
fn a_declaration_may_enable_tls_and_shrink_the_cluster_at_once() {
    let mut seen = seen_by(0, &healthy()[..2]);
    seen.own.declaration.as_mut().unwrap().members.pop();
    seen.peers[0].1 = Poll::Unreadable(String::new());
    // The restarts that enable TLS wait for the removal, so the removal must not wait for them.
    assert!(reason_to_stay(&seen).is_some());
    assert!(matches!(needed_changes(&seen)[..], [Change::Remove { id: 3, .. }]));
    seen.peers[0].1 = Poll::Silent(String::new());
    assert_eq!(needed_changes(&seen), []);
}
