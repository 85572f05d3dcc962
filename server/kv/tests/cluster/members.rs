//! Membership changes, which a client may request through any member.

use tenure_kv::{Kv, Proposal, Written};
use tenure_raft::{AppendReply, Configuration, Envelope, Learner, Message, RoleKind};
use tenure_replica::{
    AnyCommand, ChangeFailure, ChangeRefusal, FeatureLevel, MemberChange, MemberInfo, Options,
    PeerMessage, StateMachine,
};
use tenure_store::Command;

use crate::harness::{Cluster, Disks, Reply, id, url};

pub(crate) fn add(number: u64, learner: Learner) -> MemberChange {
    MemberChange::Add { id: id(number), peer_urls: url(number), learner }
}

fn remove(number: u64) -> MemberChange {
    MemberChange::Remove { id: id(number) }
}

fn promote(number: u64, replaces: Option<u64>) -> MemberChange {
    MemberChange::Promote { id: id(number), votes: None, replaces: replaces.map(id) }
}

const JOINS: Learner = Learner::Joins { votes: 1 };

/// Requests a membership change at member `at`, and waits for the response.
pub(crate) fn change(
    cluster: &mut Cluster,
    at: u64,
    change: MemberChange,
    force: bool,
) -> Result<(), ChangeRefusal> {
    let request = cluster.change_members(at, change, force);
    match cluster.await_reply(at, request) {
        Reply::Change(Ok(_)) => Ok(()),
        Reply::Change(Err(ChangeFailure::Refused(why))) => Err(why),
        other => panic!("{other:?}"),
    }
}

fn shows(cluster: &Cluster, at: u64) -> String {
    cluster.replica(at).applied_configuration().to_string()
}

fn await_configuration(cluster: &mut Cluster, wanted: &str) {
    cluster.run_until(wanted, |cluster| {
        cluster.running().iter().all(|&at| shows(cluster, at) == wanted)
    });
}

fn put(cluster: &mut Cluster, at: u64, key: &str) {
    let request = cluster.put(at, key, "value");
    assert!(
        matches!(cluster.await_reply(at, request), Reply::Write(Ok(Written { result: Ok(_), .. }))),
        "{key}"
    );
}

fn follower_of(leader: u64) -> u64 {
    leader % 3 + 1
}

/// Starts a cluster of three, and waits until all members have published their names. Returns the
/// cluster and its leader.
fn cluster() -> (Cluster, u64) {
    let mut cluster = Cluster::new(Options::default());
    publish(&mut cluster);
    let leader = cluster.await_leader();
    cluster.run_until("all names are known", |cluster| {
        (1..=3).all(|at| (1..=3).all(|of| !cluster.info(at, of).name.is_empty()))
    });
    (cluster, leader)
}

/// Makes each running member publish its name, peer URLs and the id of its data directory to the
/// cluster, as a server does when it starts.
fn publish(cluster: &mut Cluster) {
    for number in cluster.running() {
        cluster.replica_mut(number).publish(MemberInfo {
            name: format!("m{number}"),
            peer_urls: url(number),
            directory_id: Some(number),
            ..MemberInfo::default()
        });
    }
}

#[test]
fn adding_a_member_with_a_founders_peer_url_is_rejected() {
    let mut cluster = Cluster::new(Options::default());
    let leader = cluster.await_leader();
    let taken = MemberChange::Add { id: id(4), peer_urls: url(3), learner: JOINS };
    assert_eq!(change(&mut cluster, leader, taken, false), Err(ChangeRefusal::PeerUrlExists));
    assert_eq!(change(&mut cluster, leader, add(4, JOINS), false), Ok(()));
}

#[test]
fn founders_publish_their_member_info_promptly() {
    let mut cluster = Cluster::new(Options::default());
    publish(&mut cluster);
    cluster.await_leader();
    for _ in 0..5 {
        cluster.tick();
    }
    for (at, of) in [(1, 2), (2, 3), (3, 1)] {
        let info = cluster.info(at, of);
        assert_eq!(
            (info.name, info.peer_urls, info.directory_id),
            (format!("m{of}"), url(of), Some(of))
        );
        assert_eq!(info.feature_level, Some(FeatureLevel(Kv::FEATURE_LEVEL)));
    }
}

#[test]
fn a_member_that_is_added_joins_and_votes_when_it_has_caught_up() {
    let (mut cluster, leader) = cluster();
    put(&mut cluster, leader, "before");
    let at = follower_of(leader);
    assert_eq!(change(&mut cluster, at, add(4, JOINS), false), Ok(()));
    assert_eq!(shows(&cluster, at), "{n1 n2 n3 + n4!}", "the one that was asked has applied it");
    assert_eq!(cluster.info(at, 4).peer_urls, url(4));
    // The new member is not running yet. Writes succeed because it does not count for the quorum.
    put(&mut cluster, at, "during");
    cluster.start_member(4, Disks::default()).unwrap();
    await_configuration(&mut cluster, "{n1 n2 n3 n4}");
    assert_eq!(cluster.get(4, "before").as_deref(), Some("value"));
    put(&mut cluster, 4, "after");
    cluster.assert_equal_states();
}

#[test]
fn a_member_joins_by_a_snapshot_where_the_log_is_gone() {
    let options = Options { checkpoint_entries: 10, catch_up_entries: 2, ..Options::default() };
    let mut cluster = Cluster::new(options);
    let leader = cluster.await_leader();
    for number in 0..40 {
        put(&mut cluster, leader, &format!("key {number}"));
    }
    assert_eq!(change(&mut cluster, leader, add(4, JOINS), false), Ok(()));
    cluster.start_member(4, Disks::default()).unwrap();
    await_configuration(&mut cluster, "{n1 n2 n3 n4}");
    cluster.restart(4);
    cluster.await_leader();
    cluster.assert_equal_states();
}

#[test]
fn a_learner_waits_to_be_promoted_and_is_refused_before_it_has_caught_up() {
    let (mut cluster, leader) = cluster();
    let at = follower_of(leader);
    assert_eq!(change(&mut cluster, at, add(4, Learner::Waits), false), Ok(()));
    assert_eq!(
        change(&mut cluster, at, add(5, Learner::Waits), false),
        Err(ChangeRefusal::TooManyLearners)
    );
    assert_eq!(change(&mut cluster, at, promote(4, None), false), Err(ChangeRefusal::NotCaughtUp));
    assert_eq!(
        change(&mut cluster, at, promote(9, None), false),
        Err(ChangeRefusal::MemberNotFound)
    );
    assert_eq!(
        change(&mut cluster, at, promote(leader, None), false),
        Err(ChangeRefusal::NotALearner)
    );
    cluster.start_member(4, Disks::default()).unwrap();
    cluster.run_until("the learner has caught up", |cluster| {
        cluster.replica(leader).node().is_caught_up(id(4))
    });
    assert_eq!(shows(&cluster, leader), "{n1 n2 n3 + n4}", "it stays a learner");
    assert_eq!(change(&mut cluster, at, promote(4, None), false), Ok(()));
    await_configuration(&mut cluster, "{n1 n2 n3 n4}");
}

#[test]
fn a_removed_member_is_forgotten_and_its_id_is_never_reused() {
    let (mut cluster, leader) = cluster();
    let at = leader;
    let gone = follower_of(leader);
    assert_eq!(change(&mut cluster, at, remove(gone), false), Ok(()));
    assert_eq!(cluster.replica(at).removed_members(), [id(gone)]);
    assert_eq!(cluster.info(at, gone), MemberInfo::default());
    assert_eq!(change(&mut cluster, at, remove(gone), false), Err(ChangeRefusal::MemberNotFound));
    assert_eq!(
        change(&mut cluster, at, add(gone, JOINS), false),
        Err(ChangeRefusal::MemberNotFound)
    );
    cluster.stop(gone);
    put(&mut cluster, at, "after");
    cluster.assert_equal_states();
}

/// A member that is removed and then added again under the same id does not consider itself
/// removed. Only the library's `change_membership` can reuse an id; client requests cannot.
#[test]
fn a_member_that_was_removed_and_added_again_is_a_member() {
    let (mut cluster, leader) = cluster();
    let again = follower_of(leader);
    let change_to = |cluster: &mut Cluster, members: &[u64]| {
        let target = Configuration::from_voters(members.iter().copied().map(id));
        let now = cluster.now();
        let replica = cluster.replica_mut(leader);
        replica.change_membership(now, &target, true).expect("nothing else changes");
        cluster.run_until("it is done", |cluster| shows(cluster, leader) == target.to_string());
    };
    change_to(&mut cluster, &[leader, follower_of(again)]);
    change_to(&mut cluster, &[1, 2, 3]);
    await_configuration(&mut cluster, "{n1 n2 n3}");
    let replica = cluster.replica(again);
    assert!(replica.removed_members().contains(&id(again)) && !replica.is_removed());
}

#[test]
fn c4_a_leader_that_is_asked_to_remove_itself_responds_and_another_one_leads() {
    for ask_the_leader in [true, false] {
        let (mut cluster, leader) = cluster();
        let at = if ask_the_leader { leader } else { follower_of(leader) };
        assert_eq!(change(&mut cluster, at, remove(leader), false), Ok(()));
        cluster.run_until("the removed one knows", |cluster| cluster.replica(leader).is_removed());
        let peer = follower_of(leader);
        cluster.run_until("a peer knows", |cluster| {
            cluster.replica(peer).hello(id(leader)).is_removed
        });
        let hello = cluster.replica(peer).hello(id(leader));
        let removed = cluster.replica_mut(leader);
        removed.on_hello(&hello);
        assert_eq!(
            removed.halt(),
            None,
            "a handshake does not cut short the time for its last responses"
        );
        cluster.stop(leader);
        let next = cluster.await_leader();
        assert_ne!(next, leader);
        put(&mut cluster, next, "after");
        cluster.assert_equal_states();
    }
}

#[test]
fn one_member_takes_the_place_of_another_in_one_step() {
    let (mut cluster, leader) = cluster();
    let at = follower_of(leader);
    let old = follower_of(follower_of(leader));
    assert_eq!(change(&mut cluster, at, add(4, Learner::Waits), false), Ok(()));
    cluster.start_member(4, Disks::default()).unwrap();
    cluster.run_until("the learner has caught up", |cluster| {
        cluster.replica(leader).node().is_caught_up(id(4))
    });
    assert_eq!(change(&mut cluster, at, promote(4, Some(old)), false), Ok(()));
    cluster.stop(old);
    let others = [at, leader, 4];
    await_configuration(&mut cluster, &Configuration::from_voters(others.map(id)).to_string());
    put(&mut cluster, 4, "after");
    cluster.assert_equal_states();
}

/// A membership change is executed once and gets one response, whether or not the old leader had
/// begun it. The request is sent again to the new leader, which either finds the change done or
/// begins it again.
#[test]
fn a_membership_change_survives_a_leader_change() {
    for ticks_before in 0..4 {
        let (mut cluster, leader) = cluster();
        let at = follower_of(leader);
        let request = cluster.change_members(at, add(4, JOINS), false);
        for _ in 0..ticks_before {
            cluster.tick();
        }
        cluster.cut_off(leader);
        assert!(
            matches!(cluster.await_reply(at, request), Reply::Change(Ok(_))),
            "after {ticks_before}"
        );
        cluster.heal();
        cluster.start_member(4, Disks::default()).unwrap();
        await_configuration(&mut cluster, "{n1 n2 n3 n4}");
        cluster.assert_equal_states();
    }
}

#[test]
fn a_leader_that_is_cut_off_does_not_extend_timers() {
    let (mut cluster, leader) = cluster();
    cluster.cut_off(leader);
    let now = cluster.now();
    let command = Proposal(Command::compact(1));
    let request =
        cluster.replica_mut(leader).extend_timers(now, &AnyCommand::new::<Kv>(command), 400_000);
    assert!(matches!(cluster.await_reply(leader, request), Reply::Read(Err(_))));
}

#[test]
fn a_quorum_of_an_outdated_configuration_does_not_extend_timers() {
    let (mut cluster, leader) = cluster();
    let stale = follower_of(leader);
    let extend = |cluster: &mut Cluster| {
        let now = cluster.now();
        let command = Proposal(Command::compact(1));
        let request =
            cluster.replica_mut(stale).extend_timers(now, &AnyCommand::new::<Kv>(command), 400_000);
        matches!(cluster.await_reply(stale, request), Reply::Read(Ok(())))
    };
    assert!(extend(&mut cluster));
    cluster.cut_off(stale);
    for number in [4, 5] {
        assert_eq!(change(&mut cluster, leader, add(number, JOINS), true), Ok(()));
        cluster.start_member(number, Disks::default()).unwrap();
        cluster.run_until("it votes", |it| {
            it.replica(leader).applied_configuration().is_voter(id(number))
        });
    }
    cluster.tick();
    // The stale member and the old leader are a majority of the original three members, but the
    // other three members elect a leader without them.
    cluster.heal();
    cluster.set_network(move |from, to, message| {
        let minority = [from, to].map(|end| end == stale || end == leader);
        usize::from(
            minority == [false; 2]
                || minority == [true; 2] && !matches!(message, PeerMessage::Raft(_)),
        )
    });
    cluster.run_until("a new leader", |it| {
        it.running()
            .into_iter()
            .any(|at| at != leader && it.replica(at).node().role() == RoleKind::Leader)
    });
    assert!(!extend(&mut cluster));
}

#[test]
fn a_lost_membership_request_is_retried() {
    let (mut cluster, leader) = cluster();
    let mut left_to_lose = 4;
    cluster.set_network(move |_, _, message| match message {
        PeerMessage::ChangeMembers(_) | PeerMessage::MembersChanged(_) if left_to_lose > 0 => {
            left_to_lose -= 1;
            0
        }
        // After the losses, deliver each request and response twice.
        PeerMessage::ChangeMembers(_) | PeerMessage::MembersChanged(_) => 2,
        PeerMessage::Raft(_)
        | PeerMessage::Forward(_)
        | PeerMessage::ForwardRefused(_)
        | PeerMessage::DiskSpace { .. }
        | PeerMessage::Repair(_)
        | PeerMessage::Takeover(_)
        | PeerMessage::ExtendTimers(_)
        | PeerMessage::Placement(_)
        | PeerMessage::ExtendTimersReply(_)
        | PeerMessage::LogMatch(_)
        | PeerMessage::StateHash { .. }
        | PeerMessage::Acknowledged(_)
        | PeerMessage::ForwardProbe(_)
        | PeerMessage::ForwardMissing(_) => 1,
    });
    let gone = follower_of(leader);
    let at = follower_of(gone);
    assert_eq!(change(&mut cluster, at, remove(gone), false), Ok(()));
}

#[test]
fn a_late_copy_of_a_request_that_has_completed_changes_nothing() {
    let (mut cluster, mut leader) = cluster();
    let at = follower_of(leader);
    let (sender, copies) = std::sync::mpsc::channel();
    cluster.set_network(move |_, _, message| {
        if let PeerMessage::ChangeMembers(_) = message {
            sender.send(message.clone()).unwrap();
        }
        1
    });
    let update = |member, address| MemberChange::Update { id: id(member), peer_urls: url(address) };
    assert_eq!(change(&mut cluster, at, update(1, 7), false), Ok(()));
    assert_eq!(change(&mut cluster, at, update(2, 1), false), Ok(()));
    assert_eq!(change(&mut cluster, at, update(3, 1), false), Err(ChangeRefusal::PeerUrlExists));
    let copies: Vec<PeerMessage> = copies.try_iter().collect();
    assert_eq!(change(&mut cluster, at, update(1, 8), false), Ok(()));
    assert_eq!(change(&mut cluster, at, update(2, 9), false), Ok(()));
    // Deliver the stale copies in their own term, and again in a later term.
    for _ in 0..2 {
        for copy in copies.iter().rev() {
            cluster.deliver(at, leader, copy.clone());
            put(&mut cluster, leader, "meanwhile");
            assert_eq!([1, 2, 3].map(|of| cluster.info(leader, of).peer_urls), [8, 9, 3].map(url));
        }
        loop {
            cluster.restart(leader);
            leader = cluster.await_leader();
            if leader != at {
                break;
            }
        }
    }
}

/// Starts a cluster of three, partitions a follower, and waits until the leader has noticed.
/// Returns the cluster, and the numbers of the leader, the live follower and the dead follower.
fn cluster_with_a_dead_member() -> (Cluster, [u64; 3]) {
    let (mut cluster, leader) = cluster();
    let dead = follower_of(leader);
    let alive = follower_of(dead);
    cluster.cut_off(dead);
    cluster.run_until("the dead one is noticed", |cluster| {
        let target = Configuration::from_voters([id(leader), id(dead)]);
        let mut probe = cluster.replica(leader).node().clone();
        probe.change_membership(cluster.now(), &target, false).is_err()
    });
    (cluster, [leader, alive, dead])
}

#[test]
fn a_change_without_a_reachable_quorum_is_refused_unless_forced() {
    let (mut cluster, [leader, alive, _]) = cluster_with_a_dead_member();
    let refused = ChangeRefusal::WouldLoseQuorum { needed: 2, of: 2, reachable: 1 };
    assert_eq!(change(&mut cluster, leader, remove(alive), false), Err(refused));
    let request = cluster.change_members(leader, remove(alive), true);
    cluster.tick();
    assert!(cluster.replica(leader).node().configuration().is_joint(), "forced");
    assert!(!cluster.replies(leader).contains_key(&request), "but not done");
    cluster.heal();
    assert!(
        matches!(cluster.await_reply(leader, request), Reply::Change(Ok(_))),
        "somebody came back"
    );
}

#[test]
fn dead_member_can_be_removed_and_the_other_two_commit() {
    let (mut cluster, [leader, alive, dead]) = cluster_with_a_dead_member();
    assert_eq!(change(&mut cluster, leader, remove(dead), false), Ok(()));
    put(&mut cluster, alive, "decided");
}

#[test]
fn a_learner_dropped_during_a_voter_change_is_recorded_as_removed() {
    let (mut cluster, leader) = cluster();
    assert_eq!(change(&mut cluster, leader, add(4, Learner::Waits), false), Ok(()));
    let gone = follower_of(leader);
    let target = Configuration::from_voters((1..=3).filter(|&number| number != gone).map(id));
    let now = cluster.now();
    cluster.replica_mut(leader).change_membership(now, &target, false).unwrap();
    cluster.run_until("both are gone", |cluster| {
        let removed = cluster.replica(leader).removed_members();
        removed.contains(&id(gone)) && removed.contains(&id(4))
    });
}

#[test]
fn peer_urls_can_be_updated_but_must_be_unique() {
    let (mut cluster, leader) = cluster();
    let at = follower_of(leader);
    let other = leader;
    let update = |to: u64| MemberChange::Update { id: id(at), peer_urls: url(to) };
    assert_eq!(change(&mut cluster, at, update(9), false), Ok(()));
    assert_eq!(cluster.info(at, at).peer_urls, url(9), "and what is published does not undo it");
    assert_eq!(change(&mut cluster, at, update(other), false), Err(ChangeRefusal::PeerUrlExists));
    cluster.assert_equal_states();
}

#[test]
fn only_one_of_two_concurrent_updates_to_the_same_url_succeeds() {
    let (mut cluster, leader) = cluster();
    let update = |number| MemberChange::Update { id: id(number), peer_urls: url(9) };
    let asked = [1, 2].map(|number| cluster.change_members(leader, update(number), false));
    let replies = asked.map(|request| cluster.await_reply(leader, request));
    let made = replies.iter().filter(|reply| matches!(reply, Reply::Change(Ok(_)))).count();
    let is_refused = |reply: &&Reply| {
        matches!(reply, Reply::Change(Err(ChangeFailure::Refused(ChangeRefusal::PeerUrlExists))))
    };
    let refused = replies.iter().filter(is_refused).count();
    assert_eq!((made, refused), (1, 1), "{replies:?}");
}

/// A leader that has been deposed without knowing it must not report a membership change as
/// successful just because its stale configuration already matches the request.
#[test]
fn deposed_leader_does_not_confirm_a_change_from_stale_state() {
    let (mut cluster, old) = cluster();
    let new = follower_of(old);
    put(&mut cluster, old, "all are equal");
    cluster.tick();
    cluster.set_network(move |_, to, _| usize::from(to != old));
    let now = cluster.now();
    cluster.replica_mut(old).transfer_leadership(now, Some(id(new))).unwrap();
    cluster.run_until("another leads", |cluster| {
        cluster.replica(new).node().role() == RoleKind::Leader
    });
    let update = |to: u64| MemberChange::Update { id: id(old), peer_urls: url(to) };
    assert_eq!(change(&mut cluster, new, update(9), false), Ok(()));
    let request = cluster.change_members(old, update(old), false);
    cluster.tick();
    assert_eq!(cluster.replica(old).node().role(), RoleKind::Leader, "it does not know");
    assert!(!cluster.replies(old).contains_key(&request), "it was moved to another address");
    cluster.set_network(|_, _, _| 1);
    assert!(matches!(cluster.await_reply(old, request), Reply::Change(Ok(_))));
    assert_eq!(cluster.info(new, old).peer_urls, url(old));
}

/// A follower that is asked to remove itself responds to the client, even with concurrent writes.
/// The follower must not wait for the entries after its removal, which it never receives.
#[test]
fn a_follower_that_is_asked_to_remove_itself_responds_under_load() {
    let (mut cluster, leader) = cluster();
    let gone = follower_of(leader);
    put(&mut cluster, leader, "all are equal");
    let other = follower_of(gone);
    // Drop the acknowledgements beyond the joint configuration, so that C-new (the second entry
    // from here) is committed and applied only together with later entries.
    let joint = cluster.replica(leader).node().log().last_index().next();
    cluster.set_network(move |_, to, message| {
        let is_late = matches!(message, PeerMessage::Raft(Envelope {
            message: Message::AppendEntriesReply(AppendReply::Accepted { match_index }), ..
        }) if *match_index > joint);
        usize::from(to != leader || !is_late)
    });
    let request = cluster.change_members(gone, MemberChange::Remove { id: id(gone) }, false);
    let wanted = Configuration::from_voters([id(leader), id(other)]);
    cluster.run_until("C-new is appended", |cluster| {
        cluster.replica(leader).node().configuration().has_same_members(&wanted)
    });
    let last = (0..5).map(|number| {
        let put = cluster.put(leader, &format!("k{number}"), "value");
        cluster.tick();
        put
    });
    let last = last.last().unwrap();
    cluster.set_network(move |from, to, _| usize::from((from, to) != (gone, leader)));
    cluster.await_reply(leader, last);
    cluster.run_until("it answers", |cluster| cluster.replies(gone).contains_key(&request));
    assert!(matches!(cluster.replies(gone)[&request], Reply::Change(Ok(_))));
}

/// A member's updated peer URLs survive a restart with the old URLs in its flags, even if the
/// member becomes leader before it has reapplied the update from its log.
#[test]
fn peer_url_update_survives_a_restart_with_the_old_flags() {
    let (mut cluster, leader) = cluster();
    let at = follower_of(leader);
    let update = MemberChange::Update { id: id(at), peer_urls: url(9) };
    assert_eq!(change(&mut cluster, at, update, false), Ok(()));
    (1..=3).for_each(|number| cluster.restart(number));
    publish(&mut cluster);
    let leader = cluster.await_leader();
    put(&mut cluster, leader, "k");
    assert_eq!(cluster.info(leader, at).peer_urls, url(9));
}

/// The peer URLs from a member's flags must not overwrite an update that was requested before the
/// first leader was elected.
#[test]
fn peer_url_update_survives_the_first_publish() {
    let mut cluster = Cluster::new(Options::default());
    publish(&mut cluster);
    let update = |number| MemberChange::Update { id: id(number), peer_urls: url(10 + number) };
    let asked =
        [1, 2, 3].map(|at| (at, cluster.change_members(at, update(follower_of(at)), false)));
    let leader = cluster.await_leader();
    for (at, request) in asked {
        assert!(matches!(cluster.await_reply(at, request), Reply::Change(Ok(_))));
    }
    put(&mut cluster, leader, "k");
    for number in 1..=3 {
        assert_eq!(cluster.info(leader, number).peer_urls, url(10 + number));
    }
}

#[test]
fn the_leader_refuses_a_change_whose_caller_is_not_root() {
    use tenure_store::{Caller, Command, Proof, UserCommand};
    let mut cluster = Cluster::new(Options::default());
    let follower = cluster.await_leader() % 3 + 1;
    for command in [
        UserCommand::AddUser { name: "root".into(), password: None },
        UserCommand::GrantRole { user: "root".into(), role: "root".into() },
        UserCommand::Enable { secret: "secret".into() },
    ] {
        let request = cluster.write(follower, &Command::Users(command));
        cluster.await_reply(follower, request);
    }
    for name in ["ann", "root"] {
        let now = cluster.now();
        let caller = Caller::User { name: name.into(), proof: Proof::Certificate };
        let replica = cluster.replica_mut(follower);
        let request =
            replica.change_members(now, add(4, Learner::Waits), false, Some(caller.to_bytes()));
        let Reply::Change(outcome) = cluster.await_reply(follower, request) else {
            panic!("no change")
        };
        let expected =
            (name == "ann").then_some(ChangeFailure::Refused(ChangeRefusal::PermissionDenied));
        assert_eq!(outcome.err(), expected, "{name}");
    }
}
