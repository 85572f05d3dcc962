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
    /// A valid order of all completed operations, and of those operations without a response that
    /// are needed to explain the results.
    Found(Vec<OpId>),
    /// No valid order exists: the operations are not linearizable.
    Exhausted {
        /// The valid partial order with the most completed operations.
        longest: Vec<OpId>,
        /// The operation that no order could accommodate: the one with the earliest response among
        /// those that are not in `longest`, the best partial order.
        stuck: OpId,
    },
    /// The search gave up without a result, because it reached its limit of `max_steps` steps.
    BudgetSpent,
}

/// An operation to be linearized, with constraints on which operations must precede it. The search
/// identifies it by its position in [`Search::entries`].
struct Entry<'h, M: Model> {
    id: OpId,
    operation: &'h Operation<M::Input, M::Output>,
    /// The position in `Search::entries` of the same client's previous operation, if its response
    /// has the same time as this operation's call. That operation must be ordered first, although
    /// the times do not show it.
    follows: Option<usize>,
    /// Set only if this operation has no response: the previous operation that has the same input
    /// and no response either. The two are interchangeable, so the search tries them only in call
    /// order. The value is an index among the operations without a response.
    twin: Option<usize>,
}

/// One guess of the search about which operations without a response have taken effect so far, with
/// the resulting state of the model.
struct Choice<S> {
    /// The operations that got no response but are assumed to have taken effect so far, as indexes
    /// among all operations without a response.
    pending: BitSet,
    /// The end of the linearization being built, after its last completed operation: a sequence of
    /// operations that got no response, as positions in `Search::entries`.
    run: Vec<usize>,
    state: Rc<S>,
}

/// One level of the depth-first search for a valid order. It holds the completed operations that
/// are ordered so far, and tracks which candidates for the next operation have been tried.
struct Frame<S> {
    placed: Option<usize>,
    completed: BitSet,
    /// The time of the earliest response among the operations that are not ordered yet, and the
    /// position of that operation. Operations that were called after that time cannot be next.
    /// `None` once all completed operations are ordered.
    deadline: Option<(u64, usize)>,
    /// The guesses that remain to be tried about which operations without a response have taken
    /// effect. They are explored breadth first, so guesses with fewer such operations come first.
    choices: VecDeque<Choice<S>>,
    /// The position in `Search::entries` at which to resume looking for an operation that can be
    /// linearized next.
    cursor: usize,
}

pub(crate) struct Search<'h, M: Model> {
    model: &'h M,
    /// The operations to order: first the completed ones, then those without a response, each group
    /// sorted by call time.
    entries: Vec<Entry<'h, M>>,
    completed_count: usize,
    /// The memoization table, which keeps the search from repeating work. A key is the set of
    /// completed operations linearized so far, and the model's state. The value lists the minimal
    /// sets of operations without a response that the search has used to reach that key.
    visited: BTreeMap<(BitSet, Rc<M::State>), Vec<BitSet>>,
    /// The work done so far, which `max_steps` limits: one step for each call of `Model::step`, and
    /// one for each comparison with a point that the search has already visited.
    steps: u64,
    /// The longest partial order so far that could not be extended: its number of completed
    /// operations, the order itself, and the operation that could not be added.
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

    /// Returns the order of operations that the search has built along `path`, its stack of frames.
    fn order(&self, path: &[Frame<M::State>]) -> Vec<OpId> {
        let run = |frame: &Frame<M::State>| {
            frame.choices.front().map_or(Vec::new(), |choice| choice.run.clone())
        };
        let positions = path.iter().flat_map(|frame| frame.placed.into_iter().chain(run(frame)));
        positions.map(|position| self.entries[position].id).collect()
    }

    /// Returns the time of the earliest response among the operations that are not yet ordered (not
    /// in `placed`), and the position of that operation. Operations called after that time cannot
    /// have an earlier response, so only a few entries are examined.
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

    /// Returns the position of the next untried operation that the call and response times allow to
    /// come next in the order, and advances `frame.cursor` past it.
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

    /// Tries to append the operation at `position` to the linearization being built. Does nothing
    /// if the model rejects it, or the search has already explored the result. For a completed
    /// operation, returns a new frame for the search's stack. For an operation without a response,
    /// queues the result in `frame.choices`, to be explored later.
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

    /// Records that the partial linearization on the search's stack, `path`, cannot be extended. If
    /// it is the longest so far, it is kept for reporting a violation.
    fn note_dead_end(&mut self, path: &[Frame<M::State>]) {
        let Some(Frame { completed, deadline: Some((_, stuck)), .. }) = path.last() else { return };
        if self.longest.as_ref().is_none_or(|(longest, _, _)| *longest < completed.len()) {
            self.longest = Some((completed.len(), self.order(path), self.entries[*stuck].id));
        }
    }

    /// Whether a partial linearization still needs to be explored; if so, records it as visited.
    /// `completed` and `pending` are its operations with and without a response. It is redundant if
    /// an earlier one had the same `completed` and `state`, and a subset of `pending`.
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

/// Preserves each client's own order where timestamps tie: if an operation is called at the time of
/// its client's previous response, sets its `follows` to that previous operation.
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

/// Sets the `twin` of each operation without a response to the previous one with the same input, so
/// that the search tries such interchangeable operations in only one order. Operations with the
/// same call time are not linked: one of them may have to follow its client's previous operation,
/// while the other need not.
fn link_twins<M: Model>(pending: &mut [Entry<'_, M>]) {
    for position in 0..pending.len() {
        let Operation { called, ref input, .. } = *pending[position].operation;
        let is_twin = |entry: &Entry<'_, M>| {
            entry.operation.called < called && entry.operation.input == *input
        };
        pending[position].twin = pending[..position].iter().rposition(is_twin);
    }
}
