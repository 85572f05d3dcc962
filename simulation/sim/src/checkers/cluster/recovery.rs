//! Checks that a member stops, or fails to start, only because of an injected disk error. A full
//! disk is not a valid cause: members tolerate it, and keep serving reads
//! (`docs/internals/design/storage.md`).

use std::collections::BTreeMap;

use tenure_disk::FaultKind;
use tenure_raft::NodeId;
use tenure_replica::{CheckpointDone, RecoveryError};
use tenure_wal::WalError;

use crate::checkers::checker::{Checker, Moment};
use crate::checkers::violation::CheckResult;
use crate::observation::{Fault, MemberError, Observation};
use crate::rule::Rule;

const EIO: i32 = 5;
const ENOSPC: i32 = 28;

/// Checks that every stop of a member, and every corrupt snapshot, is explained by an injected
/// fault.
#[derive(Clone, Default, Debug)]
pub(crate) struct RecoveryChecker {
    /// Whether the simulator has flipped a bit in any member's read of a checkpoint in this run.
    has_misread: bool,
    /// For each member, the number of injected ENOSPC errors that have explained no stop yet.
    injected_enospc: BTreeMap<NodeId, u64>,
}

impl Checker for RecoveryChecker {
    #[inline]
    fn observe(&mut self, moment: &Moment<'_>, observation: &Observation<'_>) -> CheckResult {
        let judge = moment.judge;
        match observation {
            Observation::Stopped { member, error, has_reserve, .. } => {
                judge.require(Rule::Recovery, is_planned(error), || {
                    format!("{member} stops without cause: {error}")
                })?;
                if !has_reserve || errno(error) != Some(ENOSPC) || is_for_a_segment(error) {
                    return Ok(());
                }
                // An injected disk error may be ENOSPC even for a write into allocated space. That
                // counts as a failed disk, not as a full one, and explains one stop.
                let injected = self.injected_enospc.entry(*member).or_default();
                let is_injected = std::mem::replace(injected, injected.saturating_sub(1)) > 0;
                judge.require(Rule::FullDiskIsBorne, is_injected, || {
                    format!("{member} stops because its disk is full: {error}")
                })
            }
            Observation::Fault { member, fault: Fault::DiskFails { fault, .. } }
                if fault.kind == FaultKind::NoSpace =>
            {
                *self.injected_enospc.entry(*member).or_default() += 1;
                Ok(())
            }
            Observation::Fault { fault: Fault::DiskHasSpace, .. } => {
                judge.pass(Rule::FullDiskIsBorne);
                Ok(())
            }
            Observation::CheckpointJobDone { member, done, is_misread, .. } => {
                self.has_misread |= *is_misread;
                let CheckpointDone::Damaged { last_included } = done else { return Ok(()) };
                // The network flips no bits, so only a misread by the sender can corrupt a
                // snapshot.
                judge.require(Rule::Recovery, self.has_misread, || {
                    format!("what {member} is sent as {last_included} is no checkpoint")
                })
            }
            _ => Ok(()),
        }
    }
}

/// Whether the error is of a kind that the simulator injects: EIO or ENOSPC.
fn is_planned(error: &MemberError) -> bool {
    matches!(errno(error), Some(EIO | ENOSPC))
}

fn errno(error: &MemberError) -> Option<i32> {
    error.io_error()?.raw_os_error()
}

/// Whether the error says that the log's disk is out of space. Such an error may legitimately
/// prevent a start: a starting member writes to its log, and cannot free other space if that write
/// needs a new segment file.
fn is_for_a_segment(error: &MemberError) -> bool {
    matches!(error, MemberError::Data(RecoveryError::Log(WalError::NoSpace { .. })))
}

#[cfg(test)]
mod tests {
    use std::io;

    use super::*;

    #[test]
    fn only_injected_disk_errors_count_as_planned() {
        let error = |code| MemberError::Directory(io::Error::from_raw_os_error(code));
        assert!(is_planned(&error(EIO)) && is_planned(&error(ENOSPC)));
        assert!(
            !is_planned(&error(13))
                && !is_planned(&MemberError::Directory(io::Error::other("os error 5")))
        );
        assert!(!is_planned(&MemberError::Data(RecoveryError::Mismatch("os error 5".to_owned()))));
    }
}
