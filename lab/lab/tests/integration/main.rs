//! The laboratory, tested through its public interface.
//!
//! All tests are in one binary, because each additional binary would compile the helpers again and
//! be linked separately.

mod interventions;
mod scenes;
