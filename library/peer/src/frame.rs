//! Extracts frames from a stream of bytes.

use bytes::{Buf, Bytes, BytesMut};

use crate::{MAX_FRAME_BYTES, MAX_HANDSHAKE_BYTES};

/// The size of the length prefix of a frame.
pub(crate) const LENGTH_BYTES: usize = size_of::<u32>();

/// The error for a frame that exceeds the size limit. If such a frame is received, the other side
/// is not a member, or is faulty.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a frame of {found_bytes} bytes exceeds the limit of {limit_bytes}")]
pub struct FrameTooLarge {
    /// The length of the frame in bytes: its encoded size when sending, its length prefix when
    /// receiving.
    pub found_bytes: usize,
    /// The size limit, in bytes.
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

    /// Raises the frame size limit to [`MAX_FRAME_BYTES`]. Call this after a successful handshake.
    pub fn accept_messages(&mut self) {
        self.limit_bytes = MAX_FRAME_BYTES;
    }

    /// Sets the frame size limit to `limit_bytes`, but at most [`MAX_FRAME_BYTES`]. Call this after
    /// a successful handshake with a peer that is not a known member.
    pub fn accept_up_to(&mut self, limit_bytes: usize) {
        self.limit_bytes = limit_bytes.min(MAX_FRAME_BYTES);
    }

    /// Appends received bytes to the decoder's buffer.
    pub fn push(&mut self, received: &[u8]) {
        self.buffer.extend_from_slice(received);
    }

    /// The decoder's buffer, so that a socket can read directly into it.
    pub fn buffer(&mut self) -> &mut BytesMut {
        &mut self.buffer
    }

    /// Removes and returns the next frame, without its length prefix, or `None` if it has not
    /// arrived completely.
    ///
    /// The frame is copied into an allocation of its own size, because its entries stay in memory
    /// for a long time and must not keep the whole receive buffer alive.
    ///
    /// # Errors
    ///
    /// [`FrameTooLarge`] if the length prefix exceeds the current limit. The connection cannot be
    /// used after that.
    pub fn next_frame(&mut self) -> Result<Option<Bytes>, FrameTooLarge> {
        let Some(length) = self.buffer.first_chunk::<LENGTH_BYTES>() else { return Ok(None) };
        let length = u32::from_be_bytes(*length) as usize;
        // Check the length before any memory is allocated for the frame.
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
