//! What an entry of etcd's log means, and the entry that stands for it in ours.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use prost::Message;
use tenure_api::pb::etcdserverpb::alarm_request::AlarmAction;
use tenure_etcd::{IntoStore, alarm_of, permission_of};
use tenure_kv::{Kv, Proposal};
use tenure_raft::{ClusterTime, Configuration, Entry, EntryId, Index, NodeId, Payload, Term};
use tenure_replica::ProposalId;
use tenure_replica::inherit::{encode_command, encode_unknown};
use tenure_runtime::Options;
use tenure_store::{
    Caller, CallerCommand, ClusterCommand, Command, KeyCommand, LeaseCommand, UserCommand,
};

use super::membership::MemberEvent;
use super::txn;
use crate::format::members::{Member, Members, parse_id};
use crate::format::raftpb::{self, CONF_CHANGE_ENTRY, NORMAL_ENTRY};
use crate::format::request::{Method, Request, V2Request};

/// The id of the requests that etcd's members have taken. Attempts are counted from one, so no
/// member waits for it.
const OF_ETCD: ProposalId =
    ProposalId { member: NodeId(std::num::NonZeroU64::MAX), boot: 0, attempt: 0 };

/// The flags that decide what an entry does. In etcd they may differ between members.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Rules {
    /// `--max-learners`: a change that exceeds it has no effect.
    pub max_learners: usize,
    /// A shorter lease is granted for this many seconds.
    pub min_lease_ttl_s: i64,
}

impl Default for Rules {
    fn default() -> Rules {
        Rules { max_learners: 1, min_lease_ttl_s: 2 }
    }
}

impl Rules {
    /// The rules of an etcd member with the same flags.
    pub fn of(options: &Options) -> Rules {
        // One and a half election timeouts, in whole heartbeat intervals, rounded up to seconds.
        let heartbeat_ms = options.heartbeat_interval.as_millis().max(1);
        let min_ttl_ms =
            3 * (options.election_timeout.as_millis() / heartbeat_ms) / 2 * heartbeat_ms;
        Rules {
            max_learners: options.max_learners,
            min_lease_ttl_s: min_ttl_ms.div_ceil(1_000) as i64,
        }
    }
}

/// What an entry does.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Meaning {
    /// Nothing that Tenure stores.
    Nothing,
    /// A request that only etcd can execute, for this reason. A member gets past it by a snapshot.
    Unknown(&'static str),
    /// It changes a key of the v2 API, which Tenure does not have.
    V2Write,
    /// A command for the store, in the name of [`Caller::Etcd`].
    Command(ProposalId, Command),
    /// It changes a member.
    Member(NodeId, MemberEvent),
    /// It makes a token.
    Login {
        /// The user.
        user: String,
        /// The token, without its index.
        prefix: String,
    },
}

/// What an entry means for etcd's simple tokens.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum TokenEvent {
    /// See [`Meaning::Login`].
    Login {
        /// The user.
        user: String,
        /// The token, without its index.
        prefix: String,
    },
    /// Those of a user end, or those of all users. That is assumed also if the entry is refused: a
    /// client then logs in again.
    Logout(Option<String>),
}

impl Meaning {
    /// Its effect on tokens.
    pub fn token_event(&self) -> Option<TokenEvent> {
        match self {
            Meaning::Login { user, prefix } => {
                Some(TokenEvent::Login { user: user.clone(), prefix: prefix.clone() })
            }
            Meaning::Command(_, command) => match command.without_caller() {
                Command::Users(UserCommand::Disable) => Some(TokenEvent::Logout(None)),
                Command::Users(
                    UserCommand::DeleteUser { name } | UserCommand::ChangePassword { name, .. },
                ) => Some(TokenEvent::Logout(Some(name.clone()))),
                _ => None,
            },
            Meaning::Nothing | Meaning::Unknown(_) | Meaning::V2Write | Meaning::Member(..) => None,
        }
    }
}

/// An entry that no etcd up to 3.7 writes. It may change the members, so it cannot even be stored.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error(
    "entry {index} of etcd's log has a type that this version does not support: use a newer Tenure, or an etcd from 3.5 to 3.7"
)]
pub struct UnknownEntry {
    /// Its index.
    pub index: u64,
}

const UNKNOWN_REQUEST: &str = "a request that this version cannot decode";
const DEEP_TXN: &str = "a transaction that is nested too deeply";
const PLAIN_PASSWORD: &str = "a password that each member of etcd 3.4 hashes itself";

/// What an entry does.
pub fn meaning(entry: &raftpb::Entry, rules: Rules) -> Result<Meaning, UnknownEntry> {
    let unknown = UnknownEntry { index: entry.index };
    match entry.kind {
        CONF_CHANGE_ENTRY => {
            MemberEvent::decode(&entry.data).map(|(id, event)| of_member(id, event)).ok_or(unknown)
        }
        NORMAL_ENTRY if entry.data.is_empty() => Ok(Meaning::Nothing),
        NORMAL_ENTRY => Ok(request_meaning(&entry.data, rules).unwrap_or_else(Meaning::Unknown)),
        _ => Err(unknown),
    }
}

fn of_member(id: u64, event: MemberEvent) -> Meaning {
    NodeId::new(id).map_or(Meaning::Nothing, |id| Meaning::Member(id, event))
}

fn request_meaning(data: &Bytes, rules: Rules) -> Result<Meaning, &'static str> {
    let undecodable = |_| UNKNOWN_REQUEST;
    if Method::decode(data.clone()).map_err(undecodable)?.method.is_some() {
        // It has no effect on the database.
        return Ok(V2Request::decode(data.clone())
            .map_or(Meaning::V2Write, |request| v2_meaning(&request)));
    }
    let mut request = Request::decode(data.clone()).map_err(undecodable)?;
    if let Some(set) = request.member_attributes_set {
        let attributes = set.attributes.unwrap_or_default();
        return Ok(of_member(
            set.member_id,
            MemberEvent::Publish(attributes.name, attributes.client_urls),
        ));
    }
    if let Some(login) = request.authenticate {
        // With JWT there is none.
        let has_token = !login.simple_token.is_empty();
        return Ok(if has_token {
            Meaning::Login { user: login.name, prefix: login.simple_token }
        } else {
            Meaning::Nothing
        });
    }
    let header = request.header.take().unwrap_or_default();
    let id = request.proposal.take().and_then(|id| {
        Some(ProposalId { member: NodeId::new(id.member)?, boot: id.boot, attempt: id.attempt })
    });
    let Some(command) = command(request, rules)? else { return Ok(Meaning::Nothing) };
    let caller = Caller::Etcd { name: header.username, auth_revision: header.auth_revision };
    Ok(Meaning::Command(
        id.unwrap_or(OF_ETCD),
        Command::AsUser(CallerCommand { caller, command: Box::new(command) }),
    ))
}

fn v2_meaning(V2Request { method, path, value }: &V2Request) -> Meaning {
    let id = path
        .strip_prefix("/0/members/")
        .and_then(|rest| rest.strip_suffix("/attributes"))
        .and_then(parse_id);
    match (method.as_str(), id) {
        ("PUT", Some(id)) => {
            let info = Member::from_json(&serde_json::from_slice(value).unwrap_or_default()).info;
            Meaning::Member(id, MemberEvent::Publish(info.name, info.client_urls))
        }
        ("PUT" | "POST", None) if !path.starts_with("/0/") => Meaning::V2Write,
        _ => Meaning::Nothing,
    }
}

/// The command of a request; none if it has no effect.
fn command(request: Request, rules: Rules) -> Result<Option<Command>, &'static str> {
    Ok(Some(match request {
        Request { put: Some(put), .. } => Command::put(put.into_store()),
        Request { delete_range: Some(delete), .. } => Command::delete_range(delete.into_store()),
        Request { txn: Some(txn), .. } => {
            Command::Keys(KeyCommand::Txn(txn::decode(txn).ok_or(DEEP_TXN)?))
        }
        Request { compaction: Some(compaction), .. } => Command::Keys(compaction.into_store()),
        Request { lease_grant: Some(grant), .. } => Command::Leases(LeaseCommand::Grant {
            id: grant.id,
            ttl_s: grant.ttl.max(rules.min_lease_ttl_s),
        }),
        Request { lease_revoke: Some(revoke), .. } => {
            Command::Leases(LeaseCommand::Revoke { id: revoke.id })
        }
        Request { alarm: Some(request), .. } => {
            match (request.action(), alarm_of(request.member_id, request.alarm)) {
                (AlarmAction::Activate, Some(alarm)) => {
                    Command::Cluster(ClusterCommand::Raise(alarm))
                }
                (AlarmAction::Deactivate, Some(alarm)) => {
                    Command::Cluster(ClusterCommand::Disarm(alarm))
                }
                _ => return Ok(None),
            }
        }
        request => return Ok(user_command(request)?.map(Command::Users)),
    }))
}

fn user_command(request: Request) -> Result<Option<UserCommand>, &'static str> {
    // etcd refuses a hash that is not base64.
    let hash = |plain: &str, hashed: &str| {
        let is_hashed = plain.is_empty() || !hashed.is_empty();
        is_hashed.then(|| STANDARD.decode(hashed).ok().map(Bytes::from)).ok_or(PLAIN_PASSWORD)
    };
    Ok(match request {
        // The first leader after the switch draws the secret.
        Request { auth_enable: Some(_), .. } => Some(UserCommand::Enable { secret: Bytes::new() }),
        Request { auth_disable: Some(_), .. } => Some(UserCommand::Disable),
        Request { user_add: Some(add), .. }
            if add.options.is_some_and(|options| options.no_password) =>
        {
            Some(UserCommand::AddUser { name: add.name, password: None })
        }
        Request { user_add: Some(add), .. } => hash(&add.password, &add.hashed_password)?
            .map(|hash| UserCommand::AddUser { name: add.name, password: Some(hash) }),
        Request { user_change_password: Some(change), .. } => {
            hash(&change.password, &change.hashed_password)?
                .map(|password| UserCommand::ChangePassword { name: change.name, password })
        }
        Request { user_delete: Some(delete), .. } => {
            Some(UserCommand::DeleteUser { name: delete.name })
        }
        Request { user_grant_role: Some(grant), .. } => {
            Some(UserCommand::GrantRole { user: grant.user, role: grant.role })
        }
        Request { user_revoke_role: Some(revoke), .. } => {
            Some(UserCommand::RevokeRole { user: revoke.name, role: revoke.role })
        }
        Request { role_add: Some(add), .. } => Some(UserCommand::AddRole { name: add.name }),
        Request { role_delete: Some(delete), .. } => {
            Some(UserCommand::DeleteRole { name: delete.role })
        }
        Request { role_grant_permission: Some(grant), .. } => grant.perm.map(|perm| {
            UserCommand::GrantPermission { role: grant.name, permission: permission_of(perm) }
        }),
        Request { role_revoke_permission: Some(revoke), .. } => {
            Some(UserCommand::RevokePermission {
                role: revoke.role,
                key: revoke.key,
                range_end: revoke.range_end,
            })
        }
        // What is left has no effect. Leases begin again at the switch, so their checkpoints have
        // none either.
        request if request == Request::default() => return Err(UNKNOWN_REQUEST),
        _ => None,
    })
}

/// Our entry for one of etcd's. `configuration` is the one before it, and becomes the one after it.
pub fn translate(
    entry: &raftpb::Entry,
    meaning: Meaning,
    configuration: &mut Configuration,
    rules: Rules,
) -> Result<Entry, UnknownEntry> {
    if !(1..Term::FENCE.0).contains(&entry.term) || !(1..Index::LIMIT.0).contains(&entry.index) {
        return Err(UnknownEntry { index: entry.index });
    }
    let payload = match meaning {
        Meaning::Nothing | Meaning::V2Write | Meaning::Login { .. } => Payload::Empty,
        Meaning::Unknown(_) => Payload::Command(encode_unknown(OF_ETCD)),
        Meaning::Command(id, command) => Payload::Command(
            encode_command::<Kv>(id, &Proposal(command)).unwrap_or_else(|| encode_unknown(id)),
        ),
        Meaning::Member(id, event) => {
            let mut members = Members::of(configuration);
            event.apply(&mut members, id, rules.max_learners);
            let next = members.configuration();
            if next == *configuration {
                Payload::Empty
            } else {
                configuration.clone_from(&next);
                Payload::Configuration(Box::new(next))
            }
        }
    };
    // The cluster's clock begins at the switch, and so do all leases.
    Ok(Entry {
        id: EntryId::new(Index(entry.index), Term(entry.term)),
        time: ClusterTime(0),
        payload,
    })
}
