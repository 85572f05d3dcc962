//! Executes an exactly-once write, or responds to its retry.

use bytes::Bytes;

use super::SessionCommand;
use super::response::{self, Outcome};
use crate::table::{Applying, Responses};
use crate::tables::Tables;
use crate::wire::{Reader, put_signed};
use crate::{Caller, Command, Execution, Rejection, Response};

impl Tables {
    /// Executes a write exactly once for its session and serial number. A retry gets the response
    /// that was kept from the first execution.
    pub(in crate::tables) fn apply_once(
        &mut self,
        caller: Option<&Caller>,
        once: &SessionCommand,
        applying: &mut Applying,
    ) -> Outcome {
        let SessionCommand { session, command, .. } = once;
        if self.leases.get(*session).ok_or(Rejection::SessionNotFound)?.is_restored() {
            return Err(Rejection::SerialTooOld);
        }
        let is_over_quota = applying.space_bytes.is_none();
        if let Some(kept) = self.sessions.find(once, is_over_quota)? {
            return self.repeat(caller, kept.revision, &kept.response, applying);
        }
        self.cluster.alarms().admit(command)?;
        // A write shows that its client is alive, so it renews the session.
        self.leases.renew(&[*session], applying.time_us);
        let (outcome, kept) = self.apply_first(caller, command, applying);
        // The write may have revoked its own session.
        if let Some(response) = kept.filter(|_| self.leases.contains(*session)) {
            self.sessions.keep(once, self.keys.revision(), response);
        }
        outcome
    }

    /// Executes a write whose idempotency key is new, and leaves its response in `applying`.
    pub(in crate::tables) fn apply_keyed(
        &mut self,
        caller: Option<&Caller>,
        command: &Command,
        applying: &mut Applying,
    ) -> Outcome {
        let (outcome, kept) = self.apply_first(caller, command, applying);
        // Clients cannot tell this from another lack of space, and retry it with the same key.
        if matches!(outcome, Err(Rejection::Quota(_))) {
            applying.execution = None;
            return outcome;
        }
        applying.kept = kept.map(|response| {
            let mut bytes = Vec::with_capacity(response.len() + 10);
            put_signed(self.keys.revision(), &mut bytes);
            bytes.extend(response);
            bytes.into()
        });
        outcome
    }

    /// Responds to the retry of a keyed `command`, whose first attempt has left the bytes `kept`.
    pub(crate) fn repeat_keyed(
        &self,
        command: &Command,
        kept: &Bytes,
        applying: &mut Applying,
    ) -> Outcome {
        let (caller, command) = command.split_caller();
        self.permit_command(caller, command)?;
        let mut reader = Reader::sharing(kept);
        let revision = reader.signed().map_err(|_| Rejection::Corrupt)?;
        self.repeat(caller, revision, &kept.slice(kept.len() - reader.remaining()..), applying)
    }

    /// Applies an exactly-once write, and encodes its outcome unless that is not final. A rejection
    /// for lack of space is not, so that the write can be retried when there is space.
    fn apply_first(
        &mut self,
        caller: Option<&Caller>,
        command: &Command,
        applying: &mut Applying,
    ) -> (Outcome, Option<Vec<u8>>) {
        // All members keep the response, so all must build it, whether a client waits or not.
        let wanted = std::mem::replace(&mut applying.responses, Responses::Small);
        let outcome = self.apply(caller, command, applying).and_then(|mut response| {
            response::load(&mut response, &self.keys.values)?;
            Ok(response)
        });
        if matches!(outcome, Err(Rejection::NoSpace | Rejection::Unreadable(_))) {
            return (outcome, None);
        }
        applying.execution = Some(Execution::First);
        let kept = Some(response::encode(&outcome));
        if wanted == Responses::All {
            return (outcome.and_then(|response| Ok(response.settled()?)), kept);
        }
        (outcome, kept)
    }

    /// Returns the outcome that a write has had at `revision`, if the caller may still see it.
    fn repeat(
        &self,
        caller: Option<&Caller>,
        revision: i64,
        kept: &Bytes,
        applying: &mut Applying,
    ) -> Outcome {
        let outcome =
            response::decode(kept).unwrap_or(Err(Rejection::ResponseNotKept { revision }));
        if let Ok(Response::Keys(response)) = &outcome {
            self.permit_kept_response(caller, response)?;
        }
        (applying.done_at, applying.execution) = (Some(revision), Some(Execution::Replay));
        outcome
    }
}
