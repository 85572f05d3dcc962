//! The record that a state machine stores in its database with each transaction.
//!
//! ```text
//! receipt = version:1 number:8 stamp replacement:stamp output… checksum:4
//! stamp   = index:8 hash:8                   numbers are little endian
//! output  = index:8 length:8 bytes
//! details = term:8 time:8 feature_level:1 release:1 [wall_time:8] [state_hash:8]
//! ```
//!
//! The details are stored as the output of index 0, which no entry has. Version 2 has the
//! wall-clock time, and is written only if there is one: from library level 2 on.

use bytes::{Buf, BufMut, Bytes};
use tenure_raft::{ClusterTime, Entry, Index, Term};

use super::wall_time::WallTime;

const VERSION_WITHOUT_WALL_TIME: u8 = 1;
const VERSION: u8 = 2;

/// The record that a [database](crate::Database) stores with each transaction.
/// It identifies the cluster and the applied entries, and holds the outputs of client sessions.
///
/// In SQL, [`write`](crate::Database::write) ends like this:
///
/// ```sql
/// INSERT INTO receipts VALUES (:number, :bytes);
/// DELETE FROM receipts WHERE number < :oldest_needed;
/// COMMIT;
/// ```
///
/// Receipts differ between members, so they must not affect outputs or the state hash.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Receipt {
    /// The receipt's key, which is above that of all stored receipts, and fits in an `i64`.
    pub number: u64,
    /// The receipt's opaque value: about 90 bytes, plus the outputs of commands that have a
    /// session.
    pub bytes: Vec<u8>,
    /// The number of the oldest receipt that must be kept; at most `number`.
    pub oldest_needed: u64,
}

impl Receipt {
    /// Creates a receipt for testing a database.
    pub fn new(number: u64, bytes: Vec<u8>, oldest_needed: u64) -> Receipt {
        Receipt { number, bytes, oldest_needed }
    }
}

/// The facts with which a database can be verified, and can begin a new cluster without its log.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) struct Details {
    /// The term of the database's last entry.
    pub(crate) term: Term,
    /// The cluster time of that entry.
    pub(crate) time: ClusterTime,
    /// The wall-clock time of that entry; 0 at library level 1.
    pub(crate) wall_time: WallTime,
    /// The cluster's feature level after that entry; 0 if the data was only imported.
    pub(crate) feature_level: u8,
    /// The feature level of the release that has computed `state_hash`.
    pub(crate) release: u8,
    pub(crate) state_hash: Option<u64>,
}

impl Details {
    fn has_wall_time(self) -> bool {
        self.wall_time > WallTime(0)
    }

    fn encode(self) -> Bytes {
        let mut out = Vec::new();
        out.put_u64_le(self.term.0);
        out.put_u64_le(self.time.0);
        out.extend([self.feature_level, self.release]);
        if self.has_wall_time() {
            out.put_u64_le(self.wall_time.0);
        }
        out.extend(self.state_hash.into_iter().flat_map(u64::to_le_bytes));
        out.into()
    }

    fn decode(mut input: &[u8], version: u8) -> Option<Details> {
        Some(Details {
            term: Term(input.try_get_u64_le().ok()?),
            time: ClusterTime(input.try_get_u64_le().ok()?),
            feature_level: input.try_get_u8().ok()?,
            release: input.try_get_u8().ok()?,
            wall_time: WallTime(if version == VERSION { input.try_get_u64_le().ok()? } else { 0 }),
            state_hash: input.try_get_u64_le().ok(),
        })
    }
}

/// The identity of a database's content: its last entry, and the hash of the log up to that entry.
/// The default stands for an empty database.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) struct Stamp {
    pub(crate) index: Index,
    pub(crate) hash: u64,
}

impl Stamp {
    /// Returns the stamp after `entry`. The first few entries of a cluster have no `log_hash` yet,
    /// and are identified by their timestamp.
    pub(crate) fn after(entry: &Entry, log_hash: Option<u64>) -> Stamp {
        Stamp { index: entry.id.index, hash: log_hash.unwrap_or(entry.time.0) }
    }
}

/// The decoded [`Receipt::bytes`].
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(crate) struct ReceiptBody {
    pub(crate) number: u64,
    pub(crate) stamp: Stamp,
    /// The stamp of a received snapshot that may overwrite this database.
    pub(crate) replacement: Option<Stamp>,
    /// `None` in a receipt of version 0.1.
    pub(crate) details: Option<Details>,
    /// The outputs that the transaction has stored in sessions, with the indexes of their entries.
    pub(crate) outputs: Vec<(Index, Bytes)>,
}

impl ReceiptBody {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let has_wall_time = self.details.is_some_and(Details::has_wall_time);
        let mut out = vec![if has_wall_time { VERSION } else { VERSION_WITHOUT_WALL_TIME }];
        out.put_u64_le(self.number);
        for stamp in [self.stamp, self.replacement.unwrap_or_default()] {
            out.put_u64_le(stamp.index.0);
            out.put_u64_le(stamp.hash);
        }
        let details = self.details.map(|details| (Index(0), details.encode()));
        for (index, output) in details.iter().chain(&self.outputs) {
            out.put_u64_le(index.0);
            out.put_u64_le(output.len() as u64);
            out.put_slice(output);
        }
        out.put_u32_le(crc32c::crc32c(&out));
        out
    }

    /// Returns `None` if the bytes are damaged, or have another format.
    pub(crate) fn decode(bytes: &[u8]) -> Option<ReceiptBody> {
        let (body, checksum) = bytes.split_last_chunk()?;
        if crc32c::crc32c(body).to_le_bytes() != *checksum {
            return None;
        }
        let (&version, mut input) = body.split_first()?;
        if !matches!(version, VERSION_WITHOUT_WALL_TIME | VERSION) {
            return None;
        }
        let number = input.try_get_u64_le().ok()?;
        let stamp = take_stamp(&mut input)?;
        let replacement = Some(take_stamp(&mut input)?).filter(|it| *it != Stamp::default());
        let mut outputs = Vec::new();
        while !input.is_empty() {
            let index = Index(input.try_get_u64_le().ok()?);
            let length = usize::try_from(input.try_get_u64_le().ok()?).ok()?;
            outputs.push((index, Bytes::copy_from_slice(input.split_off(..length)?)));
        }
        let details = match outputs.first() {
            Some((Index(0), _)) => Some(Details::decode(&outputs.remove(0).1, version)?),
            _ => None,
        };
        Some(ReceiptBody { number, stamp, replacement, details, outputs })
    }
}

fn take_stamp(input: &mut &[u8]) -> Option<Stamp> {
    Some(Stamp { index: Index(input.try_get_u64_le().ok()?), hash: input.try_get_u64_le().ok()? })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_receipt_is_decoded_whole_or_not_at_all() {
        let stamp = Stamp { index: Index(7), hash: 8 };
        let outputs = vec![(Index(6), Bytes::new()), (Index(7), "output".into())];
        let details = Details { term: Term(2), state_hash: Some(9), ..Details::default() };
        let details = Some(Details { wall_time: WallTime(10), ..details });
        let body = ReceiptBody { number: 3, stamp, replacement: Some(stamp), details, outputs };
        let bytes = body.encode();
        assert_eq!(ReceiptBody::decode(&bytes), Some(body));
        for at in 0..bytes.len() {
            let mut flipped = bytes.clone();
            flipped[at] ^= 1;
            assert_eq!(ReceiptBody::decode(&flipped), None);
            assert_eq!(ReceiptBody::decode(&bytes[..at]), None);
        }
    }
}
