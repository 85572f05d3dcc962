//! The linearizability checker, tested through its public interface.
//!
//! All tests are in one binary, because each additional binary would compile the helpers again and
//! need its own link step.

mod common;
mod histories;
mod long_histories;
mod properties;
