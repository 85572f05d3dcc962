//! The search for an order, in one partition: depth first, by Wing and Gong's rule, with
//! memoization of earlier attempts.
//!
//! - *The next operation* of an order is one that was called before any other unplaced operation
//!   was completed (J. Wing and C. Gong, *Testing and verifying concurrent objects*, 1993). Those
//!   without a response come last: most of them are not needed, and the remaining ones have not
//!   taken effect.
//! - *An earlier attempt* is a configuration: the placed operations, and the resulting state. The
//!   rest of the search does not depend on how the configuration was reached (G. Lowe, *Testing for
//!   linearizability*, 2017).
//! - *Fewer unknown operations are better.* A configuration is skipped if another one was visited
//!   with the same completed operations and state, but only a subset of its pending ones: the other
//!   one allows everything that this one does.
//! - *Equal unknown operations* are interchangeable, so the one that was called first is used
//!   first.
//! - *A read that fits is placed at once.* A completed operation that changes no state can be first
//!   in every order from here, since later operations still see the same state; nothing else has to
//!   be tried. (A write that changes nothing here may be needed at a later state.) A pending
//!   operation that changes nothing is not tried.

use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;

use crate::bitset::BitSet;
use crate::{HistoryOf, Model, OpId, Operation};

/// The result of a search.
pub(crate) enum Outcome {
    /// An order of all completed operations, and of the pending ones that were needed.
    Found(Vec<OpId>),
    /// There is no such order.
    Exhausted {
        /// The order with the most completed operations.
        longest: Vec<OpId>,
        /// The unplaced operation that was completed first: it would have to be next, but cannot
        /// be.
        stuck: OpId,
    },
    /// The search exceeded its step budget.
    BudgetSpent,
}

/// An operation as the search needs it. It is identified by its position in [`Search::entries`].
struct Entry<'h, M: Model> {
    id: OpId,
    operation: &'h Operation<M::Input, M::Output>,
    /// The client's previous operation, if it was completed at the very time of this call: it comes
    /// first, although the times do not show it.
    follows: Option<usize>,
    /// For a pending operation: the last earlier one with the same input.
    twin: Option<usize>,
}

/// The placed operations besides the completed ones, and the resulting state.
struct Choice<S> {
    /// Positions of pending operations, relative to the first of them.
    pending: BitSet,
    /// Those placed since the last completed one, in order.
    run: Vec<usize>,
    state: Rc<S>,
}

/// A set of placed completed operations, the last of them, and the candidates for the next place.
struct Frame<S> {
    placed: Option<usize>,
    completed: BitSet,
    /// The first response among the unplaced operations, and its operation: operations called later
    /// cannot be next.
    deadline: Option<(u64, usize)>,
    /// The first is tried, and adds choices with one more pending operation: so choices with fewer
    /// come first.
    choices: VecDeque<Choice<S>>,
    /// The next entry to try.
    cursor: usize,
}

pub(crate) struct Search<'h, M: Model> {
    model: &'h M,
    /// Completed operations, by their calls; then pending ones, by their calls.
    entries: Vec<Entry<'h, M>>,
    completed_count: usize,
    /// The visited configurations: by completed operations and state, the sets of pending
    /// operations that had been used. No set contains another.
    visited: BTreeMap<(BitSet, Rc<M::State>), Vec<BitSet>>,
    /// Applications of the model, and comparisons of sets, which also take time.
    steps: u64,
    /// The longest order so far that could not be continued, its number of completed operations,
    /// and the operation that was stuck.
    longest: Option<(usize, Vec<OpId>, OpId)>,
}

impl<'h, M: Model> Search<'h, M> {
    pub(crate) fn new(model: &'h M, history: &'h HistoryOf<M>, ids: &[OpId]) -> Self {
        let entry = |&id| Entry { id, operation: history.operation(id), follows: None, twin: None };
        let mut entries: Vec<Entry<'h, M>> = ids.iter().map(entry).collect();
        entries.sort_by_key(|entry| {
            (entry.operation.response.is_none(), entry.operation.called, entry.id)
        });
        let completed_count =
            entries.iter().filter(|entry| entry.operation.response.is_some()).count();
        link_clients(&mut entries);
        link_twins(&mut entries[completed_count..]);
        Self { model, entries, completed_count, visited: BTreeMap::new(), steps: 0, longest: None }
    }

    /// Searches, for at most `max_steps`.
    pub(crate) fn run(mut self, max_steps: u64) -> Outcome {
        let state = Rc::new(self.model.initial());
        let start = Choice { pending: BitSet::default(), run: Vec::new(), state };
        let mut path = vec![self.frame(None, BitSet::default(), start)];
        while let Some(frame) = path.last_mut() {
            if frame.deadline.is_none() {
                return Outcome::Found(self.order(&path));
            }
            let Some(position) = self.next_candidate(frame) else {
                frame.choices.pop_front();
                frame.cursor = frame.completed.first_absent();
                if frame.choices.is_empty() {
                    self.note_dead_end(&path);
                    path.pop();
                }
                continue;
            };
            if self.steps >= max_steps {
                return Outcome::BudgetSpent;
            }
            self.steps += 1;
            let next = self.place(frame, position);
            path.extend(next);
        }
        let (_, longest, stuck) = self.longest.take().expect("a search in vain has met a dead end");
        Outcome::Exhausted { longest, stuck }
    }

    fn frame(
        &self,
        placed: Option<usize>,
        completed: BitSet,
        choice: Choice<M::State>,
    ) -> Frame<M::State> {
        let cursor = completed.first_absent();
        let deadline = self.deadline(&completed);
        Frame { placed, completed, deadline, choices: VecDeque::from([choice]), cursor }
    }

    /// The placed operations at the end of `path`.
    fn order(&self, path: &[Frame<M::State>]) -> Vec<OpId> {
        let run = |frame: &Frame<M::State>| {
            frame.choices.front().map_or(Vec::new(), |choice| choice.run.clone())
        };
        let positions = path.iter().flat_map(|frame| frame.placed.into_iter().chain(run(frame)));
        positions.map(|position| self.entries[position].id).collect()
    }

    /// The first response among the operations that are not in `placed`. Operations called after it
    /// cannot have an earlier response, so only a few neighbours are checked.
    fn deadline(&self, placed: &BitSet) -> Option<(u64, usize)> {
        let mut first = None;
        let rest = placed.first_absent()..self.completed_count;
        for position in rest.filter(|&position| !placed.contains(position)) {
            let operation = self.entries[position].operation;
            if first.is_some_and(|(at, _)| operation.called > at) {
                break;
            }
            first = operation.returned().map(|at| (at, position)).into_iter().chain(first).min();
        }
        first
    }

    /// The next candidate for the next place in the order.
    fn next_candidate(&self, frame: &mut Frame<M::State>) -> Option<usize> {
        let (deadline, _) = frame.deadline?;
        let completed = &frame.completed;
        let pending = &frame.choices.front()?.pending;
        while let Some(entry) = self.entries.get(frame.cursor) {
            let position = frame.cursor;
            frame.cursor += 1;
            if entry.operation.called > deadline {
                // The same holds for all later ones of its kind.
                let is_completed = position < self.completed_count;
                frame.cursor = if is_completed { self.completed_count } else { self.entries.len() };
                continue;
            }
            let is_placed = match position.checked_sub(self.completed_count) {
                None => completed.contains(position),
                Some(position) => pending.contains(position),
            };
            let comes_too_early = entry.follows.is_some_and(|before| !completed.contains(before))
                || entry.twin.is_some_and(|before| !pending.contains(before));
            if !is_placed && !comes_too_early {
                return Some(position);
            }
        }
        None
    }

    /// Places `position` next, if the model allows it and it is useful: returns a new frame for a
    /// completed operation, or adds another choice to this frame for a pending one.
    fn place(&mut self, frame: &mut Frame<M::State>, position: usize) -> Option<Frame<M::State>> {
        let Choice { pending, run, state } = frame.choices.front()?;
        let operation = self.entries[position].operation;
        let input = &operation.input;
        let output = operation.output();
        let next_state = self.model.step(state, input, output)?;
        let is_read = self.model.is_read_only(input, output);
        let changes_nothing = next_state == **state;
        assert!(changes_nothing || !is_read, "what the model calls read-only changes no state");
        let state = if changes_nothing { Rc::clone(state) } else { Rc::new(next_state) };
        let mut pending = pending.clone();
        let Some(number) = position.checked_sub(self.completed_count) else {
            if is_read {
                frame.cursor = self.entries.len();
            }
            let mut completed = frame.completed.clone();
            completed.insert(position);
            let is_new = self.is_new(&completed, &pending, &state);
            let choice = Choice { pending, run: Vec::new(), state };
            return is_new.then(|| self.frame(Some(position), completed, choice));
        };
        pending.insert(number);
        if !changes_nothing && self.is_new(&frame.completed, &pending, &state) {
            let run = run.iter().copied().chain([position]).collect();
            frame.choices.push_back(Choice { pending, run, state });
        }
        None
    }

    /// There are no more candidates at the end of `path`. The path is copied only if it is the
    /// longest so far.
    fn note_dead_end(&mut self, path: &[Frame<M::State>]) {
        let Some(Frame { completed, deadline: Some((_, stuck)), .. }) = path.last() else { return };
        if self.longest.as_ref().is_none_or(|(longest, _, _)| *longest < completed.len()) {
            self.longest = Some((completed.len(), self.order(path), self.entries[*stuck].id));
        }
    }

    /// Adds a configuration to the visited ones, unless one of them allows at least as much.
    fn is_new(&mut self, completed: &BitSet, pending: &BitSet, state: &Rc<M::State>) -> bool {
        let used = self.visited.entry((completed.clone(), Rc::clone(state))).or_default();
        self.steps += used.len() as u64;
        if used.iter().any(|used| used.is_subset(pending)) {
            return false;
        }
        used.retain(|used| !pending.is_subset(used));
        used.push(pending.clone());
        true
    }
}

/// Finds for each operation the previous one of its client, if that was completed at the time of
/// this call.
fn link_clients<M: Model>(entries: &mut [Entry<'_, M>]) {
    let mut recorded: Vec<usize> = (0..entries.len()).collect();
    recorded.sort_by_key(|&position| entries[position].id);
    let mut told: BTreeMap<u64, (u64, usize)> = BTreeMap::new();
    for position in recorded {
        let Operation { client, called, .. } = *entries[position].operation;
        entries[position].follows =
            told.get(&client).filter(|(at, _)| *at == called).map(|&(_, before)| before);
        told.extend(entries[position].operation.returned().map(|at| (client, (at, position))));
    }
}

/// Finds for each pending operation the one that must be used before it. Two with the same time of
/// call are not twins, since one of them may have to come after a response of its client.
fn link_twins<M: Model>(pending: &mut [Entry<'_, M>]) {
    for position in 0..pending.len() {
        let Operation { called, ref input, .. } = *pending[position].operation;
        let is_twin = |entry: &Entry<'_, M>| {
            entry.operation.called < called && entry.operation.input == *input
        };
        pending[position].twin = pending[..position].iter().rposition(is_twin);
    }
}
