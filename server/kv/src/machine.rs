//! [`Kv`], which implements [`StateMachine`] for the store.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::io::{self, Read, Write};
use std::sync::Arc;

use bytes::Bytes;
use tenure_raft::{ClusterTime, Term};
use tenure_replica::takeover::Digest;
use tenure_replica::{
    CloneMethods, ClusterEvent, Context, Notice, ReplayMethod, SnapshotFiles, SnapshotReader,
    SnapshotWriter, StateMachine,
};
use tenure_store::checkpoint::{Reader, Verifier, Writer};
use tenure_store::znodes::{Outcome, TreeCommand};
use tenure_store::{
    Alarm, AlarmKind, Applied, Caller, CallerCommand, ClusterCommand, Command, Cursor, Execution,
    GRACE_LEVEL, KeyCommand, LeaseCommand, Limits, OperationCounts, RETRY_CHECK_LEVEL, Rejection,
    Response, Revision, SessionCommand, Snapshot, Store, ValueError, ValueFile, Work,
};

use crate::command::Proposal;
use crate::endings::{self, Ending, LeasesAtStake};
use crate::renewals::promise;
use crate::values::{self, Salvage, Salvaged, Storage, UnreadableValue, ValueOptions, ValueStatus};

/// Default for the maximum number of keys that a command may touch on the event loop. A larger
/// command is applied on the background thread.
const MAX_INLINE_KEYS: usize = 256;

/// The replicated key-value store.
#[derive(Clone, Debug)]
pub struct Kv {
    store: Store,
    storage: Storage,
    /// Counts of the key operations that this member has applied since it started. They are not
    /// part of the replicated state.
    operations: OperationCounts,
    max_inline_keys: usize,
    /// The state of an offline log replay that continues even if values cannot be read; `None` in
    /// normal operation.
    salvage: Option<Salvage>,
    /// Whether existing leases can still be renewed after this member has been forced to start a
    /// new cluster.
    keep_leases: bool,
}

/// The outcome of applying a command.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Written {
    /// The command's response or rejection. Rejections are deterministic too: all members reject
    /// the same commands.
    pub result: Result<Response, Rejection>,
    /// The store's revision after the command.
    pub revision: i64,
    /// The cluster time of the command's entry, in microseconds.
    pub time_us: u64,
    /// The work that applying the command has taken at this member.
    pub work: Work,
    /// The way in which an exactly-once write has got its result; `None` for another command, and
    /// for a rejection that concerns only this attempt.
    pub execution: Option<Execution>,
}

/// An [event](Context::notify) of the store.
#[derive(Debug)]
pub enum Notification {
    /// A command of ZooKeeper's API was applied.
    Znodes(Outcome),
    /// Leases or sessions have ended.
    Endings(Vec<Ending>),
    /// The MVCC history was compacted.
    Compacted(Box<Compacted>),
}

impl Notification {
    /// Returns the outcome in a notice of the kind [`Notification::Znodes`].
    pub fn znodes_of(notice: &Notice) -> Option<&Outcome> {
        if let Notification::Znodes(outcome) = notice.get()? { Some(outcome) } else { None }
    }
}

/// A compaction of the store's MVCC history.
///
/// It carries the state before the compaction, because watches may still need the removed events,
/// and etcd's API reports a hash of that history.
#[derive(Debug)]
pub struct Compacted {
    /// The state immediately before the compaction.
    pub before: Snapshot,
    /// The revision up to which the store's MVCC history was compacted.
    pub revision: i64,
    /// Whether this member may have applied the compaction before its restart; see
    /// [`Context::is_replay`].
    pub is_replay: bool,
}

impl Default for Kv {
    fn default() -> Kv {
        Kv::new(Store::new())
    }
}

impl Kv {
    /// Creates a state machine for `store`, with default options.
    pub fn new(store: Store) -> Kv {
        Kv {
            store,
            storage: Storage::default(),
            operations: OperationCounts::default(),
            max_inline_keys: MAX_INLINE_KEYS,
            salvage: None,
            keep_leases: false,
        }
        .with_values(ValueOptions::default())
    }

    /// Creates a state machine for a store that was restored from a backup. Large values are read
    /// from `source` until the first checkpoint has copied them to value files.
    pub fn restored(mut store: Store, source: Arc<dyn ValueFile>) -> Kv {
        let storage = Storage::new(ValueOptions::default(), Some(source));
        storage.attach(&mut store);
        Kv { store, storage, ..Kv::default() }
    }

    /// Sets the options for large values. Must be called before the machine has any value files.
    #[must_use]
    pub fn with_values(mut self, options: ValueOptions) -> Kv {
        self.storage = Storage::new(options, None);
        self.storage.attach(&mut self.store);
        self
    }

    /// Sets the maximum number of keys that a command may touch before it counts as slow and is
    /// applied on the background thread.
    #[must_use]
    pub fn with_max_inline_keys(self, keys: usize) -> Kv {
        Kv { max_inline_keys: keys, ..self }
    }

    /// Sets whether existing leases can still be renewed after `--force-new-cluster`. By default
    /// they cannot, so they expire.
    #[must_use]
    pub fn with_keep_leases(self, keep_leases: bool) -> Kv {
        Kv { keep_leases, ..self }
    }

    /// Enables salvage mode, in which a command that needs an unreadable value is applied with
    /// substitute bytes of the same length and checksum.
    ///
    /// The state may then differ from that of other members, so use the machine only to call
    /// [`Self::salvaged`].
    #[must_use]
    pub fn salvaging(self) -> Kv {
        Kv { salvage: Some(Salvage::default()), ..self }
    }

    /// Reads every stored value, and returns the state without the values that cannot be read.
    pub fn salvaged(&self) -> Salvaged {
        self.salvage.clone().unwrap_or_default().finish(&self.store)
    }

    pub(crate) fn damaged_values(&self) -> BTreeSet<Revision> {
        self.storage.damaged()
    }

    /// Checks the store's invariants, and that every value is either available or known to be
    /// damaged. This scans the whole index, and is meant for tests.
    ///
    /// # Panics
    ///
    /// If an invariant is broken. The message names the invariant.
    pub fn check_invariants(&self) {
        self.store.check_invariants();
        self.storage.check_invariants(&self.store);
    }

    /// The underlying store.
    pub fn store(&self) -> &Store {
        &self.store
    }

    /// Counts of the key operations that this member has applied since it started.
    pub fn operations(&self) -> OperationCounts {
        self.operations
    }

    /// Statistics of this member's value files.
    pub fn value_status(&self) -> ValueStatus {
        self.storage.status(&self.store)
    }

    /// Applies a command by calling `execute`. Then counts the command's key operations, frees the
    /// data that it removed in the background, and sends notifications of znode changes, endings
    /// and compactions.
    fn apply_with<E>(
        &mut self,
        context: &mut Context<Notification>,
        command: &Command,
        execute: impl FnOnce(&mut Kv, u64, bool) -> Result<Written, E>,
    ) -> Result<Written, E> {
        self.store.set_time(context.time.0);
        self.storage.update_small_state(&mut self.store);
        let compaction = match command.without_caller() {
            Command::Keys(KeyCommand::Compact { revision, .. }) => {
                Some((self.store.snapshot(), *revision))
            }
            _ => None,
        };
        let leases = LeasesAtStake::find(&self.store, command);
        let written = execute(self, context.index.0, context.is_awaited)?;
        if let Some(kept) = self.store.take_kept_response() {
            context.keep_output(kept);
        }
        self.operations += self.store.take_operations();
        if let Some(garbage) = self.store.take_garbage() {
            context.drop_in_background(garbage);
        }
        let mut endings = leases.map(|it| it.into_endings(&self.store));
        if let Some(outcome) = self.store.take_outcome() {
            endings = Some(endings::of_znodes(command, &outcome));
            context.notify(Notification::Znodes(outcome));
        }
        if let Some(endings) = endings
            && !endings.is_empty()
            && !context.is_replay
        {
            context.notify(Notification::Endings(endings));
        }
        if let Some((before, revision)) = compaction
            && written.result.is_ok()
        {
            self.storage.on_compacted(before.size_bytes() - self.store.size_bytes());
            let compacted = Compacted { before, revision, is_replay: context.is_replay };
            context.notify(Notification::Compacted(Box::new(compacted)));
        }
        Ok(written)
    }

    fn try_execute(
        &mut self,
        index: u64,
        command: &Command,
        is_awaited: bool,
    ) -> Result<Written, ValueError> {
        let Applied { result, revision, .. } = match &mut self.salvage {
            None => self.store.try_apply(index, command, is_awaited)?,
            Some(salvage) => salvage.apply(&mut self.store, index, command),
        };
        Ok(self.written(result, revision))
    }

    fn execute(&mut self, index: u64, command: &Command, is_awaited: bool) -> Written {
        if is_awaited {
            let Applied { result, revision, .. } = self.store.apply_lazily(index, command);
            return self.written(result, revision);
        }
        // Only the member that received the request builds the response, which may be many times as
        // large as the state. Nobody reads the placeholder that is returned here.
        let applied = self.store.apply_without_response(index, command);
        self.written(applied.result.map(|()| Response::Cluster), applied.revision)
    }

    fn written(&self, result: Result<Response, Rejection>, revision: i64) -> Written {
        let (time_us, work) = (self.store.time_us(), self.store.last_work());
        Written { result, revision, time_us, work, execution: self.store.last_execution() }
    }

    /// Responds to the retry of a write with an idempotency key.
    fn replay(&self, Proposal(command): &Proposal, kept: &Bytes) -> Written {
        let (Applied { result, revision, .. }, execution) = self.store.repeat(command, kept);
        Written { work: Work::default(), execution, ..self.written(result, revision) }
    }

    fn write(&self, writer: Writer, since: i64, out: &mut dyn Write) -> io::Result<()> {
        // Verify the checkpoint while writing it. Otherwise an unreadable checkpoint would be
        // noticed only at the next start, by all members at once.
        let mut verifier = Verifier::new(self.store.snapshot(), since);
        let unreadable = |why| {
            io::Error::other(format!(
                "checkpoint verification failed, due to a bug or faulty memory: {why}"
            ))
        };
        for block in writer {
            verifier.push(&block).map_err(unreadable)?;
            out.write_all(&block)?;
        }
        verifier.finish().map_err(unreadable)
    }

    fn read(&mut self, mut reader: Reader, input: &mut dyn Read) -> io::Result<()> {
        let mut buffer = vec![0; 64 << 10];
        while let count @ 1.. = input.read(&mut buffer)? {
            reader.push(&buffer[..count]).map_err(io::Error::other)?;
        }
        self.store = reader.finish().map_err(io::Error::other)?;
        self.storage.on_loaded(&mut self.store);
        Ok(())
    }
}

impl StateMachine for Kv {
    type Command = Proposal;
    type Output = Written;
    type Event = Notification;
    /// Level 2 adds the migration of ZooKeeper's sessions. Level 3 adds their passwords,
    /// idempotency keys, fingerprints and a larger window for exactly-once writes, and the grace
    /// period of leases.
    const FEATURE_LEVEL: u8 = 3;
    const REPLAY: Option<ReplayMethod<Kv>> = Some(Kv::replay);
    const HAS_WALL_CLOCK: bool = false;
    const HAS_SAFEGUARDS: bool = false;
    const STOPS_ON_DISAGREEMENT: bool = false;
    const CLONE: Option<CloneMethods<Kv>> =
        Some(CloneMethods { machine: Kv::clone, output: Written::clone });

    fn command_level(Proposal(command): &Proposal) -> Option<u8> {
        Some(match command.without_caller() {
            Command::Znodes(command) => command.feature_level(),
            Command::Keyed(_) | Command::Sessions(SessionCommand { check: Some(_), .. }) => {
                RETRY_CHECK_LEVEL
            }
            _ => 1,
        })
    }

    fn apply(
        &mut self,
        context: &mut Context<Notification>,
        Proposal(command): &Proposal,
    ) -> Written {
        let execute = |kv: &mut Kv, index, is_awaited| {
            Ok::<_, Infallible>(kv.execute(index, command, is_awaited))
        };
        let Ok(written) = self.apply_with(context, command, execute);
        written
    }

    fn save(&self, out: &mut SnapshotWriter<'_>) -> io::Result<()> {
        self.write(Writer::new(self.store.snapshot()), 0, out)
    }

    fn load(&mut self, input: &mut SnapshotReader<'_>) -> io::Result<()> {
        self.read(Reader::new(), input)
    }

    fn name() -> String {
        "tenure-kv".to_owned()
    }

    fn state_hash(&self) -> Option<u64> {
        Some(self.store.state_hash().0)
    }

    fn fork(&self) -> Option<Kv> {
        Some(Kv {
            store: self.store.fork(),
            storage: self.storage.clone(),
            salvage: self.salvage.clone(),
            ..*self
        })
    }

    fn next_timer(&self) -> Option<ClusterTime> {
        self.store
            .next_lease_end_us()
            .into_iter()
            .chain(self.store.tree().next_expiry_us())
            .min()
            .map(ClusterTime)
    }

    fn on_timer(&self, now: ClusterTime) -> Option<Proposal> {
        let tree_us = self.store.tree().next_expiry_us();
        Some(Proposal(if tree_us.is_some() && tree_us == self.next_timer().map(|time| time.0) {
            Command::Znodes(TreeCommand::Expire { due_us: now.0 })
        } else {
            Command::Leases(LeaseCommand::Expire { ids: self.store.expired_leases(now.0) })
        }))
    }

    fn timers_at_stake(Proposal(command): &Proposal) -> Vec<i64> {
        promise::leases_at_stake(command)
    }

    fn promise(
        &self,
        Proposal(command): &Proposal,
        now: ClusterTime,
        feature_level: u8,
        at_stake: &BTreeSet<i64>,
    ) -> Option<Bytes> {
        // Below that level, the next leader may not give the grace period.
        promise::encode(&self.store, command, now, at_stake)
            .filter(|_| feature_level >= GRACE_LEVEL)
    }

    fn is_slow(&self, Proposal(command): &Proposal) -> bool {
        self.store.is_heavy(command, self.max_inline_keys)
    }

    fn try_apply(
        &mut self,
        context: &mut Context<Notification>,
        proposal: &Proposal,
    ) -> io::Result<Written> {
        // Being able to undo a command costs a copy of the paths that it changes.
        if !self.is_slow(proposal) {
            return Ok(self.apply(context, proposal));
        }
        let Proposal(command) = proposal;
        let written = self.apply_with(context, command, |kv, index, is_awaited| {
            kv.try_execute(index, command, is_awaited)
        });
        written.map_err(|error| {
            self.storage.on_unreadable(error.value);
            io::Error::other(UnreadableValue(error))
        })
    }

    fn cursor(&self) -> u128 {
        self.store.cursor().into()
    }

    fn can_save_changes(&self, since: u128) -> bool {
        self.storage.can_keep_segments()
            && self.store.snapshot().can_build_on(Cursor::from_bits(since))
    }

    fn changes_bytes(&self, since: u128) -> u64 {
        self.store.snapshot().part_bytes(Cursor::from_bits(since))
    }

    fn save_changes(&self, since: u128, out: &mut SnapshotWriter<'_>) -> io::Result<()> {
        let since = Cursor::from_bits(since);
        self.write(Writer::part(self.store.snapshot(), since), since.revision, out)
    }

    fn load_changes(&mut self, input: &mut SnapshotReader<'_>) -> io::Result<()> {
        let reader = Reader::onto(std::mem::take(&mut self.store));
        self.read(reader, input)
    }

    fn forget_changes(&mut self, through: u128) {
        self.store.forget_deletions(Cursor::from_bits(through));
    }

    fn save_files(&mut self, files: &mut dyn SnapshotFiles) -> io::Result<()> {
        self.storage.save(&mut self.store, files)
    }

    /// Opens the value files of a checkpoint. A missing or damaged file does not stop the member:
    /// its values are repaired from other members.
    fn open_files(&mut self, files: &dyn SnapshotFiles) -> io::Result<()> {
        self.storage.open(&mut self.store, files);
        Ok(())
    }

    fn adopt_files(&mut self, saved: &Kv) {
        self.storage.adopt(&saved.storage);
        self.store.values_mut().adopt(saved.store.values(), saved.store.revision());
    }

    fn unsaved_bytes(&self) -> u64 {
        self.store.values().unsaved_bytes()
    }

    fn new_files_bytes(&self) -> u64 {
        self.storage.next_write_bytes(&self.store)
    }

    fn needs_snapshot(&self) -> bool {
        self.storage.needs_snapshot(&self.store)
    }

    fn repair_request(&self, attempt: u64) -> Option<Bytes> {
        values::request(&self.storage, attempt)
    }

    fn serve_repair(&self, request: &Bytes) -> Option<Bytes> {
        values::serve(&self.store, request)
    }

    fn repair(&mut self, response: &Bytes) -> bool {
        values::repair(&mut self.storage, &mut self.store, response)
    }

    fn size_bytes(&self) -> u64 {
        self.store.size_bytes()
    }

    fn snapshot_bytes(&self) -> u64 {
        self.store.checkpoint_bytes()
    }

    fn needs_space(Proposal(command): &Proposal) -> bool {
        command.needs_space()
    }

    fn without_space(Proposal(command): &Proposal) -> Option<Proposal> {
        command.without_space().map(Proposal)
    }

    /// Applies an entry that has no command: a no-op, the removal of members, or the result of a
    /// state hash comparison.
    ///
    /// A disagreement raises the CORRUPT alarm, which rejects writes until an operator disarms it,
    /// as in etcd.
    fn advance(&mut self, context: &mut Context<Notification>, event: ClusterEvent<'_>) {
        let index = context.index.0;
        self.store.set_time(context.time.0);
        self.store.set_term(context.term.0);
        if context.begins_term && context.feature_level >= GRACE_LEVEL {
            self.store.begin_lease_grace();
        }
        let alarm = match event {
            ClusterEvent::NoOp => return self.store.apply_nothing(index),
            // Only entries inherited from etcd's log have no time. They must have the same effect
            // as in etcd, which keeps the alarms of a removed member.
            ClusterEvent::Removed(_) if context.time.0 == 0 => {
                return self.store.apply_nothing(index);
            }
            ClusterEvent::Removed(ids) => {
                return self
                    .store
                    .apply_removal(index, &ids.iter().map(|id| id.as_u64()).collect::<Vec<_>>());
            }
            ClusterEvent::Diverged(id) => Alarm { kind: AlarmKind::Diverged, member: id.as_u64() },
            ClusterEvent::Disagreement => Alarm { kind: AlarmKind::Corrupt, member: 0 },
        };
        let command = Box::new(Command::Cluster(ClusterCommand::Raise(alarm)));
        self.execute(
            index,
            &Command::AsUser(CallerCommand { caller: Caller::Member, command }),
            false,
        );
    }

    fn on_forced(&mut self, term: Term) {
        if !self.keep_leases {
            self.store.fence_leases();
        }
        // A restored member that is forced at its first start has already made its revision jump in
        // this term.
        if self.store.revision() == term.0 as i64 {
            return;
        }
        let before_bytes = self.store.size_bytes();
        self.store.jump_revision(term.0);
        self.storage.on_compacted(before_bytes.saturating_sub(self.store.size_bytes()));
    }

    /// Validates a command that a follower has forwarded to the leader. Size limits are not
    /// checked: the follower has applied its own limits, which may differ.
    fn is_valid(Proposal(command): &Proposal) -> bool {
        tenure_store::check(command, &Limits::NONE).is_ok()
    }

    /// Returns the hashes by which members compare their states during a migration from etcd.
    ///
    /// `data_hash` covers only the keys. `rank`, the tie-breaker among states with the same keys,
    /// is the auth revision, so that the state with more changes to its users wins.
    fn digest(&self) -> Digest {
        let hash = self.store.state_hash().0;
        let data_hash = self.store.keys_hash();
        Digest { hash, data_hash, rank: self.store.users().revision() }
    }

    /// Returns a command that writes `quota_bytes`, the leader's configured storage quota, to the
    /// replicated state, or `None` if the state already has that quota.
    ///
    /// All members enforce this replicated quota when they apply an entry. The check before a write
    /// is proposed is not enough, because it cannot know how much the writes in flight will add.
    fn leader_command(&self, quota_bytes: Option<u64>) -> Option<Proposal> {
        let differs = self.store.quota_bytes() != quota_bytes;
        differs.then_some(Proposal(Command::Cluster(ClusterCommand::SetQuota(quota_bytes))))
    }

    /// Whether a caller with these credentials may change the membership. While authentication is
    /// enabled, only users with the role `root` may do so.
    fn may_change_members(&self, credentials: Option<&[u8]>) -> bool {
        let caller =
            credentials.map(|bytes| Caller::from_bytes(&Bytes::copy_from_slice(bytes))).transpose();
        caller.is_ok_and(|caller| self.store.users().permit(caller.as_ref(), true).is_ok())
    }
}
