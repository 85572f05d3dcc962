//! Situations that the simulated operator does not create: volumes of other installations,
//! changes of URLs, weighted votes, and a resize during a recovery.

use tenure_replica::identity::{History, HistoryId};
use tenure_runtime::NodeId;
use tenure_runtime::raft::{Configuration, Voters};

use super::*;
use crate::declaration::{Declaration, DeclaredMember, Recovery, RecoverySource};
use crate::status::{
    Data, DurableState, ListedMember, Pause, Poll, Recoveries, Status, StoredLog, View,
};

fn process(number: u64) -> DeclaredMember {
    DeclaredMember::new(format!("n{number}"), format!("http://n{number}:2380"))
}

fn history(id: u64) -> History {
    History::with_id(HistoryId::new(id))
}

fn configuration(weights: [u32; 3]) -> Configuration {
    let voters = Voters::weighted((1..).filter_map(NodeId::new).zip(weights));
    Configuration { voters, ..Configuration::default() }
}

fn pause(status: &mut Status, creators: &[u64]) {
    let creators = creators.iter().map(|&number| process(number).name).collect();
    data(status).state.pause = Some(Pause { recovery: 1, creators });
}

/// Removes the last member from the declarations of `statuses`.
fn shrink(statuses: &mut [Status]) {
    for status in statuses {
        status.declaration.as_mut().unwrap().members.pop();
    }
}

/// Returns the statuses of three healthy members with the ids 1 to 3. The first one leads.
fn healthy() -> [Status; 3] {
    let listed = |id| {
        let DeclaredMember { name, peer_url, .. } = process(id);
        ListedMember { id, name, peer_urls: vec![peer_url], is_voter: true, priority: 0 }
    };
    [1, 2, 3].map(|id| Status {
        process: process(id),
        declaration: Some(Declaration { members: (1..=3).map(process).collect(), recovery: None }),
        data: Some(Data {
            member_id: id,
            history: history(100),
            state: DurableState::default(),
            is_rejected: false,
            log: None,
        }),
        view: Some(View {
            is_leader: id == 1,
            has_quorum: true,
            members: (1..=3).map(listed).collect(),
            configuration: configuration([1; 3]),
            ..View::default()
        }),
        recoveries: Recoveries::default(),
        shutdown: None,
    })
}

fn seen_by(position: usize, statuses: &[Status]) -> Observation {
    let mut others = statuses.to_vec();
    let own = others.remove(position);
    let polled = |status: Status| (status.process.clone(), Poll::Status(status.into()));
    let declaration = own.declaration.as_ref().unwrap();
    let undeclared = others.extract_if(.., |it| !declaration.contains(&it.process.name)).collect();
    Observation { own, peers: others.into_iter().map(polled).collect(), undeclared }
}

fn data(status: &mut Status) -> &mut Data {
    status.data.as_mut().unwrap()
}

fn declare_recovery(status: &mut Status) {
    let recovery =
        Recovery { number: 1, from: RecoverySource::Survivors, args: Vec::new(), survivor: None };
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
    data(&mut statuses[2]).history = History { recovery: 7, ..history(200) };
    statuses[2].view = None;
    assert_eq!(next_action(&seen_by(0, &statuses)), Action::Run);
    assert_eq!(needed_changes(&seen_by(0, &statuses)), []);
    assert_waits(&seen_by(2, &statuses), "belongs to another cluster");
}

#[test]
fn a_recovery_chooses_neither_a_corrupt_state_nor_between_two_clusters() {
    let mut statuses = healthy();
    for status in &mut statuses {
        declare_recovery(status);
        pause(status, &[1, 2, 3]);
        data(status).log = Some(StoredLog { can_force: true, ..StoredLog::default() });
    }
    let mut replaced = History { recovery: 1, ..History::default() };
    replaced.replace(&history(100));
    let forces = Action::Create { origin: Origin::OwnLog, replaced };
    assert_eq!(next_action(&seen_by(2, &statuses)), forces);
    data(&mut statuses[2]).log.as_mut().unwrap().is_disputed = true;
    assert_eq!(next_action(&seen_by(1, &statuses)), forces);
    data(&mut statuses[0]).history = history(200);
    assert_waits(&seen_by(2, &statuses), "each survivor lacks writes");
}

#[test]
fn a_new_installation_uses_up_a_leftover_recovery() {
    let mut statuses = healthy();
    for status in &mut statuses {
        declare_recovery(status);
        status.data = None;
    }
    let bootstraps = Action::Create {
        origin: Origin::Empty,
        replaced: History { recovery: 1, ..History::default() },
    };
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
    let mut statuses = healthy();
    for status in &mut statuses {
        status.declaration.as_mut().unwrap().members[2] = process(4);
    }
    assert_eq!(needed_changes(&seen_by(0, &statuses)), []);
    shrink(&mut statuses);
    assert!(matches!(needed_changes(&seen_by(0, &statuses))[..], [Change::Remove { id: 3, .. }]));
}

#[test]
fn of_two_clusters_with_a_quorum_the_smaller_stops() {
    let mut statuses = healthy();
    data(&mut statuses[0]).history = history(200);
    assert_waits(&seen_by(0, &statuses), "belongs to another cluster");
    assert_eq!(next_action(&seen_by(1, &statuses)), Action::Run);
}

#[test]
fn a_pause_outlasts_a_scale_down_that_hides_a_possible_survivor() {
    let mut statuses = healthy();
    pause(&mut statuses[0], &[3]);
    assert_eq!(next_action(&seen_by(0, &statuses)), Action::Resume);
    pause(&mut statuses[0], &[4]);
    assert_waits(&seen_by(0, &statuses), "n4 may have completed it");
}

#[test]
fn a_process_that_has_seen_a_survivor_does_not_bootstrap_after_a_scale_down() {
    let mut statuses = healthy();
    (statuses[0].data, statuses[0].view) = (None, None);
    statuses[0].recoveries = known_recoveries(&seen_by(0, &statuses));
    statuses[0].declaration.as_mut().unwrap().members.truncate(1);
    assert_waits(&seen_by(0, &statuses[..1]), "a cluster has existed");
    declare_recovery(&mut statuses[0]);
    assert_waits(&seen_by(0, &statuses[..1]), "no declared member has a usable log");
}

#[test]
fn a_caller_counts_only_if_its_declaration_has_this_process() {
    let [mut own, caller, _] = healthy();
    (own.data, own.view) = (None, None);
    let mut seen = Observation { own, peers: Vec::new(), undeclared: vec![caller] };
    assert_eq!(known_recoveries(&seen).witnessed, Some(0));
    let declared = &mut seen.undeclared[0].declaration.as_mut().unwrap().members[0];
    declared.peer_url = "http://n1.elsewhere:2380".to_owned();
    assert!(matches!(next_action(&seen), Action::Create { .. }));
}

#[test]
fn a_member_may_move_but_a_copy_of_the_cluster_does_not_start() {
    let mut statuses = healthy();
    for status in &mut statuses {
        status.view = None;
    }
    data(&mut statuses[0]).state.member_urls =
        ["old1", "n2"].map(|host| format!("http://{host}:1")).into();
    assert_eq!(next_action(&seen_by(0, &statuses)), Action::Run);
    data(&mut statuses[0]).state.member_urls =
        ["old1", "old2"].map(|host| format!("http://{host}:1")).into();
    assert_waits(&seen_by(0, &statuses), "belongs to a cluster at");
    statuses[1] = healthy()[1].clone();
    assert_eq!(next_action(&seen_by(0, &statuses)), Action::Run);
}

#[test]
fn an_undeclared_voter_stays_while_the_quorum_needs_it() {
    let mut statuses = healthy();
    shrink(&mut statuses);
    assert!(matches!(needed_changes(&seen_by(0, &statuses))[..], [Change::Remove { id: 3, .. }]));
    statuses[1].view = None;
    assert_eq!(needed_changes(&seen_by(0, &statuses)), []);
}

#[test]
fn a_declaration_may_enable_tls_and_shrink_the_cluster_at_once() {
    let mut statuses = healthy();
    shrink(&mut statuses);
    let mut seen = seen_by(0, &statuses);
    seen.peers[0].1 = Poll::Unreadable(String::new());
    // The restarts that enable TLS wait for the removal, so the removal must not wait for them.
    assert!(reason_to_stay(&seen).is_some());
    assert!(matches!(needed_changes(&seen)[..], [Change::Remove { id: 3, .. }]));
    seen.peers[0].1 = Poll::Silent(String::new());
    assert_eq!(needed_changes(&seen), []);
}

#[test]
fn a_quorum_is_counted_in_votes() {
    let mut statuses = healthy();
    assert_eq!(reason_to_stay(&seen_by(0, &statuses)), None);
    statuses[0].view.as_mut().unwrap().configuration = configuration([2, 1, 1]);
    assert!(reason_to_stay(&seen_by(0, &statuses)).is_some());

    shrink(&mut statuses);
    assert_eq!(needed_changes(&seen_by(0, &statuses[..2])).len(), 1);
    statuses[0].view.as_mut().unwrap().configuration = configuration([1, 1, 2]);
    assert_eq!(needed_changes(&seen_by(0, &statuses[..2])), []);
}

#[test]
fn a_replacement_gets_its_declared_votes_and_priority() {
    let mut statuses = healthy();
    for status in &mut statuses {
        let declared = &mut status.declaration.as_mut().unwrap().members[2];
        declared.votes = 2.try_into().ok();
        declared.priority = Some(5);
    }
    assert_eq!(
        needed_changes(&seen_by(0, &statuses)),
        [Change::SetPriority { id: 3, priority: 5 }]
    );
    assert!(warning(&seen_by(2, &statuses)).unwrap().contains("declared with 2"));
    statuses[0].view.as_mut().unwrap().members.pop();
    statuses[2].data = None;
    assert!(matches!(needed_changes(&seen_by(0, &statuses))[..], [Change::Add { votes: 2, .. }]));
}

#[test]
fn a_removed_member_that_is_forced_does_not_replace_its_former_cluster() {
    let mut statuses = healthy();
    // The third process has joined the cluster that the member 4 has forced.
    data(&mut statuses[2]).history =
        history(100).forced(HistoryId::from_random(200), NodeId::new(4).unwrap());
    assert_waits(&seen_by(0, &statuses), "will add this process");
    data(&mut statuses[0]).state.removed.push(4);
    assert_eq!(next_action(&seen_by(0, &statuses)), Action::Run);
}

#[test]
fn a_silent_peer_neither_seconds_a_recovery_nor_prolongs_a_withdrawn_restore() {
    let mut statuses = healthy();
    let seen = |statuses: &[Status]| {
        let mut seen = seen_by(0, statuses);
        seen.peers[1].1 = Poll::Silent(String::new());
        seen
    };
    pause(&mut statuses[0], &[2]);
    assert_eq!(next_action(&seen(&statuses)), Action::Resume);

    statuses = healthy();
    statuses.iter_mut().for_each(declare_recovery);
    assert_waits(&seen(&statuses), "needs all members");
    statuses[1].declaration = None;
    assert_eq!(next_action(&seen(&statuses)), Action::Run);
}

#[test]
fn a_foreign_volume_does_not_start_while_the_cluster_restarts() {
    let mut statuses = healthy();
    data(&mut statuses[2]).history = history(200);
    statuses[2].view = None;
    statuses[1].view.as_mut().unwrap().has_quorum = false;
    assert_waits(&seen_by(1, &statuses[1..]), "belongs to another cluster");
    statuses[0].view = None;
    statuses[1].view = None;
    assert_waits(&seen_by(2, &statuses), "belongs to another cluster");
    assert_eq!(next_action(&seen_by(0, &statuses)), Action::Run);
}

#[test]
fn a_member_with_a_stale_file_may_stop() {
    let mut statuses = healthy();
    shrink(&mut statuses[..1]);
    assert_eq!(reason_to_stay(&seen_by(0, &statuses)), None);
    shrink(&mut statuses[1..2]);
    assert!(reason_to_stay(&seen_by(0, &statuses)).is_some());
}

#[test]
fn a_survivor_without_a_quorum_says_why_its_recovery_waits() {
    let mut statuses = healthy();
    declare_recovery(&mut statuses[0]);
    statuses[0].view = Some(View::default());
    assert!(warning(&seen_by(0, &statuses)).unwrap().contains("recovery 1 waits: n2"));
}
