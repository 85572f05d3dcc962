//! The frames of a multiplexed connection. Numbers are big-endian.
//!
//! ```text
//! frame = kind:1 stream:8 count:4 payload
//! ```
//!
//! `Open` and `Data` have a payload of `count` bytes. The other kinds have none.

use std::io;

use bytes::{Buf, BufMut};

/// The maximum size of a frame's payload.
pub(super) const MAX_PAYLOAD_BYTES: usize = 32 << 10;
const HEADER_BYTES: usize = 13;

const OPEN: u8 = 1;
const DATA: u8 = 2;
const CREDIT: u8 = 3;
const CLOSE: u8 = 4;

/// The id of a stream, which its connection never uses again.
pub(super) type StreamId = u64;

#[derive(Clone, Copy, Debug)]
pub(super) enum Frame<'a> {
    /// The start of a stream, with the name of its destination.
    Open(&'a [u8]),
    Data(&'a [u8]),
    /// The permission to send this many more bytes.
    Credit(usize),
    /// The end of both directions.
    Close,
}

impl<'a> Frame<'a> {
    pub(super) fn encode(self, id: StreamId, out: &mut Vec<u8>) {
        let (kind, count, payload) = match self {
            Frame::Open(name) => (OPEN, name.len(), name),
            Frame::Data(bytes) => (DATA, bytes.len(), bytes),
            Frame::Credit(count) => (CREDIT, count, &[][..]),
            Frame::Close => (CLOSE, 0, &[][..]),
        };
        out.put_u8(kind);
        out.put_u64(id);
        out.put_u32(count as u32);
        out.extend_from_slice(payload);
    }

    /// Removes the first frame from `input`, if it is complete.
    pub(super) fn decode(input: &mut &'a [u8]) -> io::Result<Option<(StreamId, Frame<'a>)>> {
        let Some((mut header, mut rest)) = input.split_at_checked(HEADER_BYTES) else {
            return Ok(None);
        };
        let kind = header.get_u8();
        let id = header.get_u64();
        let count = header.get_u32() as usize;
        let frame = match kind {
            OPEN | DATA if count > MAX_PAYLOAD_BYTES => return Err(invalid("oversized frame")),
            OPEN => rest.split_off(..count).map(Frame::Open),
            DATA => rest.split_off(..count).map(Frame::Data),
            CREDIT => Some(Frame::Credit(count)),
            CLOSE => Some(Frame::Close),
            _ => return Err(invalid("unknown kind of frame")),
        };
        let Some(frame) = frame else { return Ok(None) };
        *input = rest;
        Ok(Some((id, frame)))
    }
}

pub(super) fn invalid(why: &'static str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why)
}
