//! The client and the user that the current task serves.
//!
//! They are a task-local value, because they are known where a request arrives, but are needed only
//! many calls deeper.

use std::cell::Cell;
use std::future::poll_fn;
use std::num::NonZero;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};

use tokio::task::JoinHandle;

use super::{Client, Reservation};
use crate::admission::client_id::{ClientId, UserId};
use crate::admission::runtime_time::Turn;

tokio::task_local! {
    static CURRENT: Current;
}

#[derive(Clone)]
struct Current {
    client: Arc<Client>,
    /// The user of the request. The requests of one connection may have different users.
    user: Cell<Option<UserId>>,
}

/// An optional user id that tasks share.
#[derive(Default)]
pub(super) struct AtomicUser(AtomicU64);

impl AtomicUser {
    pub(super) fn get(&self) -> Option<UserId> {
        NonZero::new(self.0.load(Ordering::Relaxed)).map(UserId)
    }

    pub(super) fn set(&self, user: Option<UserId>) {
        self.0.store(user.map_or(0, |user| user.0.get()), Ordering::Relaxed);
    }
}

impl ClientId {
    /// Returns the id of the client that the current task serves, or the id of the member itself if
    /// the task serves no client.
    pub fn current() -> ClientId {
        CURRENT.try_with(|it| ClientId { user: it.user.get(), ..it.client.id }).unwrap_or_default()
    }
}

/// Attributes the rest of the current request, and its connection's memory, to the user `name`. The
/// client must have proved that name.
pub fn set_user(name: &str) {
    let _ = CURRENT.try_with(|current| current.user.set(Some(current.client.on_user(name))));
}

/// Spawns a task that inherits the current task's client and user, if there are any. The new task
/// may outlive the request.
pub fn spawn<T: Send + 'static>(task: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    let Ok(current) = CURRENT.try_with(Current::clone) else { return tokio::spawn(task) };
    let client = current.client.clone();
    let task = Box::pin(CURRENT.scope(current, task));
    tokio::spawn(async move { client.run_fairly(task).await })
}

impl Client {
    /// Calls `poll` within the [share of the runtime](crate::admission::runtime_time) of this
    /// connection's user or host. Otherwise returns `Pending`, and wakes the task in its `turn`.
    #[inline]
    pub fn poll_fairly<T>(
        &self,
        turn: &mut Turn,
        context: &mut Context<'_>,
        poll: impl FnOnce(&mut Context<'_>) -> Poll<T>,
    ) -> Poll<T> {
        let time = &self.all.runtime_time;
        if !time.is_shared() {
            return poll(context);
        }
        time.poll(ClientId { user: self.user.get(), ..self.id }.tenant(), turn, context, poll)
    }

    /// Runs `task`, with each poll as in [`Self::poll_fairly`].
    pub async fn run_fairly<T>(&self, mut task: impl Future<Output = T> + Unpin) -> T {
        let mut turn = Turn::default();
        poll_fn(|context| self.poll_fairly(&mut turn, context, |it| Pin::new(&mut task).poll(it)))
            .await
    }

    /// Calls `work` with this client and its connection's user as the current ones, to which
    /// reservations and queued requests are attributed.
    pub fn serve<T>(self: &Arc<Self>, work: impl FnOnce() -> T) -> T {
        CURRENT.sync_scope(Current { client: self.clone(), user: self.user.get().into() }, work)
    }
}

impl Reservation {
    /// Creates an empty reservation for the client that the current task serves, if there is one.
    pub fn for_current_client() -> Option<Reservation> {
        CURRENT.try_with(|current| Reservation::new(current.client.clone())).ok()
    }

    /// Calls `work` like [`Client::serve`], but with the user of this reservation's request. A user
    /// that `work` [sets](set_user) is kept for the next call.
    pub fn serve<T>(&self, work: impl FnOnce() -> T) -> T {
        let current = Current { client: self.client.clone(), user: self.user.get().into() };
        CURRENT.sync_scope(current, || {
            let result = work();
            self.user.set(CURRENT.with(|current| current.user.get()));
            result
        })
    }
}
