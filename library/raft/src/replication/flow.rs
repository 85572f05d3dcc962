//! Flow control: the window of bytes in flight to one follower, which is derived from measurements.
//!
//! The window is the amount that the link carries in two round trips, or in [`QUEUE_US`] if that is
//! longer: enough to keep the link busy while replies are in transit, and little enough to keep
//! queues short. No fixed window suits all links: it would be too small for a fast link with high
//! latency, or cause minutes of queueing on a slow link. The rate is measured from
//! acknowledgements, so it reflects the follower's disk too.
//!
//! The estimates are those of BBR (Cardwell et al., "BBR: Congestion-Based Congestion Control",
//! 2016): the highest recent delivery rate, and the shortest recent round trip.

use crate::Time;

/// The limit on the bytes in flight to a follower is at least its measured throughput times this
/// duration, unless `Options::max_inflight_bytes` is lower. This keeps data flowing while the
/// follower waits for an fsync before it acknowledges.
const QUEUE_US: u64 = 100_000;
/// A follower that is far behind may have this many microseconds' worth of data in flight: its
/// measured delivery rate times this value, up to `MAX_CATCH_UP_BYTES`.
///
/// This is more than an up-to-date follower usually gets. If all disks are equally fast and
/// saturated, a lagging follower catches up only by writing more per fsync than the up-to-date
/// servers do.
const CATCH_UP_QUEUE_US: u64 = 300_000;
/// The size up to which a follower's flow control window (the bytes allowed in flight) may be
/// enlarged because the follower is far behind. Larger disk writes would not speed it up.
const MAX_CATCH_UP_BYTES: u64 = 32 << 20;
/// The limit on the bytes in flight to a follower until its delivery rate has been measured.
const INITIAL_WINDOW_BYTES: usize = 64 << 20;
/// The bytes that may be in flight to a follower however low its measured delivery rate is, unless
/// `Options::max_inflight_bytes` is lower.
const MIN_WINDOW_BYTES: usize = 1 << 20;
/// The number of appends into which a follower's flow control window (the bytes allowed in flight)
/// is divided, to get the size limit of one append.
const APPENDS_PER_WINDOW: usize = 8;
/// Appends to a slow follower are made smaller, but their size limit is not reduced below this many
/// bytes.
const MIN_APPEND_BYTES: usize = 64 << 10;
/// The size limit of a snapshot chunk on a link that may be slow.
const INITIAL_CHUNK_BYTES: u64 = 256 << 10;
/// A follower's peak throughput is measured in consecutive periods, so that old peaks expire. Each
/// period lasts for at least this many responses.
const PERIOD_RESPONSES: u32 = 16;
/// A follower's peak throughput is measured in consecutive periods, so that old peaks expire. Each
/// period lasts for at least this many microseconds.
const PERIOD_US: u64 = 1_000_000;
/// The length of one period over which the shortest round-trip time to a follower is measured, in
/// microseconds. A measured time is remembered for one to two periods.
const ROUND_TRIP_PERIOD_US: u64 = 30_000_000;
/// The bytes in flight that always count as a short queue: an eighth of a second at 1 Mbit/s.
const MIN_SHORT_QUEUE_BYTES: u64 = 16 << 10;

/// The send time of an append, and how much the follower had acknowledged by then. When the append
/// is acknowledged, the delivery rate and the round-trip time are computed from these values.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Sample {
    sent_at: Time,
    /// The total number of bytes acknowledged before the append was sent.
    delivered_bytes: u64,
    /// The time of the last acknowledgement before the append was sent, or the send time if nothing
    /// was in flight.
    delivered_at: Time,
}

impl Sample {
    pub(crate) fn sent_at(&self) -> Time {
        self.sent_at
    }
}

/// The maximum or minimum of a measured value, kept for the current period of time and for the
/// previous one, so that old measurements expire.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Default, Debug)]
struct WindowedExtreme {
    before: Option<u64>,
    now: Option<u64>,
    since: Time,
    count: u32,
}

impl WindowedExtreme {
    fn begin_period(&mut self, now: Time) {
        *self = WindowedExtreme { before: self.now, now: None, since: now, count: 0 };
    }
}

/// Estimates of the delivery rate and round-trip time of the link to one follower. They determine
/// the flow control window: the number of bytes that may be in flight to that follower.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Default, Debug)]
pub(crate) struct Flow {
    delivered_bytes: u64,
    delivered_at: Time,
    /// The highest recent delivery rate, in bytes per second.
    rate: WindowedExtreme,
    /// The delivery rate that the link has shown most recently, in bytes per second.
    latest_rate: u64,
    latest_rate_at: Time,
    round_trip_us: WindowedExtreme,
    /// Whether sending is held up by the limit on data in flight, rather than by a lack of entries.
    is_limited: bool,
}

impl Flow {
    /// Records that an append is being sent. Returns a `Sample`, to pass to `delivered` when the
    /// append is acknowledged. `is_first` means that no other append is in flight.
    pub(crate) fn sent(&mut self, now: Time, is_first: bool) -> Sample {
        if is_first {
            // Idle time must not lower the measured rate.
            self.delivered_at = now;
        }
        Sample {
            sent_at: now,
            delivered_bytes: self.delivered_bytes,
            delivered_at: self.delivered_at,
        }
    }

    /// Records whether sending is currently held up by the limit on data in flight.
    pub(crate) fn limited(&mut self, is_limited: bool) {
        self.is_limited = is_limited;
    }

    /// Updates the estimates of delivery rate and round-trip time when appends of `bytes` bytes in
    /// total are acknowledged. `newest` is the value that `sent` returned for the last of these
    /// appends.
    pub(crate) fn delivered(&mut self, now: Time, bytes: usize, newest: Sample) {
        self.delivered_bytes += bytes as u64;
        self.delivered_at = now;
        let round_trip_us = now.since_us(newest.sent_at);
        let elapsed_us = now.since_us(newest.delivered_at);
        if elapsed_us == 0 {
            return;
        }
        self.count_round_trip(now, round_trip_us);
        let sample_bytes = self.delivered_bytes - newest.delivered_bytes;
        let rate = u128::from(sample_bytes) * 1_000_000 / u128::from(elapsed_us);
        let rate = u64::try_from(rate).unwrap_or(u64::MAX);
        self.count_rate(now, rate);
        // A prompt acknowledgement shows only a lower bound on the rate.
        let is_slow = round_trip_us > QUEUE_US.max(2 * self.round_trip_us());
        if is_slow || rate >= self.latest_rate || now.since_us(self.latest_rate_at) >= PERIOD_US {
            self.latest_rate = rate;
            self.latest_rate_at = now;
        }
    }

    fn count_round_trip(&mut self, now: Time, sample_us: u64) {
        let known = &mut self.round_trip_us;
        // While the window is full, a round trip is mostly time in our own queue, so keep the old
        // minimum.
        if !self.is_limited && now.since_us(known.since) >= ROUND_TRIP_PERIOD_US {
            known.begin_period(now);
        }
        known.now = Some(known.now.map_or(sample_us, |known| known.min(sample_us)));
    }

    fn count_rate(&mut self, now: Time, sample: u64) {
        let known = &mut self.rate;
        // If there was little to send, this rate is only a lower bound.
        if !self.is_limited && known.now.is_none_or(|known| known >= sample) {
            return;
        }
        if known.count >= PERIOD_RESPONSES && now.since_us(known.since) >= PERIOD_US {
            known.begin_period(now);
        }
        known.count += u32::from(self.is_limited);
        known.now = Some(known.now.map_or(sample, |known| known.max(sample)));
    }

    /// Whether another append may be sent while `bytes` bytes are in flight. The limit is derived
    /// from the measured delivery rate, may be higher for a follower that is far behind, and is at
    /// most `max_bytes`.
    #[inline]
    pub(crate) fn has_space(&self, bytes: usize, max_bytes: usize, is_far_behind: bool) -> bool {
        // This runs after every input. The first condition usually avoids computing the window.
        bytes < MIN_WINDOW_BYTES.min(max_bytes)
            || bytes
                < if is_far_behind {
                    self.catch_up_window_bytes(max_bytes)
                } else {
                    self.window_bytes(max_bytes)
                }
    }

    /// The shortest recent time from an append to its acknowledgement, in microseconds; 0 until one
    /// is measured.
    pub(crate) fn round_trip_us(&self) -> u64 {
        let known = self.round_trip_us;
        known.before.into_iter().chain(known.now).min().unwrap_or(0)
    }

    /// Whether `bytes` in flight will be acknowledged soon, at the latest delivery rate.
    pub(crate) fn delivers_soon(&self, bytes: usize) -> bool {
        bytes as u64 <= self.short_queue_bytes(self.latest_rate).max(MIN_SHORT_QUEUE_BYTES)
    }

    /// The bytes that are delivered at `rate` in two round trips, or in `QUEUE_US` if that is more.
    fn short_queue_bytes(&self, rate: u64) -> u64 {
        rate.saturating_mul(QUEUE_US.max(2 * self.round_trip_us())) / 1_000_000
    }

    /// The size of the window: the number of bytes that may be in flight, at most `max_bytes`.
    pub(crate) fn window_bytes(&self, max_bytes: usize) -> usize {
        let Some(rate) = self.rate.before.max(self.rate.now) else {
            return INITIAL_WINDOW_BYTES.min(max_bytes);
        };
        let bytes = self.short_queue_bytes(rate);
        usize::try_from(bytes).unwrap_or(usize::MAX).max(MIN_WINDOW_BYTES).min(max_bytes)
    }

    /// The number of bytes that may be in flight to a follower that is far behind: at least the
    /// normal limit, `window_bytes`, and at most `max_bytes`.
    fn catch_up_window_bytes(&self, max_bytes: usize) -> usize {
        let rate = self.rate.before.max(self.rate.now).unwrap_or(0);
        let bytes = (rate.saturating_mul(CATCH_UP_QUEUE_US) / 1_000_000).min(MAX_CATCH_UP_BYTES);
        (bytes as usize).clamp(self.window_bytes(max_bytes), max_bytes)
    }

    /// The size limit for one append, in bytes: a fraction of the bytes that may be in flight, so
    /// that several appends are in flight and acknowledgements arrive steadily.
    pub(crate) fn append_bytes(&self, max_window_bytes: usize, max_append_bytes: usize) -> usize {
        let share = self.window_bytes(max_window_bytes) / APPENDS_PER_WINDOW;
        share.max(MIN_APPEND_BYTES).min(max_append_bytes)
    }

    /// The size limit for one snapshot chunk, in bytes. It is that of an append, but grows beyond
    /// `INITIAL_CHUNK_BYTES` only as far as the link has just shown that it delivers promptly.
    pub(crate) fn chunk_bytes(&self, max_window_bytes: usize, max_chunk_bytes: usize) -> usize {
        let prompt_bytes = self.short_queue_bytes(self.latest_rate).max(INITIAL_CHUNK_BYTES);
        let max_bytes = prompt_bytes.min(max_chunk_bytes as u64) as usize;
        self.append_bytes(max_window_bytes, max_bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Simulates a sender that keeps its window full over a link with the given rate and round-trip
    /// time. Returns the window size after `responses` acknowledgements.
    fn window_over(rate_bytes_per_s: u64, round_trip_us: u64, responses: usize) -> usize {
        const MAX_BYTES: usize = 1 << 30;
        let mut flow = Flow::default();
        let mut in_flight = std::collections::VecDeque::new();
        let mut bytes = 0;
        let mut free_at_us = 0;
        let mut now = Time(1);
        for _ in 0..responses {
            while bytes < flow.window_bytes(MAX_BYTES) {
                let size = flow.append_bytes(MAX_BYTES, 1 << 20);
                let sample = flow.sent(now, in_flight.is_empty());
                free_at_us = now.0.max(free_at_us) + size as u64 * 1_000_000 / rate_bytes_per_s;
                in_flight.push_back((free_at_us + round_trip_us, size, sample));
                bytes += size;
            }
            flow.limited(true);
            let (at_us, size, sample) = in_flight.pop_front().expect("something is in flight");
            now = Time(at_us);
            bytes -= size;
            flow.delivered(now, size, sample);
        }
        flow.window_bytes(MAX_BYTES)
    }

    #[test]
    fn window_is_twice_the_bandwidth_delay_product() {
        for (mib_per_s, round_trip_ms) in [(100, 10), (100, 100), (1_000, 1), (1_000, 200)] {
            let rate = mib_per_s << 20;
            let window = window_over(rate, round_trip_ms * 1_000, 4_000) as u64;
            let wanted = rate * (2 * round_trip_ms).max(QUEUE_US / 1_000) / 1_000;
            let range = wanted * 9 / 10..=wanted * 5 / 4;
            assert!(
                range.contains(&window),
                "{mib_per_s} MiB/s, {round_trip_ms} ms: {window} of {wanted}"
            );
        }
    }

    #[test]
    fn a_slow_link_gets_a_small_window() {
        // The first appends were large: each had a round trip of one second.
        assert!(window_over(1 << 20, 1_000, 400) <= 9 * MIN_WINDOW_BYTES / 4);
    }

    #[test]
    fn lagging_follower_gets_a_larger_window_within_limits() {
        for (mib_per_s, usual_mib, behind_mib) in
            [(1, 1, 1), (50, 5, 15), (200, 20, 32), (1_000, 100, 100)]
        {
            let rate = WindowedExtreme { now: Some(mib_per_s << 20), ..WindowedExtreme::default() };
            let flow = Flow { rate, ..Flow::default() };
            let full_at =
                |is_behind| (0..1024).find(|mib| !flow.has_space(mib << 20, 1 << 30, is_behind));
            assert_eq!([false, true].map(full_at), [Some(usual_mib), Some(behind_mib)]);
        }
    }

    #[test]
    fn a_short_queue_is_measured_at_the_latest_rate() {
        let mut flow = Flow::default();
        assert!(flow.delivers_soon(10_000) && !flow.delivers_soon(1_000_000));
        for (at_us, takes_us, is_soon) in [(0, 20_000, true), (50_000, 8_000_000, false)] {
            let sample = flow.sent(Time(at_us), true);
            flow.delivered(Time(at_us + takes_us), 1_000_000, sample);
            assert_eq!(flow.delivers_soon(1_000_000), is_soon);
        }
    }

    #[test]
    fn low_traffic_does_not_shrink_the_window() {
        let mut flow = Flow::default();
        for second in 1..100 {
            let now = Time(second * 1_000_000);
            let sample = flow.sent(now, true);
            flow.delivered(now.after(1_000), 100, sample);
        }
        assert_eq!(flow.window_bytes(1 << 30), INITIAL_WINDOW_BYTES);
    }
}
