//! Memory that is no longer needed, and takes a while to free.

use std::any::Any;
use std::fmt;

/// Unused memory that is freed when this value is dropped, which may happen on any thread. Freeing
/// a hundred thousand MVCC records takes some tens of milliseconds, too long for the apply loop.
pub struct Garbage {
    unused: Vec<Box<dyn Any + Send>>,
}

impl Garbage {
    pub(crate) fn new(unused: Vec<Box<dyn Any + Send>>) -> Self {
        Self { unused }
    }

    /// Returns garbage that holds the memory of both `self` and `other`.
    pub(crate) fn with(mut self, other: Garbage) -> Self {
        self.unused.push(Box::new(other));
        self
    }
}

/// A clone is empty, so that the memory to be freed has only one owner.
impl Clone for Garbage {
    fn clone(&self) -> Self {
        Self { unused: Vec::new() }
    }
}

impl fmt::Debug for Garbage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Garbage").finish_non_exhaustive()
    }
}
