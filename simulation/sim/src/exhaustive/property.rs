//! The assertion with which the model checker states a property.

use crate::checkers::{CheckResult, Violation};

/// Returns a violation of the rule named `checker` if `holds` is false.
pub(super) fn require(
    checker: &'static str,
    holds: bool,
    cause: impl FnOnce() -> String,
) -> CheckResult {
    if holds { Ok(()) } else { Err(Violation { checker, cause: cause() }) }
}
