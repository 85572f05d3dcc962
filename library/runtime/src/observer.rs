//! Hooks into the event loop, for services that must see every change of the state, such as
//! watches.

use tenure_replica::{Garbage, Notice, Replica};
use tokio::sync::mpsc::UnboundedSender;

/// Callbacks that the event loop invokes for each batch of inputs. The methods must not block,
/// because the event loop sends no heartbeats while they run.
#[expect(unused_variables, reason = "the defaults ignore their arguments")]
pub trait Observer: Send + 'static {
    /// Called before a batch of inputs is processed. The state has not changed since the last call
    /// of [`Observer::after_batch`].
    fn before_batch(&mut self) {}

    /// Called for each value that the state machine passes to
    /// [`Context::notify`](crate::Context::notify).
    fn on_notice(&mut self, notice: Notice, dropper: &Dropper) {
        dropper.drop_in_background(notice);
    }

    /// Called after the event loop has processed a batch of inputs, and before any of the resulting
    /// responses is delivered.
    fn after_batch(&mut self, replica: &Replica, dropper: &Dropper) {}
}

/// An observer that does nothing.
impl Observer for () {}

/// A handle to the background thread that drops large values.
#[derive(Debug)]
pub struct Dropper(pub(crate) UnboundedSender<Garbage>);

impl Dropper {
    /// Drops `value` on the background thread.
    pub fn drop_in_background(&self, value: impl Send + 'static) {
        // If the thread has ended, the member is about to stop.
        let _ = self.0.send(Garbage::new(value));
    }
}
