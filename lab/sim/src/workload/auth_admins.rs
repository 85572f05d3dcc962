//! Operators who change the users, their roles and their permissions, and enable and disable
//! authentication.

use bytes::Bytes;
use tenure_store::{Caller, Permission, Proof, ROOT, UserCommand, Users};
use tenure_testkit::{CERTAIN_PPM, Random};

use crate::workload::callers::{root, user_name};
use crate::workload::keys::{FIRST_KEY, KEYS_END, MAX_KEYS, end_of, name_of};
use crate::workload::pace::Pace;

/// The mean time between two changes.
const CHANGE_US: u64 = 400_000;
/// The number of roles besides `root`.
const ROLES: u64 = 3;
/// The probability that a user other than `root` tries to make the change.
const PRESUMES_PPM: u32 = CERTAIN_PPM / 10;
/// The probability that authentication is enabled, whenever it is disabled.
const ENABLES_PPM: u32 = CERTAIN_PPM / 2;
/// The probability that they are disabled, whenever they are enabled.
const DISABLES_PPM: u32 = CERTAIN_PPM / 40;

/// The operators of a run.
#[derive(Clone, Debug)]
pub(crate) struct AuthAdmins {
    /// The number of users besides `root`.
    users: usize,
    /// The number of keys that clients use.
    keys: u8,
    random: Random,
    pace: Pace,
    /// The number of changes at the member that was asked last.
    changes: u64,
}

impl AuthAdmins {
    pub(crate) fn new(users: usize, keys: u8, random: Random) -> AuthAdmins {
        // There is always a next key.
        AuthAdmins {
            users,
            keys: keys.min(MAX_KEYS - 1),
            random,
            pace: Pace::default(),
            changes: 0,
        }
    }

    /// When the next change is made; `None` in a run without users.
    pub(crate) fn next_in_us(&mut self) -> Option<u64> {
        (self.users > 0).then(|| self.pace.next_in_us(CHANGE_US, &mut self.random))
    }

    /// The machine that is asked.
    pub(crate) fn choose(&mut self, machines: &[usize]) -> usize {
        self.random.pick(machines)
    }

    /// The next change, at a member that knows these users, and in whose name it is made.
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

    /// Adds what is missing, and sometimes takes away what there is.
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
                // Up to the next key, it also contains what lies between the two: a delete needs
                // that.
                let ends = [name_of(last + 1), end_of(last)];
                (name_of(first as u8), ends[self.random.below(2) as usize].clone())
            }
        };
        Permission { reads, writes, key, range_end }
    }
}
