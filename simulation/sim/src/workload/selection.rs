//! The filter, limit and sort order of a range read.

use std::cmp::Ordering;

use tenure_sim_cluster::Random;
use tenure_store::{RangeRequest, SortOrder, SortTarget};

use super::keys::KeyState;

/// The filter, limit and sort order of a range read over all keys.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Selection {
    /// The maximum number of keys to return; 0 means no limit.
    pub limit: u8,
    /// The filter on the keys' revisions.
    pub filter: Filter,
    /// The property by which the keys are sorted.
    pub target: SortTarget,
    /// The sort direction. [`SortOrder::None`] is used only when sorting by key.
    pub order: SortOrder,
}

/// A filter on the revision of a key's last change or of its creation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Filter {
    /// Selects all keys.
    All,
    /// Selects the keys last modified at this revision or later.
    MinMod(i64),
    /// Selects the keys last modified at this revision or earlier.
    MaxMod(i64),
    /// Selects the keys created at this revision or later.
    MinCreate(i64),
    /// Selects the keys created at this revision or earlier.
    MaxCreate(i64),
}

impl Selection {
    /// Draws a random selection, with a limit of at most `keys` and a filter that may be bounded by
    /// `revision`.
    pub(crate) fn draw(random: &mut Random, keys: u64, revision: i64) -> Selection {
        let filters = [
            Filter::All,
            Filter::MinMod(revision),
            Filter::MaxMod(revision),
            Filter::MinCreate(revision),
            Filter::MaxCreate(revision),
        ];
        let by = [
            SortTarget::Key,
            SortTarget::Version,
            SortTarget::Create,
            SortTarget::Mod,
            SortTarget::Value,
        ];
        let target = random.pick(&by);
        let unsorted = if target == SortTarget::Key { SortOrder::None } else { SortOrder::Ascend };
        let order = random.pick(&[unsorted, SortOrder::Ascend, SortOrder::Descend]);
        Selection {
            limit: random.between(0, keys) as u8,
            filter: random.pick(&filters),
            target,
            order,
        }
    }

    /// Adds the selection's options to `all`, a request for all keys.
    pub(crate) fn to_range(self, all: RangeRequest) -> RangeRequest {
        let mut request = RangeRequest {
            limit: i64::from(self.limit),
            sort_target: self.target,
            sort_order: self.order,
            ..all
        };
        match self.filter {
            Filter::All => {}
            Filter::MinMod(revision) => request.min_mod_revision = revision,
            Filter::MaxMod(revision) => request.max_mod_revision = revision,
            Filter::MinCreate(revision) => request.min_create_revision = revision,
            Filter::MaxCreate(revision) => request.max_create_revision = revision,
        }
        request
    }

    /// Applies the selection to `all`, which is sorted by key. Returns the selected key-values, and
    /// whether the limit has cut off any.
    pub(crate) fn shows(self, all: Vec<(u8, KeyState)>) -> (Vec<(u8, KeyState)>, bool) {
        let mut shown: Vec<_> =
            all.into_iter().filter(|(_, pair)| self.filter.passes(pair)).collect();
        shown.sort_by(|one, other| match self.order {
            SortOrder::Descend => self.compare(other, one),
            SortOrder::None | SortOrder::Ascend | SortOrder::Unknown => self.compare(one, other),
        });
        let more = self.limit > 0 && shown.len() > usize::from(self.limit);
        if more {
            shown.truncate(usize::from(self.limit));
        }
        (shown, more)
    }

    /// Compares two key-values by the sort target. The caller's sort is stable, so ties stay in
    /// ascending key order in both directions.
    fn compare(
        self,
        (key, pair): &(u8, KeyState),
        (other_key, other): &(u8, KeyState),
    ) -> Ordering {
        match self.target {
            SortTarget::Key | SortTarget::Unknown => key.cmp(other_key),
            SortTarget::Version => pair.version.cmp(&other.version),
            SortTarget::Create => pair.create_revision.cmp(&other.create_revision),
            SortTarget::Mod => pair.mod_revision.cmp(&other.mod_revision),
            SortTarget::Value => pair.writer.cmp(&other.writer),
        }
    }
}

impl Filter {
    fn passes(self, pair: &KeyState) -> bool {
        match self {
            Filter::All => true,
            Filter::MinMod(revision) => pair.mod_revision >= revision,
            Filter::MaxMod(revision) => pair.mod_revision <= revision,
            Filter::MinCreate(revision) => pair.create_revision >= revision,
            Filter::MaxCreate(revision) => pair.create_revision <= revision,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::keys::OperationId;
    use super::*;

    #[test]
    fn selection_filters_then_sorts_then_limits() {
        let pair = |writer, mod_revision, version| KeyState {
            writer: OperationId(writer),
            create_revision: 2,
            mod_revision,
            version,
        };
        let all =
            vec![(0, pair(9, 3, 1)), (1, pair(8, 4, 5)), (2, pair(7, 9, 1)), (3, pair(6, 8, 7))];
        let shown = |limit, filter, target, order| {
            let (pairs, more) = Selection { limit, filter, target, order }.shows(all.clone());
            (pairs.into_iter().map(|(key, _)| key).collect::<Vec<_>>(), more)
        };
        let by_version = |order| shown(0, Filter::All, SortTarget::Version, order);
        assert_eq!(by_version(SortOrder::Ascend), (vec![0, 2, 1, 3], false));
        assert_eq!(by_version(SortOrder::Descend), (vec![3, 1, 0, 2], false));
        let by_value = shown(2, Filter::MaxMod(8), SortTarget::Value, SortOrder::Ascend);
        assert_eq!(by_value, (vec![3, 1], true));
    }
}
