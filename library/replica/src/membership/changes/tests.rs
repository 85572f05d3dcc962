//! Tests of the configurations and rejections that a leader computes for membership changes.

use tenure_raft::{Quorums, Voters};

use super::*;
use crate::FeatureLevel;

fn id(number: u64) -> NodeId {
    NodeId::new(number).unwrap()
}

fn url(number: u64) -> Vec<String> {
    vec![format!("http://{number}")]
}

/// A model of a leader with the voters 1, 2 and 3. Each member's peer URL contains its number.
struct Leader {
    cluster: ClusterState,
    configuration: Configuration,
    is_caught_up: bool,
}

impl Leader {
    fn new() -> Leader {
        let info = |number| MemberInfo { peer_urls: url(number), ..MemberInfo::default() };
        let context = (1..=3).map(|number| (id(number), info(number).encode())).collect();
        let configuration =
            Configuration { context, ..Configuration::from_voters((1..=3).map(id)) };
        Leader { cluster: ClusterState::default(), configuration, is_caught_up: true }
    }

    fn next(&self, change: &MemberChange) -> NextConfiguration {
        let Leader { cluster, configuration, is_caught_up } = self;
        let view = LeaderView {
            cluster,
            configuration,
            is_caught_up: *is_caught_up,
            max_learners: 1,
            max_read_replicas: 1,
        };
        change.next_configuration(&view)
    }

    fn next_in_one_step(&self, change: &MemberChange) -> Configuration {
        self.next(change).expect("not refused").expect("something to do")
    }

    /// Applies configurations until the change is complete, or returns the reason for its
    /// rejection.
    fn make(&mut self, change: &MemberChange) -> Result<(), ChangeRefusal> {
        while let Some(next) = self.next(change)? {
            for id in crate::apply::removed_between(&self.configuration, &next) {
                self.cluster.remove(id);
            }
            self.configuration = next;
        }
        Ok(())
    }

    fn shows(&mut self, change: &MemberChange) -> String {
        match self.make(change) {
            Err(why) => why.to_string(),
            Ok(()) => self.configuration.to_string(),
        }
    }
}

fn add(number: u64, learner: Learner) -> MemberChange {
    MemberChange::Add { id: id(number), peer_urls: url(number), learner }
}

fn remove(number: u64) -> MemberChange {
    MemberChange::Remove { id: id(number) }
}

fn promote(number: u64, votes: Option<u32>, replaces: Option<u64>) -> MemberChange {
    MemberChange::Promote { id: id(number), votes, replaces: replaces.map(id) }
}

fn update(number: u64, to: u64) -> MemberChange {
    MemberChange::Update { id: id(number), peer_urls: url(to) }
}

#[test]
fn a_member_is_added_with_its_addresses_by_one_entry() {
    let mut leader = Leader::new();
    let change = add(4, Learner::Joins { votes: 2 });
    let next = leader.next_in_one_step(&change);
    assert_eq!(next.to_string(), "{n1 n2 n3 + n4!×2}");
    assert_eq!(MemberInfo::from_configuration(&next, id(4)).peer_urls, url(4));
    leader.configuration = next;
    assert_eq!(leader.next(&change), Ok(None), "to ask twice does no harm");
}

#[test]
fn invalid_membership_changes_are_rejected() {
    let mut leader = Leader::new();
    for (change, shown) in [
        (remove(9), "there is no such member"),
        (update(9, 9), "there is no such member"),
        (promote(9, None, None), "there is no such member"),
        (update(1, 2), "another member has one of the peer URLs"),
        (
            MemberChange::Add {
                id: id(4),
                peer_urls: [url(4), url(2)].concat(),
                learner: Learner::Waits,
            },
            "another member has one of the peer URLs",
        ),
        (update(1, 1), "{n1 n2 n3}"),
        (add(4, Learner::Waits), "{n1 n2 n3 + n4}"),
        (add(5, Learner::Waits), "there are too many learners"),
        (add(6, Learner::Joins { votes: 1 }), "{n1 n2 n3 + n4 n6!}"),
        (promote(4, None, Some(9)), "there is no such member"),
        (promote(1, None, Some(2)), "the member is not a learner"),
        (remove(6), "{n1 n2 n3 + n4}"),
        (add(6, Learner::Waits), "there is no such member"),
        (update(6, 6), "there is no such member"),
        (remove(6), "{n1 n2 n3 + n4}"),
    ] {
        assert_eq!(leader.shows(&change), shown, "{change:?}");
    }
    leader.is_caught_up = false;
    assert_eq!(
        leader.shows(&promote(4, None, None)),
        "the learner has not caught up with the leader"
    );
}

#[test]
fn replacement_is_one_step_and_inherits_the_votes() {
    let mut leader = Leader::new();
    leader.configuration.voters = Voters::weighted([(id(1), 1), (id(2), 3), (id(3), 1)]);
    assert_eq!(leader.make(&add(4, Learner::Waits)), Ok(()));
    let change = promote(4, None, Some(2));
    let target = leader.next_in_one_step(&change);
    assert_eq!(target.to_string(), "{n1 n3 n4×3}");
    assert_eq!(leader.shows(&change), "{n1 n3 n4×3}");
    assert_eq!(leader.next(&change), Ok(None));
}

#[test]
fn the_only_voter_is_replaced_though_quorums_are_set() {
    let mut leader = Leader::new();
    let set = Quorums { election_votes: 1, commit_votes: 1 };
    leader.configuration.voters = Voters::weighted([(id(1), 1)]).with_quorums(Some(set));
    assert_eq!(leader.make(&add(4, Learner::Waits)), Ok(()));
    let target = leader.next_in_one_step(&promote(4, None, Some(1)));
    assert_eq!(target.voters, Voters::weighted([(id(4), 1)]).with_quorums(Some(set)));
}

#[test]
fn a_promoted_learner_has_one_vote_or_as_many_as_it_is_given() {
    let mut leader = Leader::new();
    assert_eq!(leader.make(&add(4, Learner::Waits)), Ok(()));
    assert_eq!(leader.shows(&promote(4, Some(2), None)), "{n1 n2 n3 n4×2}");
}

#[test]
fn changes_keep_a_voter_and_intersecting_quorums() {
    let refused = |changed: &Configuration| match changed.check() {
        Ok(()) => None,
        Err(invalid) => Some(ChangeRefusal::from(invalid)),
    };
    let mut leader = Leader::new();
    leader.configuration = Configuration::from_voters([id(1)]);
    let target = leader.next_in_one_step(&remove(1));
    assert_eq!(refused(&target), Some(ChangeRefusal::NoVoters));
    let quorums = Quorums { election_votes: 3, commit_votes: 1 };
    leader.configuration.voters = Voters::from_ids((1..=3).map(id)).with_quorums(Some(quorums));
    let target = leader.next_in_one_step(&remove(1));
    assert_eq!(refused(&target), None);
    assert_eq!(target.voters.to_string(), "n2 n3 elect 2 commit 1");
    leader.configuration = target;
    leader.configuration.learners.insert(id(7), Learner::Waits);
    leader.is_caught_up = true;
    let promote = MemberChange::Promote { id: id(7), votes: Some(2), replaces: None };
    let target = leader.next_in_one_step(&promote);
    assert_eq!(target.voters.to_string(), "n2 n3 n7×2 elect 4 commit 1");
}

#[test]
fn published_info_is_merged_into_the_member_info() {
    let mut leader = Leader::new();
    let says = |name: &str, directory_id| MemberInfo {
        election_priority: 0,
        name: name.to_owned(),
        peer_urls: url(9),
        client_urls: url(8),
        directory_id: Some(directory_id),
        feature_level: Some(FeatureLevel(1)),
        schema_hash: None,
    };
    let publish = |id, info| MemberChange::Publish { id, info };
    let before = leader.configuration.clone();
    assert_eq!(leader.make(&publish(id(2), says("m2", 5))), Ok(()));
    let known = || MemberInfo { peer_urls: url(2), ..says("m2", 5) };
    assert_eq!(
        MemberInfo::from_configuration(&leader.configuration, id(2)),
        known(),
        "its flags do not move it"
    );
    assert!(leader.configuration.has_same_members(&before));
    // A different directory id in a later start means that the disk was wiped, so it is ignored.
    assert_eq!(leader.make(&publish(id(2), says("n2", 6))), Ok(()));
    let renamed = MemberInfo { name: "n2".into(), ..known() };
    assert_eq!(MemberInfo::from_configuration(&leader.configuration, id(2)), renamed);
    assert_eq!(leader.next(&publish(id(4), says("m4", 7))), Err(ChangeRefusal::MemberNotFound));
}

#[test]
fn oversized_peer_urls_are_rejected() {
    let leader = Leader::new();
    let peer_urls = vec!["x".repeat(MAX_CONTEXT_BYTES)];
    let refused = leader.next(&MemberChange::Update { id: id(1), peer_urls });
    assert!(matches!(refused, Err(ChangeRefusal::Unsafe { .. })));
}

/// The leader rejects a 513th member, so that every configuration stays small enough to be decoded.
#[test]
fn there_are_no_more_members_than_a_configuration_can_hold() {
    let mut leader = Leader::new();
    for number in 4..=512 {
        leader.make(&add(number, Learner::Joins { votes: 1 })).expect("there is space");
    }
    assert_eq!(leader.shows(&add(513, Learner::Joins { votes: 1 })), "more than 512 members");
}
