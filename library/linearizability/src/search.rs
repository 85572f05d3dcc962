//! The search for a linearization of one partition: depth first, by Wing and Gong's rule, with
//! memoization. An operation is *placed* once it is in the order being built, and *pending* if it
//! has no response.
//!
//! - *The next operation* of an order must have been called before any other unplaced operation was
//!   completed (J. Wing and C. Gong, *Testing and verifying concurrent objects*, 1993). Pending
//!   operations are tried last: most are not needed, and those left over count as never having
//!   taken effect.
//! - *Visited configurations are not searched again.* A configuration is the set of placed
//!   operations and the resulting state. The rest of the search does not depend on how the
//!   configuration was reached (G. Lowe, *Testing for linearizability*, 2017).
//! - *Fewer pending operations are better.* A configuration is skipped if an earlier configuration
//!   had the same completed operations and state, but had placed only a subset of its pending
//!   operations. The earlier configuration allows every continuation that the later one does.
//! - *Pending operations with equal inputs* are interchangeable, so they are placed in the order of
//!   their calls.
//! - *A read that the model allows is placed at once.* A completed read-only operation can be first
//!   in every order from here, since later operations still see the same state, so no alternative
//!   is tried. (A write that changes nothing here may be needed in a later state.) A pending
//!   operation that changes nothing is never placed.

use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;

use crate::bitset::BitSet;
use crate::{HistoryOf, Model, OpId, Operation};

/// The result of a search.
pub(crate) enum Outcome {
    /// An order of all completed operations, and of the pending ones that were needed.
    Found(Vec<OpId>),
    /// No valid order exists: the partition is not linearizable.
    Exhausted {
        /// The valid partial order with the most completed operations.
        longest: Vec<OpId>,
        /// The operation with the earliest response among those that are not in `longest`.
        stuck: OpId,
    },
    /// The search exceeded its step budget.
    BudgetSpent,
}

/// An operation with its ordering constraints. The search identifies it by its position in
/// [`Search::entries`].
struct Entry<'h, M: Model> {
    id: OpId,
    operation: &'h Operation<M::Input, M::Output>,
    /// The position of the client's previous operation, if its response has the same time as this
    /// call. That operation must be placed first, although the times do not show it.
    follows: Option<usize>,
    /// For a pending operation: the last earlier pending operation with the same input, which must
    /// be placed first. The position counts from the first pending entry.
    twin: Option<usize>,
}

/// One alternative within a `Frame`: the pending operations that are placed in addition to the
/// frame's completed operations, and the resulting state.
struct Choice<S> {
    /// The placed pending operations, by their positions counted from the first pending entry.
    pending: BitSet,
    /// The positions of the pending operations that were placed since the last completed operation,
    /// in order.
    run: Vec<usize>,
    state: Rc<S>,
}

/// One level of the depth-first search: the placed completed operations, the last of them, and the
/// progress through the candidates for the next place in the order.
struct Frame<S> {
    placed: Option<usize>,
    completed: BitSet,
    /// The time of the earliest response among the unplaced operations, and the position of that
    /// operation. Operations that were called later cannot be next. `None` once all completed
    /// operations are placed.
    deadline: Option<(u64, usize)>,
    /// The queue of alternatives to try. Trying the front choice appends choices with one more
    /// pending operation, so choices with fewer pending operations are tried first.
    choices: VecDeque<Choice<S>>,
    /// The position of the next entry to try with the front choice.
    cursor: usize,
}

pub(crate) struct Search<'h, M: Model> {
    model: &'h M,
    /// The completed operations, sorted by call time, followed by the pending operations, sorted by
    /// call time.
    entries: Vec<Entry<'h, M>>,
    completed_count: usize,
    /// The visited configurations. Maps the placed completed operations and the state to the sets
    /// of pending operations that were placed with them. No such set is a subset of another.
    visited: BTreeMap<(BitSet, Rc<M::State>), Vec<BitSet>>,
    /// The number of steps so far: applications of the model, and comparisons of sets, which also
    /// take time.
    steps: u64,
    /// The best dead end so far: its number of completed operations, its order, and the operation
    /// that could not be placed.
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

    /// Runs the search for at most `max_steps` steps.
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

    /// Returns the operations that `path` has placed, in order.
    fn order(&self, path: &[Frame<M::State>]) -> Vec<OpId> {
        let run = |frame: &Frame<M::State>| {
            frame.choices.front().map_or(Vec::new(), |choice| choice.run.clone())
        };
        let positions = path.iter().flat_map(|frame| frame.placed.into_iter().chain(run(frame)));
        positions.map(|position| self.entries[position].id).collect()
    }

    /// Returns the time of the earliest response among the operations that are not in `placed`, and
    /// the position of that operation. Operations called after that time cannot have an earlier
    /// response, so only a few entries are examined.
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

    /// Advances the frame's cursor to the next operation that the ordering constraints allow next,
    /// and returns its position.
    fn next_candidate(&self, frame: &mut Frame<M::State>) -> Option<usize> {
        let (deadline, _) = frame.deadline?;
        let completed = &frame.completed;
        let pending = &frame.choices.front()?.pending;
        while let Some(entry) = self.entries.get(frame.cursor) {
            let position = frame.cursor;
            frame.cursor += 1;
            if entry.operation.called > deadline {
                // The entries are sorted by call time, so skip the rest of this group (completed or
                // pending).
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

    /// Places the operation at `position` next, if the model allows it and the configuration is
    /// new. For a completed operation, returns a new frame. For a pending operation, adds a choice
    /// to `frame`.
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

    /// Records that the last frame of `path` has no more candidates. The order is copied only if it
    /// is the longest so far.
    fn note_dead_end(&mut self, path: &[Frame<M::State>]) {
        let Some(Frame { completed, deadline: Some((_, stuck)), .. }) = path.last() else { return };
        if self.longest.as_ref().is_none_or(|(longest, _, _)| *longest < completed.len()) {
            self.longest = Some((completed.len(), self.order(path), self.entries[*stuck].id));
        }
    }

    /// Records a configuration as visited, and returns `true`, unless a visited configuration
    /// already allows all its continuations.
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

/// Sets `follows` for each operation whose call has the same time as the previous response to its
/// client.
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

/// Sets `twin` for each pending operation: the last earlier pending operation with the same input.
/// Operations with the same call time are not twins, since one of them may have to come after a
/// response to its client.
fn link_twins<M: Model>(pending: &mut [Entry<'_, M>]) {
    for position in 0..pending.len() {
        let Operation { called, ref input, .. } = *pending[position].operation;
        let is_twin = |entry: &Entry<'_, M>| {
            entry.operation.called < called && entry.operation.input == *input
        };
        pending[position].twin = pending[..position].iter().rposition(is_twin);
    }
}
