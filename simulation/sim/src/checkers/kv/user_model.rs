//! A minimal reference model of users, roles and permissions. It decides by etcd's rules whether a
//! user may execute an entry or a read. Nothing is cached or sorted: each query scans all
//! permissions of the user.

use std::collections::{BTreeMap, BTreeSet};

use tenure_store::znodes::TreeCommand;
use tenure_store::{Caller, Command, LeaseCommand, Permission, Proof, ROOT, UserCommand};

use crate::workload::{Action, Content, Need, OperationId};

/// A user in the reference model of authentication.
#[derive(Clone, Debug)]
struct User {
    /// The sequence number of the change that last set the user's password.
    credential: u64,
    roles: BTreeSet<String>,
}

/// A reference model of the users and roles at one log index.
#[derive(Clone, Default, Debug)]
pub(crate) struct UserModel {
    is_enabled: bool,
    changes: u64,
    /// The number of changes that enabled authentication. Such changes do not advance the auth
    /// revision.
    enabled: u64,
    users: BTreeMap<String, User>,
    roles: BTreeMap<String, Vec<Permission>>,
}

/// The error of an auth command that names a missing user or role. The command has no effect.
struct Impossible;

impl UserModel {
    // ---- Queries --------------------------------------------------------------------------------

    /// Whether `caller` is authorized to execute an entry with this content.
    pub(crate) fn allows(&self, caller: Option<&Caller>, content: &Content) -> bool {
        match content {
            Content::Nothing | Content::Configuration(_) | Content::Unreadable(_) => true,
            Content::Operation(id, action, _) => self.allows_action(caller, *action, *id),
            Content::Command(command) => match &**command {
                Command::Znodes(TreeCommand::EndSession(_)) => self.allows_command(caller, command),
                // Members propose these commands themselves, so no caller is needed.
                Command::Cluster(_)
                | Command::Znodes(_)
                | Command::Leases(LeaseCommand::Renew { .. } | LeaseCommand::Expire { .. }) => true,
                command => self.allows_command(caller, command),
            },
        }
    }

    pub(crate) fn is_enabled(&self) -> bool {
        self.is_enabled
    }

    /// Whether `caller` may do everything: authentication is disabled, or the caller has the role
    /// `root`.
    pub(crate) fn is_unlimited(&self, caller: Option<&Caller>) -> bool {
        !self.is_enabled || self.user(caller, false).is_some_and(|user| user.roles.contains(ROOT))
    }

    /// Whether `caller` has all permissions that a client's operation needs.
    pub(crate) fn allows_action(
        &self,
        caller: Option<&Caller>,
        action: Action,
        id: OperationId,
    ) -> bool {
        !self.is_enabled
            || self.user(caller, true).is_some_and(|user| {
                user.roles.contains(ROOT)
                    || action.needs(id).iter().all(|need| self.covers(user, need))
            })
    }

    /// Whether `caller` may execute a command that cannot be traced to one client operation, such
    /// as a compaction or a lease or user command. Any user may grant a lease; all other such
    /// commands need the role `root`.
    fn allows_command(&self, caller: Option<&Caller>, command: &Command) -> bool {
        let is_for_all = matches!(command, Command::Leases(LeaseCommand::Grant { .. }));
        let is_on_keys = matches!(command, Command::Keys(_));
        !self.is_enabled
            || self
                .user(caller, is_on_keys)
                .is_some_and(|user| is_for_all || user.roles.contains(ROOT))
    }

    /// The user that `caller` names, if the caller's token or certificate is valid. A token with an
    /// outdated auth revision is invalid only for requests on keys (`is_on_keys`).
    fn user(&self, caller: Option<&Caller>, is_on_keys: bool) -> Option<&User> {
        static WITHOUT_ROLES: User = User { credential: 0, roles: BTreeSet::new() };
        let Some(Caller::User { name, proof }) = caller else { return None };
        let user =
            self.users.get(name).or((*proof == Proof::Certificate).then_some(&WITHOUT_ROLES))?;
        let is_valid = match *proof {
            Proof::Credential(credential) => credential == user.credential,
            Proof::AuthRevision(revision) => {
                !is_on_keys || revision == 1 + self.changes - self.enabled
            }
            Proof::Certificate => true,
        };
        is_valid.then_some(user)
    }

    /// Whether the user's permissions cover every key in the needed range, whether or not the key
    /// exists.
    ///
    /// A gap can begin only at the range's first key or where a permission ends, so only those keys
    /// are tested.
    fn covers(&self, user: &User, need: &Need) -> bool {
        let all = user.roles.iter().filter_map(|role| self.roles.get(role)).flatten();
        let fitting: Vec<&Permission> = all
            .filter(|permission| if need.writes { permission.writes } else { permission.reads })
            .collect();
        let ends = fitting.iter().map(|permission| match &permission.range_end[..] {
            [] => [&permission.key[..], &[0]].concat(),
            end => end.to_vec(),
        });
        let ends = ends.filter(|end| need.key[..] <= end[..] && end[..] < need.end[..]);
        ends.chain([need.key.to_vec()])
            .all(|key| fitting.iter().any(|permission| has(permission, &key)))
    }

    // ---- Changes --------------------------------------------------------------------------------

    /// Executes an auth command, such as adding a user or a role. A command that fails leaves the
    /// model unchanged.
    pub(crate) fn execute(&mut self, command: &UserCommand) {
        let mut next = self.clone();
        if let Ok(true) = next.change(command) {
            next.changes += 1;
            next.enabled += u64::from(matches!(command, UserCommand::Enable { .. }));
            *self = next;
        }
    }

    /// Applies an auth command, such as adding a user or a role, and returns whether it succeeded.
    fn change(&mut self, command: &UserCommand) -> Result<bool, Impossible> {
        let credential = self.changes + 1;
        Ok(match command {
            UserCommand::Enable { .. } => {
                let root = self.users.get(ROOT).ok_or(Impossible)?;
                root.roles.contains(ROOT) && !std::mem::replace(&mut self.is_enabled, true)
            }
            UserCommand::Disable => std::mem::replace(&mut self.is_enabled, false),
            UserCommand::AddUser { name, .. } => {
                let is_new = !self.users.contains_key(name);
                let user = User { credential, roles: BTreeSet::new() };
                self.users.entry(name.clone()).or_insert(user);
                is_new
            }
            UserCommand::DeleteUser { name } if name != ROOT || !self.is_enabled => {
                self.users.remove(name).is_some()
            }
            UserCommand::ChangePassword { name, .. } => {
                self.users.get_mut(name).ok_or(Impossible)?.credential = credential;
                true
            }
            UserCommand::GrantRole { user, role } => {
                let exists = role == ROOT || self.roles.contains_key(role);
                exists && self.users.get_mut(user).ok_or(Impossible)?.roles.insert(role.clone())
            }
            UserCommand::RevokeRole { user, role }
                if [user, role] != [ROOT; 2] || !self.is_enabled =>
            {
                self.users.get_mut(user).ok_or(Impossible)?.roles.remove(role)
            }
            UserCommand::AddRole { name } => {
                let is_new = !self.roles.contains_key(name);
                self.roles.entry(name.clone()).or_default();
                is_new
            }
            UserCommand::DeleteRole { name } if name != ROOT || !self.is_enabled => {
                for user in self.users.values_mut() {
                    user.roles.remove(name);
                }
                self.roles.remove(name).is_some()
            }
            UserCommand::GrantPermission { role, permission } => {
                let permissions = self.roles.get_mut(role).ok_or(Impossible)?;
                let first = permissions.iter_mut().find(|other| other.key == permission.key);
                match first.filter(|first| first.range_end == permission.range_end) {
                    Some(first) => *first = permission.clone(),
                    None => permissions.push(permission.clone()),
                }
                true
            }
            UserCommand::RevokePermission { role, key, range_end } => {
                let permissions = self.roles.get_mut(role).ok_or(Impossible)?;
                let before = permissions.len();
                permissions.retain(|other| !is_for(other, key, range_end));
                permissions.len() < before
            }
            // The model has no secret. The other commands get here only if they would remove the
            // user or role `root` while authentication is enabled.
            UserCommand::SetSecret { .. }
            | UserCommand::DeleteUser { .. }
            | UserCommand::RevokeRole { .. }
            | UserCommand::DeleteRole { .. } => false,
        })
    }
}

fn is_for(permission: &Permission, key: &[u8], range_end: &[u8]) -> bool {
    permission.key == key && permission.range_end == range_end
}

/// Whether `key` is in the permission's key range.
fn has(permission: &Permission, key: &[u8]) -> bool {
    let first = &permission.key[..];
    match &permission.range_end[..] {
        [] => key == first,
        [0] => key >= first,
        end => first <= key && key < end,
    }
}
