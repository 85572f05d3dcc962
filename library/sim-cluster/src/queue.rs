//! The event queue, in the order of simulated time.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

/// A queue of future events, ordered by time. Events with the same time keep the order in which
/// they were added.
#[derive(Clone, Debug)]
pub(crate) struct Queue<E> {
    /// The time, sequence number and slot of each event. The events themselves are in `slots`,
    /// because a heap moves its elements often.
    heap: BinaryHeap<Reverse<(u64, u64, u32)>>,
    slots: Vec<Option<E>>,
    free: Vec<u32>,
    added: u64,
}

impl<E> Default for Queue<E> {
    fn default() -> Queue<E> {
        Queue { heap: BinaryHeap::new(), slots: Vec::new(), free: Vec::new(), added: 0 }
    }
}

impl<E> Queue<E> {
    /// Schedules `event` for the simulated time `at_us`, in microseconds.
    pub(crate) fn add(&mut self, at_us: u64, event: E) {
        let slot = if let Some(slot) = self.free.pop() {
            self.slots[slot as usize] = Some(event);
            slot
        } else {
            self.slots.push(Some(event));
            self.slots.len() as u32 - 1
        };
        self.added += 1;
        self.heap.push(Reverse((at_us, self.added, slot)));
    }

    /// Postpones an event by `delay_us`, or removes it if that is `None`. The event is the one at
    /// `position` among those that match, in the order in which they were added.
    pub(crate) fn intercept(
        &mut self,
        is_match: impl Fn(&E) -> bool,
        position: usize,
        delay_us: Option<u64>,
    ) {
        let mut keys: Vec<_> = self.heap.iter().map(|Reverse(key)| *key).collect();
        keys.retain(|&(_, _, slot)| self.slots[slot as usize].as_ref().is_some_and(&is_match));
        keys.sort_unstable_by_key(|&(_, added, _)| added);
        let Some(&(at_us, added, slot)) = keys.get(position) else { return };
        self.heap.retain(|Reverse((_, _, other))| *other != slot);
        if let Some(delay_us) = delay_us {
            self.heap.push(Reverse((at_us.saturating_add(delay_us), added, slot)));
        } else {
            self.slots[slot as usize] = None;
            self.free.push(slot);
        }
    }

    /// The time of the next event.
    pub(crate) fn next_at_us(&self) -> Option<u64> {
        self.heap.peek().map(|Reverse((at_us, _, _))| *at_us)
    }

    /// Removes the earliest event, and returns it with its time.
    pub(crate) fn pop(&mut self) -> Option<(u64, E)> {
        let Reverse((at_us, _, slot)) = self.heap.pop()?;
        self.free.push(slot);
        let event = self.slots[slot as usize].take().expect("a slot in the heap is taken");
        Some((at_us, event))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_come_by_time_and_then_in_the_order_they_were_added() {
        let mut queue = Queue::default();
        for (at_us, event) in [(5, "c"), (1, "a"), (5, "d"), (3, "b")] {
            queue.add(at_us, event);
        }
        assert_eq!(queue.next_at_us(), Some(1));
        let order: Vec<_> = std::iter::from_fn(|| queue.pop()).collect();
        assert_eq!(order, [(1, "a"), (3, "b"), (5, "c"), (5, "d")]);
    }
}
