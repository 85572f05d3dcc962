//! Hooks into the event loop, for services that derive something from every change of the state,
//! such as watches.

use tenure_replica::{Garbage, Notice, Replica, StateMachine};
use tokio::sync::mpsc::UnboundedSender;

/// Called by the event loop, which sends no heartbeats meanwhile: the methods must not block.
#[expect(unused_variables, reason = "the defaults ignore their arguments")]
pub trait Observer<M: StateMachine>: Send + 'static {
    /// A batch of inputs is about to be processed. Until now the state was as at the last
    /// [`Observer::after_batch`].
    fn before_batch(&mut self) {}

    /// The state machine has called [`Context::notify`](crate::Context::notify).
    fn on_notice(&mut self, notice: Notice, dropper: &Dropper) {
        dropper.drop_in_background(notice);
    }

    /// A batch has been processed. No response to it has been delivered yet.
    fn after_batch(&mut self, replica: &Replica<M>, dropper: &Dropper) {}
}

/// Observes nothing.
impl<M: StateMachine> Observer<M> for () {}

/// A thread that drops large values.
pub struct Dropper(pub(crate) UnboundedSender<Garbage>);

impl Dropper {
    /// Drops a value on that thread.
    pub fn drop_in_background(&self, value: impl Send + 'static) {
        // If the thread has ended, the member is about to stop.
        let _ = self.0.send(Garbage::new(value));
    }
}
