//! Permits to do what only a few may do at a time. Those that wait have their turns host by host, and at each host connection by
//! connection: a client that asks a thousand times waits for itself, and the others hardly notice.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tenure_api::ApiError;
use tokio::sync::oneshot;

use crate::admission::memory_budget::ClientId;

/// A number of permits.
#[derive(Clone)]
pub(crate) struct FairQueue(Arc<Desk>);

struct Desk {
    at_once: usize,
    max_waiting: usize,
    /// Whether clients decide how long they keep a permit.
    is_shared_out: bool,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The clients that have a permit.
    current: Vec<ClientId>,
    waiting: Vec<Waiting>,
    /// Increases with each event.
    now: u64,
}

/// A request that waits.
struct Waiting {
    origin: ClientId,
    number: u64,
    /// When its host, and its connection, last had a turn or began to wait. The earliest is next.
    since: (u64, u64),
    permit: oneshot::Sender<Permit>,
}

/// A permit, until it is dropped.
pub(crate) struct Permit {
    desk: Arc<Desk>,
    origin: ClientId,
}

impl FairQueue {
    /// `at_once` permits, for which up to `max_waiting` requests may wait.
    pub(crate) fn new(at_once: usize, max_waiting: usize) -> FairQueue {
        FairQueue::of(at_once, max_waiting, false)
    }

    /// The same for what lasts as long as the client likes: nobody has more permits than it leaves to others.
    pub(crate) fn shared_out(at_once: usize, max_waiting: usize) -> FairQueue {
        FairQueue::of(at_once, max_waiting, true)
    }

    fn of(at_once: usize, max_waiting: usize, is_shared_out: bool) -> FairQueue {
        FairQueue(Arc::new(Desk { at_once, max_waiting, is_shared_out, state: Mutex::default() }))
    }

    /// A permit, if one is free.
    pub(crate) fn take_if_free(&self) -> Option<Permit> {
        let origin = ClientId::current();
        let mut state = self.0.lock();
        self.0.may_take(&state, origin).then(|| self.0.give(&mut state, origin))
    }

    /// Waits for a permit, unless too many wait already.
    pub(crate) async fn take(&self) -> Result<Permit, ApiError> {
        self.wait(self.0.max_waiting).await
    }

    /// Waits for a permit, however many already wait.
    pub(crate) async fn take_whatever_comes(&self) -> Result<Permit, ApiError> {
        self.wait(usize::MAX).await
    }

    async fn wait(&self, max_waiting: usize) -> Result<Permit, ApiError> {
        if let Some(permit) = self.take_if_free() {
            return Ok(permit);
        }
        let mut place = self.0.join(ClientId::current(), max_waiting).ok_or(ApiError::TooManyRequests)?;
        (&mut place.permit).await.map_err(|_| ApiError::Stopped)
    }

    #[cfg(test)]
    pub(crate) fn free(&self) -> usize {
        self.0.at_once - self.0.lock().current.len()
    }
}

/// Whether somebody may have one more of these places, without having more than it leaves to others. The connection itself counts
/// twice, so that it does not take all that its host may have.
fn is_fair(reserved: impl Iterator<Item = ClientId>, origin: ClientId, places: usize) -> bool {
    let (mut all, mut of_host, mut own) = (0, 0, 0);
    for other in reserved {
        all += 1;
        of_host += usize::from(other.host == origin.host);
        own += usize::from(other == origin);
    }
    of_host + own < places.saturating_sub(all)
}

impl Desk {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn may_take(&self, state: &State, origin: ClientId) -> bool {
        let current = &state.current;
        current.len() < self.at_once
            && (!self.is_shared_out || is_fair(current.iter().copied(), origin, self.at_once))
    }

    fn give(self: &Arc<Self>, state: &mut State, origin: ClientId) -> Permit {
        state.current.push(origin);
        Permit { desk: self.clone(), origin }
    }

    /// A place among those that wait, unless the client has too many of them.
    fn join(self: &Arc<Self>, origin: ClientId, max_waiting: usize) -> Option<Place> {
        let mut state = self.lock();
        if !is_fair(state.waiting.iter().map(|other| other.origin), origin, max_waiting) {
            return None;
        }
        state.now += 1;
        let number = state.now;
        let of_host = state.waiting.iter().find(|other| other.origin.host == origin.host);
        let of_connection = state.waiting.iter().find(|other| other.origin == origin);
        let since = (
            of_host.map_or(number, |other| other.since.0),
            of_connection.map_or(number, |other| other.since.1),
        );
        let (sender, permit) = oneshot::channel();
        state.waiting.push(Waiting { origin, number, since, permit: sender });
        drop(state);
        Some(Place { desk: self.clone(), number, permit })
    }

    /// Gives the free permits to those whose turn it is.
    fn hand_out(self: &Arc<Self>, state: &mut State) {
        loop {
            let able = state.waiting.iter().enumerate().filter(|(_, next)| self.may_take(state, next.origin));
            let next = able.min_by_key(|(_, next)| (next.since, next.number)).map(|(at, _)| at);
            let Some(next) = next else { return };
            let Waiting { origin, permit, .. } = state.waiting.swap_remove(next);
            state.now += 1;
            let now = state.now;
            for other in state.waiting.iter_mut().filter(|other| other.origin.host == origin.host) {
                other.since.0 = now;
                if other.origin == origin {
                    other.since.1 = now;
                }
            }
            let given = permit.send(self.give(state, origin));
            assert!(given.is_ok(), "who gives up leaves first");
        }
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut state = self.desk.lock();
        let at = state.current.iter().position(|origin| *origin == self.origin);
        state.current.swap_remove(at.expect("it is there until now"));
        self.desk.hand_out(&mut state);
    }
}

/// A place among those that wait, which is left however the wait ends.
struct Place {
    desk: Arc<Desk>,
    number: u64,
    permit: oneshot::Receiver<Permit>,
}

impl Drop for Place {
    /// The receiver is dropped after this, and with it a permit that has come too late.
    fn drop(&mut self) {
        self.desk.lock().waiting.retain(|waiting| waiting.number != self.number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FLOOD: ClientId = ClientId { host: None, connection: 1 };
    /// Another client on the same host.
    const NEIGHBOUR: ClientId = ClientId { host: None, connection: 2 };

    fn elsewhere(connection: u64) -> ClientId {
        ClientId { host: Some([10, 0, 0, 1].into()), connection }
    }

    fn join(turns: &FairQueue, origin: ClientId) -> Option<Place> {
        turns.0.join(origin, turns.0.max_waiting)
    }

    #[tokio::test]
    async fn hosts_and_their_connections_have_their_turns_one_after_another() {
        let turns = FairQueue::new(1, 1000);
        let mut permit = turns.take_if_free().expect("it is free");
        let mut flood: Vec<Place> = (0..100).map(|_| join(&turns, FLOOD).expect("a place")).collect();
        let mut others: Vec<Place> = [NEIGHBOUR, NEIGHBOUR, elsewhere(3), elsewhere(3), elsewhere(4)]
            .map(|origin| join(&turns, origin).expect("a place"))
            .into();
        let mut order = Vec::new();
        while order.len() < 9 {
            drop(permit);
            let next = flood.iter_mut().chain(&mut others).find_map(|place| place.permit.try_recv().ok());
            permit = next.expect("somebody has its turn");
            order.push(permit.origin.connection);
        }
        assert_eq!(order, [1, 3, 2, 4, 1, 3, 2, 1, 1]);
    }

    #[test]
    fn nobody_takes_all_places_to_wait_or_all_that_lasts() {
        let turns = FairQueue::shared_out(64, 1024);
        let fill = |origin: ClientId| -> usize {
            std::iter::from_fn(|| join(&turns, origin).map(std::mem::forget)).count()
        };
        assert_eq!((fill(FLOOD), fill(NEIGHBOUR), fill(elsewhere(3))), (342, 114, 190));
        let take = |origin: ClientId| -> usize {
            let mut state = turns.0.lock();
            let mut count = 0;
            while turns.0.may_take(&state, origin) {
                std::mem::forget(turns.0.give(&mut state, origin));
                count += 1;
            }
            count
        };
        assert_eq!((take(FLOOD), take(NEIGHBOUR), take(elsewhere(3))), (22, 7, 12));
    }

    #[tokio::test]
    async fn who_comes_when_too_many_wait_is_told_so() {
        let turns = FairQueue::new(1, 1);
        let first = turns.take().await.expect("it is free");
        let mut second = Box::pin(turns.take());
        assert!(tokio::time::timeout(std::time::Duration::ZERO, &mut second).await.is_err());
        assert_eq!(turns.take().await.map(drop), Err(ApiError::TooManyRequests));
        drop(first);
        assert!(second.await.is_ok());
    }

    #[test]
    fn who_gives_up_leaves_or_gives_its_turn_back() {
        let turns = FairQueue::new(1, 10);
        for has_come in [false, true] {
            let first = turns.take_if_free().expect("it is free");
            let place = join(&turns, NEIGHBOUR).expect("a place");
            if has_come {
                drop(first);
                assert_eq!(turns.free(), 0, "it is on its way");
                drop(place);
            } else {
                drop(place);
                assert!(turns.0.lock().waiting.is_empty());
                drop(first);
            }
            assert_eq!(turns.free(), 1);
        }
    }
}
