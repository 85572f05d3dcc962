//! Change feeds: the events of the state machine, from a position that is valid on every member.

mod history;

use std::fmt;
use std::future::poll_fn;
use std::pin::Pin;
use std::str::FromStr;
use std::task::{Context, Poll};

use futures_core::Stream;
use tenure_raft::Index;
use tenure_replica::{Failure, Replica, StateMachine};
use tokio::sync::watch;

pub(crate) use self::history::EventHistory;
use self::history::{Gap, Place};
use crate::member::Member;
use crate::stream::{Polled, Source};

/// A position in the sequence of a cluster's events: see [`Member::feed`]. Clients can keep it as
/// text, which has 40 hexadecimal digits.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct FeedPosition {
    /// The id of the cluster's history, which a restore changes.
    history_id: u64,
    place: Place,
}

impl fmt::Display for FeedPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}{:016x}{:08x}", self.history_id, self.place.index.0, self.place.number)
    }
}

/// The error for text that is not a [`FeedPosition`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("not a position in a feed, which has 40 hexadecimal digits")]
#[non_exhaustive]
pub struct ParseFeedPositionError;

impl FromStr for FeedPosition {
    type Err = ParseFeedPositionError;

    fn from_str(text: &str) -> Result<FeedPosition, ParseFeedPositionError> {
        if text.len() != 40 || !text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return Err(ParseFeedPositionError);
        }
        let number = |digits| u64::from_str_radix(digits, 16).map_err(|_| ParseFeedPositionError);
        let place =
            Place { index: Index(number(&text[16..32])?), number: number(&text[32..])? as u32 };
        Ok(FeedPosition { history_id: number(&text[..16])?, place })
    }
}

/// The reason why a [`Feed`] cannot begin or continue.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum FeedError {
    /// This member does not have all events after the position. Another member may have them.
    #[error("events after this position are no longer available: read the state again")]
    Gap,
    /// The cluster has been restored or recovered since the position, or is another cluster. Events
    /// before the position may have been undone.
    #[error("the position is from before a restore, or from another cluster: read the state again")]
    Restored,
    /// The member cannot serve now. It is safe to resume from the same position, on any member.
    #[error(transparent)]
    Failed(#[from] Failure),
}

/// A [`Stream`] of events with their positions: see [`Member::feed`]. It ends after an error. A
/// feed keeps its member running, as a clone of the [`Member`] does.
pub struct Feed<M: StateMachine<Event: Clone>>(Polled<Reader<M>>);

type Item<M> = Result<(FeedPosition, <M as StateMachine>::Event), FeedError>;

struct Reader<M: StateMachine> {
    member: Member<M>,
    applied: watch::Receiver<Index>,
    /// The position of the last event that was returned; `None` after an error.
    position: Option<FeedPosition>,
}

impl<M: StateMachine> Member<M> {
    /// Like [`Member::read`], but also returns the position from which a [feed](Self::feed) has
    /// exactly the events that follow the state that was read.
    ///
    /// # Errors
    ///
    /// Fails like [`Member::read`].
    pub async fn read_with_position<T: Send + 'static>(
        &self,
        read: impl FnOnce(&M) -> T + Send + 'static,
    ) -> Result<(T, FeedPosition), Failure> {
        let history_id = self.history_id().await?;
        self.read_replica(move |replica| {
            let machine = replica.machine().expect("a query waits for the state machine");
            let index = replica.machine_index().expect("it has the machine");
            (read(machine), FeedPosition { history_id, place: Place::after(index) })
        })
        .await
    }

    /// Returns the events after `position`, in log order, each with the position to resume from.
    /// The events are the values that `apply` passes to
    /// [`Context::notify`](crate::Context::notify).
    ///
    /// The position may come from any member. A member has the latest
    /// [`max_retained_events`](crate::Options::max_retained_events()) of the entries that it has
    /// applied since its start, or since it has installed a snapshot. A member that is partitioned
    /// from the cluster produces no events until it reconnects.
    ///
    /// ```
    /// # use tenure_runtime::{FeedError, Member, StateMachine};
    /// # async fn follow<M: StateMachine<Event = u64>>(
    /// #     member: Member<M>,
    /// #     total: fn(&M) -> u64,
    /// # ) -> Result<(), FeedError> {
    /// let (mut sum, start) = member.read_with_position(total).await?;
    /// let mut feed = member.feed(start).await?;
    /// while let Some(item) = feed.next().await {
    ///     let (position, amount) = item?;
    ///     sum += amount;
    ///     println!("the sum is {sum} at {position}");
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// See [`FeedError`]. The call needs a quorum, like [`Member::read`].
    pub async fn feed(&self, position: FeedPosition) -> Result<Feed<M>, FeedError>
    where
        M::Event: Clone,
    {
        if position.history_id != self.history_id().await? {
            return Err(FeedError::Restored);
        }
        self.shared.history.next_after(position.place).map_err(|Gap| FeedError::Gap)?;
        let applied = self.shared.applied.clone();
        Ok(Feed(Polled::new(Reader { member: self.clone(), applied, position: Some(position) })))
    }

    /// Returns the id of the cluster's history, which the first leader sets in its second entry.
    async fn history_id(&self) -> Result<u64, Failure> {
        let read = |replica: &Replica| replica.position().map(|(position, _)| position.history_id);
        loop {
            if let Some(id) = self.read_replica(read).await? {
                return Ok(id.0.get());
            }
            tokio::time::sleep(crate::session::BACKOFF).await;
        }
    }
}

impl<M: StateMachine<Event: Clone>> Feed<M> {
    /// Waits for the next event. Returns `None` after an error. This method is cancel safe.
    pub async fn next(&mut self) -> Option<Item<M>> {
        poll_fn(|context| self.0.poll_next(context)).await
    }
}

impl<M: StateMachine<Event: Clone>> Stream for Feed<M> {
    type Item = Item<M>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.get_mut().0.poll_next(context)
    }
}

impl<M: StateMachine<Event: Clone>> fmt::Debug for Feed<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Feed").finish_non_exhaustive()
    }
}

impl<M: StateMachine<Event: Clone>> Source for Reader<M> {
    type Item = Item<M>;

    async fn next(&mut self) -> Option<Item<M>> {
        let position = self.position.take()?;
        let item = self.next_after(position).await;
        self.position = item.as_ref().ok().map(|(position, _)| *position);
        Some(item)
    }
}

impl<M: StateMachine<Event: Clone>> Reader<M> {
    async fn next_after(&mut self, position: FeedPosition) -> Item<M> {
        loop {
            // The event loop adds an entry's events before it publishes the entry's index.
            self.applied.mark_unchanged();
            let next = self.member.shared.history.next_after(position.place);
            if let Some((place, notice)) = next.map_err(|Gap| FeedError::Gap)? {
                let event = notice.get::<M::Event>().expect("only events are retained");
                return Ok((FeedPosition { place, ..position }, event.clone()));
            }
            self.applied.changed().await.map_err(|_| Failure::Stopped)?;
        }
    }
}
