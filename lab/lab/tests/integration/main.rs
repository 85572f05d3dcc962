//! The laboratory, tested through its public interface.
//!
//! All of it is one test binary: each further one would compile the helpers again, and be linked by
//! itself.

mod interventions;
mod scenes;
