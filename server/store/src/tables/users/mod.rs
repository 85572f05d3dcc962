//! The table of the users: the users, their roles, and the keys that each role may read and write.
//!
//! The rules are those of etcd's Auth service. While authentication is enabled, every request of a
//! client is made in the name of a user ([`Caller`]), and a command is checked against this table
//! when its entry is applied. So all members decide alike, and a revoked permission also stops a
//! request that was proposed before the revocation. `tables/access.rs` says which permissions each
//! request needs.
//!
//! Passwords are kept as bcrypt hashes. The member that receives the request computes the hash, so
//! applying a command is cheap.
//!
//! Reading order: [`command`] (the changes), this file (the data), [`permissions`] (which keys a
//! user may use), [`caller`] (the identity behind a request), [`items`] (encodings and the
//! interface of all tables).

pub(crate) mod caller;
pub(crate) mod command;
pub(crate) mod items;
pub(crate) mod permissions;
pub(crate) mod rejection;

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use imbl::OrdMap;

use self::caller::{Caller, Proof};
use self::command::{Permission, UserCommand};
use self::items::Total;
use self::permissions::Permissions;
use self::rejection::UserRejection;

/// The name of the user that must exist before authentication is enabled, and of the role that has
/// all permissions.
pub const ROOT: &str = "root";

/// The [credential](User::credential) (the version number that auth tokens carry) of a password
/// that comes from a backup, or from etcd.
const IMPORTED: u64 = 1;

/// A user: a password hash and a set of roles.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct User {
    /// The bcrypt hash of the password; `None` if the user can never have a password. No password
    /// matches an empty hash.
    pub password: Option<Bytes>,
    /// A number that identifies the current password. It changes with the password and never
    /// repeats, so a token with an older credential is invalid.
    pub credential: u64,
    /// The names of the user's roles, sorted. The role [`ROOT`] may be listed without existing.
    pub roles: Vec<String>,
    /// The union of the permissions of the user's roles, derived from `roles`.
    pub(crate) rights: Arc<Permissions>,
}

/// The table of all users and roles, with the authentication settings.
#[derive(Debug, Clone)]
pub struct Users {
    is_enabled: bool,
    /// The auth revision. As in etcd, it increases with every change except enabling
    /// authentication.
    revision: u64,
    /// A counter that increases with every change, including enabling authentication.
    changes: u64,
    /// The secret with which members sign the tokens that they issue, so that all members accept
    /// them. It is random, and replaced whenever authentication is enabled. After a restore it is
    /// empty until the leader has generated one.
    secret: Bytes,
    by_name: OrdMap<String, User>,
    /// The permissions of each role, in the order of their keys.
    roles: OrdMap<String, Vec<Permission>>,
    /// The sums of the hashes and sizes of all users and roles.
    total: Total,
}

impl Default for Users {
    fn default() -> Self {
        Self {
            is_enabled: false,
            revision: 1,
            changes: 0,
            secret: Bytes::new(),
            by_name: OrdMap::new(),
            roles: OrdMap::new(),
            total: Total::default(),
        }
    }
}

impl Users {
    /// Creates the table from a backup. The secret for signing auth tokens is left empty: the
    /// leader generates one, so that the owner of the backup file cannot sign tokens.
    pub(crate) fn imported(
        roles: BTreeMap<String, Vec<Permission>>,
        users: BTreeMap<String, (Option<Bytes>, Vec<String>)>,
        is_enabled: bool,
        revision: u64,
    ) -> Users {
        let mut table = Users { is_enabled, revision: revision.max(1), ..Users::default() };
        table.changes =
            table.imported_changes().max(u64::from(!roles.is_empty() || !users.is_empty()));
        for (name, mut permissions) in roles {
            permissions.sort_by(|one, other| one.key.cmp(&other.key));
            table.put_role(&name, permissions);
        }
        for (name, (password, mut roles)) in users {
            roles.sort();
            roles.dedup();
            table.put_user(
                &name,
                User { password, credential: IMPORTED, roles, rights: Arc::default() },
            );
        }
        table
    }

    /// Computes the `changes` counter for a table that is imported from etcd, which has no such
    /// counter. The result is derived from the auth revision and `is_enabled`, and increases with
    /// every change.
    fn imported_changes(&self) -> u64 {
        (self.revision - 1).saturating_mul(2).min(u64::MAX >> 2) + u64::from(self.is_enabled)
    }

    /// Sets the `changes` counter, and the `credential` (password version) of a user whose password
    /// was set, to the values that an import of etcd's database would give them.
    ///
    /// Called after a command from etcd's log, during a migration. One member may apply the command
    /// while another imports a database that already includes it, and their states must be equal.
    pub(crate) fn count_as_imported(&mut self, command: &UserCommand) {
        self.changes = self.imported_changes();
        if let UserCommand::AddUser { name, .. } | UserCommand::ChangePassword { name, .. } =
            command
            && let Some(user) = self.by_name.get(name)
        {
            self.put_user(name, User { credential: IMPORTED, ..user.clone() });
        }
    }
}

/// Methods that read the table.
impl Users {
    /// Whether authentication is enabled.
    pub fn is_enabled(&self) -> bool {
        self.is_enabled
    }

    /// The auth revision, which starts at 1 and increases with every change except enabling
    /// authentication.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// A counter that increases with every change of the table, including enabling authentication.
    pub fn changes(&self) -> u64 {
        self.changes
    }

    /// The secret with which members sign auth tokens.
    pub fn secret(&self) -> &Bytes {
        &self.secret
    }

    /// The user with this name, if there is one.
    pub fn user(&self, name: &str) -> Option<&User> {
        self.by_name.get(name)
    }

    /// All users, in the order of their names.
    pub fn users(&self) -> impl Iterator<Item = (&String, &User)> {
        self.by_name.iter()
    }

    /// The permissions of a role, in the order of their keys.
    pub fn role(&self, name: &str) -> Option<&[Permission]> {
        self.roles.get(name).map(Vec::as_slice)
    }

    /// All roles with their permissions, in the order of their names.
    pub fn roles(&self) -> impl Iterator<Item = (&String, &[Permission])> {
        self.roles.iter().map(|(name, permissions)| (name, permissions.as_slice()))
    }

    /// Checks that `caller` is authenticated and, if `needs_root`, has the role [`ROOT`]. `caller`
    /// is `None` if the request names no user. Always succeeds while authentication is disabled.
    ///
    /// # Errors
    ///
    /// Fails if the caller is missing, has an invalid token, or lacks the role.
    pub fn permit(&self, caller: Option<&Caller>, needs_root: bool) -> Result<(), UserRejection> {
        if !self.is_enabled {
            return Ok(());
        }
        let rights = self.permissions_of(caller.ok_or(UserRejection::NoUser)?, false)?;
        if rights.is_some() && needs_root { Err(UserRejection::PermissionDenied) } else { Ok(()) }
    }

    /// Authenticates a caller, and returns its permissions; `None` means all permissions. As in
    /// etcd, the auth revision of a JWT is checked only if the request is on keys.
    pub(crate) fn permissions_of(
        &self,
        caller: &Caller,
        is_on_keys: bool,
    ) -> Result<Option<&Permissions>, UserRejection> {
        static NONE: LazyLock<Permissions> = LazyLock::new(Permissions::default);
        let (name, proof) = match caller {
            Caller::Member => return Ok(None),
            Caller::User { name, proof } => (name, proof),
            Caller::Etcd { name, .. } if name.is_empty() => return Err(UserRejection::NoUser),
            Caller::Etcd { auth_revision, .. } if is_on_keys && *auth_revision < self.revision => {
                return Err(UserRejection::OldRevision);
            }
            Caller::Etcd { name, .. } => (name, &Proof::Certificate),
        };
        let user = self.by_name.get(name.as_str());
        match *proof {
            Proof::Credential(credential)
                if user.is_none_or(|user| user.credential != credential) =>
            {
                return Err(UserRejection::InvalidToken);
            }
            // A token with a later auth revision may be from before a restore, so it is invalid
            // too.
            Proof::AuthRevision(revision) if is_on_keys && revision != self.revision => {
                return Err(UserRejection::OldRevision);
            }
            Proof::Credential(_) | Proof::AuthRevision(_) | Proof::Certificate => {}
        }
        // The name in a certificate need not be that of a user. Health checks often have such a
        // certificate.
        let Some(user) = user else {
            return (*proof == Proof::Certificate)
                .then(|| Some(&*NONE))
                .ok_or(UserRejection::PermissionDenied);
        };
        let is_root = user.roles.iter().any(|role| role == ROOT);
        Ok((!is_root).then_some(&*user.rights))
    }
}

/// Methods that change the table.
impl Users {
    /// Applies a command that has passed [`UserCommand::check`]. A rejected command changes
    /// nothing.
    pub(crate) fn apply(&mut self, command: &UserCommand) -> Result<(), UserRejection> {
        let before = self.changes;
        match command {
            UserCommand::Enable { secret } => self.enable(secret)?,
            UserCommand::SetSecret { secret } if self.is_enabled => self.enable(secret)?,
            UserCommand::SetSecret { .. } => {}
            UserCommand::Disable => self.disable(),
            UserCommand::AddUser { name, password } => self.add_user(name, password.as_ref())?,
            UserCommand::DeleteUser { name } => self.delete_user(name)?,
            UserCommand::ChangePassword { name, password } => {
                self.change_password(name, password)?;
            }
            UserCommand::GrantRole { user, role } => self.grant_role(user, role)?,
            UserCommand::RevokeRole { user, role } => self.revoke_role(user, role)?,
            UserCommand::AddRole { name } => self.add_role(name)?,
            UserCommand::DeleteRole { name } => self.delete_role(name)?,
            UserCommand::GrantPermission { role, permission } => {
                self.grant_permission(role, permission)?;
            }
            UserCommand::RevokePermission { role, key, range_end } => {
                self.revoke_permission(role, key, range_end)?;
            }
        }
        let is_enabling =
            matches!(command, UserCommand::Enable { .. } | UserCommand::SetSecret { .. });
        if self.changes > before && !is_enabling {
            self.revision += 1;
        }
        Ok(())
    }

    fn enable(&mut self, secret: &Bytes) -> Result<(), UserRejection> {
        if self.is_enabled && !self.secret.is_empty() {
            return Ok(());
        }
        // A restored state in which authentication is already enabled gets its secret without these
        // checks.
        if !self.is_enabled {
            let root = self.by_name.get(ROOT).ok_or(UserRejection::NoRootUser)?;
            if !root.roles.iter().any(|role| role == ROOT) {
                return Err(UserRejection::NoRootRole);
            }
        }
        (self.is_enabled, self.secret) = (true, secret.clone());
        self.changes += 1;
        Ok(())
    }

    fn disable(&mut self) {
        if self.is_enabled {
            self.is_enabled = false;
            self.changes += 1;
        }
    }

    fn add_user(&mut self, name: &str, password: Option<&Bytes>) -> Result<(), UserRejection> {
        if self.by_name.contains_key(name) {
            return Err(UserRejection::UserExists);
        }
        self.changes += 1;
        let credential = self.changes;
        let user = User {
            password: password.cloned(),
            credential,
            roles: Vec::new(),
            rights: Arc::default(),
        };
        self.put_user(name, user);
        Ok(())
    }

    fn delete_user(&mut self, name: &str) -> Result<(), UserRejection> {
        if self.is_enabled && name == ROOT {
            return Err(UserRejection::InvalidManagement);
        }
        self.take_user(name).ok_or(UserRejection::UserNotFound)?;
        self.changes += 1;
        Ok(())
    }

    fn change_password(&mut self, name: &str, password: &Bytes) -> Result<(), UserRejection> {
        let user = self.by_name.get(name).ok_or(UserRejection::UserNotFound)?.clone();
        self.changes += 1;
        // As in etcd, a user that was added without a password never gets one.
        let password = user.password.is_some().then(|| password.clone());
        self.put_user(name, User { password, credential: self.changes, ..user });
        Ok(())
    }

    fn grant_role(&mut self, name: &str, role: &str) -> Result<(), UserRejection> {
        let mut user = self.by_name.get(name).ok_or(UserRejection::UserNotFound)?.clone();
        if role != ROOT && !self.roles.contains_key(role) {
            return Err(UserRejection::RoleNotFound);
        }
        if let Err(at) = user.roles.binary_search_by(|other| other.as_str().cmp(role)) {
            user.roles.insert(at, role.to_owned());
            self.put_user(name, user);
            self.changes += 1;
        }
        Ok(())
    }

    fn revoke_role(&mut self, name: &str, role: &str) -> Result<(), UserRejection> {
        if self.is_enabled && name == ROOT && role == ROOT {
            return Err(UserRejection::InvalidManagement);
        }
        let mut user = self.by_name.get(name).ok_or(UserRejection::UserNotFound)?.clone();
        let at = user
            .roles
            .iter()
            .position(|other| other == role)
            .ok_or(UserRejection::RoleNotGranted)?;
        user.roles.remove(at);
        self.put_user(name, user);
        self.changes += 1;
        Ok(())
    }

    fn add_role(&mut self, name: &str) -> Result<(), UserRejection> {
        if self.roles.contains_key(name) {
            return Err(UserRejection::RoleExists);
        }
        self.put_role(name, Vec::new());
        self.changes += 1;
        Ok(())
    }

    fn delete_role(&mut self, name: &str) -> Result<(), UserRejection> {
        if self.is_enabled && name == ROOT {
            return Err(UserRejection::InvalidManagement);
        }
        self.take_role(name).ok_or(UserRejection::RoleNotFound)?;
        self.change_users_with(name, |user| user.roles.retain(|role| role != name));
        self.changes += 1;
        Ok(())
    }

    /// Grants a permission to a role. As in etcd, only the role's first permission with the same
    /// key can be replaced. Any other permission stays, and the rights add up.
    fn grant_permission(
        &mut self,
        role: &str,
        permission: &Permission,
    ) -> Result<(), UserRejection> {
        let mut permissions = self.roles.get(role).ok_or(UserRejection::RoleNotFound)?.clone();
        match permissions.iter_mut().find(|other| other.key == permission.key) {
            Some(first) if first.range_end == permission.range_end => *first = permission.clone(),
            _ => {
                let at = permissions.partition_point(|other| other.key <= permission.key);
                permissions.insert(at, permission.clone());
            }
        }
        self.put_role(role, permissions);
        self.change_users_with(role, |_| ());
        self.changes += 1;
        Ok(())
    }

    fn revoke_permission(
        &mut self,
        role: &str,
        key: &Bytes,
        range_end: &Bytes,
    ) -> Result<(), UserRejection> {
        let mut permissions = self.roles.get(role).ok_or(UserRejection::RoleNotFound)?.clone();
        if permissions
            .extract_if(.., |other| other.key == key && other.range_end == range_end)
            .count()
            == 0
        {
            return Err(UserRejection::PermissionNotGranted);
        }
        self.put_role(role, permissions);
        self.change_users_with(role, |_| ());
        self.changes += 1;
        Ok(())
    }

    /// Applies `change` to all users that have `role`, and recomputes their permissions.
    fn change_users_with(&mut self, role: &str, change: impl Fn(&mut User)) {
        let has_role = |user: &User| user.roles.iter().any(|other| other == role);
        let users = self.by_name.iter().filter(|(_, user)| has_role(user));
        let users: Vec<(String, User)> =
            users.map(|(name, user)| (name.clone(), user.clone())).collect();
        for (name, mut user) in users {
            change(&mut user);
            self.put_user(&name, user);
        }
    }
}

/// The only methods that change the maps of users and roles, so that `total` and each user's
/// derived permissions stay consistent.
impl Users {
    fn put_user(&mut self, name: &str, mut user: User) {
        self.take_user(name);
        user.rights = Arc::new(Permissions::from_roles(&user.roles, &self.roles));
        self.total = self.total.plus(Total::from_user(name, &user));
        self.by_name.insert(name.to_owned(), user);
    }

    fn take_user(&mut self, name: &str) -> Option<User> {
        let user = self.by_name.remove(name)?;
        self.total = self.total.minus(Total::from_user(name, &user));
        Some(user)
    }

    fn put_role(&mut self, name: &str, permissions: Vec<Permission>) {
        self.take_role(name);
        self.total = self.total.plus(Total::from_role(name, &permissions));
        self.roles.insert(name.to_owned(), permissions);
    }

    fn take_role(&mut self, name: &str) -> Option<Vec<Permission>> {
        let permissions = self.roles.remove(name)?;
        self.total = self.total.minus(Total::from_role(name, &permissions));
        Some(permissions)
    }
}

#[cfg(test)]
mod tests;
