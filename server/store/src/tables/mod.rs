//! The tables of the state, and the list of them.
//!
//! Each table has its own directory or file: its commands and responses, how they are applied,
//! their encoding, the table's part of the state hash, its items in a checkpoint, its invariants.
//! Only this file lists all tables. To add one:
//!
//! 1. Write its directory, with an `impl` of [`Table`] in it.
//! 2. Here, give it a number and a field, add it to [`Tables::all`] and [`Tables::all_mut`] and to
//!    [`Command`] and [`Response`]. The compiler reports what else is missing: an arm in each
//!    `match`, most of them in this file.
//! 3. Export its public types in `lib.rs`.
//!
//! The hash of the state, the reader, the writer and the verifier of checkpoints and the invariants
//! use [`Tables::all`] and need no change. If a table needs another one, as leases and keys do,
//! [`Tables::apply`] passes it.

pub(crate) mod access;
mod admission;
pub(crate) mod alarms;
pub(crate) mod cluster;
pub(crate) mod keys;
pub(crate) mod leases;
pub(crate) mod quotas;
pub(crate) mod sessions;
pub(crate) mod users;
pub mod znodes;

use bytes::Bytes;

use self::cluster::{Cluster, ClusterCommand};
use self::keys::check::Limits;
use self::keys::command::{BYTES_PER_KEY, KeyCommand, KeyResponse};
use self::keys::needs::{Needs, Use};
use self::keys::request::{DeleteRangeRequest, PutRequest, TxnRequest};
use self::keys::state::Keys;
use self::leases::{LeaseCommand, LeaseResponse, Leases, owner_of};
use self::quotas::Quotas;
use self::quotas::command::QuotaCommand;
use self::sessions::{SessionCommand, Sessions};
use self::users::Users;
use self::users::caller::{Caller, CallerCommand};
use self::users::command::UserCommand;
use self::users::rejection::UserRejection;
use self::znodes::{Tree, TreeCommand};
use crate::hash::Hasher;
use crate::table::{Applying, Table};
use crate::wire::{DecodeError, Reader};
use crate::{AlarmKind, HasValues, Rejection, StoredValue, Value, ValueError};

// A table's number is the prefix of its commands and of its items in a checkpoint.
const CLUSTER: u8 = 1;
pub(crate) const KEYS: u8 = 2;
const LEASES: u8 = 3;
const SESSIONS: u8 = 4;
const USERS: u8 = 5;
/// The tag of an encoded command that is wrapped with its caller's identity. The tag takes the
/// place of the byte that otherwise says which table a command is for, so no table has this number.
const CALLER: u8 = 6;
const ZNODES: u8 = 7;
const QUOTAS: u8 = 8;
/// The tag of an encoded command that is wrapped because it has an idempotency key.
const KEYED: u8 = 9;

/// All tables of the state.
#[derive(Debug, Clone, Default)]
pub(crate) struct Tables {
    pub(crate) cluster: Cluster,
    pub(crate) keys: Keys,
    pub(crate) leases: Leases,
    pub(crate) sessions: Sessions,
    pub(crate) users: Users,
    pub(crate) tree: Tree,
    pub(crate) quotas: Quotas,
}

impl Tables {
    /// Every table with the number that identifies it in commands and checkpoints, in the order of
    /// the numbers.
    pub(crate) fn all(&self) -> [(u8, &dyn Table); 7] {
        [
            (CLUSTER, &self.cluster),
            (KEYS, &self.keys),
            (LEASES, &self.leases),
            (SESSIONS, &self.sessions),
            (USERS, &self.users),
            (ZNODES, &self.tree),
            (QUOTAS, &self.quotas),
        ]
    }

    pub(crate) fn all_mut(&mut self) -> [(u8, &mut dyn Table); 7] {
        [
            (CLUSTER, &mut self.cluster),
            (KEYS, &mut self.keys),
            (LEASES, &mut self.leases),
            (SESSIONS, &mut self.sessions),
            (USERS, &mut self.users),
            (ZNODES, &mut self.tree),
            (QUOTAS, &mut self.quotas),
        ]
    }

    pub(crate) fn table(&self, number: u8) -> Option<&dyn Table> {
        self.all().into_iter().find_map(|(other, table)| (other == number).then_some(table))
    }

    pub(crate) fn table_mut(&mut self, number: u8) -> Option<&mut dyn Table> {
        self.all_mut().into_iter().find_map(|(other, table)| (other == number).then_some(table))
    }

    /// The approximate size of all tables.
    pub(crate) fn size_bytes(&self) -> u64 {
        // This avoids the dynamic dispatch of `all`, because it is called several times for each
        // entry.
        let Tables { cluster, keys, leases, sessions, users, tree, quotas } = self;
        cluster.size_bytes()
            + keys.size_bytes()
            + leases.size_bytes()
            + sessions.size_bytes()
            + users.size_bytes()
            + tree.size_bytes()
            + quotas.size_bytes()
    }

    /// The approximate size of all tables without the values that may be in files, in bytes.
    /// Deletes are never rejected, so a tombstone for each key is counted in advance.
    pub(crate) fn index_bytes(&self) -> u64 {
        self.size_bytes() - self.keys.movable_value_bytes() + self.keys.future_tombstone_bytes()
    }

    /// Whether the data that must be in memory (`index_bytes`) exceeds the limit that the members'
    /// smallest memory budget sets.
    pub(crate) fn is_over_budget(&self) -> bool {
        self.cluster.index_limit_bytes().is_some_and(|limit_bytes| self.index_bytes() > limit_bytes)
    }

    /// Mixes the hashes of the tables into `hasher`. A table that a later version introduced is
    /// skipped while it is empty, so that members of both versions compute the same hash.
    pub(crate) fn hash_into(&self, hasher: Hasher) -> Hasher {
        let counts =
            |(number, table): &(u8, &dyn Table)| *number <= LEASES || table.item_count() != Some(0);
        self.all().into_iter().filter(counts).fold(hasher, |hasher, (number, table)| {
            hasher.word(u64::from(number)).word(table.hash())
        })
    }

    /// Authorizes and applies a command that has passed [`check`]. A rejected command changes
    /// nothing, with one exception: an exactly-once write may renew its session, and have its
    /// rejection kept for retries.
    pub(crate) fn execute(
        &mut self,
        command: &Command,
        applying: &mut Applying,
    ) -> Result<Response, Rejection> {
        let (caller, command) = command.split_caller();
        self.permit_command(caller, command)?;
        if let Some(Caller::Etcd { .. }) = caller {
            applying.max_compared_keys = usize::MAX;
        }
        if let Some(quota_bytes) = self.cluster.quota_bytes() {
            applying.space_bytes = quota_bytes.checked_sub(self.size_bytes());
        }
        if let Some(limit_bytes) = self.cluster.index_limit_bytes() {
            // Copied values count in full: they are in memory until the next checkpoint.
            let left_bytes = limit_bytes.checked_sub(self.index_bytes());
            applying.space_bytes = applying.space_bytes.min(left_bytes);
        }
        // These commands check the alarms themselves: a session's write may have been executed
        // before the alarm, and in a batch on znodes only some requests may fail.
        if !matches!(command, Command::Sessions(_) | Command::Znodes(_)) {
            self.cluster.alarms().admit(command)?;
        }
        self.apply(caller, command, applying)
    }

    fn apply(
        &mut self,
        caller: Option<&Caller>,
        command: &Command,
        applying: &mut Applying,
    ) -> Result<Response, Rejection> {
        match command {
            Command::Cluster(command) => {
                self.cluster.apply(command);
                Ok(Response::Cluster)
            }
            Command::Keys(command) => self.apply_to_keys(command, applying).map(Response::Keys),
            Command::Quotas(command) => {
                self.quotas.apply(command, &self.keys).map_err(Rejection::Quota)?;
                Ok(Response::Cluster)
            }
            Command::Leases(command) => {
                self.apply_to_leases(caller, command, applying).map(Response::Leases)
            }
            Command::Sessions(command) => self.apply_once(caller, command, applying),
            Command::Keyed(command) => self.apply_keyed(caller, command, applying),
            Command::Users(command) => {
                self.users.apply(command).map_err(Rejection::User)?;
                if let Some(Caller::Etcd { .. }) = caller {
                    self.users.count_as_imported(command);
                }
                Ok(Response::Users)
            }
            Command::Znodes(command) => {
                let has = |kind| self.cluster.alarms().iter().any(|alarm| alarm.kind == kind);
                if has(AlarmKind::NoSpace) {
                    applying.space_bytes = None;
                }
                applying.outcome =
                    Some(self.tree.apply(command, applying, has(AlarmKind::Corrupt)));
                Ok(Response::Znodes)
            }
            Command::AsUser(_) => unreachable!("a command has one caller, who was checked"),
        }
    }

    /// Applies a command on keys, unless its net effect exceeds the quota of a prefix.
    fn apply_to_keys(
        &mut self,
        command: &KeyCommand,
        applying: &mut Applying,
    ) -> Result<KeyResponse, Rejection> {
        if !self.quotas.has_prefixes() {
            return self.keys.apply(command, &self.leases, applying);
        }
        // Being able to undo a command costs a copy of the paths that it changes.
        let before = self.quotas.may_reject(command).then(|| self.keys.clone());
        let revision = self.keys.revision();
        let response = self.keys.apply(command, &self.leases, applying)?;
        let usage = self.quotas.usage_after(&self.keys, revision);
        if let Err(why) = self.quotas.admit(&usage) {
            self.keys = before.expect("only puts raise the usage, by at most their size");
            applying.on_undone();
            return Err(Rejection::Quota(why));
        }
        self.quotas.set_usage(usage);
        Ok(response)
    }

    /// Deletes the keys and the kept responses of a lease that was removed.
    fn on_lease_ended(&mut self, id: i64, applying: &mut Applying) {
        let revision = self.keys.revision();
        self.sessions.end(id);
        self.keys.end_lease(id, applying);
        if self.quotas.has_prefixes() {
            self.quotas.set_usage(self.quotas.usage_after(&self.keys, revision));
        }
    }

    /// Applies a lease command. Ending a lease also deletes its keys, and the responses kept for
    /// the exactly-once writes that used it as their session, so this involves three tables.
    fn apply_to_leases(
        &mut self,
        caller: Option<&Caller>,
        command: &LeaseCommand,
        applying: &mut Applying,
    ) -> Result<LeaseResponse, Rejection> {
        match command {
            LeaseCommand::Grant { .. } if self.is_over_budget() => Err(Rejection::NoSpace),
            LeaseCommand::Grant { id, ttl_s } => {
                self.leases.grant(*id, *ttl_s, applying.time_us, owner_of(caller))?;
                Ok(LeaseResponse::Granted { id: *id, ttl_s: *ttl_s })
            }
            LeaseCommand::Revoke { id } => {
                if !self.leases.remove(*id) {
                    return Err(Rejection::LeaseNotFound);
                }
                self.on_lease_ended(*id, applying);
                Ok(LeaseResponse::Done)
            }
            LeaseCommand::Renew { ids } => {
                Ok(LeaseResponse::Renewed(self.leases.renew(ids, applying.time_us)))
            }
            LeaseCommand::Expire { ids } => {
                for &id in ids {
                    // The lease may have been renewed since the leader considered it expired.
                    if self.leases.is_over(id, applying.time_us) {
                        self.leases.remove(id);
                        self.on_lease_ended(id, applying);
                    }
                }
                Ok(LeaseResponse::Done)
            }
        }
    }

    /// Returns the on-disk values that the command may read: see
    /// [`Snapshot::needed_values`](crate::Snapshot::needed_values).
    pub(crate) fn needed_values(&self, command: &Command) -> Vec<StoredValue> {
        let (caller, command) = command.split_caller();
        let mut needs = Needs::new(&self.keys, sessions::response::MAX_RESPONSE_BYTES);
        // An unauthorized caller must not learn anything about the keys, not even from an error.
        if self.permit_command(caller, command).is_ok() {
            command.for_each_use(&mut |used| needs.add(used));
        }
        needs.into_values()
    }

    /// Whether ending these leases, with their keys, takes more work than deleting `keys` small
    /// keys.
    fn is_ending_heavy(&self, leases: &[i64], keys: usize) -> bool {
        let responses = leases.iter().map(|&lease| self.sessions.item_count_of(lease) as usize);
        let mut work = leases.len().saturating_sub(1) + responses.sum::<usize>();
        work > keys
            || leases.iter().flat_map(|&lease| self.keys.leased_keys(lease)).any(|key| {
                work += 1 + key.len() / BYTES_PER_KEY;
                work > keys
            })
    }

    /// Whether applying the command may read from a disk, or take more work than changing `keys`
    /// small keys. `keeps_response` says that the response is kept for retries, so that its values
    /// must be read too.
    pub(crate) fn is_heavy(&self, command: &Command, keys: usize, keeps_response: bool) -> bool {
        match command {
            Command::Keys(command) => command.is_heavy(&self.keys, keys, keeps_response),
            Command::Leases(LeaseCommand::Revoke { id }) => {
                self.is_ending_heavy(std::slice::from_ref(id), keys)
            }
            Command::Leases(LeaseCommand::Expire { ids }) => self.is_ending_heavy(ids, keys),
            Command::Leases(LeaseCommand::Grant { .. } | LeaseCommand::Renew { .. })
            | Command::Cluster(_)
            | Command::Users(_) => false,
            Command::Quotas(command) => matches!(command, QuotaCommand::SetQuota(..)),
            Command::Znodes(command) => self.tree.is_heavy(command, keys),
            Command::Sessions(SessionCommand { command, .. }) | Command::Keyed(command) => {
                self.is_heavy(command, keys, true)
            }
            Command::AsUser(CallerCommand { command, .. }) => {
                self.is_heavy(command, keys, keeps_response)
            }
        }
    }
}

/// A command to the store: the payload of a log entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Command {
    /// A command on cluster-wide settings or alarms.
    Cluster(ClusterCommand),
    /// A command on keys.
    Keys(KeyCommand),
    /// A command on leases, and on the keys that are attached to them.
    Leases(LeaseCommand),
    /// A command wrapped with a session and a serial number, so that it is executed exactly once.
    /// The response is that of the wrapped command.
    Sessions(SessionCommand),
    /// A command whose entry has an idempotency key. Its response is that of the wrapped command,
    /// and is [encoded for retries](crate::Store::take_kept_response).
    Keyed(Box<Command>),
    /// A command on users and roles.
    Users(UserCommand),
    /// A command wrapped with the identity of its caller. The response is that of the wrapped
    /// command.
    AsUser(CallerCommand),
    /// A command on znodes and ZooKeeper sessions.
    Znodes(TreeCommand),
    /// A command on the quotas of prefixes, or the write rates of users.
    Quotas(QuotaCommand),
}

/// The response to a command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Response {
    /// The response to a command on the cluster or on quotas, which carries no data.
    Cluster,
    /// The response to a command on keys.
    Keys(KeyResponse),
    /// The response to a command on leases.
    Leases(LeaseResponse),
    /// The response to a command on users or roles, which carries no data.
    Users,
    /// The response to a command on znodes. [`Store::take_outcome`](crate::Store::take_outcome)
    /// returns its results.
    Znodes,
}

impl Response {
    /// Executes the reads that a transaction deferred when it was applied, and returns the complete
    /// response.
    ///
    /// # Errors
    ///
    /// Fails if a read sorts by value, and a value cannot be read.
    pub fn settled(self) -> Result<Response, ValueError> {
        match self {
            Response::Cluster | Response::Leases(_) | Response::Users | Response::Znodes => {
                Ok(self)
            }
            Response::Keys(response) => response.settled().map(Response::Keys),
        }
    }
}

impl HasValues for Response {
    fn for_each_value(&mut self, visit: &mut dyn FnMut(&mut Value)) {
        if let Response::Keys(response) = self {
            response.for_each_value(visit);
        }
    }
}

/// Validates a command before it is proposed, without looking at the state.
///
/// # Errors
///
/// Returns the rejection for the client if the command is malformed or exceeds `limits`.
pub fn check(command: &Command, limits: &Limits) -> Result<(), Rejection> {
    match command {
        Command::Cluster(_) | Command::Znodes(_) => Ok(()),
        Command::Keys(command) => command.check(*limits),
        Command::Leases(command) => command.check(),
        Command::Quotas(command) => command.check().map_err(Rejection::Quota),
        Command::Sessions(command) => {
            command.check()?;
            check(&command.command, limits)
        }
        Command::Keyed(command) if command.is_repeatable() => check(command, limits),
        Command::Keyed(_) => Err(Rejection::InvalidSerial),
        Command::Users(command) => command.check().map_err(Rejection::User),
        Command::AsUser(CallerCommand { command, .. })
            if matches!(**command, Command::AsUser(_)) =>
        {
            Err(Rejection::User(UserRejection::PermissionDenied))
        }
        Command::AsUser(command) => {
            command.check().map_err(Rejection::User)?;
            check(&command.command, limits)
        }
    }
}

/// The version of the encoding, in the first byte of each command.
const FORMAT_VERSION: u8 = 2;

/// The binary encoding of commands in log entries.
///
/// ```text
/// command = version:u8 table:u8 kind:u8 body
///           version: 2
///           table: 1 cluster, 2 keys, 3 leases, 4 sessions, 5 users, 7 znodes, 8 quotas;
///                  or 6 and a caller; or 9 and a command with an idempotency key
/// ```
///
/// Each table defines its own kinds and bodies (`cluster`, `keys::codec`, `leases`).
/// Counts, lengths and member ids are unsigned varints; revisions, limits and lease ids are signed
/// varints; byte strings are prefixed with their length. Every command has one encoding, except
/// that numbers may have unnecessary zero bytes. Decoding shares the memory of the entry and
/// allocates in proportion to its size, whatever it contains.
impl Command {
    /// Appends the command's bytes to `out`.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.push(FORMAT_VERSION);
        self.encode_unversioned(out);
    }

    fn encode_unversioned(&self, out: &mut Vec<u8>) {
        match self {
            Command::Cluster(command) => {
                out.push(CLUSTER);
                command.encode(out);
            }
            Command::Keys(command) => {
                out.push(KEYS);
                command.encode(out);
            }
            Command::Leases(command) => {
                out.push(LEASES);
                command.encode(out);
            }
            Command::Sessions(once) => {
                out.push(SESSIONS);
                once.encode_head(out);
                once.command.encode_unversioned(out);
            }
            Command::Keyed(command) => {
                out.push(KEYED);
                command.encode_unversioned(out);
            }
            Command::Users(command) => {
                out.push(USERS);
                command.encode(out);
            }
            Command::Quotas(command) => {
                out.push(QUOTAS);
                command.encode(out);
            }
            Command::Znodes(command) => {
                out.push(ZNODES);
                command.encode(out);
            }
            Command::AsUser(CallerCommand { caller, command }) => {
                out.push(CALLER);
                caller.encode(out);
                command.encode_unversioned(out);
            }
        }
    }

    /// Decodes a command that must fill all of `bytes`. Its keys and values share the memory of
    /// `bytes`.
    ///
    /// # Errors
    ///
    /// Fails if the bytes are malformed, truncated, followed by other bytes, or of an unknown
    /// version.
    pub fn decode(bytes: &Bytes) -> Result<Self, DecodeError> {
        let mut reader = Reader::sharing(bytes);
        match reader.byte("format version")? {
            FORMAT_VERSION => {}
            other => return Err(DecodeError::UnknownVersion(other)),
        }
        let command = match reader.byte("table")? {
            CALLER => {
                let caller = Caller::decode(&mut reader)?;
                let table = reader.byte("table")?;
                let command = Box::new(Self::decode_once(table, &mut reader)?);
                Command::AsUser(CallerCommand { caller, command })
            }
            table => Self::decode_once(table, &mut reader)?,
        };
        reader.finish()?;
        Ok(command)
    }

    /// Decodes a command that may be wrapped for exactly-once execution. Nested wrappers are an
    /// error.
    fn decode_once(table: u8, reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let wrapped = |reader: &mut Reader<'_>| Self::decode_of(reader.byte("table")?, reader);
        match table {
            SESSIONS => SessionCommand::decode(reader, wrapped).map(Command::Sessions),
            KEYED => Ok(Command::Keyed(Box::new(wrapped(reader)?))),
            table => Self::decode_of(table, reader),
        }
    }

    fn decode_of(table: u8, reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(match table {
            CLUSTER => Command::Cluster(ClusterCommand::decode(reader)?),
            KEYS => Command::Keys(KeyCommand::decode(reader)?),
            LEASES => Command::Leases(LeaseCommand::decode(reader)?),
            USERS => Command::Users(UserCommand::decode(reader)?),
            QUOTAS => Command::Quotas(QuotaCommand::decode(reader)?),
            ZNODES => Command::Znodes(TreeCommand::decode(reader)?),
            other => return Err(DecodeError::UnknownTag("table", other)),
        })
    }
}

impl Command {
    /// Returns the command inside an [`AsUser`](Command::AsUser) wrapper, or else the command
    /// itself.
    pub fn without_caller(&self) -> &Command {
        self.split_caller().1
    }

    pub(crate) fn split_caller(&self) -> (Option<&Caller>, &Command) {
        match self {
            Command::AsUser(CallerCommand { caller, command }) => (Some(caller), command),
            command => (None, command),
        }
    }

    /// Calls `visit` with each put of the command, in any branch.
    pub fn for_each_put(&self, visit: &mut dyn FnMut(&PutRequest)) {
        if let Command::Keys(command) = self.repeated().unwrap_or(self.without_caller()) {
            command.for_each_put(visit);
        }
    }

    /// Whether there is any state in which applying the command reads a value from a file.
    pub fn may_read_files(&self) -> bool {
        let mut may_read = false;
        self.for_each_use(&mut |used| may_read |= used.may_read_file());
        may_read
    }

    /// Returns the operands of the command's value comparisons.
    pub fn compared_values(&self) -> Vec<&Bytes> {
        let mut operands = Vec::new();
        self.for_each_use(&mut |used| {
            if let Use::Compare(_, operand) = used {
                operands.push(operand);
            }
        });
        operands
    }

    /// Calls `visit` for each way in which applying the command uses existing values: comparing,
    /// copying or returning them. Returned values count only for an exactly-once write, whose
    /// response is kept for retries.
    fn for_each_use<'a>(&'a self, visit: &mut dyn FnMut(Use<'a>)) {
        let keeps_response = self.repeated().is_some();
        if let Command::Keys(command) = self.repeated().unwrap_or(self.without_caller()) {
            command.for_each_use(&mut |used| {
                if keeps_response || !used.is_of_response() {
                    visit(used);
                }
            });
        }
    }
}

/// Shorthand constructors.
impl Command {
    /// Creates a [`KeyCommand::Put`] command.
    pub fn put(request: PutRequest) -> Self {
        Self::Keys(KeyCommand::Put(request))
    }

    /// Creates a [`KeyCommand::DeleteRange`] command.
    pub fn delete_range(request: DeleteRangeRequest) -> Self {
        Self::Keys(KeyCommand::DeleteRange(request))
    }

    /// Creates a [`KeyCommand::Txn`] command.
    pub fn txn(request: TxnRequest) -> Self {
        Self::Keys(KeyCommand::Txn(request))
    }

    /// Creates a [`KeyCommand::Compact`] command with `physical` unset.
    pub fn compact(revision: i64) -> Self {
        Self::Keys(KeyCommand::Compact { revision, physical: false })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_table_lists_are_sorted_by_table_number() {
        let mut tables = Tables::default();
        let numbers = tables.all().map(|(number, _)| number);
        assert!(numbers.is_sorted_by(|one, next| one < next));
        assert_eq!(tables.all_mut().map(|(number, _)| number), numbers);
    }
}
