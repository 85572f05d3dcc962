//! etcd's records of the members, which are JSON: in configuration changes, in the database, in the
//! v2 store, and at `/members`.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};
use tenure_raft::{Configuration, Learner, NodeId, Voters};
use tenure_replica::MemberInfo;

use super::raftpb::ConfState;

/// One member.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Member {
    /// Its name and URLs.
    pub info: MemberInfo,
    /// Whether it has no vote.
    pub is_learner: bool,
}

/// All members at some point of the log.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Members {
    /// The current ones.
    pub by_id: BTreeMap<NodeId, Member>,
    /// The former ones.
    pub removed: Vec<NodeId>,
}

impl Member {
    /// Reads a record. Missing fields are empty.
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

    /// Its record.
    pub fn to_json(&self, id: NodeId) -> Value {
        let MemberInfo { name, peer_urls, client_urls, .. } = &self.info;
        json!({"id": id.as_u64(), "peerURLs": peer_urls, "isLearner": self.is_learner, "name": name, "clientURLs": client_urls})
    }
}

/// An id in hexadecimal digits.
pub(crate) fn parse_id(text: &str) -> Option<NodeId> {
    NodeId::new(u64::from_str_radix(text, 16).ok()?)
}

pub(crate) fn hex(id: NodeId) -> String {
    format!("{:x}", id.as_u64())
}

impl Members {
    /// The members of a Raft configuration.
    pub fn of(configuration: &Configuration) -> Members {
        let member = |id| {
            (
                id,
                Member {
                    info: MemberInfo::of(configuration, id),
                    is_learner: !configuration.is_voter(id),
                },
            )
        };
        Members { by_id: configuration.members().map(member).collect(), removed: Vec::new() }
    }

    /// These members as a Raft configuration.
    pub fn configuration(&self) -> Configuration {
        let ids = |is_learner| {
            self.by_id.iter().filter(move |(_, it)| it.is_learner == is_learner).map(|(&id, _)| id)
        };
        Configuration {
            voters: Voters::of(ids(false)),
            old_voters: None,
            learners: ids(true).map(|id| (id, Learner::Waits)).collect(),
            context: self.by_id.iter().map(|(&id, member)| (id, member.info.encode())).collect(),
        }
    }

    /// Their ids, in order.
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

    /// Reads a list of records, as at `/members`.
    pub fn from_list(records: &[Value]) -> Members {
        let member = |record: &Value| {
            Some((NodeId::new(record["id"].as_u64()?)?, Member::from_json(record)))
        };
        Members { by_id: records.iter().filter_map(member).collect(), removed: Vec::new() }
    }

    /// The list of their records.
    pub fn to_list(&self) -> Value {
        self.by_id.iter().map(|(&id, member)| member.to_json(id)).collect()
    }

    /// The v2 store of a snapshot that has nothing but these members.
    pub fn to_v2_store(&self) -> Vec<u8> {
        let node = |path: String, value: String, children: Option<Map<String, Value>>| json!({"Path": path, "CreatedIndex": 1, "ModifiedIndex": 1, "ExpireTime": "0001-01-01T00:00:00Z", "Value": value, "Children": children});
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

/// What matters of the v2 store in a snapshot.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct V2Store {
    /// The members.
    pub members: Members,
    /// Whether clients have stored keys by the v2 API.
    pub has_keys: bool,
}

impl V2Store {
    /// Reads it; what cannot be read is empty.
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
