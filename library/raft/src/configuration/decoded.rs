//! Validation of deserialized configurations (feature `serde`).
//!
//! Bytes from a network or a disk are untrusted. Most types are valid for any values of their
//! fields, but some have invariants. For these, serde first decodes a plain struct from this
//! module, and a conversion validates or normalizes it. Each struct lists the fields in the order
//! in which they are encoded.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::Deserialize;

use super::{Configuration, InvalidConfiguration, Learner, Quorums, Voters};
use crate::NodeId;

/// The decoded fields of [`Voters`], before they are sorted and deduplicated.
#[derive(Deserialize)]
pub(super) struct DecodedVoters {
    votes: Vec<(NodeId, u32)>,
    quorums: Option<Quorums>,
}

impl From<DecodedVoters> for Voters {
    fn from(DecodedVoters { votes, quorums }: DecodedVoters) -> Voters {
        Voters::weighted(votes).with_quorums(quorums)
    }
}

/// The decoded fields of a [`Configuration`], before validation.
#[derive(Deserialize)]
pub(super) struct DecodedConfiguration {
    voters: Voters,
    old_voters: Option<Voters>,
    learners: BTreeMap<NodeId, Learner>,
    context: BTreeMap<NodeId, Bytes>,
}

impl TryFrom<DecodedConfiguration> for Configuration {
    type Error = InvalidConfiguration;

    fn try_from(decoded: DecodedConfiguration) -> Result<Configuration, InvalidConfiguration> {
        let DecodedConfiguration { voters, old_voters, learners, context } = decoded;
        let configuration = Configuration { voters, old_voters, learners, context };
        // A joining server has the empty configuration until a leader sends it another one. Every
        // other configuration has passed this check before it was added to a log.
        if configuration != Configuration::default() {
            configuration.check()?;
        }
        Ok(configuration)
    }
}
