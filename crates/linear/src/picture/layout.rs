//! Which operations a picture shows, and where. Independent of HTML; columns and rows are numbers.

use std::collections::{BTreeMap, BTreeSet};

use crate::{History, HistoryOf, Model, OpId, Operation, Violation};

/// How many operations of the order are drawn, counted from its end.
const MAX_PLACED: usize = 40;
/// How many completed operations outside the order are drawn, counted from the first.
const MAX_UNPLACED: usize = 16;
/// How many operations of unknown outcome outside the order are drawn: the last ones called before the violation.
const MAX_UNKNOWN: usize = 12;
/// The distance between the edge of a column and the bars that begin and end in it.
const INSET: f64 = 0.08;

/// The role of an operation in the violation.
pub(super) enum Kind {
    /// In the longest order: its number, and the state after it.
    Placed { number: usize, state: String },
    /// The operation that would have to be next.
    Stuck,
    /// Any other operation.
    Unplaced,
}

/// A drawn operation. Its ends are in columns.
pub(super) struct Bar {
    pub(super) kind: Kind,
    pub(super) client: u64,
    pub(super) label: String,
    /// The full description of the operation.
    pub(super) title: String,
    pub(super) is_completed: bool,
    pub(super) from: f64,
    pub(super) to: f64,
    pub(super) row: usize,
}

/// A picture before it is drawn.
pub(super) struct Layout {
    /// First the operations in the order; then the one that is stuck; then the others.
    pub(super) bars: Vec<Bar>,
    /// The first row of each client that has one.
    pub(super) clients: Vec<(u64, usize)>,
    pub(super) columns: usize,
    pub(super) rows: usize,
    /// A description of what is not drawn.
    pub(super) left_out: String,
}

impl Layout {
    pub(super) fn new<M: Model>(model: &M, history: &HistoryOf<M>, violation: &Violation) -> Self {
        let Violation { operations, longest, stuck } = violation;
        let states = violation.states(model, history);
        let earlier = longest.len().saturating_sub(MAX_PLACED);
        let drawn = [&longest[earlier..], &[*stuck], &others(history, violation)].concat();
        let columns = columns(history, &drawn);
        let mut bars = Vec::new();
        for (at, &id) in drawn.iter().enumerate() {
            let number = earlier + at + 1;
            let kind = match states.get(number) {
                Some(state) => Kind::Placed { number, state: model.describe_state(state) },
                None if id == *stuck => Kind::Stuck,
                None => Kind::Unplaced,
            };
            bars.push(bar(model, history.operation(id), kind, &columns));
        }
        let (clients, rows) = assign_rows(&mut bars);
        let left_out = format!(
            "Not drawn: the first {earlier} of the order, which lead to the state {}, and {} without a place in it",
            model.describe_state(&states[earlier]),
            operations.len() - earlier - drawn.len(),
        );
        // One more column for the open ends.
        Self { bars, clients, columns: columns.len() + 1, rows, left_out }
    }

    /// The drawn part of the order: each operation as early as its own call and the operations before it allow.
    /// Operations in the same column are spaced evenly.
    pub(super) fn order(&self) -> Vec<(f64, &Bar)> {
        let mut column = 0;
        let mut order: Vec<(usize, &Bar)> = Vec::new();
        for bar in self.bars.iter().filter(|bar| matches!(bar.kind, Kind::Placed { .. })) {
            column = column.max(bar.from as usize);
            order.push((column, bar));
        }
        let shared = order.chunk_by(|one, next| one.0 == next.0);
        shared
            .flat_map(|shared| {
                let distance = (1.0 - 2.0 * INSET) / (shared.len() + 1) as f64;
                (1..).zip(shared).map(move |(number, &(column, bar))| {
                    (column as f64 + INSET + distance * f64::from(number), bar)
                })
            })
            .collect()
    }
}

/// The drawn operations that are neither in the order nor stuck.
fn others<I, O>(history: &History<I, O>, violation: &Violation) -> Vec<OpId> {
    let placed: BTreeSet<OpId> = violation.longest.iter().copied().collect();
    let called = |id: &OpId| history.operation(*id).called;
    let mut others = violation.operations.clone();
    others.retain(|id| !placed.contains(id) && *id != violation.stuck);
    others.sort_by_key(called);
    let (mut completed, mut unknown): (Vec<OpId>, Vec<OpId>) =
        others.into_iter().partition(|id| history.operation(*id).response.is_some());
    let until = history.operation(violation.stuck).returned();
    unknown.retain(|id| until.is_none_or(|at| called(id) <= at));
    completed.truncate(MAX_UNPLACED);
    completed.extend(unknown.into_iter().rev().take(MAX_UNKNOWN));
    completed
}

/// A column for every distinct time of a drawn operation.
fn columns<I, O>(history: &History<I, O>, drawn: &[OpId]) -> BTreeMap<u64, usize> {
    let drawn = drawn.iter().map(|&id| history.operation(id));
    let times: BTreeSet<u64> =
        drawn.flat_map(|operation| std::iter::once(operation.called).chain(operation.returned())).collect();
    times.into_iter().zip(0..).collect()
}

fn bar<M: Model>(
    model: &M,
    operation: &Operation<M::Input, M::Output>,
    kind: Kind,
    columns: &BTreeMap<u64, usize>,
) -> Bar {
    let (client, called) = (operation.client, operation.called);
    let label = model.describe(&operation.input, operation.output());
    let (to, completed) = match operation.returned() {
        Some(at) => (columns[&at] as f64 + 1.0 - INSET, format!("completed at {at}")),
        None => (columns.len() as f64 + 1.0, "never completed".to_owned()),
    };
    let place = match &kind {
        Kind::Placed { number, state } => format!("{number} of the order; state after it: {state}"),
        Kind::Stuck => "would have to be next in the order, and the model does not allow it".to_owned(),
        Kind::Unplaced => "without a place in the order".to_owned(),
    };
    let title = format!("client {client}: {label}\ncalled at {called}, {completed}\n{place}");
    let (is_completed, from) = (operation.response.is_some(), columns[&called] as f64 + INSET);
    Bar { kind, client, label, title, is_completed, from, to, row: 0 }
}

/// Gives each client as many rows as it has concurrent operations. Returns the first row of each client, and the number
/// of rows.
fn assign_rows(bars: &mut [Bar]) -> (Vec<(u64, usize)>, usize) {
    let mut by_client: BTreeMap<u64, Vec<&mut Bar>> = BTreeMap::new();
    for bar in bars {
        by_client.entry(bar.client).or_default().push(bar);
    }
    let mut clients = Vec::new();
    let mut rows = 0;
    for (client, mut own) in by_client {
        clients.push((client, rows));
        own.sort_by(|one, other| one.from.total_cmp(&other.from));
        let mut ends: Vec<f64> = Vec::new();
        for bar in own {
            let free = ends.iter().position(|&end| end <= bar.from).unwrap_or(ends.len());
            ends.resize(ends.len().max(free + 1), 0.0);
            ends[free] = bar.to;
            bar.row = rows + free;
        }
        rows += ends.len();
    }
    (clients, rows)
}
