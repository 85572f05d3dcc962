//! Sorts MVCC records by values that may not fit into memory together.

use std::cmp::Ordering;

use crate::tables::keys::record::Record;
use crate::{Value, ValueError, Values};

/// The total size of the values that are loaded once and cached during a sort. Further values are
/// read again for each comparison.
const MAX_LOADED_BYTES: usize = 64 << 20;

/// Returns the MVCC records sorted by value. The sort is stable, and fails if a value cannot be
/// read.
pub(super) fn by_value(
    records: &[Record],
    is_descending: bool,
    values: &Values,
) -> Result<Vec<Record>, ValueError> {
    let mut found = Vec::with_capacity(records.len());
    let mut loaded_bytes = 0;
    for record in records {
        let mut value = record.find_value(values);
        if matches!(value, Value::Stored(_)) && loaded_bytes < MAX_LOADED_BYTES {
            loaded_bytes += value.len();
            value = values.read(&value)?.into();
        }
        found.push(value);
    }
    let compare = |one: usize, other: usize| {
        let ordering = match (&found[one], &found[other]) {
            (Value::Loaded(one), Value::Loaded(other)) => one.cmp(other),
            (one, other) => values.read(one)?.cmp(&values.read(other)?),
        };
        Ok(if is_descending { ordering.reverse() } else { ordering })
    };
    let positions: Vec<usize> = (0..records.len()).collect();
    Ok(merge_sort(&positions, &compare)?.into_iter().map(|at| records[at].clone()).collect())
}

/// Sorts `items` stably with a comparison that can fail, which the standard library's sorts do not
/// support.
fn merge_sort(
    items: &[usize],
    compare: &impl Fn(usize, usize) -> Result<Ordering, ValueError>,
) -> Result<Vec<usize>, ValueError> {
    if items.len() < 2 {
        return Ok(items.to_vec());
    }
    let (left, right) = items.split_at(items.len() / 2);
    let left = merge_sort(left, compare)?;
    let right = merge_sort(right, compare)?;
    let mut left = &left[..];
    let mut right = &right[..];
    let mut sorted = Vec::with_capacity(items.len());
    while let (Some(&one), Some(&other)) = (left.first(), right.first()) {
        let next = if compare(one, other)?.is_le() { &mut left } else { &mut right };
        sorted.extend(next.split_off_first());
    }
    sorted.extend(left.iter().chain(right));
    Ok(sorted)
}
