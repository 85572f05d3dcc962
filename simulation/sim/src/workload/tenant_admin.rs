//! An operator who limits the clients: it sets, changes and removes the quotas of their prefixes,
//! and ends their ZooKeeper sessions.

use bytes::Bytes;
use tenure_sim_cluster::{CERTAIN_PPM, Random};
use tenure_store::znodes::TreeCommand;
use tenure_store::{Caller, Command, Proof, QuotaCommand, QuotaLimits, Store};

use super::callers::{root, user_name};
use super::claims::{CLAIMS, PROTECTED};
use super::keys::{FIRST_KEY, name_of};
use super::pace::Backoff;
use crate::plan::Plan;

/// The mean time between two commands, in microseconds.
const COMMAND_US: u64 = 500_000;
/// The probability that a user other than `root` attempts a command.
const PRESUMES_PPM: u32 = CERTAIN_PPM / 10;
/// The probability that a command ends a ZooKeeper session, if there is one.
const ENDS_SESSION_PPM: u32 = CERTAIN_PPM / 4;

/// The simulated operator who changes quotas and ends sessions.
#[derive(Clone, Debug)]
pub(crate) struct TenantAdmin {
    /// The number of keys that the key-value clients use.
    keys: u64,
    /// The length of such a key and its value, in bytes.
    pair_bytes: u64,
    random: Random,
    pace: Backoff,
    /// The hash of the limits that the operator saw last. A change resets the backoff.
    limits_hash: u64,
}

impl TenantAdmin {
    pub(crate) fn new(plan: &Plan, random: Random) -> TenantAdmin {
        TenantAdmin {
            keys: plan.clients.keys.into(),
            pair_bytes: (name_of(0).len() + plan.clients.value_bytes) as u64,
            random,
            pace: Backoff::default(),
            limits_hash: 0,
        }
    }

    /// Draws the delay until the next command, in microseconds.
    pub(crate) fn next_in_us(&mut self) -> u64 {
        self.pace.next_in_us(COMMAND_US, &mut self.random)
    }

    /// Picks the machine that receives the next command.
    pub(crate) fn choose(&mut self, machines: &[usize]) -> usize {
        self.random.pick(machines)
    }

    /// Draws the next command and its caller. `store` is that of the receiving member.
    pub(crate) fn draw(&mut self, store: &Store) -> (Option<Caller>, Command) {
        let hash = store.quotas().limits_hash();
        if std::mem::replace(&mut self.limits_hash, hash) != hash {
            self.pace.on_effect();
        }
        let caller = if self.random.chance(PRESUMES_PPM) {
            Caller::User { name: user_name(0), proof: Proof::Certificate }
        } else {
            root()
        };
        let sessions: Vec<i64> = store.tree().sessions().map(|session| session.id).collect();
        let command = if !sessions.is_empty() && self.random.chance(ENDS_SESSION_PPM) {
            Command::Znodes(TreeCommand::EndSession(self.random.pick(&sessions)))
        } else {
            Command::Quotas(self.draw_quota())
        };
        (store.users().is_enabled().then_some(caller), command)
    }

    /// Draws limits that the clients can reach, or none, which removes a quota. Some of the
    /// prefixes overlap.
    fn draw_quota(&mut self) -> QuotaCommand {
        let (prefix, max_keys, pair_bytes) = self.random.pick(&[
            (FIRST_KEY, self.keys, self.pair_bytes),
            ("key-0", self.keys, self.pair_bytes),
            ("key-01", 1, self.pair_bytes),
            ("key-1", 2, self.pair_bytes),
            (CLAIMS, 4, CLAIMS.len() as u64 + 2),
            (PROTECTED, 1, PROTECTED.len() as u64 + 2),
        ]);
        let count = self.random.between(0, max_keys);
        // The limit is an exact fit for some number of keys, or one byte less.
        let bytes = self.random.between(1, max_keys) * pair_bytes - self.random.below(2);
        let limits = QuotaLimits {
            count: self.random.pick(&[None, Some(count)]),
            bytes: self.random.pick(&[None, Some(bytes)]),
        };
        QuotaCommand::SetQuota(Bytes::from(prefix), limits)
    }
}
