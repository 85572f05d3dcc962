//! The encoding of Raft's entries and configurations, in the log and in messages to peers.
//!
//! A command is stored unchanged: the member that received the request encodes it once, and the
//! same bytes reach every log and the state machine.

use std::collections::BTreeMap;

use bytes::{Buf, BufMut, Bytes};
use tenure_raft::{
    ClusterTime, Configuration, Entry, EntryId, Index, InvalidConfiguration, Learner, NodeId,
    Payload, Quorums, Term, Voters,
};
use tenure_wal::{Position, Record};

const KIND_EMPTY: u8 = 0;
const KIND_COMMAND: u8 = 1;
const KIND_CONFIGURATION: u8 = 2;
const LEARNER_WAITS: u8 = 0;
const LEARNER_STAYS: u8 = 1;
const LEARNER_JOINS: u8 = 2;
/// The maximum length of a list of members in an encoded configuration. No cluster has this many.
pub(crate) const MAX_MEMBERS: usize = 1024;
/// The maximum size of an encoded configuration. It is more than a leader produces, and small
/// enough for the manifest of a checkpoint.
const MAX_CONFIGURATION_BYTES: usize = 512 << 10;

/// An error in decoding a log record as an entry.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum RecordError {
    /// The record has a payload kind that this version does not know.
    #[error("unknown entry kind {0}")]
    UnknownKind(u8),
    /// The record's configuration is malformed.
    #[error("malformed configuration")]
    Configuration,
    /// The record's index or term is zero or too large.
    #[error("an entry's index or term is out of range")]
    InvalidId,
    /// The record's timestamp is too large.
    #[error("an entry's timestamp is out of range")]
    Time,
}

/// Encodes an entry as a log record.
pub fn to_record(entry: &Entry) -> Record {
    let (kind, data) = to_parts(&entry.payload);
    Record { index: entry.id.index.0, term: entry.id.term.0, time: entry.time.0, kind, data }
}

/// Decodes a log record as an entry.
///
/// # Errors
///
/// Fails if the record's kind is unknown, its configuration is malformed, or its index, term or
/// time is out of range.
pub fn from_record(record: Record) -> Result<Entry, RecordError> {
    from_parts(record.index, record.term, record.time, record.kind, record.data)
}

/// Encodes a payload as a kind tag and its bytes.
pub fn to_parts(payload: &Payload) -> (u8, Bytes) {
    match payload {
        Payload::Empty => (KIND_EMPTY, Bytes::new()),
        Payload::Command(command) => (KIND_COMMAND, command.clone()),
        Payload::Configuration(configuration) => {
            (KIND_CONFIGURATION, encode_configuration(configuration).into())
        }
    }
}

/// Builds an entry from its encoded fields.
///
/// # Errors
///
/// Fails if the index, term or time is out of range, the kind is unknown, or a configuration is
/// malformed.
pub fn from_parts(
    index: u64,
    term: u64,
    time: u64,
    kind: u8,
    data: Bytes,
) -> Result<Entry, RecordError> {
    if index == 0 || term == 0 || index == u64::MAX || Term(term) > Term::LIMIT {
        return Err(RecordError::InvalidId);
    }
    let time = ClusterTime(time);
    if time > ClusterTime::LIMIT {
        return Err(RecordError::Time);
    }
    let payload = match kind {
        KIND_EMPTY => Payload::Empty,
        KIND_COMMAND => Payload::Command(data),
        KIND_CONFIGURATION => Payload::Configuration(Box::new(decode_configuration(&data)?)),
        unknown => return Err(RecordError::UnknownKind(unknown)),
    };
    Ok(Entry { id: EntryId::new(Index(index), Term(term)), time, payload })
}

/// Converts an entry id to the log's type.
pub(crate) fn position(id: EntryId) -> Position {
    Position { index: id.index.0, term: id.term.0 }
}

/// Converts an entry id to Raft's type.
pub(crate) fn entry_id(position: Position) -> EntryId {
    EntryId::new(Index(position.index), Term(position.term))
}

/// Encodes a configuration.
///
/// The encoding has the voters, the old voters if the configuration is joint, the learners, and the
/// context. Numbers are little endian, and each list starts with its length.
///
/// - A list of voters is preceded by its quorums, if they are configured. A voter is its id and its
///   votes.
/// - A learner is its id, its kind and, if it is promoted automatically, its future votes.
/// - An item of the context is a member's id, a length, and that many bytes.
pub fn encode_configuration(configuration: &Configuration) -> Vec<u8> {
    let mut out = Vec::new();
    put_voters(&mut out, &configuration.voters);
    out.put_u8(u8::from(configuration.is_joint()));
    if let Some(old_voters) = &configuration.old_voters {
        put_voters(&mut out, old_voters);
    }
    out.put_u32_le(configuration.learners.len() as u32);
    for (id, learner) in &configuration.learners {
        out.put_u64_le(id.as_u64());
        match *learner {
            Learner::Waits => out.put_u8(LEARNER_WAITS),
            Learner::Stays => out.put_u8(LEARNER_STAYS),
            Learner::Joins { votes } => {
                out.put_u8(LEARNER_JOINS);
                out.put_u32_le(votes);
            }
        }
    }
    out.put_u32_le(configuration.context.len() as u32);
    for (id, context) in &configuration.context {
        out.put_u64_le(id.as_u64());
        out.put_u32_le(context.len() as u32);
        out.put_slice(context);
    }
    out
}

/// Decodes the output of [`encode_configuration`].
///
/// # Errors
///
/// Returns [`RecordError::Configuration`] if the bytes are malformed or too long, or the quorums do
/// not intersect.
pub fn decode_configuration(mut bytes: &[u8]) -> Result<Configuration, RecordError> {
    if bytes.len() > MAX_CONFIGURATION_BYTES {
        return Err(RecordError::Configuration);
    }
    let input = &mut bytes;
    let voters = take_voters(input)?;
    let old_voters = match input.try_get_u8() {
        Ok(0) => None,
        Ok(1) => Some(take_voters(input)?),
        Ok(_) | Err(_) => return Err(RecordError::Configuration),
    };
    let mut learners = BTreeMap::new();
    for _ in 0..take_count(input)? {
        learners.insert(take_id(input)?, take_learner(input)?);
    }
    let mut context = BTreeMap::new();
    for _ in 0..take_count(input)? {
        let id = take_id(input)?;
        let length = take_u32(input)? as usize;
        let (bytes, rest) = input.split_at_checked(length).ok_or(RecordError::Configuration)?;
        context.insert(id, Bytes::copy_from_slice(bytes));
        *input = rest;
    }
    if input.has_remaining() {
        return Err(RecordError::Configuration);
    }
    let configuration = Configuration { voters, old_voters, learners, context };
    match configuration.check() {
        // Such quorums would allow two leaders, so no leader creates them.
        Err(InvalidConfiguration::QuorumsDoNotMeet { .. }) => Err(RecordError::Configuration),
        // A joining server knows no voters until it receives the log.
        Ok(())
        | Err(InvalidConfiguration::NoVoters | InvalidConfiguration::VoterAndLearner { .. }) => {
            Ok(configuration)
        }
    }
}

fn put_voters(out: &mut Vec<u8>, voters: &Voters) {
    out.put_u8(u8::from(voters.quorums().is_some()));
    if let Some(Quorums { election_votes, commit_votes }) = voters.quorums() {
        out.put_u64_le(election_votes);
        out.put_u64_le(commit_votes);
    }
    out.put_u32_le(voters.len() as u32);
    for (id, votes) in voters.iter() {
        out.put_u64_le(id.as_u64());
        out.put_u32_le(votes);
    }
}

fn take_voters(input: &mut &[u8]) -> Result<Voters, RecordError> {
    let quorums = match input.try_get_u8() {
        Ok(0) => None,
        Ok(1) => Some(Quorums { election_votes: take_u64(input)?, commit_votes: take_u64(input)? }),
        Ok(_) | Err(_) => return Err(RecordError::Configuration),
    };
    let mut voters = Vec::new();
    for _ in 0..take_count(input)? {
        voters.push((take_id(input)?, take_u32(input)?));
    }
    Ok(Voters::weighted(voters).with_quorums(quorums))
}

fn take_learner(input: &mut &[u8]) -> Result<Learner, RecordError> {
    match input.try_get_u8() {
        Ok(LEARNER_WAITS) => Ok(Learner::Waits),
        Ok(LEARNER_STAYS) => Ok(Learner::Stays),
        Ok(LEARNER_JOINS) => match take_u32(input)? {
            0 => Err(RecordError::Configuration),
            votes => Ok(Learner::Joins { votes }),
        },
        Ok(_) | Err(_) => Err(RecordError::Configuration),
    }
}

fn take_u32(input: &mut &[u8]) -> Result<u32, RecordError> {
    input.try_get_u32_le().map_err(|_| RecordError::Configuration)
}

fn take_u64(input: &mut &[u8]) -> Result<u64, RecordError> {
    input.try_get_u64_le().map_err(|_| RecordError::Configuration)
}

fn take_count(input: &mut &[u8]) -> Result<usize, RecordError> {
    let count = take_u32(input)? as usize;
    if count > MAX_MEMBERS { Err(RecordError::Configuration) } else { Ok(count) }
}

fn take_id(input: &mut &[u8]) -> Result<NodeId, RecordError> {
    NodeId::new(take_u64(input)?).ok_or(RecordError::Configuration)
}

#[cfg(test)]
mod tests;
