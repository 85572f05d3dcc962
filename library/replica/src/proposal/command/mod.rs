//! The log format of a client's write: a header with the proposal id, the feature level and the
//! conditions, followed by the command.
//!
//! The member that received the request recognises the proposal id when it applies the entry,
//! regardless of which leader appended it. The leader therefore need not send a response.
//!
//! ```text
//! offset  size  field (integers are little endian)
//!      0     1  version of this header: 1; plus 128 if the entry is to be skipped
//!      1     1  feature level needed to execute the command; 0 for a cluster command
//!      2     2  length of the fields
//!      4     8  proposal id: the member that received the request,
//!     12     8  its incarnation number,
//!     20     8  and the attempt, counted by that member
//!     28     n  fields, ascending by kind; each is a kind (1), a length (1) and a value
//!   28+n     …  the command
//! ```
//!
//! The length and the meaning of the first 28 bytes are the same in every version, so that a member
//! can refuse a proposal by its id even if it cannot read the rest.
//!
//! The fields are the command's [`Conditions`]: kind 1 is a term (8 bytes), kind 2 a session and a
//! sequence number (16 and 8). Library level 2 adds kind 3, a fingerprint (8), kind 4, an owner
//! (8), kind 5, a key's retention and space (4 and 8), and kind 6, the leader's wall-clock time
//! (8). An unknown kind is not skipped, because it may be a condition too.

use std::io;
use std::num::{NonZeroU32, NonZeroU64};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use tenure_raft::{Entry, NodeId, Payload, Term};

use crate::FeatureLevel;
use crate::machine::sessions::Once;
use crate::machine::{AnyCommand, Command, KeyLimits, MachineType, SessionId, Shape, WallTime};
use crate::membership::cluster_state::ClusterCommand;

const HEADER_VERSION: u8 = 1;
/// The bit that marks the header of a [skipped](crate::skip) entry.
const SKIPPED_BIT: u8 = 0x80;
const ID_OFFSET: usize = 4;
/// The length of the fixed part of a command's header in the log, which precedes the optional
/// fields with the command's `Conditions`.
const FIXED_BYTES: usize = 28;

/// The unique id of a proposal: one attempt by a member to have a command executed.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct ProposalId {
    /// The member that received the client's request.
    pub member: NodeId,
    /// The member's incarnation number, which counts its starts.
    pub incarnation: u64,
    /// A counter of the member's submissions of writes to a leader since its start; 0 for a command
    /// that no client waits for.
    pub attempt: u64,
}

impl ProposalId {
    /// Reads the proposal id from the payload of a command entry. Returns `None` if the header is
    /// malformed.
    pub fn from_payload(payload: &Bytes) -> Option<ProposalId> {
        decode_id(payload)
    }
}

/// Preconditions of a command. If they do not hold when it is applied, its entry has no effect.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Conditions {
    /// The term that the command's entry must have, if any.
    pub term: Option<Term>,
    /// The command's session and sequence number, if any. The session must not have executed this
    /// or a later sequence number.
    pub session: Option<(SessionId, u64)>,
    /// The fingerprint of a command with a session. A retry must have the same.
    /// [`EncodedWrite::new`](crate::EncodedWrite::new) computes it if it is missing.
    pub fingerprint: Option<NonZeroU64>,
    /// The user to whom the idempotency key in `session` belongs, and whose share it counts for.
    pub owner: Option<NonZeroU64>,
    /// The limits for that key, if not those of [`Sessions`](crate::Sessions).
    #[doc(hidden)]
    pub key_limits: Option<KeyLimits>,
    /// The time at which the leader has appended the command, which is no condition. The proposer
    /// only leaves room for it.
    #[doc(hidden)]
    pub wall_time: Option<WallTime>,
}

const TERM_FIELD: [u8; 2] = [1, 8];
const SESSION_FIELD: [u8; 2] = [2, 24];
const FINGERPRINT_FIELD: [u8; 2] = [3, 8];
const OWNER_FIELD: [u8; 2] = [4, 8];
const KEY_LIMITS_FIELD: [u8; 2] = [5, 12];
const WALL_TIME_FIELD: [u8; 2] = [6, 8];

impl Conditions {
    /// Leaves room for the leader's wall-clock time, if the machine has a use for it.
    pub(crate) fn for_machine(self, machine_type: &MachineType) -> Conditions {
        Conditions { wall_time: machine_type.has_wall_clock.then_some(WallTime(0)), ..self }
    }

    /// Returns the identity of the command, if it is to be applied at most once.
    pub(crate) fn once(self) -> Option<Once> {
        let Conditions { session, fingerprint, owner, key_limits, .. } = self;
        session.map(|(id, sequence)| Once { id, sequence, fingerprint, owner, key_limits })
    }

    /// Returns the conditions in the header of an entry. Panics if the header is invalid, so the
    /// entry must have been decoded before.
    pub(crate) fn from_entry(entry: &Entry) -> Conditions {
        let Payload::Command(bytes) = &entry.payload else { return Conditions::default() };
        Conditions::decode(bytes).expect("its header was read before")
    }

    fn decode(bytes: &Bytes) -> Result<Conditions, CommandError> {
        let mut fields =
            bytes.get(FIXED_BYTES..command_offset(bytes)).ok_or(CommandError::Malformed)?;
        if fields.is_empty() {
            return Ok(Conditions::default());
        }
        let mut field = |head: [u8; 2]| {
            let value;
            (value, fields) = fields.strip_prefix(&head)?.split_at_checked(head[1].into())?;
            Some(value)
        };
        let term = field(TERM_FIELD).map(|mut value| Term(value.get_u64_le()));
        let session = field(SESSION_FIELD)
            .map(|mut value| (SessionId(value.get_u128_le()), value.get_u64_le()));
        let mut number = |head| NonZeroU64::new(field(head)?.get_u64_le());
        let (fingerprint, owner) = (number(FINGERPRINT_FIELD), number(OWNER_FIELD));
        let key_limits = field(KEY_LIMITS_FIELD).and_then(|mut value| {
            let retention_s = NonZeroU32::new(value.get_u32_le())?;
            Some(KeyLimits { retention_s, max_bytes: value.get_u64_le() })
        });
        let wall_time = field(WALL_TIME_FIELD).map(|mut value| WallTime(value.get_u64_le()));
        let conditions = Conditions { term, session, fingerprint, owner, key_limits, wall_time };
        fields.first().map_or(Ok(conditions), |&kind| Err(CommandError::Field(kind)))
    }

    /// Appends the conditions to `out` as optional header fields, and stores their total length in
    /// the header. `out` must hold exactly the fixed part of a command's header.
    fn encode(self, out: &mut Vec<u8>) {
        if let Some(term) = self.term {
            out.extend(TERM_FIELD);
            out.put_u64_le(term.0);
        }
        if let Some((id, sequence)) = self.session {
            out.extend(SESSION_FIELD);
            out.put_u128_le(id.0);
            out.put_u64_le(sequence);
        }
        for (head, number) in [(FINGERPRINT_FIELD, self.fingerprint), (OWNER_FIELD, self.owner)] {
            if let Some(number) = number {
                out.extend(head);
                out.put_u64_le(number.get());
            }
        }
        if let Some(KeyLimits { retention_s, max_bytes }) = self.key_limits {
            out.extend(KEY_LIMITS_FIELD);
            out.put_u32_le(retention_s.get());
            out.put_u64_le(max_bytes);
        }
        if let Some(time) = self.wall_time {
            out.extend(WALL_TIME_FIELD);
            out.put_u64_le(time.0);
        }
        out[2] = (out.len() - FIXED_BYTES) as u8;
    }
}

/// The reason why this release cannot execute an encoded command.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum CommandError {
    /// The command's header has a format version that this release does not know.
    #[error("its header is of version {0}, this member reads version {HEADER_VERSION}")]
    HeaderVersion(u8),
    /// The command needs a higher feature level than this member supports.
    #[error("it needs feature level {needed}, this member has {}", has.0)]
    Level {
        /// The feature level that the command's header requires.
        needed: u8,
        /// The feature level that this member supports.
        has: FeatureLevel,
    },
    /// The command's header has a field of a kind that this release does not know.
    #[error("it has a field of the unknown kind {0}")]
    Field(u8),
    /// The header is malformed, or announces a `ClusterCommand` that the following bytes do not
    /// encode.
    #[error("it cannot be decoded")]
    Malformed,
    /// The state machine cannot decode the command. The string is the error message.
    #[error("the state machine cannot decode it ({0})")]
    Undecodable(String),
}

/// The decoded command of a log entry: a command for the state machine, or a change to the
/// cluster's metadata.
#[derive(Debug)]
pub(crate) enum Body {
    Machine(AnyCommand),
    Cluster(ClusterCommand),
}

impl Body {
    pub(crate) fn into_cluster_command(self) -> Option<ClusterCommand> {
        if let Body::Cluster(command) = self { Some(command) } else { None }
    }
}

/// Returns the feature level that the state machine declares for a command, or 1 if it declares
/// none.
pub(crate) fn level_of(command: &dyn Command) -> FeatureLevel {
    FeatureLevel(command.level().unwrap_or(1).max(1))
}

/// Encodes a command with its header. Returns `None` if encoding fails, or the result cannot be
/// decoded: such an entry in the log would stop every member.
pub(crate) fn encode(
    machine_type: &MachineType,
    id: ProposalId,
    command: &dyn Command,
    conditions: Conditions,
) -> Option<Bytes> {
    try_encode(machine_type, id, command, conditions).ok()
}

/// Encodes a command like [`encode`], but returns the reason for a failure.
pub(crate) fn try_encode(
    machine_type: &MachineType,
    id: ProposalId,
    command: &dyn Command,
    conditions: Conditions,
) -> Result<Bytes, String> {
    let mut out = header(id, level_of(command).0);
    conditions.encode(&mut out);
    command.encode(&mut out).map_err(|error| error.to_string())?;
    let bytes = Bytes::from(out);
    decode(machine_type, &bytes, FeatureLevel::MAX).map_err(|error| error.to_string())?;
    Ok(bytes)
}

/// Re-encodes a command for an older release, whose command type is described by `older`. Fails if
/// any information would be lost.
pub(crate) fn restrict(
    machine_type: &MachineType,
    bytes: Bytes,
    older: &Shape,
) -> io::Result<Bytes> {
    if !older.is_known() {
        return Ok(bytes);
    }
    let offset = command_offset(&bytes);
    let command = machine_type.restrict_command(&bytes.slice(offset..), older)?;
    Ok([&bytes[..offset], &command].concat().into())
}

/// Replaces the conditions of an encoded command.
pub(crate) fn with_conditions(bytes: &Bytes, conditions: Conditions) -> Bytes {
    let mut out = bytes[..FIXED_BYTES].to_vec();
    conditions.encode(&mut out);
    out.extend_from_slice(&bytes[command_offset(bytes)..]);
    out.into()
}

/// Writes the leader's time into an encoded command, if that has room for it.
pub(crate) fn with_wall_time(bytes: Bytes, time: WallTime) -> Bytes {
    if !Conditions::decode(&bytes).is_ok_and(|it| it.wall_time.is_some()) {
        return bytes;
    }
    // The time is the last field.
    let end = command_offset(&bytes);
    let mut bytes = BytesMut::from(bytes);
    bytes[end - size_of::<WallTime>()..end].copy_from_slice(&time.0.to_le_bytes());
    bytes.freeze()
}

/// Returns a payload of the same size that no member executes.
pub(crate) fn marked_as_skipped(bytes: &Bytes) -> Bytes {
    let mut bytes = bytes.to_vec();
    bytes[0] |= SKIPPED_BIT;
    bytes.into()
}

pub(crate) fn is_skipped(bytes: &Bytes) -> bool {
    bytes.first() == Some(&(HEADER_VERSION | SKIPPED_BIT))
}

/// Encodes a change to the cluster's metadata as the payload of a log entry, with its header.
pub(crate) fn encode_for_cluster(id: ProposalId, command: ClusterCommand) -> Bytes {
    let mut out = header(id, 0);
    command.encode(&mut out);
    out.into()
}

fn header(id: ProposalId, level: u8) -> Vec<u8> {
    let mut out = Vec::with_capacity(256);
    out.extend([HEADER_VERSION, level, 0, 0]);
    put_id(&mut out, id);
    out
}

/// Replaces the proposal id in an encoded command, each time that the command is submitted to a
/// leader. Copies the bytes only if they are shared.
pub(crate) fn with_id(command: Bytes, id: ProposalId) -> Bytes {
    let mut bytes = command.try_into_mut().unwrap_or_else(|shared| BytesMut::from(&shared[..]));
    put_id(&mut bytes[ID_OFFSET..FIXED_BYTES], id);
    bytes.freeze()
}

fn put_id(mut out: impl BufMut, id: ProposalId) {
    out.put_u64_le(id.member.as_u64());
    out.put_u64_le(id.incarnation);
    out.put_u64_le(id.attempt);
}

/// Decodes a command and its proposal id, for a member that supports the feature level `level`.
pub(crate) fn decode(
    machine_type: &MachineType,
    bytes: &Bytes,
    level: FeatureLevel,
) -> Result<(ProposalId, Body), CommandError> {
    let (id, conditions) = decode_header(bytes, level)?;
    let is_allowed = |once: Once| {
        machine_type.has_sessions()
            || machine_type.keeps_outputs && once.id.is_key() && once.key_limits.is_some()
    };
    if !conditions.once().is_none_or(is_allowed) {
        return Err(CommandError::Undecodable("sessions are not enabled".to_owned()));
    }
    let body = match command_bytes(bytes) {
        Some(command) => Body::Machine(
            machine_type
                .decode_command(&command)
                .map_err(|error| CommandError::Undecodable(error.to_string()))?,
        ),
        None => Body::Cluster(decode_cluster_command(bytes).ok_or(CommandError::Malformed)?),
    };
    Ok((id, body))
}

/// Decodes only the header of a command. Fails if the header is invalid, or requires a feature
/// level above `level`. The command itself is not checked.
pub(crate) fn decode_header(
    bytes: &Bytes,
    level: FeatureLevel,
) -> Result<(ProposalId, Conditions), CommandError> {
    let id = decode_id(bytes).ok_or(CommandError::Malformed)?;
    let version = bytes[0];
    let needed = bytes[1];
    if version != HEADER_VERSION {
        return Err(CommandError::HeaderVersion(version));
    }
    if needed > level.0 {
        return Err(CommandError::Level { needed, has: level });
    }
    Ok((id, Conditions::decode(bytes)?))
}

/// Decodes only the proposal id of an encoded command.
pub(crate) fn decode_id(bytes: &Bytes) -> Option<ProposalId> {
    let mut input = bytes.get(ID_OFFSET..FIXED_BYTES)?;
    let member = NodeId::new(input.get_u64_le())?;
    Some(ProposalId { member, incarnation: input.get_u64_le(), attempt: input.get_u64_le() })
}

/// Returns the encoded state machine command in the payload of an entry, without the header.
/// Returns `None` if the payload is a `ClusterCommand`, or is malformed.
pub fn command_bytes(bytes: &Bytes) -> Option<Bytes> {
    let offset = (bytes.len() >= FIXED_BYTES && bytes[1] > 0).then(|| command_offset(bytes))?;
    (offset <= bytes.len()).then(|| bytes.slice(offset..))
}

/// Decodes the change to the cluster's metadata in the payload of an entry. Returns `None` for a
/// state machine command or a malformed payload.
pub(crate) fn decode_cluster_command(bytes: &Bytes) -> Option<ClusterCommand> {
    if bytes.len() < FIXED_BYTES || bytes[1] > 0 || is_skipped(bytes) {
        return None;
    }
    ClusterCommand::decode(bytes.get(command_offset(bytes)..)?)
}

fn command_offset(bytes: &Bytes) -> usize {
    FIXED_BYTES + usize::from(u16::from_le_bytes([bytes[2], bytes[3]]))
}

#[cfg(test)]
mod tests;
