//! Clients that watch keys. Each has a stream on one member for a while, and then resumes on any
//! member after the last revision that it received. It does so when its member crashes, when the
//! revisions that it needs are compacted, or at random.

use tenure_sim_cluster::{CERTAIN_PPM, Random};
use tenure_store::watch::{WatchBody, WatchRequest, WatchResponse};

use super::keys::{MAX_KEYS, end_of, name_of};

/// All watchers of a run.
#[derive(Clone, Debug)]
pub(crate) struct Watchers {
    pub(crate) each: Vec<Watcher>,
    pub(crate) random: Random,
    /// Whether the run is ending: watchers read all available responses, and no longer change
    /// members.
    pub(crate) is_over: bool,
}

/// A client that watches a range of keys.
#[derive(Clone, Debug)]
pub(crate) struct Watcher {
    pub(crate) keys: [u8; 2],
    /// The first revision that the watcher has not received yet.
    pub(crate) next: i64,
    /// The machine that serves the watcher's stream; `None` while it has no stream.
    pub(crate) at: Option<usize>,
    /// Whether the watcher reads every response as soon as it is available.
    pub(crate) is_quick: bool,
}

impl Watchers {
    pub(crate) fn new(count: usize, keys: u8, mut random: Random) -> Watchers {
        let last = u64::from(keys.min(MAX_KEYS)) - 1;
        let each = (0..count).map(|_| {
            let first = random.below(last + 1);
            let keys = [first as u8, random.between(first, last) as u8];
            Watcher { keys, next: 1, at: None, is_quick: random.chance(CERTAIN_PPM / 2) }
        });
        Watchers { each: each.collect(), random, is_over: false }
    }

    /// Drops all watch streams on `machine`, whose process has exited.
    pub(crate) fn forget(&mut self, machine: usize) {
        for watcher in &mut self.each {
            watcher.at.take_if(|at| *at == machine);
        }
    }
}

impl Watcher {
    /// Builds the request that creates or resumes this watcher's watch.
    pub(crate) fn request(&self) -> WatchRequest {
        let [first, last] = self.keys;
        WatchRequest {
            key: name_of(first),
            range_end: end_of(last),
            start_revision: self.next,
            prev_kv: first % 2 == 0,
            ..WatchRequest::default()
        }
    }
}

/// The first revision that a watcher still needs after `response`, given that it needed `next`
/// before.
pub(crate) fn next_after(next: i64, response: &WatchResponse) -> i64 {
    let until = response.revision.unwrap_or(0);
    match response.body {
        WatchBody::Events { .. } | WatchBody::Progress => next.max(until + 1),
        WatchBody::Compacted { compact_revision } => compact_revision,
        WatchBody::Created | WatchBody::Refused(_) | WatchBody::Canceled => next,
    }
}
