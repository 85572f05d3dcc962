//! The thread that holds all watches of this member.
//!
//! The event loop leaves the latest [`Changes`] in a slot and continues, so watches never delay a
//! write. This thread takes the changes out (those of many batches at once if it is behind), finds
//! the watches that they concern, and fills the queues of the streams that have space. What a
//! compaction has removed is in the slot too, so that no watch ends that only this thread has kept
//! waiting.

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

use crate::admission::memory_budget::Reservation;
use crate::error::Error;
use crate::metrics::WatchGauges;
use crate::watch::hub::{Hub, Outgoing, StreamStatus, WatchCommand};
use crate::watch::pins::Pins;
use crate::watch::slot::{ChangesSlot, PublishedChanges};

/// No more requests are read from a client with this many waiting answers.
const MAX_WAITING_RESPONSES: usize = 256;
/// How many requests are handled before the thread checks for changes again.
const MAX_COMMANDS: usize = 256;
/// How many streams are served before the same. A stream may cost a pass over a part of the
/// history.
const MAX_SERVED: usize = 64;
/// The most that one response counts for, so that a client can receive a full outbox of revisions
/// of any size.
const MAX_CHARGE_BYTES: usize = 8 << 20;
/// How old the number of cursors in the metrics may be.
const COUNT_INTERVAL: Duration = Duration::from_secs(1);

/// A stream, as the hub knows it.
struct Subscriber {
    outbox: mpsc::Sender<Outgoing>,
    status: Arc<StreamStatus>,
    /// The memory of the watches.
    reserved: Option<Reservation>,
    /// Permits of requests whose responses wait: no more requests are read from the client before
    /// some are delivered.
    held: Vec<OwnedSemaphorePermit>,
}

/// Holds the watches.
pub(crate) struct Dispatcher {
    watches: Watches,
    streams: BTreeMap<StreamId, Subscriber>,
    commands: mpsc::UnboundedReceiver<WatchCommand>,
    changes: PublishedChanges,
    pins: Pins,
    stopping: watch::Receiver<bool>,
    notify_interval: Duration,
    notify_at: Instant,
    /// How many watches there are, for the metrics.
    counted: WatchGauges,
    /// When the cursors are counted next; none if nothing has happened since the last time.
    count_at: Option<Instant>,
}

impl Dispatcher {
    /// A dispatcher, with its ends for the streams and for the event loop.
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
            commands,
            changes,
            pins,
            stopping,
            notify_interval,
            notify_at: Instant::now() + notify_interval,
            counted,
            count_at: None,
        };
        (dispatcher, hub, slot)
    }

    /// Runs it on a thread of its own. A panic is reported to `faults`.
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

    /// Runs until the member stops.
    async fn run(mut self) {
        let mut commands = Vec::new();
        let mut has_more = false;
        loop {
            if !has_more && !self.await_input(&mut commands).await {
                // The streams see that their outboxes are closed.
                return;
            }
            // Before the requests: a client that has the response to its write and then starts a
            // watch must not get the write as a new event.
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
                // So that other streams are served too.
                while commands.len() < MAX_COMMANDS
                    && let Ok(command) = self.commands.try_recv()
                {
                    commands.push(command);
                }
            }
        }
    }

    /// Waits; false when all senders are gone.
    async fn await_input(&mut self, commands: &mut Vec<WatchCommand>) -> bool {
        let alarm = self
            .count_at
            .into_iter()
            .chain(self.pins.next_check())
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

    /// Gives the watches what was published since the last time.
    fn match_changes(&mut self) {
        let mut published = self.changes.take();
        while let Some(changes) = published.pop_front() {
            self.watches.on_applied(self.pins.pin(changes, Instant::now()));
            if !published.is_empty() {
                // A watch whose queue is full reads on in the history, of which the next changes
                // have less.
                self.fill_outboxes();
            }
        }
    }

    fn on_command(&mut self, command: WatchCommand) {
        match command {
            WatchCommand::Open { stream, outbox, status, reserved } => {
                if self.streams.is_empty() {
                    self.changes.set_watched(true);
                    // Changes that were put there while the thread was not woken.
                    self.match_changes();
                }
                self.watches.open(stream);
                self.streams
                    .insert(stream, Subscriber { outbox, status, reserved, held: Vec::new() });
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
                self.hold(stream, permit);
            }
            WatchCommand::Writable { stream } => self.fill(stream),
            WatchCommand::End { stream, why } => self.end(stream, why),
            WatchCommand::Close { stream } => self.close(stream),
        }
    }

    fn close(&mut self, stream: StreamId) {
        self.watches.close(stream);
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

    /// Counts the watches of a stream as memory of its client. If there is none left for them, the
    /// stream ends.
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
        if self.notify_at <= now {
            self.notify_at = now + self.notify_interval;
            self.watches.notify_progress();
        }
    }

    fn end(&mut self, stream: StreamId, error: Error) {
        if let Some(subscriber) = self.streams.get(&stream) {
            subscriber.status.set_error(error);
        }
        self.close(stream);
    }

    /// Delivers to the streams as much as they have space for; returns whether some need another
    /// turn.
    fn fill_outboxes(&mut self) -> bool {
        for _ in 0..MAX_SERVED {
            let Some(stream) = self.watches.next_ready() else { return false };
            self.fill(stream);
        }
        true
    }

    /// Delivers to a stream as much as it has space for. If it is full, the stream reports when
    /// there is space again.
    fn fill(&mut self, stream: StreamId) {
        let Some(subscriber) = self.streams.get_mut(&stream) else { return };
        loop {
            let permit = match subscriber.outbox.try_reserve() {
                Ok(permit) => permit,
                Err(TrySendError::Full(())) => {
                    subscriber.status.is_full.store(true, Ordering::SeqCst);
                    // It may have been emptied before it could see the flag.
                    match subscriber.outbox.try_reserve() {
                        Ok(permit) => permit,
                        Err(_) => return,
                    }
                }
                // The stream is gone, and will report that itself.
                Err(TrySendError::Closed(())) => return,
            };
            let Some(response) = self.watches.next_response(stream) else { break };
            match charge(&response, subscriber.reserved.as_ref()) {
                Ok(reserved) => permit.send(Outgoing { response, reserved }),
                Err(error) => {
                    drop(permit);
                    return self.end(stream, error);
                }
            }
        }
        if self.watches.waiting_responses(stream) <= MAX_WAITING_RESPONSES / 2 {
            subscriber.held.clear();
        }
    }
}

/// Counts a response of a large revision as memory of its client: while the client does not read
/// it, no compaction frees that revision.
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
            // Two puts, both of which are compacted.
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
