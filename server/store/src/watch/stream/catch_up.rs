//! Reads the history for the watches of a stream that are behind.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{Position, Stream, WATCH_WORK, Watch};
use crate::tables::keys::record::Record;
use crate::watch::event::{SharedEvent, WatchEvent};
use crate::watch::events::{Events, Source};
use crate::watch::history_index::{Candidates, HistoryIndex};
use crate::watch::intervals::{Intervals, KeyRange};
use crate::watch::matching::{LargeRevisions, Matches};
use crate::watch::{Changes, WatchBody, WatchBounds};

/// The number of lagging watches for which a pass may queue as much as one full response.
const WATCHES_PER_RESPONSE: usize = 512;

/// The changes that one pass over the history has made to a stream's set of watches.
#[derive(Default)]
pub(crate) struct Pass {
    /// The watches that were removed, because their next revision was compacted.
    pub(crate) ended: Vec<(i64, Watch)>,
    /// The watches that have caught up, and must return to the index.
    pub(crate) caught_up: Vec<(i64, KeyRange)>,
    /// The work of the pass, in the unit of `Watches::work`.
    pub(crate) work: usize,
}

/// The id of a watch that is behind, and the revision at which it continues.
type Cursor = (i64, i64);

/// The result of a search of the history.
struct Found {
    events: BTreeMap<i64, Events>,
    /// The last revision that was searched completely.
    until: i64,
    /// The number of changes and (watch, change) matches that the search has visited.
    work: usize,
}

impl Stream {
    /// Reads the history once for some of the watches that are behind, and queues the changes that
    /// were found.
    pub(crate) fn catch_up(
        &mut self,
        changes: &Changes,
        index: &mut HistoryIndex,
        large: &mut LargeRevisions,
        bounds: &WatchBounds,
    ) -> Pass {
        self.sent_since_pass = 0;
        let compact_revision = changes.compact_revision();
        let is_gone = |&(_, next): &Cursor| next < compact_revision;
        let (gone, cursors): (Vec<_>, Vec<_>) =
            self.next_cursors(bounds).into_iter().partition(is_gone);
        let mut pass = Pass { work: (gone.len() + cursors.len()) * WATCH_WORK, ..Pass::default() };
        for (id, _) in gone {
            pass.ended.extend(self.remove(id).map(|watch| (id, watch)));
            self.push_control(None, id, WatchBody::Compacted { compact_revision });
        }
        let Some(from) = cursors.iter().map(|&(_, next)| next).min() else { return pass };
        let ranges: Vec<_> = cursors.iter().map(|(id, _)| &self.watches[id].range).collect();
        let candidates = index.lookup(changes, &ranges, from, bounds);
        let Found { mut events, until, work } = if let Some(Candidates { revisions, until }) =
            candidates
        {
            // A lookup does not report its work, which `pass_records` bounds.
            pass.work += bounds.pass_records;
            let history = revisions.into_iter().flat_map(|it| changes.between(it, it));
            self.search(&cursors, history, until, changes, large, bounds)
        } else {
            self.search(&cursors, changes.from(from), changes.revision(), changes, large, bounds)
        };
        pass.work += work;
        for (id, next) in cursors {
            let Some(watch) = self.watches.get_mut(&id) else { continue };
            let reached = next.max(until + 1);
            watch.position = if reached > changes.revision() {
                self.behind.remove(&id);
                if !std::mem::replace(&mut watch.is_indexed, true) {
                    pass.caught_up.push((id, watch.range.clone()));
                }
                Position::Live { from: reached }
            } else {
                Position::Cursor { next: reached }
            };
            if let Some(found) = events.remove(&id) {
                watch.had_events = true;
                let form = watch.form;
                self.add((id, form), until, found, bounds);
            }
        }
        pass
    }

    /// Marks the up-to-date watches that start at or before `revision` as being behind: they will
    /// read the history from `next`, or from their start if that is later. Used when the changes
    /// from `next` on were compacted before they could be delivered.
    pub(crate) fn make_cursors(&mut self, next: i64, revision: i64) {
        for (&id, watch) in &mut self.watches {
            if let Position::Live { from } = watch.position
                && from <= revision
            {
                watch.position = Position::Cursor { next: from.max(next) };
                self.behind.insert(id);
            }
        }
    }

    /// Chooses the watches for the next pass, in turn among those that are behind.
    fn next_cursors(&mut self, bounds: &WatchBounds) -> Vec<Cursor> {
        let in_turn = self.behind.range(self.next_behind..);
        let ids = in_turn.chain(self.behind.range(..self.next_behind)).take(bounds.pass_watches);
        let cursor = |&id| match self.watches[&id].position {
            Position::Cursor { next } => (id, next),
            Position::Live { .. } => unreachable!("a watch that is behind has a cursor"),
        };
        let cursors: Vec<Cursor> = ids.map(cursor).collect();
        self.next_behind = cursors.last().map_or(0, |&(id, _)| id.wrapping_add(1));
        cursors
    }

    /// Searches a limited stretch of `history` for the watches at `cursors`. `history` has all
    /// revisions up to `until` that concern them. A revision with many changes is handled alone, in
    /// a call of its own.
    fn search<'a>(
        &self,
        cursors: &[Cursor],
        history: impl Iterator<Item = &'a Record>,
        mut until: i64,
        changes: &Changes,
        large: &mut LargeRevisions,
        bounds: &WatchBounds,
    ) -> Found {
        let mut interested = Intervals::new();
        for &(id, next) in cursors {
            interested.insert(&self.watches[&id].range, (id, next));
        }
        let mut found: BTreeMap<i64, (Vec<Arc<WatchEvent>>, usize)> = BTreeMap::new();
        // A pass visits each of its watches, so its yield must grow with their number.
        let max_bytes = bounds.response_bytes * cursors.len().div_ceil(WATCHES_PER_RESPONSE);
        let mut bytes = 0;
        let mut largest_bytes = 0;
        let mut seen = 0;
        let mut pair_count = 0;
        let mut history = history.peekable();
        let mut matches = Matches::new();
        while let Some(revision) = history.peek().map(|record| record.revision().main) {
            let is_enough = bytes >= max_bytes
                || largest_bytes >= bounds.response_bytes
                || seen >= bounds.pass_records
                || 2 * pair_count >= bounds.revision_pairs;
            let count = if is_enough {
                None
            } else {
                matches.find(revision, &mut history, &interested, bounds)
            };
            let Some(count) = count else {
                if seen == 0 {
                    let with_previous =
                        cursors.iter().any(|(id, _)| self.watches[id].wants_previous());
                    let large = large.get(changes, revision, with_previous);
                    let due = cursors.iter().copied().filter(|&(_, next)| next <= revision);
                    let views =
                        due.filter_map(|(id, _)| Some((id, self.watches[&id].view(&large)?)));
                    let work = large.len() + matches.pairs.len();
                    return Found { events: views.collect(), until: revision, work };
                }
                until = revision - 1;
                break;
            };
            seen += count;
            pair_count += matches.pairs.len();
            let Matches { records, pairs } = &mut matches;
            pairs.retain(|&((id, next), at)| {
                next <= revision && self.watches[&id].filter.wants(records[at])
            });
            for pairs in pairs.chunk_by(|one, next| one.1 == next.1) {
                let record = records[pairs[0].1];
                let is_wanted = pairs.iter().any(|((id, _), _)| self.watches[id].wants_previous());
                let change = SharedEvent::new(
                    record,
                    is_wanted.then(|| changes.previous(record)).flatten().as_ref(),
                    &changes.values,
                );
                for ((id, _), _) in pairs {
                    let event = change.event(self.watches[id].wants_previous());
                    bytes += event.bytes();
                    let (events, own_bytes) = found.entry(*id).or_default();
                    events.push(event.clone());
                    *own_bytes += event.bytes();
                    largest_bytes = largest_bytes.max(*own_bytes);
                }
            }
        }
        let events = found.into_iter().map(|(id, (list, _))| (id, Events(Source::List(list))));
        Found { events: events.collect(), until, work: seen + pair_count }
    }
}
