//! The snapshots of a state machine with `Serialize` and `Deserialize`.

use std::io::{self, Read, Write};

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::snapshot::SnapshotWriter;
use super::state_machine::StateMachine;

/// Writes a whole state, without the fields that the cluster's feature level lacks.
#[doc(hidden)]
pub fn save_state<M: StateMachine + Serialize + DeserializeOwned>(
    state: &M,
    out: &mut SnapshotWriter<'_>,
) -> io::Result<()> {
    let older = out.older.map(|shape| (out.feature_level(), shape));
    out.write_all(&tenure_codec::encode_state(state, M::FEATURE_LEVEL, older)?)
}

/// Reads the snapshot that [`save_state`] wrote.
#[doc(hidden)]
pub fn load_state<M: StateMachine + Serialize + DeserializeOwned>(
    input: &mut dyn Read,
) -> io::Result<M> {
    let mut bytes = Vec::new();
    input.read_to_end(&mut bytes)?;
    tenure_codec::decode_state(&bytes, M::FEATURE_LEVEL)
}

/// Returns the hash of a whole state.
#[doc(hidden)]
pub fn hash_state(state: &impl Serialize) -> Option<u64> {
    tenure_codec::hash_state(state)
}

/// Implements [`StateMachine::save`] and [`StateMachine::load`] for a machine with `Serialize` and
/// `Deserialize`. Write it inside the `impl` block.
///
/// During an upgrade, snapshots omit the fields that are new in this release.
///
/// Each snapshot is decoded as a test before it is written. If that fails, the member stops with an
/// error that names the path of the value, and keeps its log. The check needs memory for a second
/// copy of the state and for the encoded snapshot. With [opaque types](crate::opaque_paths), it
/// also needs memory for a second encoding, and up to 16 bytes for each field.
///
/// Unless the machine has a [`state_hash`](StateMachine::state_hash), the members compare hashes of
/// their serialized states, which ignore the order within collections. Commands wait meanwhile. If
/// the state has fields that may differ between members, skip them with `#[serde(skip)]`, or write
/// `serde_snapshots!(without_hash)`.
#[macro_export]
macro_rules! serde_snapshots {
    () => {
        $crate::serde_snapshots!(without_hash);

        fn snapshot_hash(&self) -> ::std::option::Option<u64> {
            $crate::hash_state(self)
        }
    };
    (without_hash) => {
        fn save(&self, out: &mut $crate::SnapshotWriter<'_>) -> ::std::io::Result<()> {
            $crate::save_state(self, out)
        }

        fn state_shape() -> $crate::Shape {
            <Self as $crate::Codec>::shape()
        }

        fn load(&mut self, input: &mut $crate::SnapshotReader<'_>) -> ::std::io::Result<()> {
            *self = $crate::load_state(input)?;
            Ok(())
        }
    };
}
