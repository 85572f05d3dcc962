//! One direction of one connection. All faults of a [`Link`] are applied here.

use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::{Semaphore, SemaphorePermit, mpsc, watch};
use tokio::time::sleep;

use crate::link::{Link, Outage};
use crate::timer::Timer;

/// Maximum size of one read.
const CHUNK_BYTES: usize = 64 << 10;
/// Maximum bytes in flight in one direction of a connection. Further data waits at the sender.
const MAX_IN_FLIGHT_BYTES: usize = 4 << 20;
/// The number of reads per second that fill a throttled link. Small reads let its connections take
/// turns, so that a heartbeat does not wait long behind a snapshot.
const THROTTLED_READS_PER_S: u64 = 500;
/// The smallest limit on a read, which is the payload of one Ethernet packet.
const PACKET_BYTES: usize = 1460;
/// The queueing delay that one connection may cause on a throttled link. The queue also keeps the
/// link busy while the proxy wakes up late.
const MAX_QUEUE_DELAY: Duration = Duration::from_millis(50);

/// A handle to a link, with the queue that its connections share while it is throttled.
#[derive(Clone)]
pub(crate) struct Pipe {
    pub(crate) link: watch::Sender<Link>,
    /// The time at which the queue will be empty.
    free_at: Arc<Mutex<Instant>>,
}

/// Data in flight. An empty chunk is the end of the stream.
struct Chunk<'a> {
    arrival: Instant,
    bytes: Vec<u8>,
    /// The chunk's share of `MAX_IN_FLIGHT_BYTES`.
    _room: SemaphorePermit<'a>,
}

impl Pipe {
    pub(crate) fn new(link: Link) -> Pipe {
        Pipe { link: watch::Sender::new(link), free_at: Arc::new(Instant::now().into()) }
    }

    /// Returns a pipe for the bytes that flow back, with the same link but a queue of its own.
    pub(crate) fn reversed(&self) -> Pipe {
        Pipe { link: self.link.clone(), free_at: Arc::new(Instant::now().into()) }
    }

    /// Waits until the link lets a new connection through. Fails if it resets the connection.
    pub(crate) async fn admit(&self) -> io::Result<()> {
        match self.outage_when(|outage| matches!(outage, None | Some(Outage::Reset))).await {
            None => Ok(()),
            Some(_) => Err(io::ErrorKind::ConnectionReset.into()),
        }
    }

    /// Carries the bytes of `reader`, and then their end, to `writer`. After an error, the caller
    /// must close both directions of the connection.
    pub(crate) async fn carry(
        &self,
        reader: impl AsyncRead + Unpin,
        writer: impl AsyncWrite + Unpin,
    ) -> io::Result<()> {
        let room = Semaphore::new(MAX_IN_FLIGHT_BYTES);
        let (queue, in_flight) = mpsc::unbounded_channel();
        let both = async {
            tokio::try_join!(self.receive(reader, queue, &room), self.deliver(in_flight, writer))
        };
        tokio::select! {
            biased;
            _ = self.outage_when(|outage| outage == Some(Outage::Reset)) => {
                Err(io::ErrorKind::ConnectionReset.into())
            }
            done = both => done.map(drop),
        }
    }

    async fn receive<'a>(
        &self,
        mut reader: impl AsyncRead + Unpin,
        queue: mpsc::UnboundedSender<Chunk<'a>>,
        room: &'a Semaphore,
    ) -> io::Result<()> {
        let mut buffer = vec![0; CHUNK_BYTES];
        loop {
            let max_bytes = self.max_read_bytes();
            // A reset by the sender travels like an ordinary end, behind the data in flight.
            let count = reader.read(&mut buffer[..max_bytes]).await.unwrap_or(0);
            let link = *self.link.borrow();
            if link.outage == Some(Outage::Drop) {
                self.discard(reader).await;
                return Err(io::ErrorKind::ConnectionReset.into());
            }
            let queued = link.bytes_per_s.map_or(Duration::ZERO, |rate| self.enqueue(count, rate));
            let chunk = Chunk {
                arrival: Instant::now() + queued + link.delay,
                bytes: buffer[..count].to_vec(),
                _room: room.acquire_many(count as u32).await.map_err(io::Error::other)?,
            };
            if queue.send(chunk).is_err() || count == 0 {
                return Ok(());
            }
            if let Some(excess) = queued.checked_sub(MAX_QUEUE_DELAY) {
                sleep(excess).await;
            }
        }
    }

    async fn deliver(
        &self,
        mut in_flight: mpsc::UnboundedReceiver<Chunk<'_>>,
        mut writer: impl AsyncWrite + Unpin,
    ) -> io::Result<()> {
        let mut timer = Timer::new()?;
        while let Some(chunk) = in_flight.recv().await {
            timer.at(chunk.arrival).await?;
            self.outage_when(|outage| outage != Some(Outage::Stall)).await;
            writer.write_all(&chunk.bytes).await?;
        }
        writer.shutdown().await
    }

    /// Reads and discards everything until the link stops dropping data.
    async fn discard(&self, mut reader: impl AsyncRead + Unpin) {
        let drain = async {
            // The end of the stream, or an error, is lost as well.
            let _ = tokio::io::copy(&mut reader, &mut tokio::io::sink()).await;
            std::future::pending::<()>().await;
        };
        tokio::select! {
            () = drain => {}
            _ = self.outage_when(|outage| outage != Some(Outage::Drop)) => {}
        }
    }

    fn max_read_bytes(&self) -> usize {
        let share =
            |rate| ((rate / THROTTLED_READS_PER_S) as usize).clamp(PACKET_BYTES, CHUNK_BYTES);
        self.link.borrow().bytes_per_s.map_or(CHUNK_BYTES, share)
    }

    /// Queues `bytes` on a throttled link, and returns the time until the last of them has passed.
    fn enqueue(&self, bytes: usize, bytes_per_s: u64) -> Duration {
        let now = Instant::now();
        let transmission = Duration::from_secs_f64(bytes as f64 / bytes_per_s as f64);
        let mut free_at = self.free_at.lock().unwrap_or_else(PoisonError::into_inner);
        *free_at = now.max(*free_at) + transmission;
        *free_at - now
    }

    /// Waits until the link's outage satisfies `condition`, and returns it.
    async fn outage_when(&self, condition: fn(Option<Outage>) -> bool) -> Option<Outage> {
        let mut link = self.link.subscribe();
        let link = link.wait_for(|link| condition(link.outage)).await;
        link.expect("this pipe has a sender").outage
    }
}
