//! The checkpoint items of users and roles, and the table's implementation of `Table`.
//!
//! ```text
//! item        = 1 is_enabled:u8 revision changes secret
//!             | 2 role_name count permission…       the roles, by name
//!             | 3 user_name password credential count role_name…    the users, by name
//! ```
//!
//! Passwords and permissions are encoded as in [`command`](super::command). A table that was never
//! changed has no items.

use std::sync::Arc;

use bytes::Bytes;

use super::command::{Permission, put_password, put_permission, take_password, take_permission};
use super::permissions::Permissions;
use super::{User, Users};
use crate::Cursor;
use crate::checkpoint::error::{CheckpointError, require};
use crate::checkpoint::part::{Header, Progress};
use crate::hash::Hasher;
use crate::table::{Items, Table};
use crate::wire::{DecodeError, Reader, put_bytes, put_list, put_varint, take_list};

const SETTINGS: u8 = 1;
const ROLE: u8 = 2;
const USER: u8 = 3;

fn take_name(reader: &mut Reader<'_>) -> Result<String, DecodeError> {
    reader.text()
}

/// An item of the table of users in a checkpoint.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Item {
    Settings { is_enabled: bool, revision: u64, changes: u64, secret: Bytes },
    Role(String, Vec<Permission>),
    User(String, User),
}

fn put_role(name: &str, permissions: &[Permission], out: &mut Vec<u8>) {
    put_bytes(name.as_bytes(), out);
    put_list(permissions, out, put_permission);
}

fn put_user(name: &str, user: &User, out: &mut Vec<u8>) {
    let User { password, credential, roles, rights: _ } = user;
    put_bytes(name.as_bytes(), out);
    put_password(password.as_ref(), out);
    put_varint(*credential, out);
    put_list(roles, out, |role, out| put_bytes(role.as_bytes(), out));
}

impl Item {
    fn put(&self, out: &mut Vec<u8>) {
        match self {
            Self::Settings { is_enabled, revision, changes, secret } => {
                out.extend([SETTINGS, u8::from(*is_enabled)]);
                put_varint(*revision, out);
                put_varint(*changes, out);
                put_bytes(secret, out);
            }
            Self::Role(name, permissions) => {
                out.push(ROLE);
                put_role(name, permissions, out);
            }
            Self::User(name, user) => {
                out.push(USER);
                put_user(name, user, out);
            }
        }
    }

    fn take(reader: &mut Reader<'_>) -> Result<Item, DecodeError> {
        Ok(match reader.byte("auth item")? {
            SETTINGS => {
                let is_enabled = match reader.byte("flag")? {
                    flag @ (0 | 1) => flag == 1,
                    other => return Err(DecodeError::UnknownTag("flag", other)),
                };
                let revision = reader.varint()?;
                let changes = reader.varint()?;
                Self::Settings { is_enabled, revision, changes, secret: reader.bytes()? }
            }
            ROLE => Self::Role(reader.text()?, take_list(reader, take_permission)?),
            USER => {
                let name = reader.text()?;
                let password = take_password(reader)?;
                let credential = reader.varint()?;
                let roles = take_list(reader, take_name)?;
                Self::User(name, User { password, credential, roles, rights: Arc::default() })
            }
            other => return Err(DecodeError::UnknownTag("auth item", other)),
        })
    }
}

const ROLE_DOMAIN: u64 = 11;
const USER_DOMAIN: u64 = 12;
const USERS_DOMAIN: u64 = 13;

/// The sum of the hashes, and the sum of the encoded lengths, of a set of users and roles.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Total {
    hash: u64,
    bytes: u64,
}

impl Total {
    pub(super) fn from_role(name: &str, permissions: &[Permission]) -> Total {
        let mut bytes = Vec::new();
        put_role(name, permissions, &mut bytes);
        Total::from_bytes(ROLE_DOMAIN, &bytes)
    }

    /// Returns the hash and the encoded length of one user. The bytes of the password's bcrypt hash
    /// are replaced by zeros, because they can differ between members that were migrated from etcd:
    /// up to 3.4, each etcd member used its own salt, and the differences survive all upgrades.
    pub(super) fn from_user(name: &str, user: &User) -> Total {
        let password = user.password.as_ref().map(|hash| vec![0; hash.len()].into());
        let mut bytes = Vec::new();
        put_user(name, &User { password, ..user.clone() }, &mut bytes);
        Total::from_bytes(USER_DOMAIN, &bytes)
    }

    fn from_bytes(domain: u64, bytes: &[u8]) -> Total {
        Total { hash: Hasher::new(domain).bytes(bytes).finish(), bytes: bytes.len() as u64 }
    }

    pub(super) fn plus(self, other: Total) -> Total {
        Total { hash: self.hash.wrapping_add(other.hash), bytes: self.bytes + other.bytes }
    }

    pub(super) fn minus(self, other: Total) -> Total {
        Total { hash: self.hash.wrapping_sub(other.hash), bytes: self.bytes - other.bytes }
    }
}

impl Users {
    fn settings(&self) -> Item {
        Item::Settings {
            is_enabled: self.is_enabled,
            revision: self.revision,
            changes: self.changes,
            secret: self.secret.clone(),
        }
    }

    /// Returns the checkpoint item that follows `last`: first the settings, then the roles, then
    /// the users.
    fn item_after(&self, last: Option<&Item>) -> Option<Item> {
        use std::ops::Bound::{Excluded, Unbounded};
        let role = |(name, permissions): (&String, &Vec<Permission>)| {
            Item::Role(name.clone(), permissions.clone())
        };
        let user = |(name, user): (&String, &User)| Item::User(name.clone(), user.clone());
        match last {
            None => (self.changes > 0).then(|| self.settings()),
            Some(Item::Settings { .. }) => {
                self.roles.iter().next().map(role).or_else(|| self.by_name.iter().next().map(user))
            }
            Some(Item::Role(last, _)) => {
                let next = self.roles.range::<_, String>((Excluded(last), Unbounded)).next();
                next.map(role).or_else(|| self.by_name.iter().next().map(user))
            }
            Some(Item::User(last, _)) => {
                self.by_name.range::<_, String>((Excluded(last), Unbounded)).next().map(user)
            }
        }
    }
}

/// An encoder of the settings, roles and users for a checkpoint.
struct UserItems {
    users: Users,
    last: Option<Item>,
}

impl Items for UserItems {
    fn put_next(&mut self, out: &mut Vec<u8>) -> bool {
        let Some(next) = self.users.item_after(self.last.as_ref()) else { return false };
        next.put(out);
        self.last = Some(next);
        true
    }
}

/// The size of a checkpoint item besides the user or role itself: the table's number and the kind.
const ITEM_BYTES: u64 = 2;

impl Table for Users {
    fn hash(&self) -> u64 {
        let hasher = Hasher::new(USERS_DOMAIN).word(u64::from(self.is_enabled)).word(self.revision);
        hasher.word(self.changes).bytes(&self.secret).word(self.total.hash).finish()
    }

    /// Returns zero: clients expect the reported database size to be that of the keys.
    fn size_bytes(&self) -> u64 {
        0
    }

    /// Returns the size of the whole table, since even an incremental checkpoint contains all of
    /// it.
    fn part_bytes(&self, _since: Cursor) -> u64 {
        self.checkpoint_bytes()
    }

    fn checkpoint_bytes(&self) -> u64 {
        (self.by_name.len() + self.roles.len()) as u64 * ITEM_BYTES + self.total.bytes
    }

    fn items(&self, _since: Cursor) -> Box<dyn Items> {
        Box::new(UserItems { users: self.clone(), last: None })
    }

    fn item_count(&self) -> Option<u64> {
        let count = 1 + self.by_name.len() + self.roles.len();
        Some(if self.changes == 0 { 0 } else { count as u64 })
    }

    fn begin_part(&mut self, _header: &Header) {
        *self = Self::default();
    }

    fn restore(
        &mut self,
        item: &mut Reader<'_>,
        progress: &mut Progress,
    ) -> Result<(), CheckpointError> {
        let item = Item::take(item)?;
        if progress.is_known {
            return Ok(());
        }
        match item {
            Item::Settings { is_enabled, revision, changes, secret } => {
                require(self.changes == 0 && changes > 0 && revision > 0, "invalid auth settings")?;
                (self.is_enabled, self.secret) = (is_enabled, secret);
                (self.revision, self.changes) = (revision, changes);
            }
            Item::Role(name, permissions) => {
                let last = self.roles.get_max().map(|(last, _)| last);
                require(last.is_none_or(|last| *last < name), "roles are out of order")?;
                let is_sorted = permissions.is_sorted_by(|one, next| one.key <= next.key);
                require(self.changes > 0 && is_sorted, "invalid role")?;
                self.put_role(&name, permissions);
            }
            Item::User(name, user) => {
                let last = self.by_name.get_max().map(|(last, _)| last);
                require(last.is_none_or(|last| *last < name), "users are out of order")?;
                let is_sorted = user.roles.is_sorted_by(|one, next| one < next);
                require(self.changes >= user.credential && is_sorted, "invalid user")?;
                self.put_user(&name, user);
            }
        }
        Ok(())
    }

    fn verify(
        &self,
        item: &mut Reader<'_>,
        _progress: &mut Progress,
    ) -> Result<(), CheckpointError> {
        let item = Item::take(item)?;
        let is_the_same = match &item {
            Item::Settings { .. } => item == self.settings(),
            Item::Role(name, permissions) => self.roles.get(name) == Some(permissions),
            Item::User(name, user) => self.by_name.get(name).is_some_and(|ours| {
                (&ours.password, ours.credential, &ours.roles)
                    == (&user.password, user.credential, &user.roles)
            }),
        };
        require(is_the_same, "a user or role does not match the state")
    }

    fn check_invariants(&self) {
        let users = self.by_name.iter().map(|(name, user)| Total::from_user(name, user));
        let roles =
            self.roles.iter().map(|(name, permissions)| Total::from_role(name, permissions));
        let total = users.chain(roles).fold(Total::default(), Total::plus);
        assert!(total == self.total, "the total is the sum of all users and roles");
        for (name, user) in &self.by_name {
            assert!(
                *user.rights == Permissions::from_roles(&user.roles, &self.roles),
                "{name} has the permissions of its roles"
            );
            assert!(user.credential <= self.changes, "no credential is repeated");
        }
        for permissions in self.roles.values() {
            let is_sorted = permissions.is_sorted_by(|one, next| one.key <= next.key);
            assert!(is_sorted, "permissions are in the order of their keys");
        }
        assert!(
            self.changes > 0 || self.by_name.is_empty() && self.roles.is_empty(),
            "changes are counted"
        );
    }
}
