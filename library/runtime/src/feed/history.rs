//! The latest events of a member's state machine, from which feeds are served.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};

use tenure_raft::Index;
use tenure_replica::{Notice, Replica, StateReplaced};

/// The place of an event among all events of a cluster, which is the same on every member.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(super) struct Place {
    pub(super) index: Index,
    /// The number of earlier events of the same entry.
    pub(super) number: u32,
}

impl Place {
    /// The place after all events of the entry at `index`.
    pub(super) fn after(index: Index) -> Place {
        Place { index, number: u32::MAX }
    }
}

/// The error for a place that is followed by events which this member does not have.
pub(super) struct Gap;

/// A bounded queue of events, which the event loop fills.
pub(crate) struct EventHistory {
    capacity: usize,
    retained: Mutex<Retained>,
}

struct Retained {
    /// All events after this place are in `events`.
    start: Place,
    events: VecDeque<(Place, Notice)>,
}

impl EventHistory {
    pub(crate) fn new(capacity: usize, replica: &Replica) -> EventHistory {
        let index = replica.machine_index().expect("a member begins with its state");
        let retained = Retained { start: Place::after(index), events: VecDeque::new() };
        EventHistory { capacity, retained: Mutex::new(retained) }
    }

    pub(crate) fn push(&self, notice: &Notice) {
        let index = notice.index();
        let mut retained = self.lock();
        if self.capacity == 0 || notice.get::<StateReplaced>().is_some() {
            retained.start = Place::after(index);
            retained.events.clear();
        }
        if Place::after(index) <= retained.start {
            return;
        }
        let previous = retained.events.back().filter(|(place, _)| place.index == index);
        let number = previous.map_or(0, |(place, _)| place.number + 1);
        retained.events.push_back((Place { index, number }, notice.clone()));
        if retained.events.len() > self.capacity
            && let Some((place, _)) = retained.events.pop_front()
        {
            retained.start = place;
        }
    }

    /// Returns the event that follows `place`, or `None` if there is none yet.
    pub(super) fn next_after(&self, place: Place) -> Result<Option<(Place, Notice)>, Gap> {
        let retained = self.lock();
        if place < retained.start {
            return Err(Gap);
        }
        let position = retained.events.partition_point(|(other, _)| *other <= place);
        Ok(retained.events.get(position).cloned())
    }

    fn lock(&self) -> MutexGuard<'_, Retained> {
        self.retained.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
