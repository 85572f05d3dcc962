//! The interface between the driver and a test rig.

use tenure_raft::{Effect, Entry, Envelope, Event, Index, Node, NodeId, ReadId, Time};

use crate::{Job, NodeIo};

/// A test rig: the owner of one or more nodes, which decides when their jobs complete and their
/// messages arrive. The [`Driver`](crate::Driver) calls these methods.
#[expect(unused_variables, reason = "the names document the methods that do nothing by default")]
pub trait Scheduler {
    /// Whether all invariants are checked after every input and every effect. Otherwise only the
    /// node's state is checked, after each drain, which is much faster with a long log.
    const CHECKS_EVERY_STEP: bool = true;

    /// The current time.
    fn now(&self) -> Time;

    /// Returns the running node `id`, and its disk and jobs.
    fn node_and_io(&mut self, id: NodeId) -> (&mut Node, &mut NodeIo);

    /// Passes a message to the network. The writes on which it depends are durable.
    fn send(&mut self, envelope: Envelope);

    /// Decides when a job that the node has just requested completes. The scheduler calls
    /// [`Driver::complete`](crate::Driver::complete) then, which may be at once.
    fn schedule(&mut self, id: NodeId, job: Job);

    /// Applies committed entries to the state machine, before the node is told so.
    fn apply(&mut self, id: NodeId, entries: Vec<Entry>) {}

    /// Replaces the state machine with the snapshot that has just been installed on the disk,
    /// before the node is told so.
    fn restore(&mut self, id: NodeId) {}

    /// Observes any effect, before it is executed.
    fn on_effect(&mut self, id: NodeId, effect: &Effect) {}

    /// Observes an event.
    fn on_event(&mut self, id: NodeId, event: Event) {}

    /// Observes that a read is confirmed, and may be served once `index` is applied.
    fn on_read_ready(&mut self, id: NodeId, read: ReadId, index: Index) {}

    /// Observes that a read could not be confirmed.
    fn on_read_failed(&mut self, id: NodeId, read: ReadId) {}

    /// Observes that the node has no more effects.
    fn on_drained(&mut self, id: NodeId) {}
}
