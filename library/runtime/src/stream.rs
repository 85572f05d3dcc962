//! Turns an `async` step function into a stream.

use std::task::{Context, Poll, ready};

use tokio_util::sync::ReusableBoxFuture;

/// A source of items that is polled through a future.
pub(crate) trait Source: Send + 'static {
    type Item;

    /// Waits for the next item. Once this has returned `None`, it does so again.
    fn next(&mut self) -> impl Future<Output = Option<Self::Item>> + Send;
}

/// A source, with the future for its next item. No item is lost if a caller stops polling.
pub(crate) struct Polled<S: Source>(ReusableBoxFuture<'static, (Option<S::Item>, S)>);

impl<S: Source> Polled<S> {
    pub(crate) fn new(source: S) -> Polled<S> {
        Polled(ReusableBoxFuture::new(step(source)))
    }

    pub(crate) fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Option<S::Item>> {
        let (item, source) = ready!(self.0.poll(context));
        self.0.set(step(source));
        Poll::Ready(item)
    }
}

async fn step<S: Source>(mut source: S) -> (Option<S::Item>, S) {
    (source.next().await, source)
}
