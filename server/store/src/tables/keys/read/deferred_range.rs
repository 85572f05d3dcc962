//! A read in a transaction that is done only when its response is needed.
//!
//! The response may be larger than the state: a request of five kilobytes can list all keys 127
//! times. So large reads are deferred, and done where they do not delay other work.
//!
//! A transaction sees its own writes, so each of its reads belongs to the state at its position.
//! All of them share the state at its end, and look back in the history from there. A clone for
//! each position would make each write between two reads copy a path of the tree.

use std::fmt;
use std::sync::{Arc, OnceLock};

use crate::tables::keys::read::range;
use crate::tables::keys::state::Keys;
use crate::{Budget, RangeRequest, Revision, Selection, ValueError};

/// The state at the end of a transaction, from which its deferred reads are executed later: the
/// table of keys, and the revision that the transaction's next change would have had. The cell is
/// empty until the transaction ends.
pub(crate) type End = Arc<OnceLock<(Keys, Revision)>>;

/// A read within a transaction that is executed only when its response is needed.
#[derive(Clone)]
pub struct DeferredRange {
    end: End,
    /// The read's position in the transaction: it sees the changes before this revision.
    position: Revision,
    request: RangeRequest,
}

impl DeferredRange {
    /// Creates a deferred read. The request's revision must have passed `check_revision`.
    pub(crate) fn new(end: End, position: Revision, request: RangeRequest) -> Self {
        Self { end, position, request }
    }

    /// The latest revision as seen by this read, at its position in the transaction.
    fn revision(&self) -> i64 {
        self.position.main - i64::from(self.position.sub == 0)
    }

    /// Executes the read. A sort by value may read values from files.
    ///
    /// # Errors
    ///
    /// Fails if a value to sort by cannot be read.
    pub fn select(&self) -> Result<Selection, ValueError> {
        let (keys, end) = self.end.get().expect("a transaction ends before its response is read");
        let request = &self.request;
        let revision = self.revision();
        let is_of_latest = request.revision <= 0 || request.revision == revision;
        if is_of_latest && self.position < *end {
            return range::select_before(keys, self.position, revision, request);
        }
        Ok(range::select_checked(keys, revision, request, Budget::UNLIMITED)?
            .expect("without a limit nothing is given up"))
    }
}

impl fmt::Debug for DeferredRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut shown = f.debug_struct("DeferredRange");
        shown
            .field("position", &self.position)
            .field("request", &self.request)
            .finish_non_exhaustive()
    }
}

/// Two deferred reads are equal if they give the same response.
impl PartialEq for DeferredRange {
    fn eq(&self, other: &Self) -> bool {
        self.select().map(Selection::into_response) == other.select().map(Selection::into_response)
    }
}

impl Eq for DeferredRange {}
