//! Checks that no two members share a peer URL (behaviour C5).

use std::collections::BTreeSet;

use tenure_raft::{Configuration, Index, NodeId};
use tenure_replica::MemberInfo;

use crate::checkers::checker::{Checker, Moment};
use crate::checkers::judge::Judge;
use crate::checkers::violation::CheckResult;
use crate::observation::{Activity, Observation};
use crate::rule::Rule;
use crate::workload::Content;

/// Checks that the peer URLs in every committed configuration are unique.
#[derive(Clone, Default, Debug)]
pub(crate) struct AddressesUnique;

impl Checker for AddressesUnique {
    #[inline]
    fn observe(&mut self, moment: &Moment<'_>, observation: &Observation<'_>) -> CheckResult {
        match observation {
            Observation::Workload(Activity::Committed {
                content: Content::Configuration(members),
                ..
            }) => check_unique(moment.judge, members),
            _ => Ok(()),
        }
    }
}

/// Checks that no peer URL occurs twice in `configuration`.
fn check_unique(judge: &Judge, configuration: &Configuration) -> CheckResult {
    let mut seen = BTreeSet::new();
    let mut urls = configuration
        .members()
        .flat_map(|id| MemberInfo::from_configuration(configuration, id).peer_urls);
    let twice = urls.find(|url| !seen.insert(url.clone()));
    judge.require(Rule::AddressesUnique, twice.is_none(), || {
        format!("two of {configuration} are reached at {twice:?}")
    })
}

/// Whether a member other than `by_others_than` has one of `urls` in any of the configurations
/// `past`.
pub(crate) fn were_taken(
    past: &[(Index, Configuration)],
    urls: &[String],
    by_others_than: NodeId,
) -> bool {
    past.iter().any(|(_, then)| {
        let mut others = then.members().filter(|&id| id != by_others_than);
        others.any(|id| {
            MemberInfo::from_configuration(then, id).peer_urls.iter().any(|url| urls.contains(url))
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(number: u64) -> NodeId {
        NodeId::new(number).unwrap()
    }

    fn urls(port: u64) -> Vec<String> {
        vec![format!("http://2.example:{port}")]
    }

    /// Builds a configuration of voters from pairs of a member id and the port of its peer URL.
    fn reached_at(members: &[(u64, u64)]) -> Configuration {
        let context = members.iter().map(|&(id, port)| {
            (node(id), MemberInfo { peer_urls: urls(port), ..MemberInfo::default() }.encode())
        });
        let voters = members.iter().map(|&(id, _)| node(id));
        Configuration { context: context.collect(), ..Configuration::from_voters(voters) }
    }

    #[test]
    fn two_members_with_the_same_address_are_detected() {
        check_unique(&Judge::default(), &reached_at(&[(1, 1), (2, 2)])).unwrap();
        assert_eq!(
            check_unique(&Judge::default(), &reached_at(&[(1, 1), (2, 1)])).unwrap_err().checker,
            Rule::AddressesUnique.name()
        );
    }

    #[test]
    fn url_once_used_by_another_member_counts_as_taken() {
        let past = [(Index(0), reached_at(&[(1, 1), (2, 2)])), (Index(5), reached_at(&[(2, 2)]))];
        assert!(were_taken(&past, &urls(1), node(2)));
        assert!(!were_taken(&past, &urls(1), node(1)));
        assert!(!were_taken(&past, &urls(3), node(2)));
    }
}
