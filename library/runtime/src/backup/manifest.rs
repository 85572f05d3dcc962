//! The manifest of a base snapshot. Together with the bytes of a checkpoint, it is all that a
//! restore needs, whether from a backup file or from the continuous backup.
//!
//! ```text
//! manifest = has_state_hash:1 state_hash:8 index:8 term:8 cluster_time:8 length:4 state_machine
//!            configuration
//! ```

use std::io;

use bytes::{Buf, BufMut};
use tenure_raft::{ClusterTime, EntryId, Index, Snapshot, Term};
use tenure_replica::MachineType;
use tenure_replica::record::{decode_configuration, encode_configuration};

use crate::error::StartError;

/// The bound on a manifest's index, term and time. A restored cluster continues from these values,
/// so they must leave room for growth.
const MAX_NUMBER: u64 = 1 << 62;

/// The metadata of a base snapshot.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Manifest {
    /// The last entry, the time and the configuration of the checkpoint.
    pub snapshot: Snapshot,
    /// The hash of the state, if it is known.
    pub state_hash: Option<u64>,
    /// The [name](tenure_replica::StateMachine::name) of the state machine that wrote the snapshot.
    pub state_machine: String,
}

impl Manifest {
    /// Encodes the manifest, with numbers in little endian.
    pub fn encode(&self) -> Vec<u8> {
        let Snapshot { last_included, time, configuration } = &self.snapshot;
        let mut out = vec![u8::from(self.state_hash.is_some())];
        out.put_u64_le(self.state_hash.unwrap_or(0));
        for number in [last_included.index.0, last_included.term.0, time.0] {
            out.put_u64_le(number);
        }
        out.put_u32_le(self.state_machine.len() as u32);
        out.extend(self.state_machine.as_bytes());
        out.extend(encode_configuration(configuration));
        out
    }

    /// Decodes the output of [`Manifest::encode`]. Returns `None` if the bytes are malformed.
    pub fn decode(mut input: &[u8]) -> Option<Manifest> {
        let has_state_hash = input.try_get_u8().ok()? == 1;
        let state_hash = has_state_hash.then_some(input.try_get_u64_le().ok()?);
        let mut number = || input.try_get_u64_le().ok().filter(|&number| number < MAX_NUMBER);
        let last_included = EntryId::new(Index(number()?), Term(number()?));
        let time = ClusterTime(number()?);
        let length = input.try_get_u32_le().ok()? as usize;
        let state_machine = String::from_utf8(input.split_off(..length)?.to_vec()).ok()?;
        let configuration = decode_configuration(input).ok()?;
        let snapshot = Snapshot { last_included, time, configuration };
        Some(Manifest { snapshot, state_hash, state_machine })
    }

    /// Checks that a state machine of this type has written the snapshot.
    ///
    /// # Errors
    ///
    /// Returns [`StartError::Backup`] with both names if it has not.
    pub fn check_machine(&self, machine_type: &MachineType) -> Result<(), StartError> {
        let found = &self.state_machine;
        let own = machine_type.name();
        if *found == own {
            return Ok(());
        }
        let why = format!("it is a backup of the state machine {found:?}, not of {own:?}");
        Err(StartError::Backup(io::Error::other(why)))
    }
}

const _: () = assert!(MAX_NUMBER - 1 <= Term::LIMIT.0 && MAX_NUMBER - 1 <= ClusterTime::LIMIT.0);
