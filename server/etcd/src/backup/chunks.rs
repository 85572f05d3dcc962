//! Sends a file to a client in chunks, while another thread generates it.

use prost::Message;
use tenure_service::admission::blocking_pool::spawn_low_priority;
use tenure_service::admission::fair_queue::Permit;
use tenure_service::admission::memory_budget::Reservation;
use tenure_service::admission::stall_timeout::{MAX_STALL, StallTimeout};
use tenure_service::{Error, Service};
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout_at};
use tonic::Status;
use tonic::codegen::tokio_stream::wrappers::ReceiverStream;

use crate::convert::to_status;

/// The size of the chunks in which the file is sent. With its header, a message stays below 32 KiB:
/// for each larger one, gRPC's Go client clears a buffer of 1 MiB.
pub(super) const CHUNK_BYTES: usize = 32_700;
/// The capacity of the queue to the connection. Chunks are produced nine at a time, and these
/// should share one wake-up.
const QUEUED_CHUNKS: usize = 20;
/// The memory that a client is charged for a transfer: its thread, its queue and its buffers.
const TRANSFER_BYTES: usize = 2 << 20;

/// The response stream of a call that sends a file.
pub(crate) type Chunks<T> = ReceiverStream<Result<T, Status>>;
/// The function that sends the next chunk.
pub(crate) type Sink<'a, T> = &'a mut dyn FnMut(T) -> Result<(), Error>;

/// Starts a thread that runs `write`, and returns the response stream. The thread has a permit
/// only while it produces a chunk, so a slow client delays no other.
///
/// Until it is sent, a state retains everything that has been overwritten or deleted since. The
/// transfer is therefore aborted if the client falls below a minimum rate.
pub(crate) fn stream<T: Message + 'static>(
    permit: Permit,
    service: &Service,
    write: impl FnOnce(Sink<'_, T>) -> Result<(), Error> + Send + 'static,
) -> Result<Chunks<T>, Error> {
    let (chunks, stream) = mpsc::channel(QUEUED_CHUNKS);
    let final_status = chunks.clone().try_reserve_owned().map_err(|_| Error::STOPPED)?;
    let runtime = Handle::current();
    let reserved = service.context().reservation();
    reserved.iter().try_for_each(|reserved| reserved.take(TRANSFER_BYTES))?;
    let (pool, client) = (service.pool().clone(), service.client_id());
    let started = spawn_low_priority("snapshot", move || {
        let mut timeout = StallTimeout::new(Instant::now(), MAX_STALL).with_min_rate();
        let mut permit = Some(permit);
        let mut send = |chunk: T| {
            permit.take();
            let bytes = chunk.encoded_len();
            let deadline = timeout.deadline();
            // A timer can only be created within the runtime.
            let sent =
                runtime.block_on(async { timeout_at(deadline, chunks.send(Ok(chunk))).await });
            let Ok(sent) = sent else {
                reserved.iter().for_each(Reservation::on_stall);
                tracing::warn!("aborted a snapshot: the client reads too slowly");
                return Err(Error::Stalled);
            };
            sent.map_err(|_| Error::Canceled)?;
            permit = Some(runtime.block_on(pool.backup_permit(client)));
            timeout.on_progress(Instant::now(), bytes);
            Ok(())
        };
        if let Err(error) = write(&mut send) {
            // End the stream with an error, so that the client does not mistake a partial file for
            // a complete one.
            final_status.send(Err(to_status(error)));
        }
    });
    started.map_err(|error| Error::Internal(format!("cannot start a thread: {error}")))?;
    Ok(ReceiverStream::new(stream))
}
