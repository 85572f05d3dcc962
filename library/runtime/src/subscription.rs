//! Subscriptions: a value that is read from the state, followed by the events of all later entries.
//!
//! A subscriber starts to receive events before it reads the value, so that none is missed. The
//! read returns the applied index, and events up to that index are skipped.

use std::fmt;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures_core::Stream;
use tenure_raft::Index;
use tenure_replica::{Failure, Notice, Replica, StateMachine};
use tokio::sync::broadcast::{self, error::RecvError};

use crate::member::Member;
use crate::stream::{Polled, Source};

/// A [`Stream`] of the events that follow a value of type `T`: see [`Member::subscribe`]. A
/// subscription keeps its member running, as a clone of the [`Member`] does.
pub struct Subscription<M: StateMachine<Event: Clone>, T: Send + 'static>(Polled<Subscriber<M, T>>);

struct Subscriber<M: StateMachine, T> {
    member: Member<M>,
    view: Arc<dyn Fn(&M) -> T + Send + Sync>,
    notices: broadcast::Receiver<Notice>,
    /// The applied index at which the subscriber's value was last read from the state machine.
    /// Events up to this index are skipped. `None` if events have been lost, so that the value must
    /// be read again.
    seen: Option<Index>,
}

/// An item of a [`Subscription`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Update<T, E> {
    /// The next event, in log order.
    Event(E),
    /// The subscribed value, read again from the state machine because events were missed: the
    /// subscriber fell behind, or the member installed a snapshot. The following events continue
    /// from this value.
    Reset(T),
}

impl<M: StateMachine> Member<M> {
    /// Reads a value like [`Member::read`], and subscribes to the events that follow it. No event
    /// is missed, and no event is already reflected in the value. The events are the values
    /// that `apply` passes to [`Context::notify`](crate::Context::notify).
    ///
    /// A slow subscriber never delays the member. A subscriber that falls more than
    /// [`max_queued_events`](crate::Options::max_queued_events()) behind gets an
    /// [`Update::Reset`]. A member that is partitioned from the cluster produces no events until it
    /// reconnects.
    ///
    /// ```
    /// # use tenure_runtime::{Member, StateMachine, Update};
    /// # #[derive(Clone)] struct Added(u64);
    /// # async fn follow<M: StateMachine<Event = Added>>(
    /// #     member: Member<M>,
    /// #     total: fn(&M) -> u64,
    /// # ) -> Result<(), Box<dyn std::error::Error>> {
    /// let (mut sum, mut updates) = member.subscribe(total).await?;
    /// while let Some(update) = updates.next().await {
    ///     match update {
    ///         Update::Event(Added(amount)) => sum += amount,
    ///         Update::Reset(current) => sum = current,
    ///     }
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// Fails like [`Member::read`].
    pub async fn subscribe<T: Send + 'static>(
        &self,
        view: impl Fn(&M) -> T + Send + Sync + 'static,
    ) -> Result<(T, Subscription<M, T>), Failure>
    where
        M::Event: Clone,
    {
        let notices = self.shared.notices.upgrade().ok_or(Failure::Stopped)?.subscribe();
        let mut subscriber =
            Subscriber { member: self.clone(), view: Arc::new(view), notices, seen: None };
        let (value, index) = self.read_replica(subscriber.reader()).await?;
        subscriber.seen = Some(index);
        Ok((value, Subscription(Polled::new(subscriber))))
    }

    /// The index of the last entry that this member has applied. After a restart, the index starts
    /// from that of the last snapshot.
    pub fn applied_index(&self) -> Index {
        *self.shared.applied.borrow()
    }

    /// Waits, without a timeout, until this member has applied the entry at `index`.
    ///
    /// This provides read-your-writes on any member: return the command's
    /// [`Context::index`](crate::Context::index) in its output, wait for that index, and then call
    /// [`Member::read_local`].
    ///
    /// # Errors
    ///
    /// Returns [`Failure::Stopped`] if the member stops first.
    pub async fn wait_applied(&self, index: Index) -> Result<(), Failure> {
        self.shared
            .applied
            .clone()
            .wait_for(|applied| *applied >= index)
            .await
            .map(drop)
            .map_err(|_| Failure::Stopped)
    }
}

impl<M: StateMachine<Event: Clone>, T: Send + 'static> Subscription<M, T> {
    /// Waits for the next update. Returns `None` once the member has stopped. This method is cancel
    /// safe.
    pub async fn next(&mut self) -> Option<Update<T, M::Event>> {
        poll_fn(|context| self.0.poll_next(context)).await
    }
}

impl<M: StateMachine<Event: Clone>, T: Send + 'static> Stream for Subscription<M, T> {
    type Item = Update<T, M::Event>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.get_mut().0.poll_next(context)
    }
}

impl<M: StateMachine<Event: Clone>, T: Send + 'static> fmt::Debug for Subscription<M, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Subscription").finish_non_exhaustive()
    }
}

impl<M: StateMachine<Event: Clone>, T: Send + 'static> Source for Subscriber<M, T> {
    type Item = Update<T, M::Event>;

    async fn next(&mut self) -> Option<Self::Item> {
        while let Some(seen) = self.seen {
            match self.notices.recv().await {
                Ok(notice) if notice.index() <= seen => {}
                Ok(notice) => match notice.get::<M::Event>() {
                    Some(event) => return Some(Update::Event(event.clone())),
                    // The only other notice says that the state was replaced.
                    None => self.seen = None,
                },
                Err(RecvError::Lagged(_)) => self.seen = None,
                Err(RecvError::Closed) => return None,
            }
        }
        self.notices = self.notices.resubscribe();
        let (value, index) = self.member.inspect(self.reader()).await.ok()?;
        self.seen = Some(index);
        Some(Update::Reset(value))
    }
}

impl<M: StateMachine, T> Subscriber<M, T> {
    fn reader(&self) -> impl FnOnce(&Replica) -> (T, Index) + Send + use<M, T> {
        let view = self.view.clone();
        move |replica| {
            (
                view(replica.machine().expect("a query waits for the state machine")),
                replica.node().log().last_applied(),
            )
        }
    }
}
