//! Sends a response in chunks, as fast as its client reads them. Each chunk is produced while the
//! previous chunk is being sent.
//!
//! Any number of responses may wait for their clients, because their memory is charged to those.
//! The unsent remainder also keeps part of an old state alive. That costs nothing while the current
//! state shares the data, so only data that the state has dropped since is charged. If the client
//! reads nothing for too long, the response is aborted.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::{Instant, timeout_at};

use crate::admission::blocking_pool::BlockingPool;
use crate::admission::client_id::ClientId;
use crate::admission::memory_budget::Reservation;
use crate::admission::stall_timeout::StallTimeout;
use crate::context::RequestContext;
use crate::error::Error;

/// Interval at which the memory of a response is measured again while its client is not reading.
const MEASURE_INTERVAL: Duration = Duration::from_secs(1);

/// A response that is produced in chunks.
pub trait Source: Send + 'static {
    /// The type of one chunk of the response.
    type Chunk: Send + 'static;

    /// Produces the next chunk, or returns `None` at the end. An error ends the stream.
    fn next_chunk(&mut self) -> Result<Option<Self::Chunk>, Error>;

    /// Whether the next chunk can be produced immediately, without the blocking pool.
    fn is_ready(&self) -> bool;

    /// The approximate memory of the source itself and of its latest chunk, in bytes.
    fn held_bytes(&self) -> usize;

    /// The approximate size of the chunks that have not been produced yet, in bytes.
    fn left_bytes(&self) -> usize;
}

/// The receiver of a response's chunks. If the response is aborted, the last item is an error.
pub type ResponseStream<P> = mpsc::Receiver<Result<P, Error>>;

/// Spawns a task that produces the chunks of `source` for the client of `context`, and returns
/// their stream.
///
/// The stream ends with [`Error::Stalled`] if the client reads nothing for
/// `stall_timeout`. It ends with [`Error::Overloaded`] if the client's memory budget cannot cover
/// the response.
pub fn send<S: Source>(
    source: S,
    pool: &Arc<BlockingPool>,
    context: &RequestContext,
    stall_timeout: Duration,
) -> ResponseStream<S::Chunk> {
    // One slot is for a chunk, and the other is reserved for the error that aborts the response.
    let (sender, chunks) = mpsc::channel(2);
    let kept = Kept::new(pool, context);
    let rest = Rest { source, client: context.client_id(), kept };
    tokio::spawn(deliver(rest, pool.clone(), sender, stall_timeout));
    chunks
}

/// The unsent remainder of a response, with the memory that is charged to the client for it.
struct Rest<S> {
    source: S,
    client: ClientId,
    kept: Kept,
}

/// The memory that is charged to a client for its unsent response.
pub struct Kept {
    /// `None` if the member itself made the request.
    reserved: Option<Reservation>,
    /// The total size of the data that the store had dropped when the response began, from
    /// `BlockingPool::dropped_bytes`.
    dropped_before: u64,
}

impl Kept {
    /// Begins the account of a response to the client of `context`.
    pub fn new(pool: &BlockingPool, context: &RequestContext) -> Kept {
        Kept { reserved: context.reservation(), dropped_before: pool.dropped_bytes() }
    }

    /// Charges `held_bytes`, and up to `left_bytes` of the data that the store has dropped since.
    ///
    /// # Errors
    ///
    /// [`Error::Overloaded`] if the client may not use that much memory.
    pub fn measure(
        &mut self,
        pool: &BlockingPool,
        held_bytes: usize,
        left_bytes: usize,
    ) -> Result<(), Error> {
        let Some(reserved) = &mut self.reserved else { return Ok(()) };
        let dropped =
            usize::try_from(pool.dropped_bytes() - self.dropped_before).unwrap_or(usize::MAX);
        reserved.set(held_bytes + left_bytes.min(dropped))
    }
}

async fn deliver<S: Source>(
    mut rest: Rest<S>,
    pool: Arc<BlockingPool>,
    sender: mpsc::Sender<Result<S::Chunk, Error>>,
    stall_timeout: Duration,
) {
    let Ok(final_error) = sender.clone().reserve_owned().await else { return pool.discard(rest) };
    loop {
        let slot = match slot(&sender, &mut rest, &pool, stall_timeout).await {
            Ok(Some(slot)) => slot,
            Ok(None) => return pool.discard(rest),
            Err(error) => {
                tracing::info!(
                    bytes = rest.source.left_bytes(),
                    %error,
                    "aborted a large response"
                );
                final_error.send(Err(error));
                return pool.discard(rest);
            }
        };
        let chunk;
        if rest.source.is_ready() {
            chunk = rest.source.next_chunk();
        } else {
            let permit = pool.chunk_permit(rest.client).await;
            let made = pool.run(move || {
                let chunk = rest.source.next_chunk();
                drop(permit);
                (rest, chunk)
            });
            // The pool has shut down, or producing the chunk has panicked.
            let Ok(made) = made.await else { return };
            (rest, chunk) = made;
        }
        // Discard the remainder on the pool, because freeing an old state may take a while.
        match chunk {
            Ok(Some(chunk)) => slot.send(Ok(chunk)),
            Ok(None) => return pool.discard(rest),
            Err(error) => {
                slot.send(Err(error));
                return pool.discard(rest);
            }
        }
    }
}

/// Waits until the client has taken the previous chunk, and reserves space in the channel for the
/// next chunk. Returns `None` if the client has dropped the stream.
///
/// Fails if the client stalls, or if the response keeps too much memory alive in the meantime.
async fn slot<'a, S: Source>(
    sender: &'a mpsc::Sender<Result<S::Chunk, Error>>,
    rest: &mut Rest<S>,
    pool: &BlockingPool,
    stall_timeout: Duration,
) -> Result<Option<mpsc::Permit<'a, Result<S::Chunk, Error>>>, Error> {
    let deadline = StallTimeout::new(Instant::now(), stall_timeout).deadline();
    loop {
        rest.kept.measure(pool, rest.source.held_bytes(), rest.source.left_bytes())?;
        let next = deadline.min(Instant::now() + MEASURE_INTERVAL);
        match timeout_at(next, sender.reserve()).await {
            Ok(slot) => return Ok(slot.ok()),
            Err(_) if next == deadline => {
                rest.kept.reserved.iter().for_each(Reservation::on_stall);
                return Err(Error::Stalled);
            }
            Err(_) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admission::memory_budget::tests::client;
    use crate::admission::memory_budget::{Client, MemoryBudget};
    use crate::admission::stall_timeout::MAX_STALL;
    use crate::error::Limit;

    const MIB: usize = 1 << 20;

    /// A source with this number of chunks left, each of which counts as one mebibyte.
    struct Mebibytes(usize);

    impl Source for Mebibytes {
        type Chunk = usize;

        fn next_chunk(&mut self) -> Result<Option<usize>, Error> {
            Ok(self.0.checked_sub(1).inspect(|&left| self.0 = left))
        }

        fn is_ready(&self) -> bool {
            true
        }

        fn held_bytes(&self) -> usize {
            0
        }

        fn left_bytes(&self) -> usize {
            self.0 * MIB
        }
    }

    async fn until_taken(client: &Client, bytes: usize) {
        while client.reserved() != bytes {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn old_state_pinned_by_a_response_is_charged_to_its_client() {
        let pool = BlockingPool::start().expect("threads");
        let clients = Arc::new(MemoryBudget::new(512 << 20));
        let client = client(&clients, 1);
        let before = client.reserved();
        let mut chunks =
            send(Mebibytes(10), &pool, &RequestContext::new(client.clone()), MAX_STALL);
        assert_eq!(chunks.recv().await.expect("a chunk").expect("no error"), 9);
        assert_eq!(client.reserved(), before, "the state has it, too");
        pool.on_dropped(5 * MIB as u64);
        until_taken(&client, before + 5 * MIB).await;
        pool.on_dropped(5 * MIB as u64);
        until_taken(&client, before + 8 * MIB).await;
        for number in (3..=8).rev() {
            assert_eq!(chunks.recv().await.expect("a chunk").expect("no error"), number);
        }
        until_taken(&client, before + 2 * MIB).await;
        drop(chunks);
        until_taken(&client, before).await;
    }

    #[tokio::test(start_paused = true)]
    async fn a_reader_that_pins_too_much_old_state_is_cancelled() {
        let pool = BlockingPool::start().expect("threads");
        let clients = Arc::new(MemoryBudget::new(512 << 20));
        let client = client(&clients, 1);
        let mut chunks =
            send(Mebibytes(1000), &pool, &RequestContext::new(client.clone()), MAX_STALL);
        assert!(chunks.recv().await.is_some_and(|chunk| chunk.is_ok()));
        pool.on_dropped(900 * MIB as u64);
        let error = loop {
            if let Err(error) = chunks.recv().await.expect("a last word") {
                break error;
            }
        };
        assert_eq!(error, Error::Overloaded(Limit::ClientMemory));
        assert!(chunks.recv().await.is_none());
    }
}
