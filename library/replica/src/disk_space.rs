//! Whether there is space on the disks of this member and of the others.
//!
//! A member needs space for the next segment of its log and for its next checkpoint, which may have
//! to be written completely. Both are reserved in advance. While one of them cannot be reserved,
//! the member's disk is *short*. The member tells the others repeatedly, so that their information
//! about a member that is gone expires. The consequences are decided where writes are accepted.

use std::collections::BTreeMap;

use tenure_raft::{NodeId, Time};

use crate::Options;

/// What a member has said about its disk expires after this many intervals.
const BELIEVED_REPETITIONS: u64 = 4;

/// What is known of the space on the disks.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
pub(crate) struct DiskSpace {
    /// There was no space for the log's next segment.
    is_log_full: bool,
    /// How much space is reserved for the next checkpoint; none if that is not known, or may have
    /// changed.
    reserved_bytes: Option<u64>,
    /// Whether the last reservation was less than requested. (A state that has outgrown the
    /// reservation does not prove a lack of space: the worker may have been busy.)
    is_refused: bool,
    /// After a failed attempt the next one waits until then.
    retry_at: Option<Time>,
    /// Before this time no checkpoint is taken only to free space in the log.
    urgent_from: Time,
    is_short: bool,
    /// Until this time a short disk refuses no puts, because space is being freed.
    tolerated_until: Option<Time>,
    /// The state is larger than the operator allows.
    is_over_quota: bool,
    in_flight: InFlight,
    /// When the others were last told that this disk is short.
    told_at: Option<Time>,
    /// The other members that are short, and until when that is assumed.
    others: BTreeMap<NodeId, Time>,
}

/// Requests to the workers that are not answered yet.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
struct InFlight {
    /// To the checkpoint worker: reserve this much space.
    asked_bytes: Option<u64>,
    /// To the log worker: give up spare space.
    is_giving_up: bool,
}

impl DiskSpace {
    /// Whether this member's disk is short.
    pub(crate) fn is_short(&self) -> bool {
        self.is_short
    }

    /// Whether this member has space for clients' puts.
    pub(crate) fn has_space(&self) -> bool {
        (!self.is_short || self.tolerated_until.is_some()) && !self.is_over_quota
    }

    /// Lets puts go on until the workers have tried again to reserve their space.
    pub(crate) fn tolerate(&mut self, now: Time, options: &Options) {
        self.tolerated_until = Some(now.after(2 * options.space_retry_us));
    }

    /// Returns whether that time has just ended.
    pub(crate) fn end_tolerance(&mut self, now: Time) -> bool {
        self.tolerated_until.take_if(|until| *until <= now).is_some()
    }

    /// Whether a checkpoint should be taken so that the log can free a segment. If that does not
    /// help, it is repeated only from time to time.
    pub(crate) fn is_urgent(&self, now: Time) -> bool {
        self.is_log_full && self.urgent_from <= now
    }

    /// Such a checkpoint was taken.
    pub(crate) fn on_urgent(&mut self, now: Time, options: &Options) {
        self.urgent_from = now.after(options.space_retry_us);
    }

    /// Whether the log should give up space now; false while it is doing so.
    pub(crate) fn begin_giving_up(&mut self) -> bool {
        !std::mem::replace(&mut self.in_flight.is_giving_up, true)
    }

    /// The log has given up space.
    pub(crate) fn on_gave_up(&mut self) {
        self.in_flight.is_giving_up = false;
    }

    /// Whether any member lacks space.
    pub(crate) fn is_anybody_short(&self) -> bool {
        !self.has_space() || !self.others.is_empty()
    }

    /// Whether another member's disk is short.
    pub(crate) fn is_other_short(&self, other: NodeId) -> bool {
        self.others.contains_key(&other)
    }

    /// The other members whose disks are short.
    pub(crate) fn others(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.others.keys().copied()
    }

    /// The log worker has found space for the next segment, or has not.
    pub(crate) fn on_log_space(&mut self, is_lacking: bool) {
        self.is_log_full = is_lacking;
    }

    /// A checkpoint was written or has failed: it may have used the reserved space.
    pub(crate) fn on_reserve_used(&mut self) {
        // An unknown reservation can be requested at once.
        (self.reserved_bytes, self.retry_at) = (None, None);
    }

    /// The checkpoint worker has reserved this much. Returns whether other files should be given up
    /// for it.
    pub(crate) fn on_reserved(
        &mut self,
        now: Time,
        bytes: u64,
        needed_bytes: u64,
        options: &Options,
    ) -> bool {
        self.reserved_bytes = Some(bytes);
        self.is_refused = self.in_flight.asked_bytes.take().is_some_and(|asked| bytes < asked);
        let is_lacking = self.is_refused && is_too_little(bytes, needed_bytes, options);
        if is_lacking {
            self.retry_at = Some(now.after(options.space_retry_us));
        }
        is_lacking
    }

    /// How much space to reserve now, if that should change. At least `needed_bytes` are needed.
    pub(crate) fn ask(&mut self, now: Time, needed_bytes: u64, options: &Options) -> Option<u64> {
        if self.in_flight.asked_bytes.is_some() || self.retry_at.is_some_and(|at| now < at) {
            return None;
        }
        self.retry_at = None;
        // The margin above the needed bytes lets the state grow while more is requested.
        let wanted = needed_bytes + options.reserve_bytes;
        let is_enough = self.reserved_bytes.is_some_and(|reserved| {
            !is_too_little(reserved, needed_bytes, options) && reserved <= 2 * wanted
        });
        if is_enough {
            return None;
        }
        self.in_flight.asked_bytes = Some(wanted);
        Some(wanted)
    }

    /// Determines whether the state is larger than allowed. Returns whether that has changed.
    pub(crate) fn assess_quota(&mut self, store_bytes: u64, options: &Options) -> bool {
        let is_over_quota = options.quota_bytes.is_some_and(|quota| store_bytes > quota);
        std::mem::replace(&mut self.is_over_quota, is_over_quota) != is_over_quota
    }

    /// Determines whether the disk is short if this much is needed. Returns whether that has
    /// changed.
    pub(crate) fn reassess(&mut self, needed_bytes: u64) -> bool {
        let was_short = self.is_short;
        self.is_short = match self.reserved_bytes {
            Some(reserved) => self.is_log_full || self.is_refused && reserved < needed_bytes,
            // The reservation is unknown at the moment.
            None => self.is_log_full || was_short,
        };
        self.is_short != was_short
    }

    /// What to tell the others now, if anything.
    pub(crate) fn tell(&mut self, now: Time, is_news: bool, options: &Options) -> Option<bool> {
        let is_due = self.told_at.is_some_and(|at| at.after(options.space_retry_us) <= now);
        let lacks_space = !self.has_space();
        if is_news || lacks_space && is_due {
            self.told_at = lacks_space.then_some(now);
            Some(lacks_space)
        } else {
            None
        }
    }

    /// Another member has said whether it is short.
    pub(crate) fn on_told(&mut self, now: Time, from: NodeId, is_short: bool, options: &Options) {
        if is_short {
            self.others.insert(from, now.after(BELIEVED_REPETITIONS * options.space_retry_us));
        } else {
            self.others.remove(&from);
        }
    }

    /// Time has passed.
    pub(crate) fn expire(&mut self, now: Time) {
        self.others.retain(|_, until| *until > now);
    }

    /// When there may be something to do.
    pub(crate) fn next_deadline(&self, options: &Options) -> Time {
        let tell = self.told_at.map_or(Time::NEVER, |at| at.after(options.space_retry_us));
        let ask = self.retry_at.unwrap_or(Time::NEVER);
        self.others
            .values()
            .copied()
            .chain([tell, ask])
            .chain(self.tolerated_until)
            .min()
            .unwrap_or(Time::NEVER)
    }
}

/// Whether more space should be reserved now.
fn is_too_little(reserved_bytes: u64, needed_bytes: u64, options: &Options) -> bool {
    reserved_bytes < needed_bytes + options.reserve_bytes / 2
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn low_space_is_reported_only_after_a_failed_reservation() {
        let options = Options::default();
        let mut space = DiskSpace::default();
        let at = Time(1);
        let asked = space.ask(at, 20 * MIB, &options).expect("nothing is kept yet");
        assert_eq!(asked, 20 * MIB + options.reserve_bytes);
        assert!(!space.reassess(20 * MIB), "it is not known");
        // While the worker was busy, the state has outgrown the requested reservation.
        assert!(!space.on_reserved(at, asked, 200 * MIB, &options));
        assert!(!space.reassess(200 * MIB) && !space.is_short());
        let asked = space.ask(at, 200 * MIB, &options).expect("at once");
        assert!(!space.reassess(300 * MIB) && !space.is_short(), "it is being asked for");
        // Now there is no more space.
        assert!(space.on_reserved(at, 40 * MIB, 300 * MIB, &options));
        assert!(space.reassess(300 * MIB) && space.is_short());
        assert_eq!(space.ask(at, 300 * MIB, &options), None, "later");
        let later = at.after(options.space_retry_us);
        assert!(space.ask(later, 300 * MIB, &options).is_some_and(|again| again > asked));
        assert!(!space.reassess(300 * MIB) && space.is_short(), "until it is known better");
        assert!(!space.on_reserved(later, 300 * MIB + options.reserve_bytes, 300 * MIB, &options));
        assert!(space.reassess(300 * MIB) && !space.is_short());
    }
}
