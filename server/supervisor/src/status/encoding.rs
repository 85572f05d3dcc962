//! The JSON form of the library's types in a status.

/// A [`History`](tenure_replica::identity::History), as an object.
pub(super) mod history {
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serialize, Serializer};
    use tenure_replica::identity::{History, HistoryId, InitialState};
    use tenure_runtime::NodeId;

    #[derive(Serialize, Deserialize)]
    struct Fields {
        id: u64,
        initial_state: (u8, u64),
        forced_by: u64,
        replaced: Vec<u64>,
        recovery: u64,
    }

    pub(crate) fn serialize<S: Serializer>(history: &History, out: S) -> Result<S::Ok, S::Error> {
        let fields = Fields {
            id: HistoryId::bits(history.id),
            initial_state: history.initial_state.to_parts(),
            forced_by: history.forced_by.map_or(0, NodeId::as_u64),
            replaced: history.replaced.iter().map(|id| id.0.get()).collect(),
            recovery: history.recovery,
        };
        fields.serialize(out)
    }

    pub(crate) fn deserialize<'a, D: Deserializer<'a>>(input: D) -> Result<History, D::Error> {
        let fields = Fields::deserialize(input)?;
        let (kind, hash) = fields.initial_state;
        let replaced = fields.replaced.into_iter().take(History::MAX_REPLACED);
        Ok(History {
            id: HistoryId::new(fields.id),
            initial_state: InitialState::from_parts(kind, hash)
                .ok_or_else(|| Error::custom("unknown initial state"))?,
            forced_by: NodeId::new(fields.forced_by),
            replaced: replaced.filter_map(HistoryId::new).collect(),
            recovery: fields.recovery,
        })
    }
}

/// An optional [`LogDigest`](tenure_replica::identity::LogDigest), in base64.
pub(super) mod digest {
    use base64::prelude::{BASE64_STANDARD, Engine};
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serializer};
    use tenure_replica::identity::LogDigest;

    #[expect(clippy::ref_option, reason = "serde passes a reference to the field")]
    pub(crate) fn serialize<S: Serializer>(
        digest: &Option<LogDigest>,
        out: S,
    ) -> Result<S::Ok, S::Error> {
        let Some(digest) = digest else { return out.serialize_none() };
        let mut bytes = Vec::new();
        digest.encode(&mut bytes);
        out.serialize_some(&BASE64_STANDARD.encode(bytes))
    }

    pub(crate) fn deserialize<'a, D: Deserializer<'a>>(
        input: D,
    ) -> Result<Option<LogDigest>, D::Error> {
        let Some(text) = Option::<String>::deserialize(input)? else { return Ok(None) };
        let bytes = BASE64_STANDARD.decode(text).map_err(Error::custom)?;
        LogDigest::decode(&mut &bytes[..]).map(Some).ok_or_else(|| Error::custom("invalid digest"))
    }
}
