//! Chooses the timer that a leader fires next.
//!
//! A rejection undoes a command, so a timer whose command is rejected stays the earliest one. Such
//! a timer is retried with a growing delay, and the later timers go first. Only a leader's
//! proposals depend on this, so it need not be replicated.

use std::collections::BTreeMap;

use tenure_runtime::{ClusterTime, Codec, Context, WallTime};

/// The first and the longest delay before a rejected timer fires again, in microseconds.
const MIN_DELAY_US: u64 = 1_000_000;
const MAX_DELAY_US: u64 = 60_000_000;

/// The time at which a timer fires. Both kinds of time convert into it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Deadline {
    /// A value of [`Context::time`], which stands still during an outage.
    Cluster(ClusterTime),
    /// A value of [`Context::wall_time`].
    Wall(WallTime),
}

impl Deadline {
    /// Whether the deadline has passed at the entry of `context`.
    pub fn is_due<E>(self, context: &Context<E>) -> bool {
        match self {
            Deadline::Cluster(time) => time <= context.time,
            Deadline::Wall(time) => time <= context.wall_time,
        }
    }
}

impl From<ClusterTime> for Deadline {
    fn from(time: ClusterTime) -> Deadline {
        Deadline::Cluster(time)
    }
}

impl From<WallTime> for Deadline {
    fn from(time: WallTime) -> Deadline {
        Deadline::Wall(time)
    }
}

/// The earliest timers of a database, whose commands have the type `C`.
#[derive(Debug)]
pub struct Timers<C> {
    timers: Vec<Timer<C>>,
    /// The positions in `timers` of the next timer in cluster time, and in wall-clock time.
    next: [Option<usize>; 2],
    failure: Option<String>,
}

#[derive(Debug)]
struct Timer<C> {
    deadline: Deadline,
    command: C,
    retry: Option<Retry>,
}

#[derive(Clone, Copy, Debug)]
struct Retry {
    at: ClusterTime,
    delay_us: u64,
}

impl<C> Timer<C> {
    fn fires_at(&self) -> Deadline {
        self.retry.map_or(self.deadline, |retry| Deadline::Cluster(retry.at))
    }
}

impl<C> Default for Timers<C> {
    fn default() -> Self {
        Timers { timers: Vec::new(), next: [None; 2], failure: None }
    }
}

impl<C: Codec + Clone> Timers<C> {
    /// The number of the earliest timers of each kind that [`Self::replace`] needs.
    pub fn limit(&self) -> usize {
        1 + self.timers.iter().filter(|timer| timer.retry.is_some()).count()
    }

    /// Takes the earliest timers after a transaction, or the reason why the data does not yield
    /// them. The member must go on then, because only a further command can correct the data.
    pub fn replace(&mut self, timers: Result<Vec<(Deadline, C)>, String>) {
        self.failure = timers.as_ref().err().cloned();
        let postponed = self.timers.drain(..).filter_map(|timer| {
            let retry = timer.retry?;
            Some(((timer.deadline, identity(&timer.command)), retry))
        });
        let postponed: BTreeMap<_, _> = postponed.collect();
        for (deadline, command) in timers.unwrap_or_default() {
            let retry = if postponed.is_empty() {
                None
            } else {
                postponed.get(&(deadline, identity(&command))).copied()
            };
            self.timers.push(Timer { deadline, command, retry });
        }
        self.next = [false, true].map(|is_wall| {
            let deadlines = self.timers.iter().map(Timer::fires_at).zip(0..);
            let of_kind =
                deadlines.filter(|(time, _)| matches!(time, Deadline::Wall(_)) == is_wall);
            of_kind.min().map(|(_, position)| position)
        });
    }

    /// Postpones the timers that have fired with a rejected command, from the next
    /// [`replace`](Self::replace) on.
    pub fn on_rejected<E>(&mut self, context: &Context<E>, command: &C) {
        let mut rejected = None;
        for timer in self.timers.iter_mut().filter(|timer| timer.fires_at().is_due(context)) {
            if identity(&timer.command) == *rejected.get_or_insert_with(|| identity(command)) {
                let doubled = |retry: Retry| MAX_DELAY_US.min(2 * retry.delay_us);
                let delay_us = timer.retry.map_or(MIN_DELAY_US, doubled);
                timer.retry = Some(Retry { at: ClusterTime(context.time.0 + delay_us), delay_us });
            }
        }
    }

    /// The reason why there are no timers, if the last [`replace`](Self::replace) has got one.
    pub fn failure(&self) -> Option<&str> {
        self.failure.as_deref()
    }

    /// The next timer in cluster time.
    pub fn next(&self) -> Option<(ClusterTime, &C)> {
        let timer = &self.timers[self.next[0]?];
        let Deadline::Cluster(time) = timer.fires_at() else { return None };
        Some((time, &timer.command))
    }

    /// The next timer in wall-clock time.
    pub fn next_wall(&self) -> Option<(WallTime, &C)> {
        let timer = &self.timers[self.next[1]?];
        let Deadline::Wall(time) = timer.fires_at() else { return None };
        Some((time, &timer.command))
    }
}

/// Returns bytes that are equal for equal commands. A command that cannot be encoded is never
/// proposed, so its bytes do not matter.
fn identity(command: &impl Codec) -> Vec<u8> {
    let mut bytes = Vec::new();
    let _ = command.encode_canonical(&mut bytes);
    bytes
}
