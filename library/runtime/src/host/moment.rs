//! Moments between which no time is overlooked.

use std::time::Duration;

use tokio::time::Instant;

/// A moment by both of the host's clocks. The monotonic one may stand still while the machine is
/// suspended, and the wall clock may be set back.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Moment {
    instant: Instant,
    unix_time: Duration,
}

impl Moment {
    /// Returns the present moment, at which the wall clock shows `unix_time`.
    pub(crate) fn now(unix_time: Duration) -> Moment {
        Moment { instant: Instant::now(), unix_time }
    }

    /// The time since `earlier`, by the clock that has moved further.
    pub(crate) fn since(self, earlier: Moment) -> Duration {
        (self.instant - earlier.instant).max(self.unix_time.abs_diff(earlier.unix_time))
    }

    pub(crate) fn is_after(self, other: Moment) -> bool {
        self.instant > other.instant
    }
}
