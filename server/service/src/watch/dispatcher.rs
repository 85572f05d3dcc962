//! The watch dispatcher: the thread that owns all watches of this member.
//!
//! The event loop leaves the latest [`Changes`] in a slot and continues, so watches never delay a
//! write. The dispatcher takes the changes from the slot (those of many batches at once if it is
//! behind), matches them with the watches, and fills the outboxes of the streams that have space.
//! The slot also retains the history that compactions have removed, so a watch is not ended by a
//! compaction merely because the dispatcher was behind.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tenure_runtime::Host;
use tenure_store::watch::{Changes, StreamId, WatchBody, WatchBounds, WatchResponse, Watches};
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{OwnedSemaphorePermit, mpsc, watch};
use tokio::time::{Instant, sleep_until};

use crate::activity::{Load, LoadTable, Origin};
use crate::admission::memory_budget::Reservation;
use crate::error::Error;
use crate::metrics::WatchGauges;
use crate::watch::delivery::Delivery;
use crate::watch::eager_progress::EagerProgress;
use crate::watch::hub::{Hub, Outgoing, StreamStatus, WatchCommand};
use crate::watch::pins::Pins;
use crate::watch::slot::{ChangesSlot, PublishedChanges};

/// Backpressure limit for a watch stream: while more than this many responses without events (such
/// as confirmations of new watches) are queued, the server soon stops reading the stream's
/// requests.
const MAX_WAITING_RESPONSES: usize = 256;
/// Maximum number of commands that the dispatcher handles before it checks for changes again.
const MAX_COMMANDS: usize = 256;
/// Maximum number of watch streams for which the dispatcher produces responses before it checks for
/// new changes to the store. Each stream may need a scan of past revisions.
const MAX_SERVED: usize = 64;
/// Maximum memory that is charged to a client for one watch response. With this cap, a stream's
/// full channel of responses fits the client's memory budget, no matter how many changes a revision
/// has.
const MAX_CHARGE_BYTES: usize = 8 << 20;
/// Maximum staleness of the `cursors` gauge, the number of watches that are catching up on past
/// revisions. That number is expensive to compute.
const COUNT_INTERVAL: Duration = Duration::from_secs(1);

/// The dispatcher's state for one watch stream.
struct Subscriber {
    origin: Origin,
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
    /// `ChangesSlot` through which the event loop publishes the store's changes.
    pub(crate) fn new(
        first: Changes,
        notify_interval: Duration,
        stopping: watch::Receiver<bool>,
        counted: WatchGauges,
    ) -> (Dispatcher, Hub, ChangesSlot) {
        let (hub, commands) = Hub::new();
        let mut pins = Pins::default();
        let watches = Watches::new(WatchBounds::default(), pins.pin(first.clone(), Instant::now()));
        let (slot, changes) = ChangesSlot::new(first);
        let dispatcher = Dispatcher {
            watches,
            streams: BTreeMap::new(),
            delivery: Delivery::start(),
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
            // Process changes before commands: a client that gets the response to a write and then
            // starts a watch must not receive that write as a new event.
            if self.changes.has_more() {
                self.match_changes();
            }
            for command in commands.drain(..) {
                self.on_command(command);
            }
            self.notify_progress_if_due();
            has_more = self.fill_outboxes();
            self.update_gauges();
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
        while let Some(changes) = published.pop_front() {
            self.watches.on_applied(self.pins.pin(changes, Instant::now()));
            if !published.is_empty() {
                // Deliver now: a watch whose queue is full continues from the history, and the next
                // changes have less history because of a compaction.
                self.fill_outboxes();
            }
        }
    }

    fn on_command(&mut self, command: WatchCommand) {
        match command {
            WatchCommand::Open { stream, outbox, status, reserved, origin } => {
                if self.streams.is_empty() {
                    self.changes.set_watched(true);
                    // Catch up on changes that were published without waking the dispatcher.
                    self.match_changes();
                }
                self.watches.open(stream);
                self.streams.insert(
                    stream,
                    Subscriber {
                        origin,
                        outbox,
                        status,
                        reserved,
                        held: Vec::new(),
                        last_error: None,
                    },
                );
            }
            WatchCommand::Create { stream, request, permit } => {
                self.watches.create(stream, &request);
                self.hold(stream, permit);
                self.count(stream);
            }
            WatchCommand::Refuse { stream, why, permit } => {
                self.watches.refuse(stream, why);
                self.hold(stream, permit);
            }
            WatchCommand::Cancel { stream, watch_id, permit } => {
                self.watches.cancel(stream, watch_id);
                self.hold(stream, permit);
                self.count(stream);
            }
            WatchCommand::Progress { stream, permit } => {
                self.watches.request_progress(stream);
                self.eager_progress.subscribe(stream, self.watches.revision());
                self.hold(stream, permit);
            }
            WatchCommand::Writable { stream } => self.fill(stream),
            WatchCommand::End { stream, why } => self.end(stream, why),
            WatchCommand::Finish { stream, why } => self.finish(stream, why),
            WatchCommand::Close { stream } => self.close(stream),
            WatchCommand::Count(reply) if reply.is_closed() => {}
            WatchCommand::Count(reply) => drop(reply.send(self.count_by_client())),
        }
    }

    fn count_by_client(&self) -> LoadTable {
        let mut table = LoadTable::default();
        for (&stream, subscriber) in &self.streams {
            for (key, _) in self.watches.watched_ranges(stream) {
                table.add(&subscriber.origin, key, &Load { watches: 1, ..Load::default() });
            }
        }
        table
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

    /// Moves ready responses into the outgoing channels of up to `MAX_SERVED` watch streams.
    /// Returns whether more streams may have responses ready.
    fn fill_outboxes(&mut self) -> bool {
        let mut served = 0;
        while served < MAX_SERVED
            && let Some(stream) = self.watches.next_ready()
        {
            self.fill(stream);
            served += 1;
        }
        self.delivery.flush();
        served == MAX_SERVED
    }

    /// Moves a stream's queued responses into its outgoing channel while there is space. If the
    /// channel is full, the stream sends the command `Writable` when there is space again.
    fn fill(&mut self, stream: StreamId) {
        let Some(subscriber) = self.streams.get_mut(&stream) else { return };
        loop {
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
mod tests {
    use tenure_store::watch::WatchRequest;
    use tenure_store::{Command, PutRequest, Store};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_third_progress_request_is_followed_by_eager_notifications_for_a_second() {
        let mut store = Store::new();
        let stopping = watch::Sender::new(false);
        let long = Duration::from_mins(10);
        let (dispatcher, hub, slot) =
            Dispatcher::new(store.changes(), long, stopping.subscribe(), WatchGauges::default());
        tokio::spawn(dispatcher.run());
        let (mut requests, mut responses) = hub.open();
        for progress_notify in [false, true] {
            requests.ready().await.expect("it is open");
            requests.create(WatchRequest {
                key: "k".into(),
                progress_notify,
                ..WatchRequest::default()
            });
            assert_eq!(responses.next().await.expect("a response").body, WatchBody::Created);
        }
        for (round, pause_ms) in [10, 10, 10, 1, 1, 100, 1000].into_iter().enumerate() {
            if round < 3 {
                requests.ready().await.expect("it is open");
                requests.request_progress();
            }
            tokio::time::sleep(Duration::from_millis(pause_ms)).await;
            let put = Command::put(PutRequest { key: "other".into(), ..PutRequest::default() });
            store.apply(store.applied_index() + 1, &put).result.expect("a put");
            slot.publish(store.changes());
            tokio::task::yield_now().await;
        }
        let mut seen = Vec::new();
        while let Ok(Ok(response)) = tokio::time::timeout(long / 2, responses.next()).await {
            seen.push((response.watch_id, response.revision.expect("progress has a revision")));
        }
        // The revisions 5 and 6 share a notification, and 8 comes too late.
        assert_eq!(seen, [(-1, 1), (-1, 2), (-1, 3), (1, 4), (1, 6), (1, 7)]);
    }

    #[tokio::test]
    async fn synced_watches_receive_events_that_are_compacted_immediately() {
        const WATCHES: usize = 200;
        let mut store = Store::new();
        let stopping = watch::Sender::new(false);
        let long = Duration::from_mins(10);
        let (ends, _ended) = mpsc::unbounded_channel();
        let counted = WatchGauges::default();
        let (dispatcher, hub, slot) =
            Dispatcher::new(store.changes(), long, stopping.subscribe(), counted.clone());
        dispatcher.spawn(&Host::default(), ends).expect("a thread");
        let request = WatchRequest { key: "k".into(), ..WatchRequest::default() };
        let mut responses = hub.watch(vec![request; WATCHES]);
        for _ in 0..WATCHES {
            assert_eq!(responses.next().await.expect("a response").body, WatchBody::Created);
        }
        let mut told = vec![1; WATCHES];
        for revision in 2..20 {
            let put = PutRequest { key: "k".into(), ..PutRequest::default() };
            store.apply(store.applied_index() + 1, &Command::put(put)).result.expect("a put");
            slot.keep(store.snapshot().history());
            store
                .apply(store.applied_index() + 1, &Command::compact(revision))
                .result
                .expect("compacted");
            if revision % 2 == 0 {
                continue;
            }
            // Publish only now, when both puts have already been compacted.
            slot.publish(store.changes());
            while told.iter().any(|&last| last < revision) {
                let response = responses.next().await.expect("a response");
                let WatchBody::Events { events, .. } = response.body else {
                    panic!("{response:?}")
                };
                for event in events.iter() {
                    let last = &mut told[response.watch_id as usize];
                    assert_eq!(event.kv.mod_revision, *last + 1);
                    *last += 1;
                }
            }
        }
        assert_eq!(counted.watches.get(), WATCHES as i64);
    }
}
