//! The path of a write through the service: validation, admission control and the proposal.

use tenure_kv::{KvReplica, Owner, Proposal, Written};
use tenure_replica::Failure;
use tenure_store::znodes::TreeCommand;
use tenure_store::{
    CallerCommand, Command, LeaseResponse, Operation, Rejection, Response, SessionCommand,
};
use tokio::time::{Instant, sleep};

use crate::activity::note;
use crate::admission::write_admission;
use crate::admission::write_rates::Throttle;
use crate::error::{Error, Limit};
use crate::member::value_reader::ValueReader;
use crate::service::{Executed, Serial, Service};

/// Maximum number of keys that are examined inline when a command is checked, before it is
/// proposed, for values that cannot be read from disk. A command that touches more keys is checked
/// on a blocking thread.
const MAX_CHECKED_KEYS: usize = 1024;

/// A validated write that awaits its admission.
struct Checked {
    proposal: Proposal,
    /// The number of bytes that admission control charges.
    cost: usize,
    throttle: Throttle,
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

    /// Executes a request like [`Self::execute`]. A request with a `serial` is executed only once,
    /// no matter how often it is retried.
    ///
    /// # Errors
    ///
    /// The same as for [`Self::execute`].
    pub fn execute_once<R: Operation>(
        &self,
        request: R,
        size_bytes: usize,
        serial: Option<Serial>,
    ) -> impl Future<Output = Result<Executed<R::Output>, Error>> {
        // Check outside the future, which would otherwise have space for each representation of the
        // request.
        self.propose(
            self.check(request.into(), size_bytes, serial),
            |Written { result, revision, .. }| {
                // If a session reuses a serial number, it gets the response to the first request,
                // which may be of another type.
                Ok(Executed {
                    response: R::output(result?).ok_or(Rejection::InvalidSerial)?,
                    revision,
                })
            },
        )
    }

    /// Replicates a command on znodes, whose approximate size is `size_bytes`, and waits until it
    /// is applied. Its results arrive in the [tree updates](crate::Running::take_tree_updates).
    ///
    /// # Errors
    ///
    /// Fails if admission control rejects the command, or the cluster cannot execute it.
    pub async fn execute_on_tree(
        &self,
        command: TreeCommand,
        size_bytes: usize,
    ) -> Result<(), Error> {
        let command = Command::Znodes(command);
        let needs_space = command.needs_space();
        let cost = write_admission::cost(&command, size_bytes);
        let throttle = self.shared.write_rates.reserve(&command);
        self.propose(Ok(Checked { proposal: Proposal(command), cost, throttle }), |_| Ok(()))
            .await?;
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
        checked: Result<Checked, Error>,
        respond: fn(Written) -> Result<T, Error>,
    ) -> impl Future<Output = Result<T, Error>> {
        async move {
            let &Checked { cost, throttle, .. } = checked.as_ref().map_err(Error::clone)?;
            if !throttle.delay.is_zero() {
                Box::pin(sleep(throttle.delay)).await;
            }
            if throttle.is_refused {
                return Err(Error::Overloaded(Limit::WriteRate));
            }
            let arrived = Instant::now();
            let admission = async {
                let permit = self.shared.writes.admit(cost, || self.shared.write_window.latency());
                permit.await.map_err(|error| self.not_admitted(error))
            };
            let ((), permit) = tokio::try_join!(biased; self.require_leader(), admission)?;
            let mut proposal = checked?.proposal;
            if proposal.0.may_read_files() {
                // Boxed, to keep the future of every other write small.
                proposal = Box::pin(self.check_values(proposal)).await?;
            }
            let admitted = Instant::now();
            note(|record| record.admitted = Some(admitted));
            let session = renewed_session(&proposal.0);
            let permit = self.shared.write_window.time(permit);
            let written = self
                .shared
                .member
                .propose_guarded(proposal, Some((Box::new(permit), admitted - arrived)))
                .await;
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

    /// Notes the result of a write in the request's record, and the client of a lease that the
    /// write has granted, or has renewed as its `session`.
    fn note_written(&self, written: &Written, session: Option<i64>) {
        let lease = match written.result {
            Ok(Response::Leases(LeaseResponse::Granted { id, .. })) => Some(id),
            _ => None,
        };
        note(|record| {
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

    /// Validates a command, charges it to its user's rate, and wraps it with its session and
    /// caller.
    fn check(
        &self,
        mut command: Command,
        size_bytes: usize,
        serial: Option<Serial>,
    ) -> Result<Checked, Error> {
        note(|record| {
            record.describe(&command);
            record.received = Some(Instant::now());
            // A read for the authentication may have come first.
            record.admitted = None;
            record.executed = None;
        });
        let cost = write_admission::cost(&command, size_bytes);
        if let Some(Serial { session, serial }) = serial {
            command =
                Command::Sessions(SessionCommand { session, serial, command: Box::new(command) });
        }
        tenure_store::check(&command, &self.shared.limits)?;
        if size_bytes > self.shared.max_request_bytes {
            return Err(Failure::TooLarge.into());
        }
        let throttle = self.shared.write_rates.reserve(&command);
        if let Some(caller) = self.caller().cloned() {
            command = Command::AsUser(CallerCommand { caller, command: Box::new(command) });
        }
        Ok(Checked { proposal: Proposal(command), cost, throttle })
    }

    /// Rejects a proposal that needs a value which this member can neither read nor repair.
    ///
    /// If no member had that value, no member could apply the entry, or any later entry.
    async fn check_values(&self, proposal: Proposal) -> Result<Proposal, Error> {
        // A stale state suffices: values that it does not have yet arrive intact through the log.
        let state = match self.state().await {
            Ok((state, _)) => state,
            Err(_) => self.shared.member.inspect(|replica| replica.store().snapshot()).await?,
        };
        self.shared.write_rates.charge_copies(|| state.copied_bytes(&proposal.0));
        if !state.is_heavy(&proposal.0, MAX_CHECKED_KEYS) {
            return Ok(proposal);
        }
        let verify = move |values: &ValueReader| {
            // Read from the files and not from the cache, because apply does not use the cache.
            state
                .needed_values(&proposal.0)
                .iter()
                .try_for_each(|value| values.read(value).map(drop))?;
            state.unreadable_value(&proposal.0).map(|value| values.read(&value)).transpose()?;
            Ok(proposal)
        };
        self.shared.values.clone().block(verify).await
    }

    /// Returns the error for a write that was not admitted. Without a leader, no write in flight
    /// completes, so the load is not the cause, and the client should try another member.
    fn not_admitted(&self, error: Error) -> Error {
        if self.leadership().borrow().is_available() { error } else { Failure::NoLeader.into() }
    }
}

/// Returns the lease that an exactly-once write renews.
fn renewed_session(command: &Command) -> Option<i64> {
    if let Command::Sessions(once) = command.without_caller() { Some(once.session) } else { None }
}
