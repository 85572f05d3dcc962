//! The definition of a scene: a claim about a protocol, and a scripted run that demonstrates it.

use crate::recording::{Fact, Recording};
use crate::settings::Settings;

/// A scripted run that demonstrates one claim about Raft or another protocol. Each scene has its
/// own file in `scenes`.
#[derive(Clone, Copy)]
pub struct Scene {
    /// The scene's identifier in URLs and on the command line.
    pub name: &'static str,
    /// The title: the standard term for what the scene demonstrates.
    pub title: &'static str,
    /// The claim that the scene demonstrates, shown as its subtitle.
    pub claim: &'static str,
    /// The numbers of the behaviours in docs/internals/behaviours.md that the scene demonstrates.
    pub numbers: &'static [&'static str],
    /// The paper or other source that describes what the scene demonstrates.
    pub source: &'static str,
    /// The captions that explain the run: a start time in milliseconds, and a sentence or two.
    pub captions: &'static [(u64, &'static str)],
    /// The settings of the cluster, the network and the run.
    pub settings: Settings,
    /// The timed faults and client requests of the scene, in the notation of [`Step`](crate::Step).
    pub script: &'static str,
    /// Returns the statements that the scene makes about its run, each with whether it holds in the
    /// given recording. A test checks that all of them hold in the unmodified run.
    pub facts: fn(&Recording) -> Vec<Fact>,
}
