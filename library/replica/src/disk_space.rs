//! Tracks whether this member and its peers have enough disk space.
//!
//! A member needs space for the next segment of its log, and for its next checkpoint, which may
//! have to contain the whole state. Both are reserved in advance. While either reservation fails,
//! the member's disk is *short*. A short member reports that to its peers periodically, and the
//! reports expire, so that a member that has gone down is not considered short forever. Commands
//! that need space are rejected while the members with space do not form a quorum.

use std::collections::BTreeMap;

use tenure_raft::quorum::quorum_value;
use tenure_raft::{Node, NodeId, Quorum, Time};

use crate::Options;

/// The lifetime of a peer's report that it lacks disk space, as a multiple of `space_retry_us`.
const REPORT_EXPIRY_INTERVALS: u64 = 4;

/// The disk space status of this member and its peers.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
pub(crate) struct DiskSpace {
    /// Whether the last attempt to allocate the log's next segment failed for lack of space.
    is_log_full: bool,
    /// The space reserved for the next checkpoint, in bytes. `None` if the amount is unknown or may
    /// have changed.
    reserved_bytes: Option<u64>,
    /// Whether the checkpoint worker reserved less disk space than it was last asked to. A
    /// reservation that is too small proves a lack of space only if this flag is set. Otherwise the
    /// state may simply have grown since the request.
    is_refused: bool,
    /// The earliest time to try again to reserve disk space for the next checkpoint, after a
    /// failure.
    retry_at: Option<Time>,
    /// The earliest time for another checkpoint whose only purpose is to free space in the log.
    urgent_from: Time,
    is_short: bool,
    /// The end of a grace period in which writes are accepted although the disk is low on space,
    /// because space is being freed.
    tolerated_until: Option<Time>,
    /// Whether the state is larger than `Options::quota_bytes`.
    is_over_quota: bool,
    in_flight: InFlight,
    /// The time of the last report to the peers, while this member lacks space.
    told_at: Option<Time>,
    /// The peers that have reported a lack of space, each with the time at which its report
    /// expires.
    others: BTreeMap<NodeId, Time>,
}

/// The jobs concerning disk space that the workers have not completed yet.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
struct InFlight {
    /// The number of bytes that the checkpoint worker has been requested to reserve.
    asked_bytes: Option<u64>,
    /// Whether the log worker has been requested to delete the files that it keeps for future log
    /// segments.
    is_giving_up: bool,
}

impl DiskSpace {
    /// Whether this member's disk is low on space: the space for the log's next segment or for the
    /// next checkpoint could not be reserved.
    pub(crate) fn is_short(&self) -> bool {
        self.is_short
    }

    /// Whether this member has space for commands that need it: the state is within its quota, and
    /// the disk either is not low on space, or is in a grace period while space is being freed.
    pub(crate) fn has_space(&self) -> bool {
        (!self.is_short || self.tolerated_until.is_some()) && !self.is_over_quota
    }

    /// Starts a grace period in which writes are accepted although the disk is low on space. It
    /// lasts long enough for the log and checkpoint workers to try again to reserve space.
    pub(crate) fn tolerate(&mut self, now: Time, options: &Options) {
        self.tolerated_until = Some(now.after(2 * options.space_retry_us));
    }

    /// Ends the grace period in which writes are accepted despite low disk space, if it has
    /// expired. Returns whether this call ended it.
    pub(crate) fn end_tolerance(&mut self, now: Time) -> bool {
        self.tolerated_until.take_if(|until| *until <= now).is_some()
    }

    /// Whether a checkpoint should be taken now so that the log can free a segment. Such
    /// checkpoints are rate limited, because they may not help.
    pub(crate) fn is_urgent(&self, now: Time) -> bool {
        self.is_log_full && self.urgent_from <= now
    }

    /// Records that a checkpoint was begun to free space in the log, which delays the next such
    /// checkpoint.
    pub(crate) fn on_urgent(&mut self, now: Time, options: &Options) {
        self.urgent_from = now.after(options.space_retry_us);
    }

    /// Records a request to the log worker to delete the files that it keeps for future segments.
    /// Returns false if such a request is already in flight.
    pub(crate) fn begin_giving_up(&mut self) -> bool {
        !std::mem::replace(&mut self.in_flight.is_giving_up, true)
    }

    /// Records that the log worker has deleted the files that it kept for future segments.
    pub(crate) fn on_gave_up(&mut self) {
        self.in_flight.is_giving_up = false;
    }

    /// Whether commands that need space are rejected, because the members that have space do not
    /// form a quorum.
    ///
    /// A single member with a full disk is tolerated like a member that is down, and keeps running
    /// as long as it can.
    pub(crate) fn refuses_puts(&self, node: &Node) -> bool {
        let own_id = node.id();
        let has_space = |id: NodeId| {
            if id == own_id { self.has_space() } else { !self.is_other_short(id) }
        };
        self.is_anybody_short() && !quorum_value(node.configuration(), Quorum::Commit, has_space)
    }

    /// Whether another voter is known to lack space.
    pub(crate) fn is_any_voter_short(&self, node: &Node) -> bool {
        self.others().any(|id| node.configuration().is_voter(id))
    }

    /// Returns the members that are known to lack space, including this member, ascending by id.
    /// Other members that are read replicas are omitted, because no write depends on their space.
    pub(crate) fn short_members(&self, node: &Node) -> Vec<NodeId> {
        let own = (!self.has_space()).then_some(node.id());
        let others = self.others().filter(|&id| !node.configuration().is_read_replica(id));
        let mut short: Vec<NodeId> = own.into_iter().chain(others).collect();
        short.sort_unstable();
        short
    }

    /// Whether any member lacks space.
    fn is_anybody_short(&self) -> bool {
        !self.has_space() || !self.others.is_empty()
    }

    /// Whether the peer `other` has reported a lack of space.
    fn is_other_short(&self, other: NodeId) -> bool {
        self.others.contains_key(&other)
    }

    /// The peers that have reported a lack of space.
    fn others(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.others.keys().copied()
    }

    /// Records whether the log worker lacks space for the next segment.
    pub(crate) fn on_log_space(&mut self, is_lacking: bool) {
        self.is_log_full = is_lacking;
    }

    /// Marks the amount of reserved disk space as unknown after a checkpoint has succeeded or
    /// failed, because the checkpoint may have used that space.
    pub(crate) fn on_reserve_used(&mut self) {
        // Clearing `retry_at` allows a new reservation to be requested immediately.
        (self.reserved_bytes, self.retry_at) = (None, None);
    }

    /// Records that the checkpoint worker has reserved `bytes`. Returns whether that is too little,
    /// so that other files should be deleted to make room.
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

    /// Returns the disk space that the checkpoint worker should now be asked to reserve, in bytes,
    /// and records that request as in flight. Returns `None` if no request is due. The next
    /// checkpoint needs `needed_bytes`.
    pub(crate) fn next_reservation(
        &mut self,
        now: Time,
        needed_bytes: u64,
        options: &Options,
    ) -> Option<u64> {
        if self.in_flight.asked_bytes.is_some() || self.retry_at.is_some_and(|at| now < at) {
            return None;
        }
        self.retry_at = None;
        // The margin lets the state grow while the next, larger reservation is in flight.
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

    /// Updates whether a state of `store_bytes` exceeds the quota. Returns whether the result has
    /// changed.
    pub(crate) fn assess_quota(&mut self, store_bytes: u64, options: &Options) -> bool {
        let is_over_quota = options.quota_bytes.is_some_and(|quota| store_bytes > quota);
        std::mem::replace(&mut self.is_over_quota, is_over_quota) != is_over_quota
    }

    /// Updates whether the disk is low on space, given that the next checkpoint needs
    /// `needed_bytes`. Returns whether the result has changed.
    pub(crate) fn reassess(&mut self, needed_bytes: u64) -> bool {
        let was_short = self.is_short;
        self.is_short = match self.reserved_bytes {
            Some(reserved) => self.is_log_full || self.is_refused && reserved < needed_bytes,
            // The reservation is unknown at the moment.
            None => self.is_log_full || was_short,
        };
        self.is_short != was_short
    }

    /// Returns whether this member lacks space, if a report to the peers is due, and `None`
    /// otherwise. A report is due after a change (`is_news`), and periodically while space is
    /// lacking.
    pub(crate) fn next_report(
        &mut self,
        now: Time,
        is_news: bool,
        options: &Options,
    ) -> Option<bool> {
        let is_due = self.told_at.is_some_and(|at| at.after(options.space_retry_us) <= now);
        let lacks_space = !self.has_space();
        if is_news || lacks_space && is_due {
            self.told_at = lacks_space.then_some(now);
            Some(lacks_space)
        } else {
            None
        }
    }

    /// Records a peer's report of whether it lacks space.
    pub(crate) fn on_report(&mut self, now: Time, from: NodeId, is_short: bool, options: &Options) {
        if is_short {
            self.others.insert(from, now.after(REPORT_EXPIRY_INTERVALS * options.space_retry_us));
        } else {
            self.others.remove(&from);
        }
    }

    /// Drops the peers' reports that have expired.
    pub(crate) fn expire(&mut self, now: Time) {
        self.others.retain(|_, until| *until > now);
    }

    /// The earliest time at which a timer of this struct expires: this member must repeat its
    /// report of low space or try again to reserve space, a peer's report expires, or the grace
    /// period for writes ends.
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

/// Whether the reserved disk space should be enlarged, because it exceeds `needed_bytes` by less
/// than half of `Options::reserve_bytes`.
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
        let asked = space.next_reservation(at, 20 * MIB, &options).expect("nothing is kept yet");
        assert_eq!(asked, 20 * MIB + options.reserve_bytes);
        assert!(!space.reassess(20 * MIB), "it is not known");
        // While the worker was busy, the state has outgrown the requested reservation.
        assert!(!space.on_reserved(at, asked, 200 * MIB, &options));
        assert!(!space.reassess(200 * MIB) && !space.is_short());
        let asked = space.next_reservation(at, 200 * MIB, &options).expect("at once");
        assert!(!space.reassess(300 * MIB) && !space.is_short(), "it is being asked for");
        // Now there is no more space.
        assert!(space.on_reserved(at, 40 * MIB, 300 * MIB, &options));
        assert!(space.reassess(300 * MIB) && space.is_short());
        assert_eq!(space.next_reservation(at, 300 * MIB, &options), None, "later");
        let later = at.after(options.space_retry_us);
        assert!(
            space.next_reservation(later, 300 * MIB, &options).is_some_and(|again| again > asked)
        );
        assert!(!space.reassess(300 * MIB) && space.is_short(), "until it is known better");
        assert!(!space.on_reserved(later, 300 * MIB + options.reserve_bytes, 300 * MIB, &options));
        assert!(space.reassess(300 * MIB) && !space.is_short());
    }
}
