//! The path of a write through the service: validation, authorization, admission control and the
//! proposal. `docs/internals/design/admission.md` explains the order.

use std::num::NonZeroU64;
use std::sync::atomic::Ordering::Relaxed;

use tenure_kv::{KvReplica, Once, Owner, Proposal, Written};
use tenure_replica::{Conditions, Failure};
use tenure_store::znodes::{MAX_CHECKED_ACL_BYTES, TreeCommand};
use tenure_store::{
    Caller, CallerCommand, Command, Cost, LeaseResponse, Operation, Rejection, Response, Snapshot,
};
use tokio::time::Instant;

use crate::admission::writes::{Bill, Payer, SMALL_BYTES, WritePermit};
use crate::error::{Error, Limit};
use crate::member::value_reader::ValueReader;
use crate::service::{Executed, Service};

/// Maximum number of keys that are examined inline when a command is checked, before it is
/// proposed, for values that cannot be read from disk. A command that touches more keys is checked
/// on a blocking thread.
const MAX_CHECKED_KEYS: usize = 1024;
/// Maximum total size of the stored values that one write may copy, and of the pages that it may
/// read from value files. No other entry is applied meanwhile, on any member.
const MAX_VALUE_BYTES: u64 = 32 << 20;

/// A validated write that awaits its admission.
struct Checked {
    proposal: Proposal,
    /// The idempotency key of the write, if it has one.
    conditions: Option<Box<Conditions>>,
    cost: Cost,
    /// The rates that the write is charged to; `None` if no rate applies.
    bill: Option<Box<Bill>>,
    /// Whether this member's users, which may be stale, deny the write.
    seems_denied: bool,
}

impl Service {
    /// Validates a request, replicates it through the log, and returns the result of applying it.
    /// `size_bytes` is the request's size on the wire.
    ///
    /// # Errors
    ///
    /// - [`Error::Rejected`] if the request is invalid, or the store rejects it.
    /// - [`Error::Overloaded`] if admission control rejects it.
    /// - [`Error::Failed`] if it is too large, or the cluster cannot execute it. The [`Failure`]
    ///   says whether it may have been executed.
    pub fn execute<R: Operation>(
        &self,
        request: R,
        size_bytes: usize,
    ) -> impl Future<Output = Result<Executed<R::Output>, Error>> {
        self.execute_once(request, size_bytes, None)
    }

    /// Executes a request like [`Self::execute`]. With `once`, it is executed only once, no
    /// matter how often it is retried.
    ///
    /// # Errors
    ///
    /// The same as for [`Self::execute`], and [`Error::RejectedOnce`].
    pub fn execute_once<R: Operation>(
        &self,
        request: R,
        size_bytes: usize,
        once: Option<Once>,
    ) -> impl Future<Output = Result<Executed<R::Output>, Error>> {
        let command: Command = request.into();
        let once = once.map(|once| (once, command.fingerprint()));
        self.execute_command::<R>(command, size_bytes, once)
    }

    /// Executes the command of a request of the type `R`. `once` has the request's fingerprint.
    pub(super) fn execute_command<R: Operation>(
        &self,
        command: Command,
        size_bytes: usize,
        once: Option<(Once, NonZeroU64)>,
    ) -> impl Future<Output = Result<Executed<R::Output>, Error>> {
        // Check outside the future, which would otherwise have space for each representation of the
        // request.
        self.propose(self.check(command, size_bytes, once), |written| {
            let Written { result, revision, execution, .. } = written;
            let response = result.map_err(|why| match execution {
                Some(execution) => Error::RejectedOnce(why, execution),
                None => Error::Rejected(why),
            })?;
            // A response that was kept without a fingerprint may be of another type.
            let response = R::output(response).ok_or(Rejection::SerialReused)?;
            Ok(Executed { response, revision, execution })
        })
    }

    /// Replicates a command on znodes at the rate of `payer`, and waits until it is applied. Its
    /// results arrive in the [tree updates](crate::Running::take_tree_updates).
    ///
    /// # Errors
    ///
    /// Fails if admission control rejects the command, or the cluster cannot execute it.
    pub async fn execute_on_tree(
        &self,
        command: TreeCommand,
        payer: Option<Payer<'_>>,
    ) -> Result<(), Error> {
        let command = Command::Znodes(command);
        let needs_space = command.needs_space();
        let mut checked = self.price(command, payer);
        if self.shared.has_long_acls.load(Relaxed) {
            checked.cost = checked.cost.depending_on_state();
        }
        self.propose(Ok(checked), |_| Ok(())).await?;
        if needs_space {
            self.shared.no_space.lower();
        }
        Ok(())
    }

    /// Waits for admission control, proposes a validated command, and converts its result with
    /// `respond`. Raises the NOSPACE alarm if the command is rejected for lack of space.
    ///
    /// Client writes of every protocol reach the log through this function.
    #[expect(
        clippy::manual_async_fn,
        reason = "the future of an `async fn` has each argument twice"
    )]
    fn propose<T>(
        &self,
        mut checked: Result<Checked, Error>,
        respond: fn(Written) -> Result<T, Error>,
    ) -> impl Future<Output = Result<T, Error>> {
        async move {
            // The write stays in place, and the rare steps are boxed, to keep the future small.
            let write = checked.as_mut().map_err(|error| error.clone())?;
            if write.seems_denied {
                Box::pin(self.confirm_denial(&write.proposal)).await?;
            }
            let mut permit = self.admit(write).await?;
            if write.cost.depends_on_state() || write.proposal.0.may_read_files() {
                permit = Box::pin(self.check_state(write, permit)).await?;
            }
            let Checked { proposal, conditions, .. } = checked?;
            self.note(|record| record.admitted = Some(permit.admitted_at()));
            let session = renewed_session(&proposal.0);
            // The member calls this, so that a client cannot escape a debt by cancelling.
            let complete = |result: Result<&Written, _>| permit.complete(result.map(|it| it.work));
            let written = self.shared.member.propose_admitted(proposal, conditions, complete).await;
            if matches!(
                written,
                Err(Failure::NoSpace) | Ok(Written { result: Err(Rejection::NoSpace), .. })
            ) {
                // Boxed, to keep the future of every other write small.
                self.shared.no_space.raise(&Box::pin(self.status()).await?);
            }
            let written = written.map_err(|failure| self.failed(failure))?;
            self.note_written(&written, session);
            respond(written)
        }
    }

    /// Fails if the current users and roles deny a proposal, so that it never reaches the log.
    async fn confirm_denial(&self, proposal: &Proposal) -> Result<(), Error> {
        let state = self.read().await?.state;
        self.note(|record| {
            record.admitted = None;
            record.executed = None;
        });
        Ok(state.permit_command(&proposal.0)?)
    }

    /// Waits for the write's rates, and for its turn.
    async fn admit(&self, checked: &Checked) -> Result<WritePermit, Error> {
        let bill = checked.bill.as_deref();
        let admission = async {
            let deadline = self.context().deadline;
            let permit = self.shared.writes.admit(self.client_id(), checked.cost, bill, deadline);
            permit.await.map_err(|error| self.not_admitted(error))
        };
        let ((), permit) = tokio::try_join!(biased; self.require_leader(), admission)?;
        Ok(permit)
    }

    /// Estimates the cost of an admitted write from the current state, and checks the values that
    /// it needs. If the write costs much more than its share of the window, it is admitted again.
    ///
    /// The estimate follows the admission because a client can change the state while it waits.
    async fn check_state(
        &self,
        checked: &mut Checked,
        mut permit: WritePermit,
    ) -> Result<WritePermit, Error> {
        let state = loop {
            // A stale state suffices: values that it does not have yet arrive intact in the log.
            let state = match self.state().await {
                Ok((state, _)) => state,
                Err(_) => self.shared.member.inspect(|replica| replica.store().snapshot()).await?,
            };
            if state.copied_bytes(&checked.proposal.0) > MAX_VALUE_BYTES {
                return Err(Rejection::TooManyOps.into());
            }
            let cost = Cost::estimate(&checked.proposal.0, Some(&state));
            if cost.acl_bytes() > MAX_CHECKED_ACL_BYTES as u64 {
                return Err(Rejection::TooManyOps.into());
            }
            if cost.bytes() <= 2 * checked.cost.bytes() + SMALL_BYTES {
                break state;
            }
            drop((state, permit));
            checked.cost = cost;
            permit = self.admit(checked).await?;
        };
        if checked.proposal.0.may_read_files() {
            permit = self.check_values(state, &checked.proposal, permit).await?;
        }
        Ok(permit)
    }

    /// Notes the result of a write in the request's record, and the client of a lease that the
    /// write has granted, or has renewed as its `session`.
    fn note_written(&self, written: &Written, session: Option<i64>) {
        let lease = match written.result {
            Ok(Response::Leases(LeaseResponse::Granted { id, .. })) => Some(id),
            _ => None,
        };
        self.note(|record| {
            record.executed = Some(Instant::now());
            record.on_written(written);
            for id in lease.into_iter().chain(session.filter(|_| written.result.is_ok())) {
                self.recorder().set_holder(
                    Owner::Lease(id),
                    record.origin.clone(),
                    written.time_us,
                );
            }
        });
    }

    /// Validates a command, wraps it for retries and with its caller, and prices it.
    fn check(
        &self,
        mut command: Command,
        size_bytes: usize,
        once: Option<(Once, NonZeroU64)>,
    ) -> Result<Checked, Error> {
        self.note(|record| {
            record.describe(&command);
            record.received = Some(Instant::now());
            // A read for the authentication may have come first.
            record.admitted = None;
            record.executed = None;
        });
        let mut conditions = None;
        if let Some((once, fingerprint)) = once {
            command = once.wrap(command, fingerprint, self.shared.member.feature_level());
            let limits = self.shared.key_space.limits();
            conditions = once.conditions(self.caller(), fingerprint, limits).map(Box::new);
        }
        tenure_store::check(&command, &self.shared.limits)?;
        if size_bytes > self.shared.max_request_bytes {
            return Err(Failure::TooLarge.into());
        }
        if let Some(caller) = self.caller().cloned() {
            command = Command::AsUser(CallerCommand { caller, command: Box::new(command) });
        }
        let payer = match self.caller() {
            Some(Caller::User { name, .. }) => Some(Payer { name, secret: 0 }),
            Some(Caller::Member | Caller::Etcd { .. }) | None => None,
        };
        // Anonymous clients are denied before their requests are read.
        let seems_denied = payer.is_some() && !self.shared.users.borrow().may_permit(&command);
        Ok(Checked { conditions, seems_denied, ..self.price(command, payer) })
    }

    fn price(&self, command: Command, payer: Option<Payer<'_>>) -> Checked {
        let cost = Cost::estimate(&command, None);
        Checked {
            cost,
            bill: self.shared.writes.bill(payer, &command, cost),
            proposal: Proposal(command),
            conditions: None,
            seems_denied: false,
        }
    }

    /// Rejects a proposal that needs too many values from files, or a value which this member can
    /// neither read nor repair. The `permit` is held until the check ends, even if it is cancelled.
    ///
    /// If no member had that value, no member could apply the entry, or any later entry.
    async fn check_values(
        &self,
        state: Snapshot,
        proposal: &Proposal,
        permit: WritePermit,
    ) -> Result<WritePermit, Error> {
        if !state.is_heavy(&proposal.0, MAX_CHECKED_KEYS) {
            return Ok(permit);
        }
        let proposal = proposal.clone();
        let verify = move |values: &ValueReader| {
            let needed = state.needed_values(&proposal.0);
            if needed.iter().map(|it| it.reference.read_bytes()).sum::<u64>() > MAX_VALUE_BYTES {
                return Err(Rejection::TooManyOps.into());
            }
            // Read from the files and not from the cache, because apply does not use the cache.
            needed.iter().try_for_each(|value| values.read(value).map(drop))?;
            state.unreadable_value(&proposal.0).map(|value| values.read(&value)).transpose()?;
            Ok(permit)
        };
        self.shared.values.clone().block(self.client_id(), verify).await
    }

    /// Returns the error for a write that was not admitted. Without a leader, no write in flight
    /// completes, so the load is not the cause, and the client should try another member.
    fn not_admitted(&self, error: Error) -> Error {
        let is_stalled = error == Error::Overloaded(Limit::Writes);
        let has_leader = self.leadership().borrow().is_available();
        if is_stalled && !has_leader { Failure::NoLeader.into() } else { error }
    }
}

/// Returns the lease that an exactly-once write renews.
fn renewed_session(command: &Command) -> Option<i64> {
    if let Command::Sessions(once) = command.without_caller() { Some(once.session) } else { None }
}
