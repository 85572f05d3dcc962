//! Operators that change the membership, and the machines that they use.

pub(crate) mod change_requests;
pub(crate) mod machines;
pub(crate) mod operators;
