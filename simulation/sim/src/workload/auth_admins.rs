//! Operators who change the users, their roles and their permissions, and enable and disable
//! authentication.

use bytes::Bytes;
use tenure_sim_cluster::{CERTAIN_PPM, Random};
use tenure_store::{Caller, Permission, Proof, ROOT, UserCommand, Users};

use crate::workload::callers::{root, user_name};
use crate::workload::keys::{FIRST_KEY, KEYS_END, MAX_KEYS, end_of, name_of};
use crate::workload::pace::Backoff;

/// The mean time between two changes of the users, in microseconds.
const CHANGE_US: u64 = 400_000;
/// The number of roles besides `root`.
const ROLES: u64 = 3;
/// The probability that a user other than `root` attempts the next change of users or roles.
const PRESUMES_PPM: u32 = CERTAIN_PPM / 10;
/// The probability that the next change enables authentication, while it is disabled.
const ENABLES_PPM: u32 = CERTAIN_PPM / 2;
/// The probability that the next change disables authentication, while it is enabled.
const DISABLES_PPM: u32 = CERTAIN_PPM / 40;

/// The simulated operators who change users, roles and permissions during a run.
#[derive(Clone, Debug)]
pub(crate) struct AuthAdmins {
    /// The number of users besides `root`.
    users: usize,
    /// The number of keys that clients use.
    keys: u8,
    random: Random,
    pace: Backoff,
    /// The highest count of applied auth changes seen on any member. An increase shows that the
    /// operators' requests take effect, and resets their backoff.
    changes: u64,
}

impl AuthAdmins {
    pub(crate) fn new(users: usize, keys: u8, random: Random) -> AuthAdmins {
        // A permission may end at the key after the last one in use, so that key must exist.
        AuthAdmins {
            users,
            keys: keys.min(MAX_KEYS - 1),
            random,
            pace: Backoff::default(),
            changes: 0,
        }
    }

    /// Draws the delay until the next change of users or roles, in microseconds; `None` in a run
    /// without users.
    pub(crate) fn next_in_us(&mut self) -> Option<u64> {
        (self.users > 0).then(|| self.pace.next_in_us(CHANGE_US, &mut self.random))
    }

    /// Picks the machine that receives the next change of users or roles.
    pub(crate) fn choose(&mut self, machines: &[usize]) -> usize {
        self.random.pick(machines)
    }

    /// Draws the next change of users or roles, and the user who requests it. `users` is the auth
    /// state of the member that will receive the request.
    pub(crate) fn draw(&mut self, users: &Users) -> (Caller, UserCommand) {
        if users.changes() > self.changes {
            self.changes = users.changes();
            self.pace.on_effect();
        }
        let caller = if self.random.chance(PRESUMES_PPM) {
            Caller::User { name: self.user(), proof: Proof::Certificate }
        } else {
            root()
        };
        (caller, self.draw_change(users))
    }

    fn draw_change(&mut self, users: &Users) -> UserCommand {
        let Some(root) = users.user(ROOT) else {
            return UserCommand::AddUser { name: ROOT.to_owned(), password: None };
        };
        if root.roles.is_empty() {
            return UserCommand::GrantRole { user: ROOT.to_owned(), role: ROOT.to_owned() };
        }
        if !users.is_enabled() && self.random.chance(ENABLES_PPM) {
            return UserCommand::Enable {
                secret: self.random.next_u64().to_be_bytes().to_vec().into(),
            };
        }
        if users.is_enabled() && self.random.chance(DISABLES_PPM) {
            return UserCommand::Disable;
        }
        self.draw_of_user(users)
    }

    /// Draws a change for a random user and role. It usually adds something that is missing, and
    /// sometimes deletes or revokes something.
    fn draw_of_user(&mut self, users: &Users) -> UserCommand {
        let name = self.user();
        let role = self.role();
        let Some(user) = users.user(&name) else {
            return UserCommand::AddUser { name, password: None };
        };
        let Some(permissions) = users.role(&role) else {
            return UserCommand::AddRole { name: role };
        };
        match self.random.below(12) {
            0 => UserCommand::DeleteUser { name },
            1 => UserCommand::DeleteRole { name: role },
            2 => UserCommand::ChangePassword { name, password: Bytes::from_static(b"hash") },
            3 if user.roles.contains(&role) => UserCommand::RevokeRole { user: name, role },
            4 => UserCommand::GrantRole { user: name, role: ROOT.to_owned() },
            5 if user.roles.iter().any(|role| role == ROOT) => {
                UserCommand::RevokeRole { user: name, role: ROOT.to_owned() }
            }
            6 | 7 if !permissions.is_empty() => {
                let Permission { key, range_end, .. } =
                    &permissions[self.random.below(permissions.len() as u64) as usize];
                UserCommand::RevokePermission {
                    role,
                    key: key.clone(),
                    range_end: range_end.clone(),
                }
            }
            _ if !user.roles.contains(&role) => UserCommand::GrantRole { user: name, role },
            _ => UserCommand::GrantPermission { role, permission: self.permission() },
        }
    }

    fn user(&mut self) -> String {
        user_name(self.random.below(self.users as u64) as usize)
    }

    fn role(&mut self) -> String {
        format!("role-{}", self.random.below(ROLES))
    }

    fn permission(&mut self) -> Permission {
        let (reads, writes) =
            self.random.pick(&[(true, false), (false, true), (true, true), (true, true)]);
        let last = u64::from(self.keys) - 1;
        let first = self.random.below(last + 1);
        let (key, range_end) = match self.random.below(8) {
            0 => {
                (Bytes::from_static(FIRST_KEY.as_bytes()), Bytes::from_static(KEYS_END.as_bytes()))
            }
            1 => (name_of(first as u8), Bytes::from_static(b"\0")),
            2..5 => (name_of(first as u8), Bytes::new()),
            _ => {
                let last = self.random.between(first, last) as u8;
                // A range that ends at the next key also covers the names between the two keys,
                // which a delete needs.
                let ends = [name_of(last + 1), end_of(last)];
                (name_of(first as u8), ends[self.random.below(2) as usize].clone())
            }
        };
        Permission { reads, writes, key, range_end }
    }
}
