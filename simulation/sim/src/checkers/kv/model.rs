//! A minimal reference model of the store: for every key, the list of all its versions.
//!
//! It executes the committed log in order, each entry once, and remembers the revision after each
//! index. So it knows the correct state at any index, without any of the store's code. The
//! checker `retries` judges which attempts of an exactly-once write are executed.

use std::ops::RangeInclusive;

use tenure_store::{Caller, ClusterCommand, Command, KeyCommand, QuotaCommand, Rejection};

use super::lease_model::{LeaseModel, Misplaced};
use super::quota_model::{QuotaModel, Usage, rejection};
use super::user_model::UserModel;
use crate::workload::{
    self, Action, Attempt, Content, Expected, KeyState, MAX_KEYS, OperationId, Outcome, Seen, View,
    WriteName, name_of,
};

/// One version of a key: its state from `revision` on, or `None` if it was deleted.
#[derive(Clone, Copy, Debug)]
struct Change {
    revision: i64,
    pair: Option<KeyState>,
}

/// A reference model of the store that keeps all past states.
#[derive(Clone, Debug)]
pub(crate) struct Model {
    keys: Vec<Vec<Change>>,
    /// The store's revision after each log index, starting with index 0.
    revisions: Vec<i64>,
    /// The log index and the compact revision of each compaction that succeeded.
    compactions: Vec<(u64, i64)>,
    leases: LeaseModel,
    users: UserModel,
    quotas: QuotaModel,
    /// The length of each value of the key-value clients, which only quotas need.
    pub(crate) value_bytes: usize,
}

impl Default for Model {
    /// Creates a model of the empty store, at revision 1.
    fn default() -> Model {
        Model {
            keys: vec![Vec::new(); usize::from(MAX_KEYS)],
            revisions: vec![1],
            compactions: vec![(0, -1)],
            leases: LeaseModel::default(),
            users: UserModel::default(),
            quotas: QuotaModel::default(),
            value_bytes: 0,
        }
    }
}

impl Model {
    /// The index of the last entry that the model has executed.
    pub(crate) fn last_index(&self) -> u64 {
        self.revisions.len() as u64 - 1
    }

    fn revision(&self) -> i64 {
        self.revisions.last().copied().unwrap_or(1)
    }

    /// The revision of the last compaction, or -1 if there was none.
    pub(crate) fn compact_revision(&self) -> i64 {
        self.compactions.last().map_or(-1, |&(_, revision)| revision)
    }

    /// Whether a compaction at exactly this revision has succeeded.
    pub(crate) fn was_compacted_at(&self, revision: i64) -> bool {
        self.compactions.iter().any(|&(_, compacted)| compacted == revision)
    }

    /// Whether `caller` is authorized to execute `content` as the next entry. If the write belongs
    /// to a session (a lease used to deduplicate retries), the caller must also own that lease.
    pub(crate) fn allows(&self, caller: Option<&Caller>, content: &Content) -> bool {
        let is_foreign = match content {
            Content::Operation(
                _,
                _,
                Some(Attempt { name: WriteName::Serial { session, .. }, .. }),
            ) if self.users.is_enabled() => {
                // Only root may use a session without an owner.
                let is_roots =
                    self.users.is_unlimited(caller) && !self.leases.is_foreign(*session, None);
                self.leases.is_foreign(*session, caller) && !is_roots
            }
            _ => false,
        };
        self.users.allows(caller, content) && !is_foreign
    }

    /// Notes the time of the next log entry, and whether that is the first of its term.
    pub(crate) fn on_time(&mut self, time_us: u64, begins_term: bool) {
        if begins_term {
            self.leases.begin_term(time_us);
        }
    }

    /// Executes the next log entry, on which the leader stamped the time `time_us`.
    pub(crate) fn take(&mut self, caller: Option<&Caller>, content: &Content, time_us: u64) {
        match content {
            _ if !self.allows(caller, content) => self.skip(),
            Content::Operation(_, _, Some(attempt)) if !attempt.fate.is_executed() => self.skip(),
            Content::Operation(id, action, _) => drop(self.attempt(*action, *id)),
            // Commands that should not be in the log are reported by the checker `operations`.
            Content::Command(command) => drop(self.execute_command(command, caller, time_us)),
            Content::Nothing | Content::Configuration(_) | Content::Unreadable(_) => self.skip(),
        }
    }

    /// Advances by one entry that leaves the revision unchanged.
    pub(crate) fn skip(&mut self) {
        self.revisions.push(self.revision());
    }

    /// Executes, as the next entry, a command that cannot be traced to one client operation, such
    /// as a compaction or a lease, lock or user command.
    pub(crate) fn execute_command(
        &mut self,
        command: &Command,
        caller: Option<&Caller>,
        time_us: u64,
    ) -> Result<(), Misplaced> {
        match command {
            Command::Keys(KeyCommand::Compact { revision, .. }) => self.compact(*revision),
            Command::Cluster(_) | Command::Znodes(_) => self.skip(),
            Command::Quotas(QuotaCommand::SetQuota(prefix, limits)) => {
                self.quotas.set(prefix, *limits);
                self.skip();
            }
            // An exactly-once write that was refused for lack of space, unless it is a retry.
            _ if command.repeated() == Some(&Command::Cluster(ClusterCommand::NoSpace)) => {
                self.skip();
            }
            Command::Users(command) => {
                self.users.execute(command);
                self.skip();
            }
            _ => {
                let usage = self.usage();
                let before = self.leases.clone();
                let mut outcome = self.leases.execute(command, caller, time_us, self.revision());
                if rejection(&usage, &self.usage()).is_some() {
                    self.leases = before;
                    outcome = Ok(self.revision());
                }
                self.revisions.push(outcome.clone().unwrap_or(self.revision()));
                outcome?;
            }
        }
        Ok(())
    }

    /// Counts the current usage of each prefix that has a quota.
    pub(crate) fn usage(&self) -> Usage {
        let keys = (0..MAX_KEYS).filter(|&key| self.latest(key).is_some());
        let pairs = keys.map(|key| (name_of(key), self.value_bytes));
        self.quotas.count(&pairs.chain(self.leases.pairs()))
    }

    /// Executes a client's write as the next entry, and returns its expected outcome. A write that
    /// exceeds a quota is undone.
    pub(crate) fn attempt(&mut self, action: Action, id: OperationId) -> Outcome {
        let revision = self.revision();
        let usage = self.usage();
        let outcome = self.execute(action, id);
        let Some(why) = rejection(&usage, &self.usage()) else { return outcome };
        for changes in &mut self.keys {
            changes.pop_if(|change| change.revision > revision);
        }
        self.revisions.pop();
        self.skip();
        Outcome::OverQuota { revision, why }
    }

    /// Executes a client's write as the next entry, regardless of quotas.
    fn execute(&mut self, action: Action, id: OperationId) -> Outcome {
        let before = self.revision();
        let outcome = match action {
            Action::Put { key } => {
                let previous = self.latest(key);
                self.put(key, Some(id));
                Outcome::Put { revision: before + 1, previous }
            }
            Action::PutTwo { first, second } => {
                self.put(first, Some(id));
                self.put(second, Some(id));
                Outcome::PutTwo { revision: before + 1 }
            }
            Action::CompareAndSwap { key, expected } => {
                let current = self.latest(key);
                let succeeded = expected.fits(current);
                if succeeded {
                    self.put(key, Some(id));
                    Outcome::Swapped { revision: before + 1, succeeded, current: self.latest(key) }
                } else {
                    Outcome::Swapped { revision: before, succeeded, current }
                }
            }
            Action::CompareTwo { keys, expected } => {
                let current = keys.map(|key| self.latest(key));
                let succeeded = expected[0].fits(current[0]) && expected[1].fits(current[1]);
                if succeeded {
                    for key in keys {
                        self.put(key, Some(id));
                    }
                    Outcome::SwappedTwo { revision: before + 1, succeeded, current: [None, None] }
                } else {
                    Outcome::SwappedTwo { revision: before, succeeded, current }
                }
            }
            Action::PutIf { key, other, expected } => {
                let succeeded = expected.fits(self.latest(other));
                let current = if succeeded { None } else { self.latest(key) };
                if succeeded {
                    self.put(key, Some(id));
                }
                let revision = before + i64::from(succeeded);
                Outcome::SwappedTwo { revision, succeeded, current: [current, None] }
            }
            Action::CompareSome { first, last, expected } => {
                self.compare_range(first, last, expected, id)
            }
            Action::Touch { key, other } => {
                let previous = self.latest(key);
                if previous.is_some() {
                    self.put(other, Some(id));
                    self.put(key, None);
                    Outcome::Touched { revision: before + 1, previous, current: self.latest(key) }
                } else {
                    Outcome::NothingToKeep { revision: before }
                }
            }
            Action::Delete { key } => {
                let previous = self.delete(key);
                Outcome::Deleted { revision: before + i64::from(previous.is_some()), previous }
            }
            Action::DeleteSome { first, last } => {
                let deleted: Vec<KeyState> =
                    (first..=last).filter_map(|key| self.delete(key)).collect();
                Outcome::DeletedSome {
                    revision: before + i64::from(!deleted.is_empty()),
                    count: deleted.len() as i64,
                    mod_revisions: deleted.iter().map(|pair| pair.mod_revision).sum(),
                }
            }
            Action::Compact { .. }
            | Action::Get { .. }
            | Action::GetAll
            | Action::GetSome { .. }
            | Action::GetOld { .. }
            | Action::GetStale { .. } => panic!("{action:?} is no write of keys"),
        };
        // The revision advances only now, so that all changes of one transaction share it.
        self.revisions.push(outcome.revision());
        outcome
    }

    /// Executes a transaction that writes the key `first` if all existing keys in `first..=last`
    /// meet the condition `expected`.
    fn compare_range(
        &mut self,
        first: u8,
        last: u8,
        expected: Expected,
        id: OperationId,
    ) -> Outcome {
        let before = self.revision();
        let there: Vec<KeyState> = (first..=last).filter_map(|key| self.latest(key)).collect();
        let succeeded = match there[..] {
            [] => expected.fits(None),
            _ => there.iter().all(|&pair| expected.fits(Some(pair))),
        };
        if succeeded {
            self.put(first, Some(id));
            let first = self.latest(first);
            Outcome::SwappedSome {
                revision: before + 1,
                succeeded,
                first,
                count: 0,
                mod_revisions: 0,
            }
        } else {
            let mod_revisions = there.iter().map(|pair| pair.mod_revision).sum();
            let count = there.len() as i64;
            let first = self.latest(first);
            Outcome::SwappedSome { revision: before, succeeded, first, count, mod_revisions }
        }
    }

    /// Adds a version of `key` at the next revision, with the value of the operation `writer`. If
    /// `writer` is `None`, the key keeps its value.
    fn put(&mut self, key: u8, writer: Option<OperationId>) {
        let revision = self.revision() + 1;
        let old = self.latest(key);
        let pair = KeyState {
            writer: writer
                .or(old.map(|old| old.writer))
                .expect("a value is given, or there is one"),
            create_revision: old.map_or(revision, |old| old.create_revision),
            mod_revision: revision,
            version: old.map_or(1, |old| old.version + 1),
        };
        self.keys[usize::from(key)].push(Change { revision, pair: Some(pair) });
    }

    fn delete(&mut self, key: u8) -> Option<KeyState> {
        let previous = self.latest(key)?;
        let revision = self.revision() + 1;
        self.keys[usize::from(key)].push(Change { revision, pair: None });
        Some(previous)
    }

    /// Executes a compaction as the next entry.
    pub(crate) fn compact(&mut self, revision: i64) {
        self.skip();
        if revision > self.compact_revision() && revision <= self.revision() {
            self.compactions.push((self.last_index(), revision));
        }
    }

    fn latest(&self, key: u8) -> Option<KeyState> {
        self.keys[usize::from(key)].last()?.pair
    }

    fn at(&self, key: u8, revision: i64) -> Option<KeyState> {
        let changes = &self.keys[usize::from(key)];
        let after = changes.partition_point(|change| change.revision <= revision);
        changes.get(after.checked_sub(1)?)?.pair
    }

    /// The expected result of a read that is served at the log index `index`.
    pub(crate) fn view(&self, action: Action, index: u64) -> View {
        let revision = self.revisions[index as usize];
        let later = self.compactions.partition_point(|(at, _)| *at <= index);
        let (_, compact_revision) = self.compactions[later - 1];
        match action {
            Action::Get { key } | Action::GetStale { key } => {
                let pairs: Vec<_> =
                    self.at(key, revision).map(|pair| (key, pair)).into_iter().collect();
                Ok(Seen { revision, count: pairs.len() as i64, pairs, more: false })
            }
            Action::GetAll => Ok(self.all_at(revision, revision)),
            Action::GetSome { selection } => {
                let Seen { count, pairs, .. } = self.all_at(revision, revision);
                let (pairs, more) = selection.shows(pairs);
                Ok(Seen { revision, pairs, count, more })
            }
            Action::GetOld { revision: old } if old > revision => Err(Rejection::FutureRevision),
            Action::GetOld { revision: old } if old < compact_revision => Err(Rejection::Compacted),
            Action::GetOld { revision: old } => Ok(self.all_at(revision, old)),
            Action::Put { .. }
            | Action::PutTwo { .. }
            | Action::CompareAndSwap { .. }
            | Action::CompareTwo { .. }
            | Action::PutIf { .. }
            | Action::CompareSome { .. }
            | Action::Touch { .. }
            | Action::Delete { .. }
            | Action::DeleteSome { .. }
            | Action::Compact { .. } => panic!("{action:?} is no read"),
        }
    }

    /// The result of reading all keys at the revision `old`, from a store whose current revision is
    /// `revision`.
    fn all_at(&self, revision: i64, old: i64) -> Seen {
        let at = |key| self.at(key, old).map(|pair| (key, pair));
        let pairs: Vec<(u8, KeyState)> = (0..MAX_KEYS).filter_map(at).collect();
        Seen { revision, count: pairs.len() as i64, pairs, more: false }
    }

    /// All changes after the revision `since` and up to the log index `index`, sorted by revision
    /// and key.
    pub(crate) fn changes_behind(&self, since: i64, index: u64) -> Vec<workload::Change> {
        self.changes(0..=MAX_KEYS - 1, since + 1..=self.revisions[index as usize])
    }

    /// The changes of `keys` within `revisions`, sorted by revision and key.
    pub(crate) fn changes(
        &self,
        keys: RangeInclusive<u8>,
        revisions: RangeInclusive<i64>,
    ) -> Vec<workload::Change> {
        let of_key = |key: u8| {
            let changes = &self.keys[usize::from(key)];
            let first = changes.partition_point(|change| change.revision < *revisions.start());
            let within =
                changes[first..].iter().take_while(|change| change.revision <= *revisions.end());
            within.map(move |change| (change.revision, key, change.pair))
        };
        let mut all: Vec<_> = keys.flat_map(of_key).collect();
        all.sort_by_key(|&(revision, key, _)| (revision, key));
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn model_can_be_read_at_an_earlier_index() {
        let mut model = Model::default();
        model.execute(Action::Put { key: 1 }, OperationId(1));
        model.execute(Action::Delete { key: 1 }, OperationId(2));
        model.execute(Action::Delete { key: 1 }, OperationId(3));
        model.compact(3);
        let found =
            |action, index| model.view(action, index).map(|seen| (seen.revision, seen.pairs.len()));
        assert_eq!(found(Action::Get { key: 1 }, 1), Ok((2, 1)));
        assert_eq!(found(Action::Get { key: 1 }, 2), Ok((3, 0)));
        assert_eq!(found(Action::GetOld { revision: 2 }, 3), Ok((3, 1)));
        assert_eq!(found(Action::GetOld { revision: 2 }, 4), Err(Rejection::Compacted));
        assert_eq!(found(Action::GetOld { revision: 3 }, 4), Ok((3, 0)));
    }
}
