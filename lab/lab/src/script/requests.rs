//! Parses the steps that are requests of clients and operators.

use tenure_raft::{Learner, NodeId};
use tenure_replica::MemberChange;
use tenure_sim::{
    Action, Expected, Intervention, LeaseAction, LockStep, OperationId, Side, ZooKeeperAction,
};
use tenure_store::Relation;

use super::words::{MAX_NAME, Words};

impl Words<'_> {
    /// Parses a step that is a request of a client or an operator, as opposed to a fault.
    pub(super) fn client_intervention(&self, verb: &str) -> Result<Intervention, String> {
        Ok(match verb {
            "put" => self.request(|key| Action::Put { key })?,
            "get" => self.request(|key| Action::Get { key })?,
            "peek" => self.request(|key| Action::GetStale { key })?,
            "delete" => self.request(|key| Action::Delete { key })?,
            "swap" => self.swap()?,
            "all" => Intervention::Request { machine: self.only()?, action: Action::GetAll },
            "both" => {
                self.expect(3)?;
                let action = Action::PutTwo { first: self.key(1)?, second: self.key(2)? };
                Intervention::Request { machine: self.machine(0)?, action }
            }
            "raise" => {
                self.expect(3)?;
                let side = Side::Version(self.number(2)?);
                let expected = Expected { relation: Relation::Equal, side };
                let action = Action::CompareAndSwap { key: self.key(1)?, expected };
                Intervention::Request { machine: self.machine(0)?, action }
            }
            "send" => {
                self.expect(3)?;
                let client = self.number(1)? as u16;
                let action = Action::Put { key: self.key(2)? };
                Intervention::Send { machine: self.machine(0)?, client, action }
            }
            "again" => {
                self.expect(2)?;
                Intervention::SendAgain {
                    machine: self.machine(0)?,
                    client: self.number(1)? as u16,
                }
            }
            "lease" => self.lease(3, |id, ttl_s| LeaseAction::Grant { id, ttl_s })?,
            "renew" => self.lease(2, |id, _| LeaseAction::Renew { id })?,
            "revoke" => self.lease(2, |id, _| LeaseAction::Revoke { id })?,
            "claim" => self.lease(2, |id, _| LeaseAction::Lock { id, step: LockStep::Claim })?,
            "look" => self.lease(2, |id, _| LeaseAction::Lock { id, step: LockStep::Look })?,
            "use" => self
                .lease(3, |id, token| LeaseAction::Lock { id, step: LockStep::Write { token } })?,
            "release" => self.lease(3, |id, token| LeaseAction::Lock {
                id,
                step: LockStep::Release { token },
            })?,
            "zk" => self.zookeeper()?,
            "transfer" => {
                self.expect(2)?;
                Intervention::Transfer { machine: self.machine(0)?, target: self.machine(1)? }
            }
            "compact" => {
                self.expect(2)?;
                let action = Action::Compact { revision: self.number(1)? };
                Intervention::Request { machine: self.machine(0)?, action }
            }
            "add" => self.add(Learner::Joins { votes: 1 })?,
            "learner" => self.add(Learner::Waits)?,
            "replica" => self.add(Learner::Stays)?,
            "promote" => {
                self.change(2, |id| MemberChange::Promote { id, votes: None, replaces: None })?
            }
            "replace" => {
                let replaces = Some(self.member(2)?);
                self.change(3, |id| MemberChange::Promote { id, votes: None, replaces })?
            }
            "remove" => self.change(2, |id| MemberChange::Remove { id })?,
            _ => return Err(format!("unknown verb {verb}")),
        })
    }

    fn zookeeper(&self) -> Result<Intervention, String> {
        let path = |word: &str| match word
            .strip_prefix('/')
            .filter(|name| !name.is_empty() && name.len() <= MAX_NAME)
        {
            Some(name)
                if name != "zookeeper" && name.bytes().all(|byte| byte.is_ascii_lowercase()) =>
            {
                Ok(word.to_owned())
            }
            _ => Err(format!("a path is a slash and up to {MAX_NAME} lowercase letters")),
        };
        let action = match self.words.get(2..).unwrap_or_default() {
            ["connect", _] => ZooKeeperAction::Connect(self.number(3)?.clamp(1, 10) as u32 * 1_000),
            ["create", it] => ZooKeeperAction::Create { path: path(it)?, is_ephemeral: false },
            ["ephemeral", it] => ZooKeeperAction::Create { path: path(it)?, is_ephemeral: true },
            ["set", it, data] => {
                ZooKeeperAction::Set(path(it)?, data.chars().take(MAX_NAME).collect())
            }
            ["delete", it] => ZooKeeperAction::Delete(path(it)?),
            ["get", it] => ZooKeeperAction::Get(path(it)?),
            ["watch", it] => ZooKeeperAction::Watch(path(it)?),
            ["sync"] => ZooKeeperAction::Sync,
            ["freeze"] => ZooKeeperAction::Freeze,
            _ => {
                let why = "expected a member, a client, and connect, create, ephemeral, set, \
                           delete, get, watch, sync or freeze";
                return Err(why.to_owned());
            }
        };
        let client = u8::try_from(self.number(1)?).map_err(|_| "clients are numbered up to 255")?;
        Ok(Intervention::ZooKeeper { machine: self.machine(0)?, client, action })
    }

    fn request(&self, action: impl Fn(u8) -> Action) -> Result<Intervention, String> {
        self.expect(2)?;
        Ok(Intervention::Request { machine: self.machine(0)?, action: action(self.key(1)?) })
    }

    fn key(&self, at: usize) -> Result<u8, String> {
        match self.words[at].as_bytes() {
            [letter @ b'a'..=b'h'] => Ok(letter - b'a'),
            _ => Err("keys are a to h".to_owned()),
        }
    }

    /// Parses a `swap` step: a write with a condition such as `ver=0`.
    fn swap(&self) -> Result<Intervention, String> {
        self.expect(3)?;
        let condition = self.words[2];
        let at =
            condition.find(['=', '<', '>', '!']).ok_or("expected a condition, such as ver=0")?;
        let number = condition[at..].trim_start_matches(['=', '<', '>', '!']);
        let relation = match &condition[at..condition.len() - number.len()] {
            "=" => Relation::Equal,
            "!=" => Relation::NotEqual,
            "<" => Relation::Less,
            ">" => Relation::Greater,
            other => return Err(format!("there is no comparison {other}")),
        };
        let number: u32 = number.parse().map_err(|_| "a condition ends with a number")?;
        let side = match &condition[..at] {
            "ver" => Side::Version(number.into()),
            "mod" => Side::ModRevision(number.into()),
            "create" => Side::CreateRevision(number.into()),
            // Values are displayed from 1, but operation ids count from 0.
            "val" => Side::Writer(OperationId(number.checked_sub(1).ok_or("values count from 1")?)),
            other => return Err(format!("a key has no {other}")),
        };
        let action =
            Action::CompareAndSwap { key: self.key(1)?, expected: Expected { relation, side } };
        Ok(Intervention::Request { machine: self.machine(0)?, action })
    }

    /// Parses a lease or lock step that must have `words` arguments. They are a member, a client id
    /// and, if `words` is 3, a TTL or a fencing token. `action` builds the request from the client
    /// id and that third argument.
    fn lease(
        &self,
        words: usize,
        action: impl Fn(i64, i64) -> LeaseAction,
    ) -> Result<Intervention, String> {
        self.expect(words)?;
        let number = |at: usize| if at < words { self.number(at) } else { Ok(1) };
        let client = number(1)?;
        let other = number(2)?;
        if client.min(other) < 1 {
            return Err("clients, seconds and tokens count from 1".to_owned());
        }
        Ok(Intervention::Lease { machine: self.machine(0)?, action: action(client, other) })
    }

    fn member(&self, at: usize) -> Result<NodeId, String> {
        Ok(NodeId::new(self.machine(at)? as u64 + 1).ok_or("members count from one")?)
    }

    fn add(&self, learner: Learner) -> Result<Intervention, String> {
        self.change(2, |id| MemberChange::Add {
            id,
            peer_urls: vec![format!("http://{id}.example:1")],
            learner,
        })
    }

    fn change(
        &self,
        words: usize,
        change: impl Fn(NodeId) -> MemberChange,
    ) -> Result<Intervention, String> {
        self.expect(words)?;
        Ok(Intervention::Change { machine: self.machine(0)?, change: change(self.member(1)?) })
    }
}
