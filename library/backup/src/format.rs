//! The encoding of the content of log objects. A base snapshot has the same content as a backup
//! file of `tenure_runtime`: a manifest, and the bytes of a checkpoint.
//!
//! ```text
//! log      = has_state_hash:1 state_hash:8 clock entry…        numbers are little endian
//! clock    = term:8 cluster_time:8 time:8
//! entry    = term:8 cluster_time:8 earliest:8 latest:8 kind:1 length:4 payload
//! ```

use bytes::{Buf, BufMut, Bytes};
use tenure_raft::{ClusterTime, Entry, Term};
use tenure_replica::next_log_hash;
use tenure_replica::record::{from_parts, to_parts};

use crate::clock::{ClockSample, Span};
use crate::names::LogName;
use crate::point::Timestamp;

/// The content of a log object: an object in the bucket that holds consecutive Raft entries.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(crate) struct Log {
    /// The hash of the state after the last entry, if the uploader has seen that state.
    pub(crate) state_hash: Option<u64>,
    /// The latest simultaneous reading of the cluster time and the leader's wall clock. The next
    /// uploaded object uses it, together with a newer reading, to estimate when its entries were
    /// written.
    pub(crate) clock: ClockSample,
    pub(crate) entries: Vec<(Entry, Span)>,
}

/// The encoded size of an entry without its payload, in bytes.
pub(crate) const ENTRY_BYTES: usize = 37;

impl Log {
    /// Computes the hash of the log up to `index`, which must be in `name.after..=name.last`.
    pub(crate) fn hash_at(&self, name: &LogName, index: u64) -> u64 {
        assert!((name.after..=name.last).contains(&index), "the index is within the log object");
        let entries = &self.entries[..(index - name.after) as usize];
        entries.iter().fold(name.hash_before, |hash, (entry, _)| next_log_hash(hash, entry))
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let entry_bytes =
            self.entries.iter().map(|(entry, _)| ENTRY_BYTES + entry.size_bytes()).sum::<usize>();
        let mut out = Vec::with_capacity(64 + entry_bytes);
        put_state_hash(self.state_hash, &mut out);
        put_clock(self.clock, &mut out);
        for (entry, span) in &self.entries {
            assert!(span.earliest <= span.latest, "an entry's time span is ordered");
            let (kind, payload) = to_parts(&entry.payload);
            put_clock(
                ClockSample { term: entry.id.term, cluster_time: entry.time, time: span.earliest },
                &mut out,
            );
            out.put_u64_le(span.latest.0);
            out.put_u8(kind);
            out.put_u32_le(payload.len() as u32);
            out.extend_from_slice(&payload);
        }
        out
    }

    /// Decodes a log object. Returns `None` if the content is malformed, or does not match the
    /// indexes and the log hash in `name`.
    pub(crate) fn decode(name: &LogName, mut input: Bytes) -> Option<Log> {
        let has_state_hash = input.try_get_u8().ok()? == 1;
        let state_hash = has_state_hash.then_some(input.try_get_u64_le().ok()?);
        let mut log = Log { state_hash, clock: take_clock(&mut input)?, entries: Vec::new() };
        for index in name.after + 1..=name.last {
            let ClockSample { term, cluster_time, time } = take_clock(&mut input)?;
            let span = Span { earliest: time, latest: Timestamp(input.try_get_u64_le().ok()?) };
            let kind = input.try_get_u8().ok()?;
            let payload = take_bytes(&mut input)?;
            log.entries
                .push((from_parts(index, term.0, cluster_time.0, kind, payload).ok()?, span));
        }
        (input.is_empty() && log.hash_at(name, name.last) == name.log_hash).then_some(log)
    }
}

fn put_state_hash(hash: Option<u64>, out: &mut Vec<u8>) {
    out.put_u8(hash.is_some().into());
    out.put_u64_le(hash.unwrap_or(0));
}

fn put_clock(clock: ClockSample, out: &mut Vec<u8>) {
    for number in [clock.term.0, clock.cluster_time.0, clock.time.0] {
        out.put_u64_le(number);
    }
}

fn take_clock(input: &mut Bytes) -> Option<ClockSample> {
    let mut number = || input.try_get_u64_le().ok();
    Some(ClockSample {
        term: Term(number()?),
        cluster_time: ClusterTime(number()?),
        time: Timestamp(number()?),
    })
}

fn take_bytes(input: &mut Bytes) -> Option<Bytes> {
    let len = input.try_get_u32_le().ok()? as usize;
    (len <= input.len()).then(|| input.split_to(len))
}
