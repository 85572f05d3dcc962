//! Reports the progress of a replay on standard error.

use std::time::{Duration, Instant};

use tenure_backup::Observer;
use tenure_kv::Kv;

use crate::stderr;

const INTERVAL: Duration = Duration::from_secs(2);

/// An observer that prints the progress of a backup's replay at most once per `INTERVAL`, so a
/// short replay prints nothing. The field is the time at which it last printed, or at which it was
/// created.
pub(super) struct Progress(Instant);

impl Progress {
    pub(super) fn new() -> Progress {
        Progress(Instant::now())
    }
}

impl Observer<Kv> for Progress {
    fn on_progress(&mut self, done: usize, total: usize) {
        if self.0.elapsed() >= INTERVAL {
            self.0 = Instant::now();
            stderr::print_line(&format!(
                "read {done} of {total} objects ({} %)",
                100 * done / total
            ));
        }
    }
}
