//! Reads the history for the watches of a stream that are behind.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{Position, Stream, Watch};
use crate::tables::keys::record::Record;
use crate::watch::event::{SharedEvent, WatchEvent};
use crate::watch::events::{Events, Source};
use crate::watch::history_index::{Candidates, HistoryIndex};
use crate::watch::intervals::Intervals;
use crate::watch::matching::{LargeRevisions, Matches};
use crate::watch::{Changes, WatchBody, WatchBounds};

/// The number of lagging watches for which a pass may queue as much as one full response.
const WATCHES_PER_RESPONSE: usize = 512;

impl Stream {
    /// Reads the history once for all watches that are behind, and queues the changes that were
    /// found. Removes and returns the watches whose next revision was compacted.
    pub(crate) fn catch_up(
        &mut self,
        changes: &Changes,
        index: &mut HistoryIndex,
        large: &mut LargeRevisions,
        bounds: &WatchBounds,
    ) -> Vec<(i64, Watch)> {
        self.sent_since_pass = 0;
        let compact_revision = changes.compact_revision();
        let is_gone = |&(_, next): &(i64, i64)| next < compact_revision;
        let gone: Vec<i64> = self.cursors().filter(is_gone).map(|(id, _)| id).collect();
        let mut over = Vec::new();
        for id in gone {
            over.extend(self.remove(id).map(|watch| (id, watch)));
            self.push_control(None, id, WatchBody::Compacted { compact_revision });
        }
        let Some(from) = self.cursors().map(|(_, next)| next).min() else { return over };
        let ranges: Vec<_> = self.behind.iter().map(|id| &self.watches[id].range).collect();
        let (mut found, until) = match index.lookup(changes, &ranges, from, bounds) {
            Some(Candidates { revisions, until }) => {
                let history = revisions.into_iter().flat_map(|it| changes.between(it, it));
                self.search(history, until, changes, large, bounds)
            }
            None => self.search(changes.from(from), changes.revision(), changes, large, bounds),
        };
        let ids: Vec<i64> = self.cursors().map(|(id, _)| id).collect();
        for id in ids {
            let Some(watch) = self.watches.get_mut(&id) else { continue };
            let Position::Cursor { next } = watch.position else { continue };
            let reached = next.max(until + 1);
            watch.position = if reached > changes.revision() {
                self.behind.remove(&id);
                Position::Live { from: reached }
            } else {
                Position::Cursor { next: reached }
            };
            if let Some(found) = found.remove(&id) {
                watch.had_events = true;
                let form = watch.form;
                self.add((id, form), until, found, bounds);
            }
        }
        over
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

    fn cursors(&self) -> impl Iterator<Item = (i64, i64)> + '_ {
        self.behind.iter().map(|&id| match self.watches[&id].position {
            Position::Cursor { next } => (id, next),
            Position::Live { .. } => unreachable!("a watch that is behind has a cursor"),
        })
    }

    /// Searches a limited stretch of `history` for the watches that are behind. `history` has all
    /// revisions up to `until` that concern them. Returns their events by watch id, and the last
    /// revision that was searched completely. A revision with many changes is handled alone, in a
    /// call of its own.
    fn search<'a>(
        &self,
        history: impl Iterator<Item = &'a Record>,
        mut until: i64,
        changes: &Changes,
        large: &mut LargeRevisions,
        bounds: &WatchBounds,
    ) -> (BTreeMap<i64, Events>, i64) {
        let mut interested = Intervals::new();
        for (id, next) in self.cursors() {
            interested.insert(&self.watches[&id].range, (id, next));
        }
        let mut found: BTreeMap<i64, (Vec<Arc<WatchEvent>>, usize)> = BTreeMap::new();
        // A pass visits every watch that is behind, so its yield must grow with their number.
        let max_bytes = bounds.response_bytes * self.behind.len().div_ceil(WATCHES_PER_RESPONSE);
        let mut bytes = 0;
        let mut largest_bytes = 0;
        let mut seen = 0;
        let mut history = history.peekable();
        let mut matches = Matches::new();
        while let Some(revision) = history.peek().map(|record| record.revision().main) {
            let is_enough = bytes >= max_bytes
                || largest_bytes >= bounds.response_bytes
                || seen >= bounds.pass_records;
            let count = if is_enough {
                None
            } else {
                matches.find(revision, &mut history, &interested, bounds)
            };
            let Some(count) = count else {
                if seen == 0 {
                    let with_previous =
                        self.behind.iter().any(|id| self.watches[id].wants_previous());
                    let large = large.get(changes, revision, with_previous);
                    let due = self.cursors().filter(|&(_, next)| next <= revision);
                    let views =
                        due.filter_map(|(id, _)| Some((id, self.watches[&id].view(&large)?)));
                    return (views.collect(), revision);
                }
                until = revision - 1;
                break;
            };
            seen += count;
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
        (found.into_iter().map(|(id, (list, _))| (id, Events(Source::List(list)))).collect(), until)
    }
}
