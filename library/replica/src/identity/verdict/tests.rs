//! Tests of each case of `judge`, from the view of member 1. Member 2 is the peer.

use tenure_raft::{Index, Term};

use super::Verdict::{Accept, Refuse, Stop};
use super::*;
use crate::identity::{History, HistoryId};

const DURABLE: EntryId = EntryId { term: Term(3), index: Index(70) };
const ESTABLISHED: OwnData<'_> = OwnData {
    incarnation_ids: &[11, 12, 13],
    durable: DURABLE,
    lacks_committed: false,
    is_new: false,
    is_founder: true,
    is_leaving: false,
    has_removed_survivor: false,
    serves_without_peer: false,
};
const NEW: OwnData<'_> = OwnData { is_new: true, ..ESTABLISHED };

fn id(number: u64) -> NodeId {
    NodeId::new(number).unwrap()
}

fn hello(from: u64, to: u64, history_id: Option<HistoryId>) -> Hello {
    Hello {
        cluster_id: 7,
        from: id(from),
        directory_id: 100 * from,
        incarnation: Incarnation { number: 5, id: 13 },
        state_machine: "Text".into(),
        history: History::with_id(history_id),
        to: id(to),
        pin: None,
        is_read_replica: false,
        is_removed: false,
    }
}

fn pair(own: Option<HistoryId>, peers: Option<HistoryId>) -> (Hello, Hello) {
    (hello(1, 2, own), hello(2, 1, peers))
}

/// Returns a copy of `hello` whose sender has recorded another data directory for the receiver.
fn accusing(hello: &Hello) -> Hello {
    Hello {
        pin: Some(Pin {
            directory_id: 9,
            incarnation: None,
            acknowledged: EntryId::ZERO,
            committed: EntryId::ZERO,
        }),
        ..hello.clone()
    }
}

fn restored(hello: &Hello, hash: u64) -> Hello {
    let history = History { initial_state: InitialState::Restored(hash), ..hello.history.clone() };
    Hello { history, ..hello.clone() }
}

#[test]
fn peer_with_a_wrong_cluster_or_member_id_cannot_stop_a_member() {
    let (own, peer) = pair(None, HistoryId::new(5));
    assert_eq!(judge(&own, NEW, &peer), Accept);
    let peer = Hello { is_removed: true, ..accusing(&peer) };
    for peer in [
        Hello { cluster_id: 8, ..peer.clone() },
        Hello { to: id(3), ..peer.clone() },
        Hello { from: id(1), ..peer },
    ] {
        assert!(matches!(judge(&own, NEW, &peer), Refuse(_)), "{peer:?}");
    }
}

#[test]
fn rolled_back_directory_is_detected_regardless_of_its_incarnation_number() {
    let (own, peer) = pair(HistoryId::new(5), HistoryId::new(5));
    let verdict = |number, id, term, index| {
        let incarnation = Some(Incarnation { number, id });
        let acknowledged = EntryId::new(Index(index), Term(term));
        judge(
            &own,
            ESTABLISHED,
            &Hello {
                pin: Some(Pin {
                    directory_id: 100,
                    incarnation,
                    acknowledged,
                    committed: EntryId::ZERO,
                }),
                ..peer.clone()
            },
        )
    };
    for sound in [verdict(5, 13, 3, 70), verdict(3, 11, 2, 900), verdict(2, 99, 0, 0)] {
        assert_eq!(sound, Accept);
    }
    for copy in [
        verdict(6, 14, 0, 0),
        verdict(5, 99, 0, 0),
        verdict(3, 99, 0, 0),
        verdict(5, 13, 3, 71),
        verdict(5, 13, 4, 1),
    ] {
        assert_eq!(copy, Stop(IdentityFault::RolledBack(id(2))));
    }
}

#[test]
fn only_a_peer_with_a_history_can_stop_a_member_with_one() {
    let history = HistoryId::new(5);
    for (own, peers, data, expected) in [
        (None, None, NEW, Stop(IdentityFault::Wiped(id(2)))),
        (None, history, ESTABLISHED, Stop(IdentityFault::Wiped(id(2)))),
        (history, history, ESTABLISHED, Stop(IdentityFault::Wiped(id(2)))),
        (history, None, ESTABLISHED, Refuse(Mismatch::Directory(id(1)))),
    ] {
        let (own, peer) = pair(own, peers);
        assert_eq!(judge(&own, data, &accusing(&peer)), expected);
        assert_eq!(judge(&accusing(&own), ESTABLISHED, &peer), Refuse(Mismatch::Directory(id(2))));
    }
}

#[test]
fn history_mismatch_stops_only_an_accidental_or_superseded_cluster() {
    let first = HistoryId::from_random(5);
    let other = HistoryId::from_random(6);
    let (own, peer) = pair(Some(first), Some(other));
    let undecided = Refuse(Mismatch::History);
    let removed = Stop(IdentityFault::Removed(id(2)));
    let forced = |hello: &Hello, from, random| {
        let earlier = History { id: Some(from), ..hello.history.clone() };
        Hello {
            history: earlier.forced(HistoryId::from_random(random), hello.from),
            ..hello.clone()
        }
    };
    let data = OwnData { has_removed_survivor: true, ..ESTABLISHED };
    assert_eq!(judge(&own, data, &forced(&peer, first, 1)), undecided);
    for (own, peer, expected) in [
        (own.clone(), Hello { is_removed: true, ..peer.clone() }, undecided.clone()),
        (own.clone(), accusing(&peer), Stop(IdentityFault::SecondCluster(id(2)))),
        (accusing(&own), accusing(&peer), undecided.clone()),
        (restored(&own, 1), restored(&accusing(&peer), 1), undecided.clone()),
        (forced(&own, first, 1), accusing(&peer), undecided.clone()),
        (restored(&own, 1), forced(&restored(&peer, 1), first, 1), removed.clone()),
        (own.clone(), forced(&peer, other, 1), removed),
        (accusing(&own), forced(&peer, other, 1), undecided.clone()),
        (restored(&own, 1), forced(&restored(&peer, 1), other, 1), undecided.clone()),
        (forced(&own, first, 1), forced(&peer, first, 2), undecided),
        (
            forced(&own, first, 1),
            accusing(&hello(2, 1, Some(first))),
            Refuse(Mismatch::Removed(id(2))),
        ),
    ] {
        assert_eq!(judge(&own, ESTABLISHED, &peer), expected, "{own:?}\n{peer:?}");
    }
}

#[test]
fn a_history_that_was_forced_with_the_own_id_stops_only_a_member_with_other_data() {
    let (own, peer) = pair(HistoryId::new(5), HistoryId::new(6));
    let forced_from = |earlier: &Hello| Hello {
        history: earlier.history.forced(HistoryId::from_random(1), own.from),
        ..peer.clone()
    };
    assert_eq!(judge(&own, ESTABLISHED, &forced_from(&own)), Refuse(Mismatch::History));
    assert_eq!(judge(&own, ESTABLISHED, &forced_from(&peer)), Stop(IdentityFault::Removed(id(2))));
}

#[test]
fn a_founder_stops_if_another_history_has_another_member_at_its_address() {
    let own = hello(1, 2, HistoryId::new(5));
    let peer = hello(2, 3, HistoryId::new(6));
    let refuses = Refuse(Mismatch::Member { own: id(1), expected: id(3) });
    assert_eq!(judge(&own, ESTABLISHED, &peer), Stop(IdentityFault::SecondCluster(id(2))));
    assert_eq!(judge(&own, OwnData { is_founder: false, ..ESTABLISHED }, &peer), refuses);
    assert_eq!(judge(&accusing(&own), ESTABLISHED, &peer), refuses);
    assert_eq!(judge(&own, ESTABLISHED, &hello(2, 3, own.history.id)), refuses);
}

#[test]
fn only_a_new_member_stops_for_another_initial_state() {
    let stops = Stop(IdentityFault::OtherInitialState(id(2)));
    let refuses = Refuse(Mismatch::InitialState);
    let (own, peer) = pair(None, None);
    let leader = hello(2, 1, HistoryId::new(5));
    assert_eq!(judge(&own, NEW, &restored(&peer, 1)), stops);
    assert_eq!(judge(&restored(&own, 1), NEW, &restored(&leader, 2)), stops);
    assert_eq!(judge(&restored(&own, 1), NEW, &peer), refuses);
    assert_eq!(judge(&restored(&own, 1), NEW, &restored(&peer, 2)), refuses);
    assert_eq!(judge(&restored(&own, 1), ESTABLISHED, &accusing(&leader)), refuses);
}

#[test]
fn flags_identify_another_member_only_if_both_name_and_url_differ() {
    let info = |number| MemberInfo {
        name: format!("n{number}"),
        peer_urls: vec![format!("u{number}")],
        ..MemberInfo::default()
    };
    let context = [1, 2].map(|number| (id(number), info(number).encode())).into();
    let configuration = Configuration { context, ..Configuration::from_voters([1, 2].map(id)) };
    let named = |name, url: &str| owner_named_by(&configuration, id(1), name, &[url.to_owned()]);
    assert_eq!([named("n2", "u2"), named("n2", "u9"), named("n9", "u2")], [Some(id(2)); 3]);
    assert_eq!([named("n1", "u2"), named("n2", "u1"), named("n9", "u9")], [None; 3]);
}
