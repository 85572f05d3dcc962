//! etcd's JSON records of members, which appear in configuration changes, in the database, in the
//! v2 store, and in responses from `/members`.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};
use tenure_raft::{Configuration, Learner, NodeId, Voters};
use tenure_replica::MemberInfo;

use super::raftpb::ConfState;

/// A member of an etcd cluster.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Member {
    /// The member's name, peer URLs and client URLs.
    pub info: MemberInfo,
    /// Whether the member is a learner, which has no vote.
    pub is_learner: bool,
}

/// The membership of a cluster at some point in the log.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Members {
    /// The current members, by id.
    pub by_id: BTreeMap<NodeId, Member>,
    /// The ids of the members that were removed.
    pub removed: Vec<NodeId>,
}

impl Member {
    /// Parses etcd's JSON record of a member. Missing fields are left empty.
    pub fn from_json(record: &Value) -> Member {
        let texts = |key: &str| {
            let values = record[key].as_array().into_iter().flatten();
            values.filter_map(|value| value.as_str().map(str::to_owned)).collect()
        };
        let name = record["name"].as_str().unwrap_or_default().to_owned();
        let info = MemberInfo {
            name,
            peer_urls: texts("peerURLs"),
            client_urls: texts("clientURLs"),
            ..MemberInfo::default()
        };
        Member { info, is_learner: record["isLearner"] == true }
    }

    /// Returns etcd's JSON record of this member.
    pub fn to_json(&self, id: NodeId) -> Value {
        let MemberInfo { name, peer_urls, client_urls, .. } = &self.info;
        json!({
            "id": id.as_u64(),
            "peerURLs": peer_urls,
            "isLearner": self.is_learner,
            "name": name,
            "clientURLs": client_urls,
        })
    }
}

/// Parses a member id from hexadecimal digits.
pub(crate) fn parse_id(text: &str) -> Option<NodeId> {
    NodeId::new(u64::from_str_radix(text, 16).ok()?)
}

pub(crate) fn hex(id: NodeId) -> String {
    format!("{:x}", id.as_u64())
}

impl Members {
    /// Returns the members of a Raft configuration. The list of removed members is empty.
    pub fn from_configuration(configuration: &Configuration) -> Members {
        let member = |id| {
            (
                id,
                Member {
                    info: MemberInfo::from_configuration(configuration, id),
                    is_learner: !configuration.is_voter(id),
                },
            )
        };
        Members { by_id: configuration.members().map(member).collect(), removed: Vec::new() }
    }

    /// Returns the Raft configuration that consists of these members.
    pub fn configuration(&self) -> Configuration {
        let ids = |is_learner| {
            self.by_id.iter().filter(move |(_, it)| it.is_learner == is_learner).map(|(&id, _)| id)
        };
        Configuration {
            voters: Voters::from_ids(ids(false)),
            old_voters: None,
            learners: ids(true).map(|id| (id, Learner::Waits)).collect(),
            context: self.by_id.iter().map(|(&id, member)| (id, member.info.encode())).collect(),
        }
    }

    /// Returns the ids of the voters and of the learners, each in ascending order.
    pub fn conf_state(&self) -> ConfState {
        let ids = |is_learner| {
            self.by_id
                .iter()
                .filter(|(_, it)| it.is_learner == is_learner)
                .map(|(id, _)| id.as_u64())
                .collect()
        };
        ConfState { voters: ids(false), learners: ids(true) }
    }

    /// Parses a list of JSON member records, such as a response from `/members`.
    pub fn from_list(records: &[Value]) -> Members {
        let member = |record: &Value| {
            Some((NodeId::new(record["id"].as_u64()?)?, Member::from_json(record)))
        };
        Members { by_id: records.iter().filter_map(member).collect(), removed: Vec::new() }
    }

    /// Returns the JSON records of the current members, as an array.
    pub fn to_list(&self) -> Value {
        self.by_id.iter().map(|(&id, member)| member.to_json(id)).collect()
    }

    /// Encodes a v2 store that contains only these members, for the data of a snapshot.
    pub fn to_v2_store(&self) -> Vec<u8> {
        let node = |path: String, value: String, children: Option<Map<String, Value>>| {
            json!({
                "Path": path,
                "CreatedIndex": 1,
                "ModifiedIndex": 1,
                "ExpireTime": "0001-01-01T00:00:00Z",
                "Value": value,
                "Children": children,
            })
        };
        let directory = |path: String, children: Vec<Value>| {
            let name = |child: &Value| {
                child["Path"].as_str().and_then(|path| path.rsplit('/').next()).map(str::to_owned)
            };
            node(
                path,
                String::new(),
                Some(children.into_iter().filter_map(|it| Some((name(&it)?, it))).collect()),
            )
        };
        let member = |(&id, Member { info, is_learner }): (&NodeId, &Member)| {
            let path = format!("/0/members/{}", hex(id));
            let parts = [
                ("raftAttributes", json!({"peerURLs": info.peer_urls, "isLearner": is_learner})),
                ("attributes", json!({"name": info.name, "clientURLs": info.client_urls})),
            ];
            let parts =
                parts.map(|(name, value)| node(format!("{path}/{name}"), value.to_string(), None));
            directory(path, parts.into())
        };
        let members = directory("/0/members".to_owned(), self.by_id.iter().map(member).collect());
        let tops =
            vec![directory("/0".to_owned(), vec![members]), directory("/1".to_owned(), Vec::new())];
        json!({"Root": directory("/".to_owned(), tops), "CurrentIndex": 1, "CurrentVersion": 2})
            .to_string()
            .into()
    }
}

/// The parts of a snapshot's v2 store that a migration needs.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct V2Store {
    /// The membership that the store records.
    pub members: Members,
    /// Whether clients have stored keys through the v2 API.
    pub has_keys: bool,
}

impl V2Store {
    /// Decodes the JSON of a v2 store. Parts that cannot be parsed are left empty.
    pub fn decode(bytes: &[u8]) -> V2Store {
        let store: Value = serde_json::from_slice(bytes).unwrap_or_default();
        let own = &store["Root"]["Children"]["0"]["Children"];
        let keys = &store["Root"]["Children"]["1"];
        let children = |node: &Value| node["Children"].as_object().cloned().unwrap_or_default();
        let member = |(id, node): (String, Value)| {
            let part = |name: &str| {
                let text = node["Children"][name]["Value"].as_str().unwrap_or_default();
                Member::from_json(&serde_json::from_str(text).unwrap_or_default())
            };
            let raft = part("raftAttributes");
            let published = part("attributes");
            Some((
                parse_id(&id)?,
                Member {
                    info: MemberInfo { peer_urls: raft.info.peer_urls, ..published.info },
                    ..raft
                },
            ))
        };
        let members = Members {
            by_id: children(&own["members"]).into_iter().filter_map(member).collect(),
            removed: children(&own["removed_members"])
                .keys()
                .filter_map(|id| parse_id(id))
                .collect(),
        };
        V2Store { members, has_keys: !children(keys).is_empty() }
    }
}
