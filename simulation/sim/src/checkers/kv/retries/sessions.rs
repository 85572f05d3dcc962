//! The executions of one session's writes.

use tenure_store::SESSION_WINDOW;

use super::Past;
use crate::workload::OperationId;

#[derive(Clone, Copy, Debug)]
struct Execution {
    operation: OperationId,
    serial: u64,
    index: u64,
}

/// All executions of a session.
#[derive(Clone, Default, Debug)]
pub(super) struct SessionRecord {
    /// The executions, in the order of the log.
    executions: Vec<Execution>,
    /// The position of the first execution with a fingerprint, and the window that it has set. The
    /// rules of feature level 2 apply to the executions before it.
    conversion: Option<(usize, u64)>,
}

impl SessionRecord {
    pub(super) fn add(
        &mut self,
        operation: OperationId,
        serial: u64,
        window: Option<u64>,
        index: u64,
    ) {
        let position = self.executions.len();
        self.conversion = self.conversion.or(window.map(|window| (position, window)));
        self.executions.push(Execution { operation, serial, index });
    }

    /// Examines the executions before `index` for an attempt of `operation`.
    pub(super) fn past(&self, operation: OperationId, serial: u64, index: u64) -> Past {
        let before = &self.executions[..self.executions.partition_point(|it| it.index < index)];
        let conversion = self.conversion.filter(|&(position, _)| position < before.len());
        let old_count = conversion.map_or(before.len(), |(position, _)| position);
        let is_behind = before[..old_count].iter().any(|it| it.serial >= serial + SESSION_WINDOW);
        let Some(position) = before.iter().rposition(|it| it.serial == serial) else {
            return Past { may_be_too_old: is_behind, ..Past::default() };
        };
        // The conversion orders the older executions by their numbers, so any may be the oldest.
        let later = before.len() - 1 - if position < old_count { 0 } else { position };
        let has_left = conversion.is_some_and(|(_, window)| later as u64 >= window);
        let is_own = before[position].operation == operation;
        Past {
            was_executed: is_own,
            is_protected: is_own,
            may_be_too_old: is_behind || has_left,
            was_taken: !is_own,
            is_taken: !is_own,
            ..Past::default()
        }
    }
}
