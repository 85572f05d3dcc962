//! A client's write in its encoding for the log, which any thread can produce.

use std::num::NonZeroU64;

use bytes::Bytes;
use tenure_raft::{NodeId, Term};

use super::command::{self, Body, Conditions, ProposalId};
use crate::FeatureLevel;
use crate::machine::{
    Codec, Command, MachineType, SessionId, StateMachine, borrow_command, stable_hash,
};
use crate::membership::cluster_state::ClusterCommand;

/// A placeholder. The real id is filled in each time that a write is submitted to a leader.
const NO_ID: ProposalId =
    ProposalId { member: NodeId(NonZeroU64::MIN), incarnation: 0, attempt: 0 };

/// An encoded command, for [`Replica::propose_encoded`](crate::Replica::propose_encoded).
///
/// Encoding a command and verifying the result take longer than the rest of a proposal. A caller
/// does both on its own thread, because more cores cannot relieve the replica's thread.
#[derive(Clone, Debug)]
pub struct EncodedWrite {
    /// The payload of the entry, or the reason why the command cannot be encoded.
    pub(crate) payload: Result<Bytes, String>,
    /// The term that the command's entry must have, if any.
    pub(crate) term: Option<Term>,
    pub(crate) level: FeatureLevel,
    pub(crate) needs_space: bool,
}

impl EncodedWrite {
    /// Encodes a command that is to be executed only if `conditions` hold. If that fails, so does
    /// its proposal, with [`Failure::Undecodable`](crate::Failure::Undecodable).
    pub fn new<M: StateMachine>(command: &M::Command, mut conditions: Conditions) -> EncodedWrite {
        // A key with a sequence number is bound to its request, whose commands may differ.
        if conditions.session.is_some_and(|(id, sequence)| !id.is_key() || sequence == 0) {
            conditions.fingerprint = conditions.fingerprint.or_else(|| fingerprint(command));
        }
        let machine_type = MachineType::of::<M>();
        let conditions = conditions.for_machine(machine_type);
        EncodedWrite::encode(machine_type, &borrow_command::<M>(command), conditions)
    }

    fn encode(
        machine_type: &MachineType,
        command: &dyn Command,
        conditions: Conditions,
    ) -> EncodedWrite {
        EncodedWrite {
            payload: command::try_encode(machine_type, NO_ID, command, conditions),
            term: conditions.term,
            level: command::level_of(command),
            needs_space: command.needs_space(),
        }
    }

    /// Returns the write that closes a session. Once it is applied, its response is
    /// [`Failure::SessionExpired`](crate::Failure::SessionExpired).
    pub fn close_session(id: SessionId) -> EncodedWrite {
        EncodedWrite {
            payload: Ok(command::encode_for_cluster(NO_ID, ClusterCommand::CloseSession(id))),
            term: None,
            level: FeatureLevel(0),
            needs_space: false,
        }
    }

    /// Returns the write that takes the place of this one on a full disk, if there is one.
    pub(crate) fn without_space(&self, machine_type: &MachineType) -> Option<EncodedWrite> {
        let payload = self.payload.as_ref().ok()?;
        let (_, conditions) = command::decode_header(payload, FeatureLevel::MAX).ok()?;
        match command::decode(machine_type, payload, FeatureLevel::MAX).ok()? {
            (_, Body::Machine(command)) => {
                let substitute = command.erased().without_space()?;
                Some(EncodedWrite::encode(machine_type, substitute.erased(), conditions))
            }
            (_, Body::Cluster(_)) => None,
        }
    }
}

/// Returns the fingerprint of a command, unless the command cannot be encoded.
fn fingerprint(command: &impl Codec) -> Option<NonZeroU64> {
    let mut bytes = Vec::new();
    command.encode_canonical(&mut bytes).ok()?;
    Some(NonZeroU64::MIN | stable_hash(&bytes) as u64)
}
