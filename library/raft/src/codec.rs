//! What serde decodes, before it has been checked (feature `serde`).
//!
//! Bytes from a network or a disk can say anything. Most types hold any value of their fields. The
//! ones here do not: serde reads their plain fields first, and a conversion checks them. Each
//! struct lists the fields in the order in which they are encoded.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::Deserialize;

use crate::{
    Configuration, Entry, EntryId, InvalidConfiguration, Learner, LogSlice, NodeId, Quorums,
    SliceError, Voters,
};

/// The fields of a [`LogSlice`].
#[derive(Deserialize)]
pub(crate) struct DecodedSlice {
    prev: EntryId,
    entries: Vec<Entry>,
}

impl TryFrom<DecodedSlice> for LogSlice {
    type Error = SliceError;

    fn try_from(DecodedSlice { prev, entries }: DecodedSlice) -> Result<LogSlice, SliceError> {
        LogSlice::parse(prev, entries)
    }
}

/// The fields of [`Voters`].
#[derive(Deserialize)]
pub(crate) struct DecodedVoters {
    votes: Vec<(NodeId, u32)>,
    quorums: Option<Quorums>,
}

impl From<DecodedVoters> for Voters {
    fn from(DecodedVoters { votes, quorums }: DecodedVoters) -> Voters {
        Voters::weighted(votes).with_quorums(quorums)
    }
}

/// The fields of a [`Configuration`].
#[derive(Deserialize)]
pub(crate) struct DecodedConfiguration {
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
