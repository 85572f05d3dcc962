//! The limits of a bad link in one direction, which both lanes and all relayed messages share.

/// The capacity of a router's queue. An urgent message waits for at most this many bytes, because
/// its packets are interleaved with those of larger messages.
const QUEUE_BYTES: u64 = 4 << 10;

/// One direction of a link. By default it has no limits.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct Bottleneck {
    /// The bandwidth, in bytes per second.
    pub(crate) bytes_per_s: Option<u64>,
    /// The size above which bulk messages are lost, in bytes.
    pub(crate) max_bytes: Option<usize>,
    /// The time at which the queue will be empty.
    free_at_us: u64,
}

impl Bottleneck {
    /// Queues a message at `now_us`. Returns the time at which all of it has passed, or `None` if
    /// it is lost.
    pub(super) fn pass(&mut self, now_us: u64, bytes: usize, is_bulk: bool) -> Option<u64> {
        if is_bulk && self.max_bytes.is_some_and(|max| bytes > max) {
            return None;
        }
        let Some(bytes_per_s) = self.bytes_per_s else { return Some(now_us) };
        let duration_us = |bytes: u64| bytes * 1_000_000 / bytes_per_s;
        let full_at_us = now_us + duration_us(QUEUE_BYTES);
        if !is_bulk && self.free_at_us > full_at_us {
            return Some(full_at_us);
        }
        self.free_at_us = self.free_at_us.max(now_us) + duration_us(bytes as u64);
        Some(self.free_at_us)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_share_the_queue_and_only_large_ones_are_lost() {
        let mut link =
            Bottleneck { bytes_per_s: Some(1_000_000), max_bytes: Some(9_000), free_at_us: 0 };
        assert_eq!(link.pass(0, 1_000, true), Some(1_000));
        assert_eq!(link.pass(0, 100, false), Some(1_100));
        assert_eq!(link.pass(0, 9_001, true), None);
        assert_eq!(link.pass(0, 9_000, true), Some(10_100));
        assert_eq!(link.pass(0, 100, false), Some(QUEUE_BYTES));
    }
}
