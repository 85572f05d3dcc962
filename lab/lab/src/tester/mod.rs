//! Converts a trace of `tenure-raft-tester` for the page.
//!
//! A trace has the output of an untrusted program, up to hundreds of megabytes of it. Every text is
//! therefore shortened, and every list keeps only its end, where the violation is. The page treats
//! the texts as plain text; anything that selects a symbol or a style is a constant of this crate.

mod json;
mod limits;
mod messages;
mod report;
mod trace;

pub(crate) use report::Report;
pub(crate) use trace::recording;
