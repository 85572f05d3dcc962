//! One stream: its watches, and the queued responses.

mod catch_up;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use super::event::SharedEvent;
use super::events::{Events, Source};
use super::intervals::KeyRange;
use super::large::LargeRevision;
use super::{ALL_WATCHES, WatchBody, WatchBounds, WatchFilter, WatchRequest, WatchResponse};

/// The revision from which a watch continues, and whether the watch is up to date or is catching up
/// from the MVCC history.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Position {
    /// The watch receives changes as they are applied, from this revision on.
    Live { from: i64 },
    /// The watch is behind, and reads the MVCC history from this revision on when its stream's
    /// response queue has space.
    Cursor { next: i64 },
}

/// The memory of a watch besides its keys, in bytes: a measured average that covers its entries in
/// the stream and in the index of all watches.
const WATCH_BYTES: usize = 512;
/// The work of adding a watch to an index, or removing it, in the unit of `Watches::work`.
pub(super) const WATCH_WORK: usize = 4;
/// The maximum number of watches of a stream that gets eager progress notifications. Each watch
/// needs its own, so one request could otherwise cause millions.
const MAX_EAGER_WATCHES: usize = 16;

/// The capacity for the events of one revision, for watches that are up to date.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Capacity {
    /// The queues of all streams together have space.
    Available,
    /// The queues are full. A watch falls behind if it wants an event.
    Full,
    /// Matching has taken too long. A watch falls behind even if it does not want the event.
    Overloaded,
}

/// The state and the options of one watch.
#[derive(Clone, Debug)]
pub(super) struct Watch {
    pub(super) range: KeyRange,
    pub(super) position: Position,
    filter: WatchFilter,
    form: Form,
    pub(super) progress_notify: bool,
    /// Whether events were queued for the watch since progress notifications were last due.
    pub(super) had_events: bool,
    /// Whether the watch is in the index in which changes are looked up. A watch that is up to date
    /// always is. One that is behind leaves the index when a change next finds it there.
    pub(super) is_indexed: bool,
}

impl Watch {
    pub(super) fn new(request: &WatchRequest, range: KeyRange, position: Position) -> Watch {
        let &WatchRequest { filter, prev_kv, fragment, progress_notify, .. } = request;
        let form = Form { prev_kv, fragment };
        let is_indexed = matches!(position, Position::Live { .. });
        Watch { range, position, filter, form, progress_notify, had_events: false, is_indexed }
    }

    fn bytes(&self) -> usize {
        WATCH_BYTES + self.range.len()
    }

    fn leave_index(&mut self) -> Option<KeyRange> {
        std::mem::take(&mut self.is_indexed).then(|| self.range.clone())
    }

    pub(super) fn wants_previous(&self) -> bool {
        self.form.prev_kv
    }

    /// Returns the watch's events in `large`, a revision with many changes that all watches share;
    /// `None` if no change matches.
    fn view(&self, large: &Arc<LargeRevision>) -> Option<Events> {
        let view = large.view(&self.range, self.filter, self.form.prev_kv)?;
        Some(Events(Source::Large(Box::new(view))))
    }
}

/// The options of a watch that determine the form of its responses.
#[derive(Clone, Copy, Debug)]
struct Form {
    prev_kv: bool,
    fragment: bool,
}

/// An element of a stream's queue: a response without events, or a batch of responses with events.
#[derive(Clone, Debug)]
enum Queued {
    Control(WatchResponse),
    /// A batch with one response for each of these watches, by watch id. Until the first of them is
    /// sent, later changes are added to the batch. So a client that is behind gets few large
    /// responses, and the responses for one revision stay in the order of the watches.
    Changes(BTreeMap<i64, Pending>),
}

/// A queued response with events.
#[derive(Clone, Debug)]
struct Pending {
    /// The revision up to which the response covers the watch's changes.
    revision: i64,
    events: Events,
    bytes: usize,
    fragment: bool,
}

/// The scheduling state of a stream: whether the caller knows that it has responses to send.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(super) enum Turn {
    /// The stream has nothing to send.
    #[default]
    Idle,
    /// The stream is in the ready queue, and `next_ready` will return it.
    InLine,
    /// The stream is being drained: `Watches::next_ready` has returned it, and the caller takes its
    /// responses until there are none.
    Served,
}

/// The watches and the response queue of one stream.
#[derive(Clone, Debug, Default)]
pub(super) struct Stream {
    pub(super) watches: BTreeMap<i64, Watch>,
    /// The approximate memory of the watches, in bytes.
    watch_bytes: usize,
    /// The number of watches that want `prev_kv`.
    with_previous: usize,
    next_id: i64,
    queue: VecDeque<Queued>,
    /// Whether changes of later revisions may still be added to the last batch of responses in the
    /// queue. False once sending that batch has begun.
    is_open: bool,
    /// The number of queued responses.
    queued_responses: usize,
    /// The size of the queued events, in bytes.
    queued_bytes: usize,
    /// The number of queued responses without events.
    queued_control_responses: usize,
    /// The ids of the watches that are behind.
    pub(super) behind: BTreeSet<i64>,
    /// The watch id at which the next pass over the history begins to choose its watches.
    next_behind: i64,
    pub(super) wants_progress: bool,
    /// The id of the watch with a future start revision that last delayed a progress response.
    blocking_watch: i64,
    /// The number of responses sent since the stream last read the history for its watches that are
    /// behind.
    sent_since_pass: usize,
    pub(super) turn: Turn,
}

impl Stream {
    /// Returns the id for a new watch: `wanted`, or the next free id if `wanted` is 0. Returns
    /// `None` if `wanted` is in use.
    pub(super) fn assign_id(&mut self, wanted: i64) -> Option<i64> {
        if wanted != 0 {
            return (!self.watches.contains_key(&wanted)).then_some(wanted);
        }
        while self.watches.contains_key(&self.next_id) {
            self.next_id += 1;
        }
        let id = self.next_id;
        self.next_id += 1;
        Some(id)
    }

    /// Appends a response without events to the queue.
    ///
    /// No limit applies here: the number of these responses depends on the client's requests, which
    /// the caller limits, and periodic progress notifications go only to streams with an empty
    /// queue.
    pub(super) fn push_control(&mut self, revision: Option<i64>, watch_id: i64, body: WatchBody) {
        self.queued_control_responses += 1;
        self.queued_responses += 1;
        self.queue.push_back(Queued::Control(WatchResponse { revision, watch_id, body }));
    }

    pub(super) fn add_watch(&mut self, id: i64, watch: Watch) {
        self.watch_bytes += watch.bytes();
        self.with_previous += usize::from(watch.wants_previous());
        self.watches.insert(id, watch);
    }

    /// The approximate memory of the watches, in bytes.
    pub(super) fn watch_bytes(&self) -> usize {
        self.watch_bytes
    }

    /// The size of the queued events, in bytes.
    pub(super) fn queued_bytes(&self) -> usize {
        self.queued_bytes
    }

    /// The number of queued responses without events.
    pub(super) fn control_responses(&self) -> usize {
        self.queued_control_responses
    }

    /// Whether there may be anything to send: a queued response, or a watch that is behind and has
    /// history to read.
    pub(super) fn has_something(&self) -> bool {
        !self.queue.is_empty() || !self.behind.is_empty()
    }

    pub(super) fn queue_is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    /// Returns the watch's response in the last element of the queue, if changes up to the revision
    /// `until` can be added to that response. Changes of the response's own revision can always be
    /// added, so that a revision is never split.
    fn extendable(
        &mut self,
        watch_id: i64,
        until: i64,
        bounds: &WatchBounds,
    ) -> Option<&mut Pending> {
        let Some(Queued::Changes(batch)) = self.queue.back_mut() else { return None };
        let is_open = self.is_open;
        let fits = |last: &Pending| {
            matches!(last.events.0, Source::List(_))
                && (last.revision == until || is_open && last.bytes < bounds.response_bytes)
        };
        batch.get_mut(&watch_id).filter(|last| fits(last))
    }

    /// Queues a change for a watch that is up to date. If this stream's queue is full, or there is
    /// no `capacity`, the watch falls behind instead, and reads the history later. A revision is
    /// never reported partially.
    ///
    /// Returns the watch's range if the watch is behind, and must now leave the index.
    pub(super) fn push_live(
        &mut self,
        watch_id: i64,
        found: &SharedEvent,
        capacity: Capacity,
        bounds: &WatchBounds,
    ) -> Option<KeyRange> {
        let revision = found.record.revision().main;
        let last = self.extendable(watch_id, revision, bounds).map(|last| last.revision);
        let goes_on = last == Some(revision);
        let has_space = capacity == Capacity::Available
            && self.queued_bytes < bounds.queue_bytes
            && (last.is_some()
                || self.queued_responses < bounds.queue_responses.max(self.watches.len()));
        let watch = self.watches.get_mut(&watch_id)?;
        let Position::Live { from } = watch.position else { return watch.leave_index() };
        let is_wanted = from <= revision && watch.filter.wants(&found.record);
        if !is_wanted && capacity != Capacity::Overloaded {
            return None;
        }
        if !has_space && !goes_on {
            watch.position = Position::Cursor { next: revision.max(from) };
            self.behind.insert(watch_id);
            return watch.leave_index();
        }
        watch.had_events = true;
        let form = watch.form;
        let event = Source::List(vec![found.event(form.prev_kv).clone()]);
        self.add((watch_id, form), revision, Events(event), bounds);
        None
    }

    /// Whether any watch of the stream wants `prev_kv` in its events.
    pub(super) fn wants_previous(&self) -> bool {
        self.with_previous > 0
    }

    /// Queues the events of `large`, a revision with many changes, for the up-to-date watches that
    /// it matches. If the queues are full, those watches fall behind instead, and read the history
    /// later.
    pub(super) fn push_large(
        &mut self,
        revision: i64,
        large: &Arc<LargeRevision>,
        has_space: bool,
        bounds: &WatchBounds,
    ) {
        let has_space = has_space
            && self.queued_bytes < bounds.queue_bytes
            && self.queued_responses <= bounds.queue_responses.max(self.watches.len());
        let mut views = Vec::new();
        for (&id, watch) in &mut self.watches {
            let is_live = matches!(watch.position, Position::Live { from } if from <= revision);
            let Some(events) = is_live.then(|| watch.view(large)).flatten() else { continue };
            if has_space {
                watch.had_events = true;
                views.push(((id, watch.form), events));
            } else {
                watch.position = Position::Cursor { next: revision };
                self.behind.insert(id);
            }
        }
        for (watch, events) in views {
            self.add(watch, revision, events, bounds);
        }
    }

    /// Adds events to the watch's last response if that can be extended, or else queues a new
    /// response.
    fn add(
        &mut self,
        (watch_id, form): (i64, Form),
        until: i64,
        mut more: Events,
        bounds: &WatchBounds,
    ) {
        let more_bytes = more.bytes();
        self.queued_bytes += more_bytes;
        if let Source::List(more) = &mut more.0
            && let Some(last) = self.extendable(watch_id, until, bounds)
            && let Source::List(events) = &mut last.events.0
        {
            last.revision = until;
            last.bytes += more_bytes;
            events.append(more);
            return;
        }
        self.queued_responses += 1;
        let pending =
            Pending { revision: until, events: more, bytes: more_bytes, fragment: form.fragment };
        match self.queue.back_mut() {
            Some(Queued::Changes(batch)) if self.is_open && !batch.contains_key(&watch_id) => {
                batch.insert(watch_id, pending);
            }
            _ => {
                self.queue.push_back(Queued::Changes(BTreeMap::from([(watch_id, pending)])));
                self.is_open = true;
            }
        }
    }

    /// Whether to read the history now for the watches that are behind. This is done when the queue
    /// is empty, and at intervals while it has space, so that busy up-to-date watches cannot starve
    /// them.
    pub(super) fn is_pass_due(&self, bounds: &WatchBounds) -> bool {
        let is_overdue = self.sent_since_pass >= bounds.pass_interval;
        !self.behind.is_empty()
            && (self.queue.is_empty() || is_overdue && self.queued_bytes < bounds.queue_bytes)
    }

    /// Removes and returns the next queued response, or its next fragment.
    pub(super) fn pop(&mut self, bounds: &WatchBounds) -> Option<WatchResponse> {
        let next = self.queue.pop_front()?;
        self.sent_since_pass += 1;
        match next {
            Queued::Control(response) => {
                self.queued_control_responses -= 1;
                self.queued_responses -= 1;
                Some(response)
            }
            Queued::Changes(mut batch) => {
                let (watch_id, Pending { revision, mut events, bytes, fragment }) =
                    batch.pop_first().expect("an empty batch is removed");
                let rest = if fragment { events.split_off(bounds.fragment_bytes) } else { None };
                let rest_bytes = rest.as_ref().map_or(0, Events::bytes);
                self.queued_bytes -= bytes - rest_bytes;
                let is_fragment = rest.is_some();
                if let Some(rest) = rest {
                    let rest = Pending { revision, events: rest, bytes: rest_bytes, fragment };
                    batch.insert(watch_id, rest);
                } else {
                    self.queued_responses -= 1;
                }
                if self.queue.is_empty() {
                    self.is_open = false;
                }
                if !batch.is_empty() {
                    self.queue.push_front(Queued::Changes(batch));
                }
                let body = WatchBody::Events { events, is_fragment };
                Some(WatchResponse { revision: Some(revision), watch_id, body })
            }
        }
    }

    /// Removes a watch. Its queued responses are still sent, because a later progress response
    /// promises that all earlier events were delivered.
    pub(super) fn remove(&mut self, watch_id: i64) -> Option<Watch> {
        let watch = self.watches.remove(&watch_id)?;
        self.watch_bytes -= watch.bytes();
        self.with_previous -= usize::from(watch.wants_previous());
        self.behind.remove(&watch_id);
        Some(watch)
    }

    /// Whether the stream has at least one watch, and none of its watches is behind or has a start
    /// revision above `revision + 1`.
    fn is_caught_up(&mut self, revision: i64) -> bool {
        let is_there = |watch: &Watch| match watch.position {
            Position::Live { from } => from <= revision + 1,
            Position::Cursor { .. } => false,
        };
        if !self.behind.is_empty() || self.watches.is_empty() {
            return false;
        }
        // A pending request is checked after each write, so the search resumes where it ended.
        let resume_at = self.blocking_watch;
        let mut all = self.watches.range(resume_at..).chain(self.watches.range(..resume_at));
        let Some((&id, _)) = all.find(|(_, watch)| !is_there(watch)) else { return true };
        self.blocking_watch = id;
        false
    }

    /// Reports `revision` to the watches with `progress_notify` that are up to date, unless an
    /// earlier notification may still be queued.
    pub(super) fn push_progress(&mut self, revision: i64) {
        if self.queued_control_responses > 0 || self.watches.len() > MAX_EAGER_WATCHES {
            return;
        }
        self.push_progress_if(revision, |watch| watch.progress_notify);
    }

    /// Reports `revision` to the selected watches, if they are up to date.
    pub(super) fn push_progress_if(&mut self, revision: i64, is_selected: fn(&Watch) -> bool) {
        let is_due = |watch: &Watch| {
            is_selected(watch)
                && matches!(watch.position, Position::Live { from } if from <= revision + 1)
        };
        let due = self.watches.iter().filter(|(_, watch)| is_due(watch));
        for id in due.map(|(&id, _)| id).collect::<Vec<_>>() {
            self.push_control(Some(revision), id, WatchBody::Progress);
        }
    }

    /// Queues the response to a pending progress request, if all watches have caught up.
    pub(super) fn respond_progress(&mut self, revision: i64) {
        if self.wants_progress && self.is_caught_up(revision) {
            self.wants_progress = false;
            self.push_control(Some(revision), ALL_WATCHES, WatchBody::Progress);
        }
    }
}
