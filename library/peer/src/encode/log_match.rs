//! Encodes the messages that match a follower's log against its leader's.

use tenure_replica::LogMatch;
use tenure_replica::identity::{Containment, LogSample};

use crate::encode::entry_id;
use crate::pb;

pub(super) fn log_match(message: &LogMatch) -> pb::LogMatch {
    let sample = |LogSample { id, hash }| Some(pb::LogSample { id: entry_id(id), hash });
    match message {
        LogMatch::Request { term, committed, uncommitted } => pb::LogMatch {
            term: term.0,
            end: sample(committed.end),
            sample: sample(committed.sample),
            result: 0,
            uncommitted: uncommitted.iter().copied().filter_map(sample).collect(),
        },
        LogMatch::Response { term, result } => {
            let result = match result {
                Containment::Contained => 1,
                Containment::Missing => 2,
                Containment::Unknown => 3,
            };
            pb::LogMatch { term: term.0, result, ..pb::LogMatch::default() }
        }
    }
}
