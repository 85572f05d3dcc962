//! All watches of one member.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::event::SharedEvent;
use super::history_index::HistoryIndex;
use super::intervals::{Intervals, KeyRange};
use super::matching::{LargeRevisions, Matches};
use super::stream::{Capacity, Position, Stream, Turn, WATCH_WORK, Watch};
use super::{
    ALL_WATCHES, Changes, StreamId, WatchBody, WatchBounds, WatchRefusal, WatchRequest,
    WatchResponse,
};
use crate::UserRejection;

/// The further work that is counted for a match that yields no event: see
/// [`WatchBounds::round_pairs`].
const FRUITLESS_WORK: u64 = 7;

/// The stream id and the watch id that identify a watch.
type WatchRef = (StreamId, i64);

/// All watches of one member, with the queued responses of their streams.
#[derive(Clone, Debug)]
pub struct Watches {
    bounds: WatchBounds,
    changes: Changes,
    streams: BTreeMap<StreamId, Stream>,
    /// The approximate size of all queued events, in bytes.
    queued_bytes: usize,
    /// The number of watches.
    len: usize,
    /// The index of the watches that are up to date.
    interested: Intervals<WatchRef>,
    index: HistoryIndex,
    large: LargeRevisions,
    /// The queue of streams that have something to send; each appears at most once.
    ready: VecDeque<StreamId>,
    /// The streams that may have a progress request without a response.
    awaiting_progress: BTreeSet<StreamId>,
    work: u64,
}

impl Watches {
    /// Creates an empty set of watches, starting at the revision of `changes`.
    pub fn new(bounds: WatchBounds, changes: Changes) -> Watches {
        Watches {
            bounds,
            changes,
            streams: BTreeMap::new(),
            queued_bytes: 0,
            len: 0,
            interested: Intervals::new(),
            index: HistoryIndex::default(),
            large: LargeRevisions::default(),
            ready: VecDeque::new(),
            awaiting_progress: BTreeSet::new(),
            work: 0,
        }
    }

    /// The number of watches.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether there are no watches.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The number of watches that are behind, and so read their events from the history instead of
    /// receiving them as they are applied.
    pub fn cursors(&self) -> usize {
        self.streams.values().map(|stream| stream.behind.len()).sum()
    }

    /// The approximate size of all queued events, in bytes.
    pub fn queued_bytes(&self) -> usize {
        self.queued_bytes
    }

    /// The memory used by the watches of a stream, excluding queued changes, in bytes.
    pub fn watch_bytes(&self, stream: StreamId) -> usize {
        self.streams.get(&stream).map_or(0, Stream::watch_bytes)
    }

    /// The number of open streams.
    pub fn streams(&self) -> usize {
        self.streams.len()
    }

    /// The key and the range end of each watch of a stream.
    pub fn watched_ranges(&self, stream: StreamId) -> impl Iterator<Item = (&[u8], &[u8])> {
        let watches = self.streams.get(&stream).into_iter().flat_map(|it| it.watches.values());
        watches.map(|watch| (watch.range.start(), watch.range.range_end()))
    }

    /// The work that all calls so far have taken. The unit is one match of a watch with a change,
    /// which takes about 100 ns.
    pub fn work(&self) -> u64 {
        self.work
    }

    /// The latest revision that the watches have received. All changes up to it are queued, sent,
    /// or left in the history for the watches that are behind.
    pub fn revision(&self) -> i64 {
        self.changes.revision()
    }

    // ---- Streams --------------------------------------------------------------------------------

    /// Opens a stream. Panics if the id is already open.
    pub fn open(&mut self, stream: StreamId) {
        let before = self.streams.insert(stream, Stream::default());
        assert!(before.is_none(), "a stream begins once");
    }

    /// Closes a stream, with all its watches.
    pub fn close(&mut self, stream: StreamId) {
        let Some(closed) = self.streams.remove(&stream) else { return };
        self.queued_bytes -= closed.queued_bytes();
        self.awaiting_progress.remove(&stream);
        for (id, watch) in closed.watches {
            self.on_removed((stream, id), &watch);
        }
    }

    fn on_removed(&mut self, reference: WatchRef, watch: &Watch) {
        self.len -= 1;
        self.work += WATCH_WORK as u64;
        if watch.is_indexed {
            self.interested.remove(&watch.range, reference);
        }
    }

    /// The number of the stream's queued responses without events. Nearly all of them respond to
    /// requests, so if there are too many, the caller should stop reading requests.
    pub fn waiting_responses(&self, stream: StreamId) -> usize {
        self.streams.get(&stream).map_or(0, Stream::control_responses)
    }

    /// Creates a watch, and queues the response that confirms or refuses it. Returns the watch's
    /// id, unless it was refused.
    pub fn create(&mut self, stream: StreamId, request: &WatchRequest) -> Option<i64> {
        let revision = Some(self.revision());
        let it = self.streams.get_mut(&stream)?;
        let admitted = Self::admit(it, request);
        let created = admitted.as_ref().ok().map(|&(id, _)| id);
        match admitted {
            Err(why) => it.push_control(revision, ALL_WATCHES, WatchBody::Refused(why)),
            Ok((id, range)) => {
                let current = self.changes.revision();
                let position = match request.start_revision {
                    0 => Position::Live { from: current + 1 },
                    from if from > current => Position::Live { from },
                    next => {
                        it.behind.insert(id);
                        Position::Cursor { next }
                    }
                };
                let watch = Watch::new(request, range, position);
                if watch.is_indexed {
                    self.interested.insert(&watch.range, (stream, id));
                }
                self.len += 1;
                it.add_watch(id, watch);
                it.push_control(revision, id, WatchBody::Created);
            }
        }
        self.work += WATCH_WORK as u64;
        self.announce(stream);
        created
    }

    /// Queues the refusal of a watch for which the client is not authorized.
    pub fn refuse(&mut self, stream: StreamId, why: UserRejection) {
        let revision = Some(self.revision());
        let Some(it) = self.streams.get_mut(&stream) else { return };
        it.push_control(revision, ALL_WATCHES, WatchBody::Refused(WatchRefusal::Denied(why)));
        self.announce(stream);
    }

    fn admit(stream: &mut Stream, request: &WatchRequest) -> Result<(i64, KeyRange), WatchRefusal> {
        if request.start_revision < 0 {
            return Err(WatchRefusal::NegativeStart);
        }
        let key = if request.key.is_empty() {
            bytes::Bytes::from_static(&[0])
        } else {
            request.key.clone()
        };
        let range =
            KeyRange::parse(key, request.range_end.clone()).ok_or(WatchRefusal::EmptyRange)?;
        let id = stream.assign_id(request.watch_id).ok_or(WatchRefusal::DuplicateId)?;
        Ok((id, range))
    }

    /// Cancels a watch. There is no response if it does not exist.
    pub fn cancel(&mut self, stream: StreamId, watch_id: i64) {
        let revision = Some(self.revision());
        let Some(it) = self.streams.get_mut(&stream) else { return };
        let Some(watch) = it.remove(watch_id) else { return };
        it.push_control(revision, watch_id, WatchBody::Canceled);
        it.respond_progress(self.changes.revision());
        self.on_removed((stream, watch_id), &watch);
        self.announce(stream);
    }

    /// Requests a progress response for all watches of the stream, which is queued once they have
    /// all caught up. If the stream has no watches, there is no response.
    pub fn request_progress(&mut self, stream: StreamId) {
        let Some(it) = self.streams.get_mut(&stream) else { return };
        it.wants_progress = !it.watches.is_empty();
        // The response takes a quick look at each watch.
        self.work += it.watches.len() as u64 / 8;
        self.awaiting_progress.insert(stream);
        it.respond_progress(self.changes.revision());
        self.announce(stream);
    }

    /// Reports the current revision to each of the stream's watches that is up to date, whether or
    /// not it has asked for progress notifications.
    pub fn report_progress(&mut self, stream: StreamId) {
        let Some(it) = self.streams.get_mut(&stream) else { return };
        it.push_progress_if(self.changes.revision(), |_| true);
        self.announce(stream);
    }

    /// Reports the current revision to the stream's watches with `progress_notify`, without waiting
    /// for the periodic notification. Skips a stream that has many watches, or is not being read.
    pub fn notify_progress_eagerly(&mut self, stream: StreamId) {
        let Some(it) = self.streams.get_mut(&stream) else { return };
        it.push_progress(self.changes.revision());
        self.announce(stream);
    }

    /// Reports the current revision to the watches with `progress_notify` that had no events since
    /// the last call. The caller must call this periodically. It also frees the index of the
    /// history, which is needed only while watches catch up.
    pub fn notify_progress(&mut self) {
        self.index = HistoryIndex::default();
        let revision = self.revision();
        let mut spoken = Vec::new();
        // Skip streams with queued responses: they are not idle, and notifications must not pile up
        // for a client that reads nothing.
        for (&id, stream) in self.streams.iter_mut().filter(|(_, stream)| stream.queue_is_empty()) {
            let mut quiet = Vec::new();
            for (&watch_id, watch) in
                stream.watches.iter_mut().filter(|(_, watch)| watch.progress_notify)
            {
                let is_told =
                    matches!(watch.position, Position::Live { from } if from <= revision + 1);
                if is_told && !watch.had_events {
                    quiet.push(watch_id);
                }
                watch.had_events = false;
            }
            for watch_id in quiet {
                stream.push_control(Some(revision), watch_id, WatchBody::Progress);
                spoken.push(id);
            }
        }
        spoken.dedup();
        for stream in spoken {
            self.announce(stream);
        }
    }

    // ---- Changes --------------------------------------------------------------------------------

    /// Delivers the new changes to the watches, after entries were applied or the state was
    /// replaced.
    ///
    /// If a compaction has dropped changes that the watches have not yet received, the watches that
    /// need them end. To avoid that, first call this method with the changes from before the
    /// compaction.
    pub fn on_applied(&mut self, changes: Changes) {
        let seen = self.revision();
        assert!(changes.revision() >= seen, "the state never goes back");
        if changes.compact_revision() != self.changes.compact_revision() {
            self.index.drop_below(changes.compact_revision());
        }
        self.changes = changes;
        if self.changes.compact_revision() > seen + 1 {
            // Changes in between were compacted: watches that needed them will end with a response
            // that says so.
            self.make_all_cursors(seen + 1);
        } else {
            self.match_from(seen + 1);
        }
        let revision = self.revision();
        for stream in std::mem::take(&mut self.awaiting_progress) {
            if let Some(it) = self.streams.get_mut(&stream) {
                it.respond_progress(revision);
                self.awaiting_progress.extend(it.wants_progress.then_some(stream));
            }
            self.announce(stream);
        }
    }

    /// Reports the changes from the revision `from` on to the watches that are up to date, revision
    /// by revision. Within a revision, the watches of a stream are served in the order of their
    /// ids.
    fn match_from(&mut self, from: i64) {
        if self.interested.len() == 0 {
            return;
        }
        let overloaded_at = self.work + self.bounds.round_pairs as u64;
        let changes = self.changes.clone();
        let mut history = changes.from(from).peekable();
        let mut matches = Matches::new();
        let mut found = Vec::new();
        while let Some(revision) = history.peek().map(|record| record.revision().main) {
            let count = matches.find(revision, &mut history, &self.interested, &self.bounds);
            let is_overloaded = self.work >= overloaded_at;
            self.work += matches.pairs.len() as u64;
            if count.is_none() {
                self.deliver_large(revision, overloaded_at);
                history = changes.from(revision + 1).peekable();
                continue;
            }
            found.extend(matches.pairs.chunk_by(|one, next| one.1 == next.1).map(|pairs| {
                let is_wanted = pairs.iter().any(|((stream, id), _)| {
                    let stream = self.streams.get(stream).filter(|it| it.wants_previous());
                    let watch = stream.and_then(|stream| stream.watches.get(id));
                    watch.is_some_and(Watch::wants_previous)
                });
                // The previous pair is looked up once, however many watches need it.
                let record = matches.records[pairs[0].1];
                SharedEvent::new(
                    record,
                    is_wanted.then(|| changes.previous(record)).flatten().as_ref(),
                    &changes.values,
                )
            }));
            let is_popular = matches.pairs.len() > self.bounds.few_watches * found.len();
            self.deliver(&mut matches.pairs, &mut found, is_overloaded && is_popular);
        }
    }

    fn deliver(
        &mut self,
        matched: &mut Vec<(WatchRef, usize)>,
        of_revision: &mut Vec<SharedEvent>,
        is_overloaded: bool,
    ) {
        matched.sort_unstable();
        for of_stream in matched.chunk_by(|one, next| one.0.0 == next.0.0) {
            let ((stream, _), _) = of_stream[0];
            let Some(it) = self.streams.get_mut(&stream) else { continue };
            for &((_, watch_id), position) in of_stream {
                let before = it.queued_bytes();
                let has_space = self.queued_bytes < self.bounds.all_queues_bytes
                    || before < self.bounds.own_queue_bytes;
                let capacity = match (is_overloaded, has_space) {
                    (true, _) => Capacity::Overloaded,
                    (false, true) => Capacity::Available,
                    (false, false) => Capacity::Full,
                };
                let event = &of_revision[position];
                if let Some(range) = it.push_live(watch_id, event, capacity, &self.bounds) {
                    self.interested.remove(&range, (stream, watch_id));
                }
                self.queued_bytes += it.queued_bytes() - before;
                self.work += if it.queued_bytes() == before { FRUITLESS_WORK } else { 0 };
            }
            self.announce(stream);
        }
        matched.clear();
        of_revision.clear();
    }

    /// Reports a revision with many changes to all streams. They share one copy of it, so the limit
    /// on all queues together is checked only once. Streams with many watches fall behind instead
    /// if they would take the work beyond `overloaded_at`.
    fn deliver_large(&mut self, revision: i64, overloaded_at: u64) {
        let with_previous = self.streams.values().any(Stream::wants_previous);
        let large = self.large.get(&self.changes, revision, with_previous);
        let has_space = self.queued_bytes < self.bounds.all_queues_bytes;
        for stream in self.streams.keys().copied().collect::<Vec<_>>() {
            let Some(it) = self.streams.get_mut(&stream) else { continue };
            if it.behind.len() == it.watches.len() {
                continue;
            }
            self.work += (it.watches.len() * WATCH_WORK) as u64;
            if self.work > overloaded_at && it.watches.len() > self.bounds.few_watches {
                it.make_cursors(revision, i64::MAX);
            } else {
                let before = it.queued_bytes();
                it.push_large(revision, &large, has_space, &self.bounds);
                self.queued_bytes += it.queued_bytes() - before;
            }
            self.announce(stream);
        }
    }

    fn make_all_cursors(&mut self, next: i64) {
        let ids: Vec<StreamId> = self.streams.keys().copied().collect();
        for id in ids {
            if let Some(stream) = self.streams.get_mut(&id) {
                stream.make_cursors(next, self.changes.revision());
            }
            self.announce(id);
        }
    }

    // ---- Responses ------------------------------------------------------------------------------

    /// Returns the next stream that has something to send. A stream is not returned again until
    /// [`Watches::next_response`] has returned `None` for it.
    pub fn next_ready(&mut self) -> Option<StreamId> {
        let stream = self.ready.pop_front()?;
        if let Some(it) = self.streams.get_mut(&stream) {
            it.turn = Turn::Served;
        }
        Some(stream)
    }

    /// Whether the stream has a queued response, or a watch that is behind and has history to read.
    pub fn has_more(&self, stream: StreamId) -> bool {
        self.streams.get(&stream).is_some_and(Stream::has_something)
    }

    /// Whether the stream has a watch that is behind, so that its next response may take long.
    pub fn is_behind(&self, stream: StreamId) -> bool {
        self.streams.get(&stream).is_some_and(|it| !it.behind.is_empty())
    }

    /// Returns the next response of a stream; call it when the stream can send. Returns `None` if
    /// there is nothing to send now.
    ///
    /// For watches that are behind, each call reads only a limited stretch of the history. If that
    /// stretch has no events and more is left, the result is `None` too, and
    /// [`Watches::next_ready`] returns the stream again after the other ready streams.
    pub fn next_response(&mut self, stream: StreamId) -> Option<WatchResponse> {
        let it = self.streams.get_mut(&stream)?;
        self.queued_bytes -= it.queued_bytes();
        let mut ended = Vec::new();
        if it.is_pass_due(&self.bounds) {
            let pass = it.catch_up(&self.changes, &mut self.index, &mut self.large, &self.bounds);
            for (id, range) in pass.caught_up {
                self.interested.insert(&range, (stream, id));
            }
            ended = pass.ended;
            self.work += pass.work as u64;
            it.respond_progress(self.changes.revision());
        }
        let response = it.pop(&self.bounds);
        self.queued_bytes += it.queued_bytes();
        self.work += u64::from(response.is_some());
        if response.is_none() && it.turn == Turn::Served {
            it.turn = Turn::Idle;
            self.announce(stream);
        }
        for (id, watch) in ended {
            self.on_removed((stream, id), &watch);
        }
        response
    }

    fn announce(&mut self, stream: StreamId) {
        if let Some(it) = self.streams.get_mut(&stream)
            && it.has_something()
            && it.turn == Turn::Idle
        {
            it.turn = Turn::InLine;
            self.ready.push_back(stream);
        }
    }
}
