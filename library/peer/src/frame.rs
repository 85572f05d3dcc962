//! Extracts frames from a stream of bytes.

use bytes::{Buf, Bytes, BytesMut};

use crate::{MAX_FRAME_BYTES, MAX_HANDSHAKE_BYTES};

/// The length before each frame.
pub(crate) const LENGTH_BYTES: usize = size_of::<u32>();

/// A frame that is longer than allowed: the other side is not a member, or is broken.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a frame of {found_bytes} bytes exceeds the limit of {limit_bytes}")]
pub struct FrameTooLarge {
    /// Its actual or claimed length.
    pub found_bytes: usize,
    /// The maximum length.
    pub limit_bytes: usize,
}

/// Splits the bytes from a socket into frames.
#[derive(Debug)]
pub struct FrameDecoder {
    buffer: BytesMut,
    limit_bytes: usize,
}

impl Default for FrameDecoder {
    fn default() -> Self {
        Self::new()
    }
}

impl FrameDecoder {
    /// Creates a decoder for a new connection, with frames limited to the size of a handshake.
    pub fn new() -> Self {
        Self { buffer: BytesMut::new(), limit_bytes: MAX_HANDSHAKE_BYTES }
    }

    /// Raises the frame size limit to the maximum message size, after a successful handshake.
    pub fn accept_messages(&mut self) {
        self.limit_bytes = MAX_FRAME_BYTES;
    }

    /// Sets the frame size limit to `limit_bytes`, after a successful handshake with an unknown
    /// peer.
    pub fn accept_up_to(&mut self, limit_bytes: usize) {
        self.limit_bytes = limit_bytes.min(MAX_FRAME_BYTES);
    }

    /// Adds received bytes.
    pub fn push(&mut self, received: &[u8]) {
        self.buffer.extend_from_slice(received);
    }

    /// The buffer to which a socket may append received bytes.
    pub fn buffer(&mut self) -> &mut BytesMut {
        &mut self.buffer
    }

    /// The next complete frame, without its length. It is a copy of exactly that size: its entries
    /// stay in memory for a long time, and must not keep the whole receive buffer alive. After an
    /// error the connection can no longer be used.
    pub fn next_frame(&mut self) -> Result<Option<Bytes>, FrameTooLarge> {
        let Some(length) = self.buffer.first_chunk::<LENGTH_BYTES>() else { return Ok(None) };
        let length = u32::from_be_bytes(*length) as usize;
        // Before any memory is allocated for it.
        if length > self.limit_bytes {
            return Err(FrameTooLarge { found_bytes: length, limit_bytes: self.limit_bytes });
        }
        if self.buffer.len() - LENGTH_BYTES < length {
            return Ok(None);
        }
        self.buffer.advance(LENGTH_BYTES);
        let frame = Bytes::copy_from_slice(&self.buffer[..length]);
        self.buffer.advance(length);
        Ok(Some(frame))
    }
}
