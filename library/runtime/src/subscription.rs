//! Following the state: a value, and the events after it.
//!
//! A subscriber listens before it reads. The read returns the index that it has seen, and events up
//! to that index are skipped.

use std::any::Any;
use std::marker::PhantomData;
use std::sync::Arc;

use tenure_raft::Index;
use tenure_replica::{Failure, Notice, Replica, StateMachine, StateReplaced};
use tokio::sync::broadcast::{self, error::RecvError};

use crate::member::Member;

/// The events of type `E` after a value of type `T`: see [`Member::subscribe`]. It keeps its member
/// running, like a clone of it.
pub struct Subscription<M: StateMachine, T, E> {
    member: Member<M>,
    view: Arc<dyn Fn(&M) -> T + Send + Sync>,
    notices: broadcast::Receiver<Notice>,
    /// The last entry that the latest value contains. None if events were lost since.
    seen: Option<Index>,
    events: PhantomData<fn() -> E>,
}

/// An item of a [`Subscription`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Update<T, E> {
    /// The next event, in the order of the log.
    Event(E),
    /// Events were missed, because the subscriber fell behind or the member got its state from a
    /// snapshot. This is the value as of now, and the events continue right after it.
    Reset(T),
}

impl<M: StateMachine> Member<M> {
    /// Reads a value like [`Member::read`], and subscribes to the events after it: none is missed,
    /// and none is part of the value already. The events are the values of type `E` that `apply`
    /// passes to [`Context::notify`](crate::Context::notify).
    ///
    /// A slow subscriber never delays the member. One that is more than
    /// [`max_queued_events`](field@crate::Options::max_queued_events) behind gets an
    /// [`Update::Reset`]. A member that is cut off from the cluster gets no events until it is
    /// back.
    ///
    /// ```
    /// # use tenure_runtime::{Member, StateMachine, Update};
    /// # #[derive(Clone)] struct Added(u64);
    /// # async fn follow<M: StateMachine>(member: Member<M>, total: fn(&M) -> u64) -> Result<(), Box<dyn std::error::Error>> {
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
    /// Those of [`Member::read`].
    pub async fn subscribe<T: Send + 'static, E: Any + Clone>(
        &self,
        view: impl Fn(&M) -> T + Send + Sync + 'static,
    ) -> Result<(T, Subscription<M, T, E>), Failure> {
        let notices = self.shared.notices.upgrade().ok_or(Failure::Stopped)?.subscribe();
        let mut subscription = Subscription {
            member: self.clone(),
            view: Arc::new(view),
            notices,
            seen: None,
            events: PhantomData,
        };
        let (value, index) = self.read_replica(subscription.reader()).await?;
        subscription.seen = Some(index);
        Ok((value, subscription))
    }

    /// The index of the last entry that this member has applied. After a restart it begins at that
    /// of the last snapshot.
    pub fn applied_index(&self) -> Index {
        *self.shared.applied.borrow()
    }

    /// Waits until this member has applied the entry at `index`, for as long as that takes. With
    /// the [`Context::index`](crate::Context::index) of a command in its output, a client can read
    /// its own write from any member with [`Member::read_local`].
    ///
    /// # Errors
    ///
    /// [`Failure::Stopped`] if the member stops before.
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

impl<M: StateMachine, T: Send + 'static, E: Any + Clone> Subscription<M, T, E> {
    /// The next update; none when the member has stopped. Cancel safe.
    pub async fn next(&mut self) -> Option<Update<T, E>> {
        while let Some(seen) = self.seen {
            match self.notices.recv().await {
                Ok(notice) if notice.index() <= seen => {}
                Ok(notice) if notice.get::<StateReplaced>().is_none() => {
                    if let Some(event) = notice.get::<E>() {
                        return Some(Update::Event(event.clone()));
                    }
                }
                Ok(_) | Err(RecvError::Lagged(_)) => self.seen = None,
                Err(RecvError::Closed) => return None,
            }
        }
        self.notices = self.notices.resubscribe();
        let (value, index) = self.member.inspect(self.reader()).await.ok()?;
        self.seen = Some(index);
        Some(Update::Reset(value))
    }

    fn reader(&self) -> impl FnOnce(&Replica<M>) -> (T, Index) + Send + use<M, T, E> {
        let view = self.view.clone();
        move |replica| {
            (
                view(replica.machine().expect("a query waits for the state machine")),
                replica.node().log().last_applied(),
            )
        }
    }
}
