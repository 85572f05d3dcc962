//! Which peers are accepted, and what they are told.

use std::thread::JoinHandle;

use tempfile::TempDir;
use tenure_disk::RealDisk;
use tenure_raft::{Index, Term};
use tenure_replica::MemberInfo;
use tenure_replica::data_dir::peer_identities::PeerIdentities;

use super::*;

const INCARNATION: Incarnation = Incarnation { boot: 2, start_id: 22, began: EntryId::ZERO };
const OWN_INCARNATION: Incarnation = Incarnation { boot: 1, start_id: 11, began: EntryId::ZERO };

fn member(number: u64) -> NodeId {
    NodeId::new(number).unwrap()
}

/// The peer verifier of member 1 of cluster 7 with the members 2 and 3.
fn verifier(dir_path: &TempDir) -> PeerVerifier {
    verifier_and_writer(dir_path).0
}

fn verifier_and_writer(dir_path: &TempDir) -> (PeerVerifier, JoinHandle<Result<(), String>>) {
    let identity = Identity { cluster_id: 7, member_id: member(1), directory_id: 10, boot: 1 };
    let disk = RealDisk::open(dir_path.path()).unwrap();
    let pins = PeerIdentities::load(&disk).unwrap();
    let (pins, keeper) = crate::transport::identities::keep(disk, identity, pins);
    // It is removed with the peer verifier.
    let keeper = std::thread::spawn(move || keeper.run());
    let verifier = PeerVerifier::new(
        identity,
        OWN_INCARNATION,
        0,
        "tenure-kv".into(),
        vec!["http://own".into()],
        MemberList::default(),
        pins,
    );
    verifier.update(member_list(&[1, 2, 3], &[]));
    (verifier, keeper)
}

fn member_list(members: &[u64], removed: &[u64]) -> MemberList {
    MemberList {
        members: members.iter().map(|&id| (member(id), MemberInfo::default())).collect(),
        certain: members.iter().map(|&id| member(id)).collect(),
        removed: removed.iter().map(|&id| member(id)).collect(),
        history_id: None,
    }
}

fn handshake() -> Handshake {
    Handshake {
        protocol_version: PROTOCOL_VERSION,
        cluster_id: 7,
        from: member(2),
        to: member(1),
        directory_id: 20,
        lane: Lane::Urgent,
        peer_urls: Vec::new(),
        incarnation: INCARNATION,
        known_directory_id: None,
        initial_state: Some(0),
        history_id: None,
        state_machine: "tenure-kv".into(),
    }
}

async fn refusal(verifier: &PeerVerifier, handshake: &Handshake) -> HandshakeRefusal {
    match verifier.respond(handshake).await.unwrap().0 {
        HandshakeReply::Refused { reason, .. } => reason,
        HandshakeReply::Accepted { .. } => panic!("{handshake:?} was accepted"),
    }
}

#[tokio::test]
async fn a_member_is_let_in_and_an_unknown_peer_is_told_why_not() {
    let dir_path = TempDir::new().unwrap();
    let verifier = verifier(&dir_path);
    let accepted = HandshakeReply::Accepted { directory_id: 10, incarnation: OWN_INCARNATION };
    assert_eq!(verifier.respond(&handshake()).await.unwrap().0, accepted);
    for (wrong, reason) in [
        (Handshake { protocol_version: 2, ..handshake() }, HandshakeRefusal::ProtocolVersion),
        (Handshake { cluster_id: 8, ..handshake() }, HandshakeRefusal::Cluster),
        (Handshake { to: member(3), ..handshake() }, HandshakeRefusal::Member),
        (Handshake { directory_id: 21, ..handshake() }, HandshakeRefusal::Directory),
    ] {
        assert_eq!(refusal(&verifier, &wrong).await, reason);
    }
    assert_eq!(verifier.respond(&handshake()).await.unwrap().0, accepted, "nothing of that was remembered");
}

#[tokio::test]
async fn a_peer_is_known_again_after_a_restart_and_in_both_directions() {
    let dir_path = TempDir::new().unwrap();
    let (first, keeper) = verifier_and_writer(&dir_path);
    first.respond(&handshake()).await.unwrap();
    drop(first);
    // It uses the directory until it ends.
    keeper.join().unwrap().unwrap();
    let verifier = verifier(&dir_path);
    assert!(matches!(verifier.meet(member(2), 21, INCARNATION).await, Err(PinError::Changed(_))));
    assert!(verifier.meet(member(2), 20, INCARNATION).await.is_ok());
    assert_eq!(
        refusal(&verifier, &Handshake { directory_id: 21, ..handshake() }).await,
        HandshakeRefusal::Directory
    );
}

#[tokio::test]
async fn both_sides_of_a_handshake_learn_that_they_are_disowned() {
    let dir_path = TempDir::new().unwrap();
    let verifier = verifier(&dir_path);
    assert!(verifier.on_refused(member(2), HandshakeRefusal::Cluster, "").is_none());
    let told = verifier.on_refused(member(2), HandshakeRefusal::Directory, "");
    assert!(matches!(told, Some(Input::Handshake { recognition: Recognition::Disowned, .. })));
    // Also by a member that was added after the founders, which this one would never dial.
    let of_holder = Handshake { from: member(4), known_directory_id: Some(11), ..handshake() };
    assert_eq!(verifier.respond(&of_holder).await.unwrap().1, Some(Recognition::Disowned));
    assert_eq!(verifier.handshake(member(2), Lane::Urgent).known_directory_id, None);
    verifier.respond(&handshake()).await.unwrap();
    assert_eq!(verifier.handshake(member(2), Lane::Urgent).known_directory_id, Some(20));
}

/// This member may be behind: an unknown peer may have the entries that it is missing.
#[tokio::test]
async fn only_who_was_removed_is_turned_away() {
    let dir_path = TempDir::new().unwrap();
    let verifier = verifier(&dir_path);
    let unknown_peer = Handshake { from: member(4), directory_id: 40, ..handshake() };
    let accepted = HandshakeReply::Accepted { directory_id: 10, incarnation: OWN_INCARNATION };
    assert_eq!(verifier.respond(&unknown_peer).await.unwrap().0, accepted);
    // An unknown peer is not pinned: otherwise anybody could fill the file.
    assert_eq!(
        verifier.respond(&Handshake { directory_id: 41, ..unknown_peer.clone() }).await.unwrap().0,
        accepted
    );
    verifier.update(member_list(&[1, 2, 3, 4], &[]));
    assert_eq!(verifier.respond(&unknown_peer).await.unwrap().0, accepted);
    assert_eq!(
        refusal(&verifier, &Handshake { directory_id: 41, ..unknown_peer.clone() }).await,
        HandshakeRefusal::Directory
    );
    verifier.update(member_list(&[1, 2, 3], &[4]));
    assert_eq!(refusal(&verifier, &unknown_peer).await, HandshakeRefusal::Removed);
    assert!(matches!(
        verifier.on_refused(member(2), HandshakeRefusal::Removed, "removed"),
        Some(Input::Fatal(Stop::Removed))
    ));
}

#[tokio::test]
async fn the_pins_of_the_removed_are_dropped() {
    let dir_path = TempDir::new().unwrap();
    let file = dir_path.path().join("peers");
    let (verifier, keeper) = verifier_and_writer(&dir_path);
    verifier.respond(&handshake()).await.unwrap();
    let pinned = std::fs::metadata(&file).unwrap().len();
    verifier.update(member_list(&[1, 3], &[2]));
    // The next pin is written after it.
    verifier.respond(&Handshake { from: member(3), directory_id: 30, ..handshake() }).await.unwrap();
    assert_eq!(std::fs::metadata(&file).unwrap().len(), pinned);
    drop(verifier);
    keeper.join().unwrap().unwrap();
    let pins = PeerIdentities::load(&RealDisk::open(dir_path.path()).unwrap()).unwrap();
    assert_eq!([2, 3].map(|number| pins.is_pinned(member(number))), [false, true]);
}

#[tokio::test]
async fn the_directory_in_the_log_counts_like_a_pin() {
    let dir_path = TempDir::new().unwrap();
    let verifier = verifier(&dir_path);
    let mut member_list = member_list(&[1, 2, 3], &[]);
    member_list.members.get_mut(&member(2)).unwrap().directory_id = Some(22);
    verifier.update(member_list);
    assert_eq!(refusal(&verifier, &handshake()).await, HandshakeRefusal::Directory);
}

#[tokio::test]
async fn peers_are_told_where_this_member_is_reached() {
    let dir_path = TempDir::new().unwrap();
    let verifier = verifier(&dir_path);
    assert_eq!(verifier.handshake(member(2), Lane::Bulk).peer_urls, ["http://own"]);
    let mut member_list = member_list(&[1, 2], &[]);
    member_list.members.get_mut(&member(1)).unwrap().peer_urls = vec!["http://moved".into()];
    verifier.update(member_list);
    assert_eq!(verifier.handshake(member(2), Lane::Bulk).peer_urls, ["http://moved"]);
}

#[tokio::test]
async fn a_directory_that_was_put_back_to_an_older_copy_is_turned_away_and_its_member_stops() {
    use tenure_raft::{Index, Term};
    let dir_path = TempDir::new().unwrap();
    let at = |term, index| EntryId { term: Term(term), index: Index(index) };
    let (first, keeper) = verifier_and_writer(&dir_path);
    first.respond(&handshake()).await.unwrap();
    first.note(vec![(member(2), at(3, 70))]);
    drop(first);
    keeper.join().unwrap().unwrap();
    // It is still recognised after a restart of the member that has seen it.
    let verifier = verifier(&dir_path);
    let start = |boot, began| Incarnation { boot, start_id: 11 * boot, began };
    let comes = |boot, began| Handshake { incarnation: start(boot, began), ..handshake() };
    let twice = Handshake { incarnation: Incarnation { start_id: 23, ..INCARNATION }, ..handshake() };
    for older in [twice, comes(1, at(3, 70)), comes(3, at(3, 69)), comes(3, at(2, 100))] {
        assert_eq!(refusal(&verifier, &older).await, HandshakeRefusal::RolledBack);
    }
    assert!(matches!(
        verifier.respond(&comes(3, at(3, 70))).await.unwrap().0,
        HandshakeReply::Accepted { .. }
    ));
    let stop =
        verifier.on_refused(member(3), HandshakeRefusal::RolledBack, "put back").expect("one is enough");
    assert!(matches!(stop, Input::Fatal(Stop::Failed(why)) if why.contains("put back")));
}

#[tokio::test]
async fn a_start_that_was_met_is_remembered() {
    let dir_path = TempDir::new().unwrap();
    let (first, keeper) = verifier_and_writer(&dir_path);
    let comes = |boot| Handshake { incarnation: Incarnation { boot, ..INCARNATION }, ..handshake() };
    first.respond(&comes(2)).await.unwrap();
    first.respond(&comes(5)).await.unwrap();
    drop(first);
    keeper.join().unwrap().unwrap();
    let verifier = verifier(&dir_path);
    assert_eq!(refusal(&verifier, &comes(4)).await, HandshakeRefusal::RolledBack);
    assert!(matches!(verifier.respond(&comes(5)).await.unwrap().0, HandshakeReply::Accepted { .. }));
}

#[tokio::test]
async fn a_start_is_not_refused_for_what_it_has_acknowledged_before_it_reaches_us() {
    let next = Incarnation { boot: 3, start_id: 33, began: EntryId::new(Index(50), Term(4)) };
    for (acknowledging, is_put_back) in [(next, false), (INCARNATION, true)] {
        let directories = [TempDir::new().unwrap(), TempDir::new().unwrap()];
        let (leader, follower) = (verifier(&directories[0]), verifier(&directories[1]));
        follower.meet(member(2), 20, INCARNATION).await.unwrap();
        leader.meet(member(2), 20, acknowledging).await.unwrap();
        let (term, members) = (Term(4), vec![(member(2), Index(70))]);
        let mut message = PeerMessage::Acknowledged(Acknowledged { term, members, boots: BTreeMap::new() });
        leader.add_boots(&mut message);
        follower.drop_unmet(&mut message);
        let PeerMessage::Acknowledged(report) = message else { unreachable!() };
        follower.note(report.members.iter().map(|&(id, index)| (id, EntryId { term, index })).collect());
        // A new pin waits for the jobs before it.
        follower.meet(member(3), 30, INCARNATION).await.unwrap();
        assert_eq!(follower.meet(member(2), 20, next).await.is_err(), is_put_back);
    }
}

#[tokio::test]
async fn a_member_of_another_history_is_refused_and_never_told_that_it_was_removed() {
    let directory = TempDir::new().unwrap();
    let (verifier, writer) = verifier_and_writer(&directory);
    let of = |history_id| Handshake { history_id, ..handshake() };
    verifier.update(MemberList { history_id: Some(5), ..member_list(&[1, 2, 3], &[]) });
    for history_id in [None, Some(5)] {
        assert!(matches!(
            verifier.respond(&of(history_id)).await.unwrap().0,
            HandshakeReply::Accepted { .. }
        ));
    }
    assert_eq!(refusal(&verifier, &of(Some(6))).await, HandshakeRefusal::Cluster);
    verifier.update(member_list(&[1, 3], &[2]));
    assert_eq!(refusal(&verifier, &of(Some(5))).await, HandshakeRefusal::Removed);
    assert_eq!(refusal(&verifier, &of(Some(6))).await, HandshakeRefusal::Cluster);
    let of_holder = Handshake { known_directory_id: Some(11), ..handshake() };
    let (reply, recognition) = verifier.respond(&of_holder).await.unwrap();
    assert!(!matches!(reply, HandshakeReply::Refused { reason: HandshakeRefusal::Removed, .. }));
    assert!(matches!(recognition, Some(Recognition::Disowned | Recognition::Disputed)));
    drop(verifier);
    writer.join().unwrap().unwrap();
    let stored = history::load(&RealDisk::open(directory.path()).unwrap());
    assert_eq!(stored.unwrap(), Some(5));
}

#[tokio::test]
async fn a_removed_founder_is_told_so_also_when_it_dials_a_replaced_one() {
    let directory = TempDir::new().unwrap();
    let verifier = PeerVerifier { initial_state: 77, ..verifier(&directory) };
    verifier.update(member_list(&[1, 4, 5], &[2, 3]));
    let for_predecessor = Handshake { to: member(3), initial_state: Some(77), ..handshake() };
    let of_wiped = Handshake { initial_state: Some(EMPTY_STATE), ..for_predecessor.clone() };
    for (handshake, reason) in [
        (Handshake { known_directory_id: Some(30), ..for_predecessor.clone() }, HandshakeRefusal::Removed),
        (for_predecessor, HandshakeRefusal::Removed),
        (Handshake { history_id: Some(5), ..of_wiped.clone() }, HandshakeRefusal::Member),
        (of_wiped, HandshakeRefusal::Removed),
    ] {
        assert_eq!(refusal(&verifier, &handshake).await, reason, "{handshake:?}");
    }
}

#[tokio::test]
async fn a_founder_stops_when_its_cluster_expects_a_successor_at_its_address() {
    use Recognition::{Disowned, OtherHistory};
    let for_successor = Handshake { to: member(9), history_id: Some(5), ..handshake() };
    for (is_founder, history_id, handshake, expected) in [
        (true, None, for_successor.clone(), Some(Disowned)),
        (true, None, Handshake { initial_state: Some(77), ..for_successor.clone() }, Some(Disowned)),
        (true, Some(6), for_successor.clone(), Some(OtherHistory)),
        (true, Some(6), Handshake { directory_id: 21, ..for_successor.clone() }, None),
        (true, Some(5), for_successor.clone(), None),
        (false, None, for_successor.clone(), None),
        (true, None, Handshake { to: member(3), ..for_successor.clone() }, None),
        (true, None, Handshake { history_id: None, ..for_successor.clone() }, None),
    ] {
        let directory = TempDir::new().unwrap();
        let verifier = verifier(&directory).with_founder(is_founder);
        verifier.update(MemberList { history_id, ..member_list(&[1, 2, 3], &[]) });
        verifier.meet(member(2), 20, INCARNATION).await.unwrap();
        let (_, recognition) = verifier.respond(&handshake).await.unwrap();
        assert_eq!(recognition, expected, "{is_founder} {history_id:?} {handshake:?}");
    }
}
