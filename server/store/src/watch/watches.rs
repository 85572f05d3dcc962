//! All watches of one member.

use std::collections::{BTreeMap, VecDeque};

use super::event::Found;
use super::intervals::{Intervals, KeyRange};
use super::matching::{LargeRevisions, Matches};
use super::stream::{Position, Stream, Turn, Watch};
use super::{
    ALL_WATCHES, Changes, StreamId, WatchBody, WatchBounds, WatchRefusal, WatchRequest,
    WatchResponse,
};
use crate::UserRejection;

/// A watch of a stream.
type WatchRef = (StreamId, i64);

/// All watches of one member, and their responses.
#[derive(Clone, Debug)]
pub struct Watches {
    bounds: WatchBounds,
    changes: Changes,
    streams: BTreeMap<StreamId, Stream>,
    /// The approximate size of all queued changes.
    queued_bytes: usize,
    interested: Intervals<WatchRef>,
    large: LargeRevisions,
    /// Streams that have something to send, each once.
    ready: VecDeque<StreamId>,
}

impl Watches {
    /// An empty set of watches, starting at the revision of `changes`.
    pub fn new(bounds: WatchBounds, changes: Changes) -> Watches {
        Watches {
            bounds,
            changes,
            streams: BTreeMap::new(),
            queued_bytes: 0,
            interested: Intervals::new(),
            large: LargeRevisions::default(),
            ready: VecDeque::new(),
        }
    }

    /// How many watches there are.
    pub fn len(&self) -> usize {
        self.interested.len()
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// How many watches are cursors.
    pub fn cursors(&self) -> usize {
        self.streams.values().map(|stream| stream.cursors).sum()
    }

    /// The approximate size of all queued changes, in bytes.
    pub fn queued_bytes(&self) -> usize {
        self.queued_bytes
    }

    /// The memory used by the watches of a stream, excluding queued changes, in bytes.
    pub fn watch_bytes(&self, stream: StreamId) -> usize {
        self.streams.get(&stream).map_or(0, Stream::watch_bytes)
    }

    /// How many streams there are.
    pub fn streams(&self) -> usize {
        self.streams.len()
    }

    /// Changes up to here have been queued or belong to a cursor.
    pub fn revision(&self) -> i64 {
        self.changes.revision()
    }

    // ---- Streams --------------------------------------------------------------------------------

    /// Opens a stream.
    pub fn open(&mut self, stream: StreamId) {
        let before = self.streams.insert(stream, Stream::default());
        assert!(before.is_none(), "a stream begins once");
    }

    /// Closes a stream, with all its watches.
    pub fn close(&mut self, stream: StreamId) {
        let Some(closed) = self.streams.remove(&stream) else { return };
        self.queued_bytes -= closed.queued_bytes();
        for (id, watch) in closed.watches {
            self.interested.remove(&watch.range, (stream, id));
        }
    }

    /// How many queued responses of the stream have no changes. Nearly all of them answer requests:
    /// if there are too many, the caller should read no more requests.
    pub fn waiting_responses(&self, stream: StreamId) -> usize {
        self.streams.get(&stream).map_or(0, Stream::words)
    }

    /// Creates a watch.
    pub fn create(&mut self, stream: StreamId, request: &WatchRequest) {
        let revision = Some(self.revision());
        let Some(it) = self.streams.get_mut(&stream) else { return };
        match Self::admit(it, request) {
            Err(why) => it.say(revision, ALL_WATCHES, WatchBody::Refused(why)),
            Ok((id, range)) => {
                let current = self.changes.revision();
                let position = match request.start_revision {
                    0 => Position::Live { from: current + 1 },
                    from if from > current => Position::Live { from },
                    next => {
                        it.cursors += 1;
                        Position::Cursor { next }
                    }
                };
                self.interested.insert(&range, (stream, id));
                it.add_watch(id, Watch::new(request, range, position));
                it.say(revision, id, WatchBody::Created);
            }
        }
        self.announce(stream);
    }

    /// Responds to a request for a watch that the client may not have.
    pub fn refuse(&mut self, stream: StreamId, why: UserRejection) {
        let revision = Some(self.revision());
        let Some(it) = self.streams.get_mut(&stream) else { return };
        it.say(revision, ALL_WATCHES, WatchBody::Refused(WatchRefusal::Denied(why)));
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
        let id = stream.name(request.watch_id).ok_or(WatchRefusal::DuplicateId)?;
        Ok((id, range))
    }

    /// Cancels a watch. There is no response if it does not exist.
    pub fn cancel(&mut self, stream: StreamId, watch_id: i64) {
        let revision = Some(self.revision());
        let Some(it) = self.streams.get_mut(&stream) else { return };
        let Some(watch) = it.remove(watch_id) else { return };
        self.interested.remove(&watch.range, (stream, watch_id));
        it.say(revision, watch_id, WatchBody::Canceled);
        it.respond_progress(self.changes.revision());
        self.announce(stream);
    }

    /// Requests a progress response for all watches of the stream: it comes when they have received
    /// all changes. Without watches there is no response.
    pub fn request_progress(&mut self, stream: StreamId) {
        let Some(it) = self.streams.get_mut(&stream) else { return };
        it.wants_progress = !it.watches.is_empty();
        it.respond_progress(self.changes.revision());
        self.announce(stream);
    }

    /// To be called at intervals: reports the current revision to watches that requested it and had
    /// no response since the last call.
    pub fn notify_progress(&mut self) {
        let revision = self.revision();
        let mut spoken = Vec::new();
        // A client that has responses to read is not quiet. Nor may they pile up for one that reads
        // nothing.
        for (&id, stream) in self.streams.iter_mut().filter(|(_, stream)| stream.queue_is_empty()) {
            let mut quiet = Vec::new();
            for (&watch_id, watch) in
                stream.watches.iter_mut().filter(|(_, watch)| watch.progress_notify)
            {
                let is_told =
                    matches!(watch.position, Position::Live { from } if from <= revision + 1);
                if is_told && !watch.has_spoken {
                    quiet.push(watch_id);
                }
                watch.has_spoken = false;
            }
            for watch_id in quiet {
                stream.say(Some(revision), watch_id, WatchBody::Progress);
                spoken.push(id);
            }
        }
        spoken.dedup();
        for stream in spoken {
            self.announce(stream);
        }
    }

    // ---- Changes --------------------------------------------------------------------------------

    /// Entries have been applied, or the state was replaced by another one. If changes were
    /// compacted since the last call, those from before the compaction come first, or else the
    /// watches that need them end.
    pub fn on_applied(&mut self, changes: Changes) {
        let seen = self.revision();
        assert!(changes.revision() >= seen, "the state never goes back");
        self.changes = changes;
        if self.changes.compact_revision() > seen + 1 {
            // Changes in between were compacted: watches that needed them will end with a response
            // that says so.
            self.make_all_cursors(seen + 1);
        } else {
            self.match_from(seen + 1);
        }
        let revision = self.revision();
        let asking: Vec<StreamId> =
            self.streams.iter().filter(|(_, it)| it.wants_progress).map(|(&id, _)| id).collect();
        for stream in asking {
            if let Some(it) = self.streams.get_mut(&stream) {
                it.respond_progress(revision);
            }
            self.announce(stream);
        }
    }

    /// Reports the changes from `from` on to the watches, revision by revision, the watches of a
    /// stream in order.
    fn match_from(&mut self, from: i64) {
        if self.is_empty() {
            return;
        }
        let changes = self.changes.clone();
        let mut history = changes.from(from).peekable();
        let mut matches = Matches::new();
        let mut found = Vec::new();
        while let Some(revision) = history.peek().map(|record| record.revision().main) {
            if matches.find(revision, &mut history, &self.interested, &self.bounds).is_none() {
                self.tell_large(revision);
                history = changes.from(revision + 1).peekable();
                continue;
            }
            found.extend(matches.pairs.chunk_by(|one, next| one.1 == next.1).map(|pairs| {
                let is_wanted = pairs.iter().any(|((stream, id), _)| {
                    let watch = self.streams.get(stream).and_then(|stream| stream.watches.get(id));
                    watch.is_some_and(Watch::wants_previous)
                });
                // Looked up once, however many watches need it.
                let record = matches.records[pairs[0].1];
                Found::new(
                    record,
                    is_wanted.then(|| changes.previous(record)).flatten().as_ref(),
                    &changes.values,
                )
            }));
            self.tell(&mut matches.pairs, &mut found);
        }
    }

    fn tell(&mut self, matched: &mut Vec<(WatchRef, usize)>, of_revision: &mut Vec<Found>) {
        matched.sort_unstable();
        for ((stream, watch_id), position) in matched.drain(..) {
            if let Some(it) = self.streams.get_mut(&stream) {
                let before = it.queued_bytes();
                let has_space = self.queued_bytes < self.bounds.all_queues_bytes
                    || before < self.bounds.own_queue_bytes;
                it.push_live(watch_id, &of_revision[position], has_space, &self.bounds);
                self.queued_bytes += it.queued_bytes() - before;
            }
            self.announce(stream);
        }
        of_revision.clear();
    }

    /// Reports a large revision. It takes its memory once, so either all streams have space for it
    /// in general, or none.
    fn tell_large(&mut self, revision: i64) {
        let with_previous = self.streams.values().any(Stream::wants_previous);
        let large = self.large.get(&self.changes, revision, with_previous);
        let has_space = self.queued_bytes < self.bounds.all_queues_bytes;
        for stream in self.streams.keys().copied().collect::<Vec<_>>() {
            if let Some(it) = self.streams.get_mut(&stream) {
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

    /// A stream that has something to send. Each is returned once, until [`Watches::next_response`]
    /// has returned none for it.
    pub fn next_ready(&mut self) -> Option<StreamId> {
        let stream = self.ready.pop_front()?;
        if let Some(it) = self.streams.get_mut(&stream) {
            it.turn = Turn::Served;
        }
        Some(stream)
    }

    /// Whether a stream has something to send, or history to read first.
    pub fn has_more(&self, stream: StreamId) -> bool {
        self.streams.get(&stream).is_some_and(Stream::has_something)
    }

    /// The next response on a stream that has space. None if there is nothing to send now; if a
    /// pass over the history has found nothing and another one is needed, it is the stream's turn
    /// again after the others.
    pub fn next_response(&mut self, stream: StreamId) -> Option<WatchResponse> {
        let it = self.streams.get_mut(&stream)?;
        self.queued_bytes -= it.queued_bytes();
        if it.is_pass_due(&self.bounds) {
            let over = it.catch_up(&self.changes, &mut self.large, &self.bounds);
            for (id, watch) in over {
                self.interested.remove(&watch.range, (stream, id));
            }
            it.respond_progress(self.changes.revision());
        }
        let response = it.pop(&self.bounds);
        self.queued_bytes += it.queued_bytes();
        if response.is_none() && it.turn == Turn::Served {
            it.turn = Turn::Idle;
            self.announce(stream);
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
