//! A scene: a claim about Raft, and a run that shows it.

use crate::recording::{Fact, Recording};
use crate::settings::Settings;

/// A scene. Each has a file in `scenes`.
#[derive(Clone, Copy)]
pub struct Scene {
    /// Its name in links.
    pub name: &'static str,
    /// The standard term for what it shows.
    pub title: &'static str,
    /// Its claim, as a subtitle.
    pub claim: &'static str,
    /// The behaviours of docs/internals/behaviours.md that it shows.
    pub numbers: &'static [&'static str],
    /// Where they come from.
    pub source: &'static str,
    /// What to watch: from which time in milliseconds, and a sentence or two.
    pub captions: &'static [(u64, &'static str)],
    /// The cluster.
    pub settings: Settings,
    /// What is done to it, in the notation of [`Step`](crate::Step).
    pub script: &'static str,
    /// What the run shows. A test checks that all of it holds.
    pub facts: fn(&Recording) -> Vec<Fact>,
}
