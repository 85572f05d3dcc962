//! The commands that have a session or an idempotency key, and the checks of their retries.
//!
//! The reference has the same table of sessions as the members, so it cannot tell whether that
//! table is right. These checks need only the responses.

use bytes::Bytes;
use tenure_raft::{ClusterTime, Index};
use tenure_replica::{Codec, Conditions, SessionId};
use tenure_sim_cluster::Random;

use crate::reference::{Reference, Testable};
use crate::report::Violation;

/// A session with one command, or an idempotency key.
pub(crate) struct Name {
    pub(crate) id: SessionId,
    /// The encoded command for which the name was made.
    pub(crate) command: Bytes,
    /// Whether only members that add a fingerprint have been sent the name.
    has_fingerprints: bool,
    /// Whether the name was sent with another command too.
    is_misused: bool,
    /// A time before the first execution.
    created_at: ClusterTime,
    /// The first response: the index of its entry, and its command.
    acknowledged: Option<(Index, Bytes)>,
}

impl Name {
    pub(crate) fn new(id: SessionId, command: Bytes, created_at: ClusterTime) -> Name {
        Name {
            id,
            command,
            has_fingerprints: true,
            is_misused: false,
            created_at,
            acknowledged: None,
        }
    }

    /// Draws the id of a session that is opened after `floor`, or else that of a key.
    pub(crate) fn draw_id(is_key: bool, floor: Index, random: &mut Random) -> SessionId {
        let number = random.next_u64();
        if is_key {
            SessionId::of_key(u128::from(random.next_u64()) << 64 | u128::from(number))
        } else {
            SessionId::new(floor, number)
        }
    }

    /// Records that the name is sent with `command`, and returns the conditions for that. Returns
    /// `None` if a missing fingerprint could make one command pass for the other.
    pub(crate) fn send(&mut self, command: &Bytes, has_fingerprint: bool) -> Option<Conditions> {
        let has_fingerprints = self.has_fingerprints && has_fingerprint;
        let is_misused = self.is_misused || *command != self.command;
        if is_misused && !has_fingerprints {
            return None;
        }
        (self.has_fingerprints, self.is_misused) = (has_fingerprints, is_misused);
        let sequence = u64::from(!self.id.is_key());
        Some(Conditions { session: Some((self.id, sequence)), ..Conditions::default() })
    }

    /// Checks that `command`, which has got the output of the entry at `index`, is the only one
    /// with this name that gets an output, and that it was applied only once.
    pub(crate) fn on_output<M: Testable>(
        &mut self,
        command: &Bytes,
        index: Index,
        reference: &Reference<'_, M>,
    ) -> Result<(), Violation> {
        let (other_index, other) = self.acknowledged.get_or_insert((index, command.clone()));
        let later = index.max(*other_index);
        let age_us = reference.time_at(later).0.saturating_sub(self.created_at.0);
        let may_be_expired =
            self.id.is_key() && u128::from(age_us) >= M::SESSIONS.key_expiry().as_micros();
        let why = if index == *other_index || may_be_expired {
            return Ok(());
        } else if command != other {
            "is acknowledged, although its key or sequence number belongs to"
        } else if reference.has_changed_at(later) {
            "changes the state, although it is a retry of"
        } else {
            return Ok(());
        };
        let [earlier, later] = [index.min(*other_index), later].map(|it| reference.describe(it));
        Err(Violation::Retry(format!("{later} {why} {earlier}")))
    }

    /// Checks the refusal of a command because its name belongs to another request.
    pub(crate) fn on_reused<M: Testable>(&self) -> Result<(), Violation> {
        if self.is_misused {
            return Ok(());
        }
        let command = M::Command::decode(&self.command);
        Err(Violation::Retry(format!(
            "a retry of {command:?} is refused as another request. Equal commands must have the \
             same `Codec::encode_canonical`"
        )))
    }
}
