//! Parses the messages that match a follower's log against its leader's.

use tenure_replica::LogMatch;
use tenure_replica::identity::{Containment, LogMark, LogSample};

use crate::decode::{DecodeError, entry_id, term};
use crate::pb;

pub(super) fn parse_log_match(message: pb::LogMatch) -> Result<LogMatch, DecodeError> {
    let term = term(message.term)?;
    let result = match message.result {
        0 => {
            let end = parse_sample(message.end)?;
            let sample = parse_sample(message.sample)?;
            let uncommitted = message.uncommitted.into_iter().map(Some).map(parse_sample);
            let uncommitted = uncommitted.collect::<Result<_, _>>()?;
            return Ok(LogMatch::Request { term, committed: LogMark { end, sample }, uncommitted });
        }
        1 => Containment::Contained,
        2 => Containment::Missing,
        3 => Containment::Unknown,
        _ => return Err(DecodeError::Missing("the result of matching the logs")),
    };
    Ok(LogMatch::Response { term, result })
}

fn parse_sample(sample: Option<pb::LogSample>) -> Result<LogSample, DecodeError> {
    let pb::LogSample { id, hash } = sample.ok_or(DecodeError::Missing("a sample of the log"))?;
    Ok(LogSample { id: entry_id(id)?, hash })
}
