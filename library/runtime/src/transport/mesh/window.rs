//! The send window of a tunnel, which makes relayed entries yield to all other traffic.
//!
//! A priority in the sender's own queue would not suffice: the queue of a full link is in the
//! kernel and in the routers, and may be on either link of the path. Nor does a bound on that queue
//! suffice: a few clients that wait for each response fill a thin link without a long queue. So the
//! tunnel also pauses, which bounds its share of the link's time.

use std::collections::VecDeque;
use std::time::Duration;

use tenure_net::{DelayControl, DelaySample};
use tenure_peer::{Lane, TUNNEL_WINDOW_BYTES};
use tokio::time::Instant;

/// The queueing delay that a tunnel may cause. It is well below the delay that limits clients'
/// writes.
const TARGET_DELAY: Duration = Duration::from_millis(150);
/// The delay that counts as the noise of scheduling, and causes no pause.
const NOISE: Duration = Duration::from_millis(10);
/// The length of a pause, as a multiple of the delay before it. The delay includes the time to
/// transmit the packets, so a tunnel occupies a thin link for at most a third of the time.
const PAUSE_FACTOR: u32 = 2;
/// The window of a bulk tunnel at its start, which has room for a TLS handshake.
const INITIAL_BYTES: usize = 8 << 10;
/// The window of a bulk tunnel on a link that other traffic fills.
pub(super) const MIN_BYTES: usize = 2 << 10;

/// The bytes that one end of a tunnel has written, and the other end has not read.
pub(super) struct SendWindow {
    lane: Lane,
    control: DelayControl,
    size_bytes: usize,
    write_offset: u64,
    /// The offset up to which the other end has read. At most `write_offset`.
    consumed_offset: u64,
    /// The end offset and the send time of each packet that the other end has not read in full.
    packets: VecDeque<(u64, Instant)>,
    /// The shortest round trip, which is taken to include no queueing.
    base_delay: Duration,
    /// The end of the latest pause.
    resume_at: Option<Instant>,
}

impl SendWindow {
    pub(super) fn new(lane: Lane) -> SendWindow {
        let min_bytes = match lane {
            Lane::Bulk => MIN_BYTES,
            // Heartbeats and votes wait for nothing.
            Lane::Urgent => TUNNEL_WINDOW_BYTES,
        };
        SendWindow {
            lane,
            control: DelayControl {
                target: TARGET_DELAY,
                min_bytes,
                max_bytes: TUNNEL_WINDOW_BYTES,
            },
            size_bytes: min_bytes.max(INITIAL_BYTES),
            write_offset: 0,
            consumed_offset: 0,
            packets: VecDeque::new(),
            base_delay: Duration::MAX,
            resume_at: None,
        }
    }

    fn in_flight_bytes(&self) -> usize {
        (self.write_offset - self.consumed_offset) as usize
    }

    pub(super) fn free_bytes(&self) -> usize {
        self.size_bytes.saturating_sub(self.in_flight_bytes())
    }

    /// Returns the end of the current pause, if there is one.
    pub(super) fn paused_until(&self) -> Option<Instant> {
        self.resume_at.filter(|&time| time > Instant::now())
    }

    /// Records that a packet is sent, and returns its offset.
    pub(super) fn on_sent(&mut self, bytes: usize) -> u64 {
        let offset = self.write_offset;
        self.write_offset += bytes as u64;
        self.packets.push_back((self.write_offset, Instant::now()));
        offset
    }

    /// Records that the other end has read up to `offset`. Returns false if that is impossible.
    pub(super) fn on_consumed(&mut self, offset: u64) -> bool {
        if !(self.consumed_offset..=self.write_offset).contains(&offset) {
            return false;
        }
        if let Some((_, sent_at)) = self.packets.iter().find(|&&(end, _)| end >= offset) {
            let round_trip = sent_at.elapsed();
            self.base_delay = self.base_delay.min(round_trip);
            let sample = DelaySample {
                bytes: (offset - self.consumed_offset) as usize,
                in_flight_bytes: self.in_flight_bytes(),
                delay: round_trip.saturating_sub(self.base_delay),
                // To yield quickly, a tunnel also gives up the bytes that only fill the path.
                base_delay: Duration::ZERO,
            };
            self.size_bytes = self.control.next_window(self.size_bytes, sample);
            if self.lane == Lane::Bulk && sample.delay > NOISE {
                // Beyond the target, the window shrinks instead.
                let pause = PAUSE_FACTOR * sample.delay.saturating_sub(NOISE).min(TARGET_DELAY);
                self.resume_at = self.resume_at.max(Some(Instant::now() + pause));
            }
        }
        self.packets.drain(..self.packets.partition_point(|&(end, _)| end <= offset));
        self.consumed_offset = offset;
        true
    }
}
