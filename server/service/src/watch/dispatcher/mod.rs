//! The watch dispatcher: the thread that owns all watches of this member.
//!
//! The event loop leaves the latest [`Changes`] in a slot and continues, so watches never delay a
//! write. The dispatcher takes the changes from the slot (those of many batches at once if it is
//! behind), matches them with the watches, and fills the outboxes of the streams that have space.
//! The slot also retains the history that compactions have removed, so a watch is not ended by a
//! compaction merely because the dispatcher was behind.
//!
//! All other work is done for one stream: executing its requests, and reading the history for its
//! watches that are behind. The streams take short turns at that, in a fair queue in which each
//! client is charged for the counted work. New changes are matched between turns.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tenure_runtime::Host;
use tenure_store::Users;
use tenure_store::watch::{Changes, StreamId, WatchBody, WatchBounds, WatchResponse, Watches};
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{OwnedSemaphorePermit, mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use crate::admission::client_id::ClientId;
use crate::admission::memory_budget::Reservation;
use crate::admission::scheduler::Scheduler;
use crate::error::Error;
use crate::metrics::WatchGauges;
use crate::watch::census::WatchedKeys;
use crate::watch::delivery::Delivery;
use crate::watch::eager_progress::EagerProgress;
use crate::watch::hub::{Hub, Outgoing, StreamRequest, StreamStatus, WatchCommand};
use crate::watch::pins::Pins;
use crate::watch::slot::{ChangesSlot, PublishedChanges};

/// Backpressure limit for a watch stream: while more than this many responses without events (such
/// as confirmations of new watches) are queued, the server soon stops reading the stream's
/// requests.
const MAX_WAITING_RESPONSES: usize = 256;
/// Maximum number of commands that the dispatcher handles before it checks for changes again.
const MAX_COMMANDS: usize = 256;
/// The number of watch streams whose responses are passed to the runtime together.
const STREAMS_PER_FLUSH: usize = 64;
/// The [work](Watches::work) after which a stream's turn ends, and after which the dispatcher
/// checks for new changes to the store. It takes about a millisecond.
const TURN_WORK: u64 = 8 << 10;
/// Maximum number of rounds in which streams may catch up before a compaction takes effect for
/// them.
const ROUNDS_BEFORE_COMPACTION: usize = 32;
/// The work that a turn is charged before it is counted.
const MIN_TURN_WORK: usize = 16;
/// Maximum memory that is charged to a client for one watch response. With this cap, a stream's
/// full channel of responses fits the client's memory budget, no matter how many changes a revision
/// has.
const MAX_CHARGE_BYTES: usize = 8 << 20;
/// Maximum staleness of the `cursors` gauge, the number of watches that are catching up on past
/// revisions. That number is expensive to compute.
const COUNT_INTERVAL: Duration = Duration::from_secs(1);

/// The dispatcher's state for one watch stream.
struct Subscriber {
    client: ClientId,
    keys: Arc<WatchedKeys>,
    /// The requests that wait for the stream's turn, each with its permit.
    requests: VecDeque<(StreamRequest, Option<OwnedSemaphorePermit>)>,
    /// Whether the stream waits for a turn.
    is_scheduled: bool,
    outbox: mpsc::Sender<Outgoing>,
    status: Arc<StreamStatus>,
    /// The client's reservation for the memory of the stream's watches.
    reserved: Option<Reservation>,
    /// Semaphore permits that are withheld from the stream for backpressure. The stream needs a
    /// permit for each request, and gets none back while too many of its responses are queued.
    held: Vec<OwnedSemaphorePermit>,
    /// The error with which the stream ends once it has no more responses.
    last_error: Option<Error>,
}

/// Owns all watches of this member, and delivers their events to the streams.
pub(crate) struct Dispatcher {
    watches: Watches,
    streams: BTreeMap<StreamId, Subscriber>,
    turns: Scheduler<StreamId>,
    users: watch::Receiver<Users>,
    delivery: Delivery,
    commands: mpsc::UnboundedReceiver<WatchCommand>,
    changes: PublishedChanges,
    pins: Pins,
    stopping: watch::Receiver<bool>,
    notify_interval: Duration,
    notify_at: Instant,
    eager_progress: EagerProgress,
    /// The gauges that the dispatcher updates.
    counted: WatchGauges,
    /// The time of the next update of the `cursors` gauge, the number of watches that are catching
    /// up on past revisions; `None` if nothing has happened since the last update.
    count_at: Option<Instant>,
}

impl Dispatcher {
    /// Creates a dispatcher. Also returns the `Hub` through which watch streams are opened, and the
    /// `ChangesSlot` through which the event loop publishes the store's changes. The task that
    /// delivers responses is added to `tasks`.
    pub(crate) fn new(
        first: Changes,
        users: watch::Receiver<Users>,
        notify_interval: Duration,
        stopping: watch::Receiver<bool>,
        counted: WatchGauges,
        tasks: &mut JoinSet<()>,
    ) -> (Dispatcher, Hub, ChangesSlot) {
        let (hub, commands) = Hub::new();
        let mut pins = Pins::default();
        let watches = Watches::new(WatchBounds::default(), pins.pin(first.clone(), Instant::now()));
        let (slot, changes) = ChangesSlot::new(first);
        let dispatcher = Dispatcher {
            watches,
            streams: BTreeMap::new(),
            turns: Scheduler::new(0),
            users,
            delivery: Delivery::start(tasks),
            commands,
            changes,
            pins,
            stopping,
            notify_interval,
            notify_at: Instant::now() + notify_interval,
            eager_progress: EagerProgress::new(),
            counted,
            count_at: None,
        };
        (dispatcher, hub, slot)
    }

    /// Runs the dispatcher on its own thread. A panic is reported to `faults`.
    pub(crate) fn spawn(
        self,
        host: &Host,
        faults: mpsc::UnboundedSender<String>,
    ) -> io::Result<()> {
        let work = async {
            self.run().await;
            Ok(())
        };
        host.spawn_thread(
            "watches",
            Box::pin(work),
            Box::new(move |end| drop(end.map_err(|why| faults.send(why)))),
        )
    }

    /// Runs the dispatcher's loop until the member stops.
    async fn run(mut self) {
        let mut commands = Vec::new();
        let mut has_more = false;
        loop {
            if !has_more && !self.await_input(&mut commands).await {
                // Dropping the dispatcher closes the outboxes, which ends the streams.
                return;
            }
            has_more = self.run_round(&mut commands);
            if has_more {
                // The next iteration does not wait for input, so collect commands here, or a
                // backlog of events would starve them.
                while commands.len() < MAX_COMMANDS
                    && let Ok(command) = self.commands.try_recv()
                {
                    commands.push(command);
                }
            }
        }
    }

    /// Does a bounded amount of work, and returns whether more is left.
    fn run_round(&mut self, commands: &mut Vec<WatchCommand>) -> bool {
        // Process changes before commands: a client that gets the response to a write and then
        // starts a watch must not receive that write as a new event.
        if self.changes.has_more() {
            self.match_changes();
        }
        self.end_unauthorized();
        let busy_at = self.watches.work() + TURN_WORK;
        for command in commands.drain(..) {
            self.on_command(command, busy_at);
        }
        self.notify_progress_if_due();
        let has_more = self.serve_streams();
        self.update_gauges();
        has_more
    }

    /// Waits for commands, changes or a timer, and appends received commands to `commands`. Returns
    /// false if the member is stopping or a channel has closed.
    async fn await_input(&mut self, commands: &mut Vec<WatchCommand>) -> bool {
        let alarm = self
            .count_at
            .into_iter()
            .chain(self.pins.next_check())
            .chain(self.eager_progress.next_deadline(self.watches.revision()))
            .fold(self.notify_at, Instant::min);
        tokio::select! {
            reserved = self.commands.recv_many(commands, MAX_COMMANDS) => reserved > 0,
            is_open = self.changes.wait() => is_open,
            Ok(()) = self.users.changed() => {
                self.users.mark_changed();
                true
            }
            stopped = self.stopping.wait_for(|stops| *stops) => {
                drop(stopped);
                false
            }
            () = sleep_until(alarm) => true,
        }
    }

    /// Takes the store's changes that were published since the last call, and passes them to the
    /// watches that they match.
    fn match_changes(&mut self) {
        let mut published = self.changes.take();
        // The event loop publishes users before changes, so no later event reaches a revoked user.
        self.end_unauthorized();
        while let Some(changes) = published.pop_front() {
            self.watches.on_applied(self.pins.pin(changes, Instant::now()));
            if !published.is_empty() {
                // Deliver now: a watch whose queue is full continues from the history, and the next
                // changes have less history because of a compaction.
                let mut rounds = 1;
                while self.serve_streams() && rounds < ROUNDS_BEFORE_COMPACTION {
                    rounds += 1;
                }
            }
        }
    }

    /// If the users have changed, ends the streams whose users may no longer read a watched range.
    fn end_unauthorized(&mut self) {
        if !self.users.has_changed().unwrap_or(false) {
            return;
        }
        let users = self.users.borrow_and_update().clone();
        let is_denied = |&(&stream, subscriber): &(&StreamId, &Subscriber)| {
            subscriber
                .keys
                .user
                .as_ref()
                .is_some_and(|name| !users.may_read(name, self.watches.watched_ranges(stream)))
        };
        let denied: Vec<_> = self.streams.iter().filter(is_denied).map(|(&id, _)| id).collect();
        for stream in denied {
            self.end(stream, Error::Revoked);
        }
    }

    /// Executes a command. A request waits for its stream's turn if other streams are waiting, or
    /// if the work has reached `busy_at`.
    fn on_command(&mut self, command: WatchCommand, busy_at: u64) {
        match command {
            WatchCommand::Open { stream, outbox, status, reserved, client, keys } => {
                if self.streams.is_empty() {
                    self.changes.set_watched(true);
                    // Catch up on changes that were published without waking the dispatcher.
                    self.match_changes();
                }
                self.watches.open(stream);
                let (requests, is_scheduled, held, last_error) = Default::default();
                let subscriber = Subscriber {
                    client,
                    keys,
                    requests,
                    is_scheduled,
                    outbox,
                    status,
                    reserved,
                    held,
                    last_error,
                };
                self.streams.insert(stream, subscriber);
            }
            WatchCommand::Request { stream, request, permit } => {
                if self.turns.len() == 0 && self.watches.work() < busy_at {
                    self.on_request(stream, request, permit);
                } else if let Some(subscriber) = self.streams.get_mut(&stream) {
                    subscriber.requests.push_back((request, permit));
                    self.schedule(stream);
                }
            }
            WatchCommand::Writable { stream } => self.on_ready(stream),
            WatchCommand::End { stream, why } => self.end(stream, why),
            WatchCommand::Close { stream } => self.close(stream),
        }
    }

    fn on_request(
        &mut self,
        stream: StreamId,
        request: StreamRequest,
        permit: Option<OwnedSemaphorePermit>,
    ) {
        let Some(Subscriber { keys, .. }) = self.streams.get(&stream) else { return };
        match request {
            StreamRequest::Create { request, authorized_at } => {
                if let Some(watch_id) = self.watches.create(stream, &request) {
                    keys.insert(watch_id, request.key.clone());
                    let key = if request.key.is_empty() { &[0] } else { &request.key[..] };
                    let is_denied = keys.user.as_ref().is_some_and(|name| {
                        let users = self.users.borrow();
                        users.changes() > authorized_at
                            && !users.may_read(name, [(key, &request.range_end[..])])
                    });
                    if is_denied {
                        return self.end(stream, Error::Revoked);
                    }
                }
                self.count(stream);
            }
            StreamRequest::Refuse(why) => self.watches.refuse(stream, why),
            StreamRequest::Cancel(watch_id) => {
                self.watches.cancel(stream, watch_id);
                keys.remove(watch_id);
                self.count(stream);
            }
            StreamRequest::Progress => {
                self.watches.request_progress(stream);
                self.eager_progress.subscribe(stream, self.watches.revision());
            }
            StreamRequest::Finish(why) => self.finish(stream, why),
        }
        if let Some(permit) = permit {
            self.hold(stream, permit);
        }
    }

    fn close(&mut self, stream: StreamId) {
        self.watches.close(stream);
        self.eager_progress.unsubscribe(stream);
        self.streams.remove(&stream);
        if self.streams.is_empty() {
            self.changes.set_watched(false);
        }
    }

    fn hold(&mut self, stream: StreamId, permit: OwnedSemaphorePermit) {
        let is_too_much = self.watches.waiting_responses(stream) > MAX_WAITING_RESPONSES;
        if is_too_much && let Some(subscriber) = self.streams.get_mut(&stream) {
            subscriber.held.push(permit);
        }
    }

    /// Charges the memory of a stream's watches to its client. Ends the stream if the client's
    /// budget does not allow that.
    fn count(&mut self, stream: StreamId) {
        let bytes = self.watches.watch_bytes(stream);
        let reserved =
            self.streams.get_mut(&stream).and_then(|subscriber| subscriber.reserved.as_mut());
        if let Some(Err(error)) = reserved.map(|reserved| reserved.set(bytes)) {
            self.end(stream, error);
        }
    }

    fn update_gauges(&mut self) {
        self.counted.set(&self.watches);
        let now = Instant::now();
        if let Some(bytes) = self.pins.release(now) {
            self.counted.deleted_file_bytes.set(bytes as i64);
        }
        if *self.count_at.get_or_insert(now + COUNT_INTERVAL) <= now {
            self.count_at = None;
            self.counted.count_cursors(&self.watches);
        }
    }

    fn notify_progress_if_due(&mut self) {
        let now = Instant::now();
        self.eager_progress.notify_if_due(now, &mut self.watches);
        if self.notify_at <= now {
            self.notify_at = now + self.notify_interval;
            self.watches.notify_progress();
        }
    }

    fn finish(&mut self, stream: StreamId, error: Error) {
        let Some(subscriber) = self.streams.get_mut(&stream) else { return };
        subscriber.last_error = Some(error);
        self.watches.report_progress(stream);
        self.fill(stream);
    }

    fn end(&mut self, stream: StreamId, error: Error) {
        if let Some(subscriber) = self.streams.get(&stream) {
            subscriber.status.set_error(error);
        }
        self.close(stream);
    }

    /// Sends the queued responses of the streams that are ready, and then gives streams their turns
    /// for a short time. Returns whether more work may be left.
    ///
    /// New changes wait meanwhile. Matching them may take a step for every stream, so doing that
    /// after every few streams would make the wait of the last stream quadratic.
    fn serve_streams(&mut self) -> bool {
        let max_served = self.streams.len().max(STREAMS_PER_FLUSH);
        let mut served = 0_usize;
        while served < max_served
            && let Some(stream) = self.watches.next_ready()
        {
            self.on_ready(stream);
            served += 1;
            if served.is_multiple_of(STREAMS_PER_FLUSH) {
                self.delivery.flush();
            }
        }
        self.delivery.flush();
        let mut work = 0;
        while work < TURN_WORK
            && let Some((next, _)) = self.turns.peek()
        {
            let stream = self.turns.pop(next);
            let counted = self.take_turn(stream);
            self.turns.settle(next.client(), 0, counted as usize);
            work += counted + MIN_TURN_WORK as u64;
            self.delivery.flush();
        }
        // A turn may have made streams ready.
        served == max_served || work > 0
    }

    /// Serves a stream that has something to send: at once, unless that takes a pass over the
    /// history.
    fn on_ready(&mut self, stream: StreamId) {
        if self.watches.is_behind(stream) {
            self.schedule(stream);
        } else {
            self.fill(stream);
        }
    }

    fn schedule(&mut self, stream: StreamId) {
        if let Some(subscriber) = self.streams.get_mut(&stream)
            && !std::mem::replace(&mut subscriber.is_scheduled, true)
        {
            self.turns.push(subscriber.client, MIN_TURN_WORK, stream);
        }
    }

    /// Executes a stream's waiting requests and sends its responses, until the turn is over.
    /// Returns the work that this has taken.
    fn take_turn(&mut self, stream: StreamId) -> u64 {
        let began = self.watches.work();
        while let Some(subscriber) = self.streams.get_mut(&stream) {
            subscriber.is_scheduled = false;
            if self.watches.work() - began >= TURN_WORK {
                self.schedule(stream);
                break;
            }
            let Some((request, permit)) = subscriber.requests.pop_front() else { break };
            self.on_request(stream, request, permit);
        }
        self.fill(stream);
        self.watches.work() - began
    }

    /// Moves a stream's responses into its outgoing channel while there is space. If the channel is
    /// full, the stream sends the command `Writable` when there is space again. If it takes too
    /// long, the stream waits for another turn.
    fn fill(&mut self, stream: StreamId) {
        let Some(subscriber) = self.streams.get_mut(&stream) else { return };
        let busy_at = self.watches.work() + TURN_WORK;
        loop {
            if self.watches.work() >= busy_at {
                return self.schedule(stream);
            }
            if self.watches.is_behind(stream) {
                self.delivery.flush();
            }
            let permit = match subscriber.outbox.clone().try_reserve_owned() {
                Ok(permit) => permit,
                Err(TrySendError::Full(outbox)) => {
                    self.delivery.flush();
                    subscriber.status.is_full.store(true, Ordering::SeqCst);
                    // Try again: the stream may have emptied the outbox before it could see the
                    // flag.
                    match outbox.try_reserve_owned() {
                        Ok(permit) => permit,
                        Err(_) => return,
                    }
                }
                // The stream has been dropped, and sends `Close` itself.
                Err(TrySendError::Closed(_)) => return,
            };
            let Some(response) = self.watches.next_response(stream) else { break };
            if let WatchBody::Compacted { .. } = response.body {
                subscriber.keys.remove(response.watch_id);
            }
            match charge(&response, subscriber.reserved.as_ref()) {
                Ok(reserved) => self.delivery.add(permit, Outgoing { response, reserved }),
                Err(error) => {
                    drop(permit);
                    return self.end(stream, error);
                }
            }
        }
        if self.watches.waiting_responses(stream) <= MAX_WAITING_RESPONSES / 2 {
            subscriber.held.clear();
        }
        if let Some(error) = subscriber.last_error.take() {
            self.end(stream, error);
        }
    }
}

/// If the events in `response` belong to a revision with very many changes, charges a share of that
/// revision's memory to the client's budget. Returns `None` if there is nothing to charge.
///
/// All watches share that revision's memory, and no compaction can free it until the client reads
/// the response.
fn charge(
    response: &WatchResponse,
    stream: Option<&Reservation>,
) -> Result<Option<Reservation>, Error> {
    let WatchBody::Events { events, .. } = &response.body else { return Ok(None) };
    let (Some(bytes), Some(stream)) = (events.share_of_large_revision(), stream) else {
        return Ok(None);
    };
    let reserved = Reservation::new(stream.client().clone());
    reserved.take(bytes.min(MAX_CHARGE_BYTES))?;
    Ok(Some(reserved))
}

#[cfg(test)]
mod tests;
