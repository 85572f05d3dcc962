//! Decodes the entries of etcd's log, and translates them into entries of Tenure's log.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use prost::Message;
use tenure_api::pb::etcdserverpb::alarm_request::AlarmAction;
use tenure_etcd::{IntoStore, alarm_of, permission_of};
use tenure_kv::{Kv, Proposal};
use tenure_raft::takeover::TERM_FENCE;
use tenure_raft::{ClusterTime, Configuration, Entry, EntryId, Index, NodeId, Payload, Term};
use tenure_replica::ProposalId;
use tenure_replica::takeover::{encode_command, encode_unknown};
use tenure_runtime::Options;
use tenure_store::{
    Caller, CallerCommand, ClusterCommand, Command, KeyCommand, LeaseCommand, UserCommand,
};

use super::membership::MemberEvent;
use super::txn;
use crate::format::members::{Member, Members, parse_id};
use crate::format::raftpb::{self, CONF_CHANGE_ENTRY, NORMAL_ENTRY};
use crate::format::request::{Method, Request, V2Request};

/// The placeholder proposal id for requests that an etcd member has proposed. Its `attempt` is 0,
/// while Tenure members count from 1, so no Tenure member waits for this id.
const ETCD_PROPOSAL_ID: ProposalId =
    ProposalId { member: NodeId(std::num::NonZeroU64::MAX), incarnation: 0, attempt: 0 };

/// The settings that determine the effect of an entry. In etcd they come from flags, which may
/// differ between members.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Rules {
    /// The value of `--max-learners`. A membership change that exceeds the limit has no effect.
    pub max_learners: usize,
    /// Minimum TTL of a lease, in seconds. A grant with a shorter TTL is raised to this value.
    pub min_lease_ttl_s: i64,
}

impl Default for Rules {
    fn default() -> Rules {
        Rules { max_learners: 1, min_lease_ttl_s: 2 }
    }
}

impl Rules {
    /// Returns the settings for applying entries (the learner limit and the minimum lease TTL) that
    /// an etcd member with the same flags would use.
    pub fn from_options(options: &Options) -> Rules {
        // As in etcd: 1.5 election timeouts, in whole heartbeat intervals, rounded up to seconds.
        let heartbeat_ms = options.heartbeat_interval.as_millis().max(1);
        let min_ttl_ms =
            3 * (options.election_timeout.as_millis() / heartbeat_ms) / 2 * heartbeat_ms;
        Rules {
            max_learners: options.max_learners,
            min_lease_ttl_s: min_ttl_ms.div_ceil(1_000) as i64,
        }
    }
}

/// The effect of an entry of etcd's log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Meaning {
    /// The entry changes nothing that Tenure stores.
    Nothing,
    /// A request that only etcd can execute, with a description. A member needs a snapshot to get
    /// past the entry.
    Unknown(&'static str),
    /// A write to a key of the v2 API, which Tenure does not support.
    V2Write,
    /// A command for the store, which is executed on behalf of a [`Caller::Etcd`].
    Command(ProposalId, Command),
    /// A change to the member with this id.
    Member(NodeId, MemberEvent),
    /// A login, which creates a simple auth token.
    Login {
        /// The name of the user who logs in.
        user: String,
        /// The random part of the auth token, which has the form `PREFIX.INDEX`.
        prefix: String,
    },
}

/// The effect of an entry on etcd's simple auth tokens.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum TokenEvent {
    /// A token is created. See [`Meaning::Login`].
    Login {
        /// The name of the user who logs in.
        user: String,
        /// The random part of the auth token, which has the form `PREFIX.INDEX`.
        prefix: String,
    },
    /// The tokens of this user are revoked, or with `None` those of all users. They are revoked
    /// even if the entry's command is refused: clients then log in again.
    Logout(Option<String>),
}

impl Meaning {
    /// Returns the entry's effect on auth tokens, if it has one.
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

/// The error for an entry that no etcd up to 3.7 writes. Such an entry may change the membership,
/// so it cannot even be stored in the log.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error(
    "entry {index} of etcd's log has a type that this version does not support: use a newer \
     Tenure, or an etcd from 3.5 to 3.7"
)]
pub struct UnknownEntry {
    /// The index of the entry.
    pub index: u64,
}

const UNKNOWN_REQUEST: &str = "a request that this version cannot decode";
const DEEP_TXN: &str = "a transaction that is nested too deeply";
const PLAIN_PASSWORD: &str = "a password that each member of etcd 3.4 hashes itself";

/// Decodes an entry of etcd's log, and returns its effect.
///
/// # Errors
///
/// Fails if the entry has an unknown type, or is a membership change that cannot be decoded.
pub fn meaning(entry: &raftpb::Entry, rules: Rules) -> Result<Meaning, UnknownEntry> {
    let unknown = UnknownEntry { index: entry.index };
    match entry.kind {
        CONF_CHANGE_ENTRY => MemberEvent::decode(&entry.data)
            .map(|(id, event)| member_meaning(id, event))
            .ok_or(unknown),
        NORMAL_ENTRY if entry.data.is_empty() => Ok(Meaning::Nothing),
        NORMAL_ENTRY => Ok(request_meaning(&entry.data, rules).unwrap_or_else(Meaning::Unknown)),
        _ => Err(unknown),
    }
}

fn member_meaning(id: u64, event: MemberEvent) -> Meaning {
    NodeId::new(id).map_or(Meaning::Nothing, |id| Meaning::Member(id, event))
}

fn request_meaning(data: &Bytes, rules: Rules) -> Result<Meaning, &'static str> {
    let undecodable = |_| UNKNOWN_REQUEST;
    if Method::decode(data.clone()).map_err(undecodable)?.method.is_some() {
        // A request of the v2 API has no effect on the database.
        return Ok(V2Request::decode(data.clone())
            .map_or(Meaning::V2Write, |request| v2_meaning(&request)));
    }
    let mut request = Request::decode(data.clone()).map_err(undecodable)?;
    if let Some(set) = request.member_attributes_set {
        let attributes = set.attributes.unwrap_or_default();
        return Ok(member_meaning(
            set.member_id,
            MemberEvent::Publish(attributes.name, attributes.client_urls),
        ));
    }
    if let Some(login) = request.authenticate {
        // With JWT authentication the entry has no simple token.
        let has_token = !login.simple_token.is_empty();
        return Ok(if has_token {
            Meaning::Login { user: login.name, prefix: login.simple_token }
        } else {
            Meaning::Nothing
        });
    }
    let header = request.header.take().unwrap_or_default();
    let id = request.proposal.take().and_then(|id| {
        Some(ProposalId {
            member: NodeId::new(id.member)?,
            incarnation: id.incarnation,
            attempt: id.attempt,
        })
    });
    let Some(command) = command(request, rules)? else { return Ok(Meaning::Nothing) };
    let caller = Caller::Etcd { name: header.username, auth_revision: header.auth_revision };
    Ok(Meaning::Command(
        id.unwrap_or(ETCD_PROPOSAL_ID),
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

/// Converts a request to a store command. Returns `Ok(None)` if the request has no effect, and a
/// description as the error if only etcd can execute it.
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
        // The first leader after the switch generates the secret.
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
        // The other known requests have no effect. That includes lease checkpoints, because all
        // leases restart at the switch.
        request if request == Request::default() => return Err(UNKNOWN_REQUEST),
        _ => None,
    })
}

/// Translates an entry of etcd's log into an entry of Tenure's log.
///
/// `configuration` must be the membership before the entry, and is updated to the membership after
/// it.
///
/// # Errors
///
/// Fails if the entry's term or index is out of range.
pub fn translate(
    entry: &raftpb::Entry,
    meaning: Meaning,
    configuration: &mut Configuration,
    rules: Rules,
) -> Result<Entry, UnknownEntry> {
    if !(1..TERM_FENCE.0).contains(&entry.term) || !(1..Index::LIMIT.0).contains(&entry.index) {
        return Err(UnknownEntry { index: entry.index });
    }
    let payload = match meaning {
        Meaning::Nothing | Meaning::V2Write | Meaning::Login { .. } => Payload::Empty,
        Meaning::Unknown(_) => Payload::Command(encode_unknown(ETCD_PROPOSAL_ID)),
        Meaning::Command(id, command) => Payload::Command(
            encode_command::<Kv>(id, &Proposal(command)).unwrap_or_else(|| encode_unknown(id)),
        ),
        Meaning::Member(id, event) => {
            let mut members = Members::from_configuration(configuration);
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
    // Cluster time starts at the switch, so all leases restart then.
    Ok(Entry {
        id: EntryId::new(Index(entry.index), Term(entry.term)),
        time: ClusterTime(0),
        payload,
    })
}
