//! The data that a take-over or an export cannot carry over. Either is refused before it writes
//! anything, unless the operator has accepted each loss with a flag of its own.

/// A kind of data that would be left out.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Loss {
    /// The keys of etcd's v2 API, in a take-over.
    V2Keys,
    /// The entries that follow a gap in etcd's WAL, in a take-over.
    EntriesAfterGap,
    /// The znodes, in an export.
    Znodes,
    /// The quotas of prefixes and the write rates of users, in an export.
    Quotas,
}

impl Loss {
    /// Returns the losses that are paired with `true`.
    pub fn selected(choices: impl IntoIterator<Item = (Loss, bool)>) -> Vec<Loss> {
        choices.into_iter().filter_map(|(loss, is_selected)| is_selected.then_some(loss)).collect()
    }

    /// Describes what is lost.
    pub(super) fn description(self) -> &'static str {
        match self {
            Loss::V2Keys => "the keys of the v2 API are left out, and stay only in etcd's files",
            Loss::EntriesAfterGap => {
                "the WAL has a gap, and the entries after it are left out. Unless a power loss has \
                 interrupted a write, they may have been acknowledged: replace this member if the \
                 cluster has a quorum without it"
            }
            Loss::Znodes => "the znodes are left out, because etcd cannot serve them",
            Loss::Quotas => "the quotas and write rates are left out, because etcd has none",
        }
    }

    fn flag(self) -> &'static str {
        match self {
            Loss::V2Keys => "--skip-v2-keys",
            Loss::EntriesAfterGap => "--skip-entries-after-gap",
            Loss::Znodes => "--skip-znodes",
            Loss::Quotas => "--skip-quotas",
        }
    }
}

/// Fails unless all of `losses` are `accepted`. The error names each other one, with its flag.
pub(super) fn check_accepted(losses: &[Loss], accepted: &[Loss]) -> Result<(), String> {
    let refused: Vec<String> = losses
        .iter()
        .filter(|loss| !accepted.contains(loss))
        .map(|loss| format!("{} (accept that with {})", loss.description(), loss.flag()))
        .collect();
    if refused.is_empty() {
        Ok(())
    } else {
        Err(format!("data would be lost: {}", refused.join("; ")))
    }
}
