//! Tracks the boundaries of gRPC messages in an HTTP body.

/// An incremental parser that finds the message boundaries in a body. Each message has a five-byte
/// prefix: a compression flag, and the length.
#[derive(Default)]
pub(crate) struct Messages {
    prefix_bytes: u8,
    /// The last four bytes read of gRPC's five-byte message prefix. Once the prefix is complete,
    /// they are the message's length.
    length: u32,
    /// The number of payload bytes of the current message that are still to come.
    missing_bytes: usize,
}

impl Messages {
    /// Whether a message has begun and is not complete.
    pub(crate) fn is_incomplete(&self) -> bool {
        self.prefix_bytes > 0 || self.missing_bytes > 0
    }

    /// Consumes the next chunk of the body, and returns the number of messages that begin in it.
    pub(crate) fn begun_in(&mut self, mut data: &[u8]) -> u64 {
        let mut count = 0;
        while let Some(&byte) = data.get(self.missing_bytes) {
            data = &data[self.missing_bytes + 1..];
            count += u64::from(self.prefix_bytes == 0);
            self.length = self.length << 8 | u32::from(byte);
            self.prefix_bytes = (self.prefix_bytes + 1) % 5;
            self.missing_bytes = if self.prefix_bytes == 0 { self.length as usize } else { 0 };
        }
        self.missing_bytes -= data.len();
        count
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_counted_across_chunk_boundaries() {
        let body =
            [&[0, 0, 0, 0, 3, 7, 7, 7][..], &[0; 5], &[1, 0, 0, 1, 0], &[0; 256], &[0; 5]].concat();
        for chunk_bytes in 1..=body.len() {
            let mut messages = Messages::default();
            assert_eq!(
                body.chunks(chunk_bytes).map(|chunk| messages.begun_in(chunk)).sum::<u64>(),
                4
            );
        }
    }
}
