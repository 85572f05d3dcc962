//! The clients of the fault map, and the comparison of what they see.
#![expect(dead_code, reason = "the cells that run these clients follow")]

mod channel;
mod client;
mod load;
mod verdict;

pub use self::verdict::{Comparison, Figures, GroupFigures, Verdict};
