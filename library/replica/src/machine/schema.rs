//! Schemas, which describe the command and state types of a release, and its sessions.
//!
//! The entry that raises the cluster's feature level carries the schema of that level. A newer
//! release compares its own schema with the cluster's when it starts, and omits from commands and
//! snapshots the fields that the cluster's schema lacks.

use std::num::NonZeroU32;
use std::sync::Arc;

use bytes::Buf;
use tenure_codec::Shape;

use super::session_limits::SessionLimits;

/// The first byte of a schema whose sessions have limits. Without limits it is 1.
const HAS_LIMITS: u8 = 2;

/// The command and state types that the members of a feature level can decode. The shape of a type
/// that is encoded by hand is unknown.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(crate) struct Schema {
    pub(crate) command: Arc<Shape>,
    pub(crate) state: Arc<Shape>,
    pub(crate) has_sessions: bool,
    /// `None` without sessions, and in a level that version 0.1 has set.
    pub(crate) session_limits: Option<SessionLimits>,
}

impl Schema {
    pub(crate) fn is_empty(&self) -> bool {
        !self.command.is_known() && !self.state.is_known() && !self.has_sessions
    }

    /// Returns a checksum of the schema, which distinguishes releases of the same feature level.
    /// Returns `None` for an empty schema.
    ///
    /// Defaults count only if they are skipped. The others may come from a clock or from the
    /// environment, and so differ between the processes of one release.
    pub(crate) fn hash(&self) -> Option<NonZeroU32> {
        let mut bytes = Vec::new();
        let mut schema = self.clone();
        Arc::make_mut(&mut schema.command).retain_skipped_defaults();
        Arc::make_mut(&mut schema.state).retain_skipped_defaults();
        schema.encode(&mut bytes);
        (!self.is_empty()).then(|| NonZeroU32::MIN | crc32c::crc32c(&bytes))
    }

    /// Checks that a release with this schema can run in a cluster whose schema is `older`. Only a
    /// release with a higher feature level may add anything. The error describes the first
    /// violation.
    pub(crate) fn check_extends(
        &self,
        older: &Schema,
        is_higher_level: bool,
    ) -> Result<(), String> {
        match (older.has_sessions, self.has_sessions) {
            (true, false) => return Err("sessions were removed".to_owned()),
            (false, true) if !is_higher_level => {
                return Err("sessions are new: raise FEATURE_LEVEL".to_owned());
            }
            _ => {}
        }
        if older.session_limits.is_some_and(|it| Some(it) != self.session_limits)
            && !is_higher_level
        {
            return Err("the limits of sessions have changed: raise FEATURE_LEVEL".to_owned());
        }
        self.command.check_extends(&older.command, "Command", is_higher_level)?;
        self.state.check_extends(&older.state, "Self", is_higher_level)
    }

    /// Checks that every skipped default could be identified, so that a later release can be
    /// compared with it. The error is the path of a field.
    pub(crate) fn check_skipped_defaults(&self) -> Result<(), String> {
        self.command.check_skipped_defaults("Command")?;
        self.state.check_skipped_defaults("Self")
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        out.push(if self.session_limits.is_some() { HAS_LIMITS } else { self.has_sessions.into() });
        if let Some(limits) = self.session_limits {
            limits.encode(out);
        }
        self.command.encode(out);
        self.state.encode(out);
    }

    pub(crate) fn decode(input: &mut &[u8]) -> Option<Schema> {
        let sessions = input.try_get_u8().ok()?;
        let session_limits =
            if sessions == HAS_LIMITS { Some(SessionLimits::decode(input)?) } else { None };
        Some(Schema {
            command: Shape::decode(input)?.into(),
            state: Shape::decode(input)?.into(),
            has_sessions: sessions != 0,
            session_limits,
        })
    }
}

#[cfg(test)]
mod tests {
    use serde::{Deserialize, Serialize};
    use tenure_codec::Codec;

    use super::*;

    #[derive(Serialize, Deserialize)]
    struct Tries<const DEFAULT: u32>(u32);

    impl<const DEFAULT: u32> Default for Tries<DEFAULT> {
        fn default() -> Self {
            Tries(DEFAULT)
        }
    }

    #[derive(Serialize, Deserialize)]
    struct Writes<const DEFAULT: u32> {
        #[serde(default)]
        field: Tries<DEFAULT>,
    }

    #[derive(Serialize, Deserialize)]
    struct Skips<const DEFAULT: u32> {
        #[serde(default, skip_serializing_if = "is_default")]
        field: Tries<DEFAULT>,
    }

    fn is_default<const DEFAULT: u32>(tries: &Tries<DEFAULT>) -> bool {
        tries.0 == DEFAULT
    }

    fn schema<Command: Codec, State: Codec>() -> Schema {
        let command = Command::shape().into();
        let state = State::shape().into();
        Schema { command, state, ..Schema::default() }
    }

    #[test]
    fn commands_states_and_sessions_are_compared() {
        let old = schema::<u8, u8>();
        assert_eq!(old.check_extends(&old, false), Ok(()));
        for (new, text) in [
            (schema::<String, u8>(), "`Command` has changed its type"),
            (schema::<u8, String>(), "`Self` has changed its type"),
            (Schema { has_sessions: true, ..old.clone() }, "sessions are new"),
        ] {
            let error = new.check_extends(&old, false).expect_err(text);
            assert!(error.starts_with(text), "{error}");
        }
    }

    #[test]
    fn only_skipped_defaults_are_part_of_the_hash() {
        assert_eq!(schema::<(), Writes<3>>().hash(), schema::<(), Writes<5000>>().hash());
        assert_ne!(schema::<(), Skips<3>>().hash(), schema::<(), Skips<5>>().hash());
    }

    #[test]
    fn decoding_is_all_or_nothing() {
        let session_limits = Some(SessionLimits::DEFAULT);
        let schema = Schema { has_sessions: true, session_limits, ..schema::<u8, Skips<3>>() };
        let mut bytes = Vec::new();
        schema.encode(&mut bytes);
        assert_eq!(Schema::decode(&mut &bytes[..]), Some(schema));
        assert!((0..bytes.len()).all(|length| Schema::decode(&mut &bytes[..length]).is_none()));
    }
}
