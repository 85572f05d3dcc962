//! The founding members of a cluster, as listed in `Options::initial_cluster`, and the member and
//! cluster ids that are derived from the list. As in etcd, every member computes the same ids
//! without any communication.

use std::collections::BTreeMap;
use std::time::Duration;

use sha1::{Digest, Sha1};
use tenure_net::Url;
use tenure_raft::{Configuration, NodeId};
use tenure_replica::{MemberInfo, OptionNames};
use tokio::time::Instant;

use crate::error::OptionsError;

/// The total time for which a failed DNS resolution is retried.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(30);
const RESOLVE_RETRY: Duration = Duration::from_secs(1);

/// The members that `Options::initial_cluster` lists, including this member.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct InitialCluster {
    members: BTreeMap<String, Vec<Url>>,
    token: String,
    own_name: String,
    /// The names (such as command-line flags) by which errors and warnings refer to options.
    names: &'static OptionNames,
}

impl InitialCluster {
    /// Parses and validates the member list in `text`. Without a list, the cluster consists of this
    /// member alone, at `own_urls`.
    pub(crate) fn new(
        text: Option<&str>,
        name: &str,
        own_urls: &[Url],
        token: &str,
        names: &'static OptionNames,
    ) -> Result<InitialCluster, OptionsError> {
        let members = match text {
            Some(text) => parse(text).map_err(|why| OptionsError::InitialCluster { why, names })?,
            None => BTreeMap::from([(name.to_owned(), sorted(own_urls))]),
        };
        if !members.contains_key(name) {
            let known = members.keys().cloned().collect::<Vec<_>>().join(", ");
            return Err(OptionsError::NameNotInCluster { name: name.to_owned(), known, names });
        }
        let mut all: Vec<&Url> = members.values().flatten().collect();
        all.sort();
        if let Some(pair) = all.windows(2).find(|pair| pair[0] == pair[1]) {
            return Err(OptionsError::DuplicateUrl { url: pair[0].to_string(), names });
        }
        let token = token.to_owned();
        Ok(InitialCluster { members, token, own_name: name.to_owned(), names })
    }

    /// This member's peer URLs.
    pub(crate) fn own_urls(&self) -> &[Url] {
        &self.members[&self.own_name]
    }

    /// The peer URLs of all other members.
    pub(crate) fn others_urls(&self) -> impl Iterator<Item = &Url> {
        self.members.iter().filter(|(name, _)| **name != self.own_name).flat_map(|(_, urls)| urls)
    }

    /// Checks that `advertised` matches this member's URLs in the initial cluster. URLs also match
    /// if they resolve to the same addresses. Resolution is retried for up to `RESOLVE_TIMEOUT`,
    /// since DNS names may not exist yet when members are started together.
    pub(crate) async fn check_advertised(&self, advertised: &[Url]) -> Result<(), OptionsError> {
        let own = self.own_urls();
        let advertised = sorted(advertised);
        let deadline = Instant::now() + RESOLVE_TIMEOUT;
        while own.len() == advertised.len() && own != advertised {
            match (resolve(own).await, resolve(&advertised).await) {
                (Ok(own), Ok(advertised)) if own == advertised => return Ok(()),
                (Ok(_), Ok(_)) => break,
                (Err(_), _) | (_, Err(_)) if Instant::now() > deadline => break,
                (Err(error), _) | (_, Err(error)) => {
                    tracing::warn!(
                        "{error}: {} cannot be compared yet",
                        self.names.initial_advertise_peer_urls
                    );
                    tokio::time::sleep(RESOLVE_RETRY).await;
                }
            }
        }
        if own == advertised {
            return Ok(());
        }
        let texts = |urls: &[Url]| urls.iter().map(Url::to_string).collect::<Vec<_>>().join(",");
        let name = self.own_name.clone();
        let in_cluster = texts(own);
        let advertised = texts(&advertised);
        Err(OptionsError::PeerUrlsDiffer { name, in_cluster, advertised, names: self.names })
    }

    /// The ids of the founding members, with their names.
    pub(crate) fn ids(&self) -> BTreeMap<NodeId, &str> {
        self.members
            .iter()
            .map(|(name, urls)| (member_id(urls, &self.token), name.as_str()))
            .collect()
    }

    /// This member's id.
    pub(crate) fn own_id(&self) -> NodeId {
        member_id(self.own_urls(), &self.token)
    }

    /// The cluster id: a hash of the founding members' ids.
    pub(crate) fn cluster_id(&self) -> u64 {
        let mut hash = Sha1::new();
        for id in self.ids().keys() {
            hash.update(id.as_u64().to_be_bytes());
        }
        first_word(&hash.finalize())
    }

    /// The cluster's first configuration: all founding members as voters, with their names and peer
    /// URLs.
    pub(crate) fn configuration(&self) -> Configuration {
        let context = self.members.iter().map(|(name, urls)| {
            let peer_urls = urls.iter().map(Url::to_string).collect();
            let info = MemberInfo { name: name.clone(), peer_urls, ..MemberInfo::default() };
            (member_id(urls, &self.token), info.encode())
        });
        Configuration {
            context: context.collect(),
            ..Configuration::from_voters(self.ids().into_keys())
        }
    }

    /// Returns the URLs that this list has for `members`, which are matched by name.
    pub(crate) fn urls_of(
        &self,
        members: &BTreeMap<NodeId, MemberInfo>,
    ) -> BTreeMap<NodeId, Vec<Url>> {
        let urls = |member: &MemberInfo| self.members.get(&member.name).cloned();
        members.iter().filter_map(|(&id, member)| Some((id, urls(member)?))).collect()
    }
}

/// Parses `name=url,name=url` as etcd does: a member with several URLs is listed once for each,
/// empty items between commas are skipped, and a name is taken literally, including spaces.
fn parse(text: &str) -> Result<BTreeMap<String, Vec<Url>>, String> {
    let mut members: BTreeMap<String, Vec<Url>> = BTreeMap::new();
    for member in text.split(',').filter(|member| !member.is_empty()) {
        let Some((name, url)) = member.split_once('=') else {
            return Err(format!("{member:?}: expected name=url"));
        };
        let url = url.parse::<Url>().map_err(|error| error.to_string())?;
        members.entry(name.to_owned()).or_default().push(url);
    }
    for urls in members.values_mut() {
        urls.sort();
    }
    Ok(members)
}

/// Resolves URLs to a sorted list of addresses. As in etcd, `localhost` is not resolved.
async fn resolve(urls: &[Url]) -> Result<Vec<String>, String> {
    let mut addresses = Vec::new();
    for url in urls {
        addresses.push(match url.host() {
            "localhost" => url.address().to_owned(),
            _ if url.socket().is_some() => url.address().to_owned(),
            _ => url.resolve().await.map_err(|error| format!("{url}: {error}"))?.to_string(),
        });
    }
    addresses.sort();
    Ok(addresses)
}

/// Computes a member id as etcd does: a hash of the sorted peer URLs and the cluster token.
pub(crate) fn member_id(urls: &[Url], token: &str) -> NodeId {
    let mut hash = Sha1::new();
    for url in sorted(urls) {
        hash.update(url.to_string());
    }
    hash.update(token);
    // Zero is not a valid id, because it means "none". One hash in 2^64 is zero.
    NodeId::new(first_word(&hash.finalize()).max(1)).expect("not zero")
}

fn first_word(digest: &[u8]) -> u64 {
    u64::from_be_bytes(digest[..8].try_into().expect("a SHA-1 digest has 20 bytes"))
}

fn sorted(urls: &[Url]) -> Vec<Url> {
    let mut urls = urls.to_vec();
    urls.sort();
    urls
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_may_have_several_urls() {
        let members = parse("a=http://h:3,b=http://h:2,,a=http://h:1,").expect("members");
        let texts = |name: &str| members[name].iter().map(Url::to_string).collect::<Vec<_>>();
        assert_eq!(
            (texts("a"), texts("b")),
            (vec!["http://h:1".into(), "http://h:3".into()], vec!["http://h:2".into()])
        );
    }

    #[test]
    fn an_invalid_member_list_is_refused() {
        for text in ["a", "a=", "a=h:1", "a=http://h", "a=http://h:1/"] {
            assert!(parse(text).is_err(), "{text}");
        }
    }

    #[tokio::test]
    async fn advertised_urls_are_checked_against_the_initial_cluster() {
        let founders = |url: &str| InitialCluster {
            members: BTreeMap::from([("a".to_owned(), vec![url.parse().expect("a URL")])]),
            token: String::new(),
            own_name: "a".to_owned(),
            names: &OptionNames::DEFAULT,
        };
        let advertised = |url: &str| [url.parse::<Url>().expect("a URL")];
        for (in_cluster, says, is_same) in [
            ("http://127.0.0.1:1", "http://127.0.0.1:1", true),
            ("http://127.0.0.1:1", "http://127.0.0.1:01", true),
            ("http://127.0.0.1:1", "http://127.0.0.1:2", false),
            ("http://127.0.0.1:1", "http://localhost:1", false),
        ] {
            let result = founders(in_cluster).check_advertised(&advertised(says)).await;
            assert_eq!(result.is_ok(), is_same, "{in_cluster} {says}");
        }
    }
}
