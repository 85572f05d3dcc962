//! Checks that revisions respect real time. A completed operation is ordered before every operation
//! that begins later (strict serializability), and the revisions define the order. So no response
//! may show an older revision than any client had received before the request was sent, and a write
//! must create a newer revision than that.
//!
//! A serializable read may be stale. But the revisions that one server process shows never
//! decrease, because the process has applied everything that its responses have shown.

use std::collections::BTreeMap;

use super::Violation;
use crate::history::Operation;

pub(super) const CHECKER: &str = "revisions-follow-real-time";

pub(super) fn verdict_of(operations: &[Operation]) -> Result<(), Violation> {
    // A connection carries one operation at a time, so the order of ids is the order of execution.
    let mut shown: BTreeMap<u64, &Operation> = BTreeMap::new();
    for operation in operations {
        let Some(response) = operation.response() else { continue };
        let floor = operation.floor + i64::from(response.wrote);
        if operation.is_linearizable && response.revision < floor {
            let what = format!("the revision must be {floor} or later: {operation}");
            return Err(Violation::new(CHECKER, what));
        }
        let before = shown.insert(operation.origin.connection, operation);
        let shown_before =
            before.and_then(Operation::response).map_or(0, |response| response.revision);
        if response.revision < shown_before {
            let before = before.map(ToString::to_string).unwrap_or_default();
            let what = format!("one process went backwards:\n  {before}\n  {operation}");
            return Err(Violation::new(CHECKER, what));
        }
    }
    Ok(())
}
