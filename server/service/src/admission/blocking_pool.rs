//! Runs expensive reads on dedicated threads, a few at a time.
//!
//! Listing a million keys or hashing the whole store keeps a core busy for a second. An unlimited
//! number of such reads would leave no CPU time for heartbeats, and each waiting read that held a
//! snapshot would keep memory from being freed. Here a queued read holds no snapshot, and the
//! threads have a low priority (`nice`): with few cores, a list slows down, but the cluster does
//! not.
//!
//! Hashes of the store and password checks have their own queues, so a list never waits behind
//! them. Each queue is fair among clients ([`crate::admission::fair_queue`]). A read cannot be
//! preempted, so a few more threads are reserved for tenants that have no read running. The
//! password threads have normal priority, because next to one busy process a login would otherwise
//! take ten times as long.

use std::io;
use std::num::NonZero;
use std::panic::{self, AssertUnwindSafe};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, mpsc};
use std::thread;
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};
use tenure_runtime::Host;
use tokio::sync::oneshot;

use super::client_id::ClientId;
use super::fair_queue::{FairQueue, Permit};

/// The number of further threads for the reads of tenants that have none running.
const RESERVED_READS: usize = 3;
/// The cost above which a read takes too long for the reserve, in bytes: about 100 ms.
const LONG_READ_BYTES: u64 = 8 << 20;
/// The CPU time of a read that counts as one request in fair queueing.
const TIME_PER_READ: Duration = Duration::from_millis(1);
/// The number of hashes that run at a time. As many again are for tenants that have none running.
const MAX_HASHES: usize = 1;
/// The CPU time after which work that can pause, such as a transaction with many reads, queues
/// again.
const TURN: Duration = Duration::from_millis(50);
/// The `nice` value of the threads for reads and hashes.
const NICENESS: i32 = 10;

type Work = Box<dyn FnOnce() + Send>;

/// A function that submits work to a set of threads. After the threads have ended, it drops the
/// work.
type Executor = Box<dyn Fn(Work) + Send + Sync>;

/// Threads for expensive reads, hashes and password checks, with the queues that hand out permits
/// for this work.
pub struct BlockingPool {
    work: Executor,
    password_work: Executor,
    prompt_work: Executor,
    reads: FairQueue,
    hashes: FairQueue,
    passwords: FairQueue,
    chunks: FairQueue,
    backups: FairQueue,
    /// The total size of the data that the store has dropped since the member started. Responses in
    /// flight may still keep such data alive.
    dropped_bytes: AtomicU64,
    is_simulated: bool,
}

impl BlockingPool {
    /// Starts the pool's threads, which end when the pool is dropped.
    ///
    /// Reads and passwords each get a thread for every core, and hashes get one thread. Reads and
    /// hashes have a reserve besides.
    ///
    /// # Errors
    ///
    /// If a thread cannot be spawned.
    pub fn start() -> io::Result<Arc<BlockingPool>> {
        BlockingPool::start_on(&Host::default())
    }

    /// Starts the pool on `host`. A simulated host counts as having two cores, and runs the work in
    /// tasks.
    pub(crate) fn start_on(host: &Host) -> io::Result<Arc<BlockingPool>> {
        let cores = if host.is_simulated() {
            2
        } else {
            thread::available_parallelism().map_or(1, NonZero::get)
        };
        let threads = cores + RESERVED_READS + 2 * MAX_HASHES;
        Ok(Arc::new(BlockingPool {
            work: start_pool(host, "blocking", threads, NICENESS)?,
            password_work: start_pool(host, "password", cores, 0)?,
            prompt_work: start_pool(host, "prompt", 1, 0)?,
            reads: FairQueue::new(cores, RESERVED_READS),
            hashes: FairQueue::new(MAX_HASHES, MAX_HASHES),
            passwords: FairQueue::new(cores, 0),
            chunks: FairQueue::new(threads, 0),
            backups: FairQueue::new(cores, 0),
            dropped_bytes: AtomicU64::new(0),
            is_simulated: host.is_simulated(),
        }))
    }

    /// Waits for a permit for a large read that does not take long.
    pub async fn read_permit(&self, client: ClientId) -> Permit {
        self.read_permit_for(client, 0).await
    }

    /// Waits for a permit for a read with this estimated [cost](tenure_store::Cost). A long read
    /// does not get the reserve, so that those threads are never busy for long.
    pub async fn read_permit_for(&self, client: ClientId, cost_bytes: u64) -> Permit {
        self.reads.acquire_with(client, cost_bytes <= LONG_READ_BYTES).await
    }

    /// Waits for a permit for work of unknown cost, which counts as a long read.
    pub async fn long_read_permit(&self, client: ClientId) -> Permit {
        self.read_permit_for(client, u64::MAX).await
    }

    /// Returns a permit like [`Self::read_permit_for`] if one is available without waiting.
    pub fn try_read_permit(&self, client: ClientId, cost_bytes: u64) -> Option<Permit> {
        self.reads.try_acquire(client, cost_bytes <= LONG_READ_BYTES)
    }

    /// Waits for a permit to hash the whole store.
    pub async fn hash_permit(&self, client: ClientId) -> Permit {
        self.hashes.acquire(client).await
    }

    /// Waits for a permit to hash or check a password.
    pub async fn password_permit(&self, client: ClientId) -> Permit {
        self.passwords.acquire(client).await
    }

    /// Waits for a permit to encode the next chunk of a large response.
    pub(super) async fn chunk_permit(&self, client: ClientId) -> Permit {
        self.chunks.acquire(client).await
    }

    /// Waits for a permit to produce the next chunk of a snapshot of the whole state.
    pub async fn backup_permit(&self, client: ClientId) -> Permit {
        self.backups.acquire(client).await
    }

    /// Runs `work` on a pool thread, unless the returned receiver is dropped before the work
    /// starts.
    ///
    /// Move any permits from this pool into `work`, so that they are held until it finishes. Then
    /// there is never more work than permits, no matter how many clients cancel their requests.
    pub fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> oneshot::Receiver<T> {
        run_on(&self.work, work)
    }

    /// Runs `work` like [`Self::run`], but on the password threads, which have normal priority.
    pub fn run_for_password<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> oneshot::Receiver<T> {
        run_on(&self.password_work, work)
    }

    /// Runs `work` like [`Self::run`], on a thread with normal priority that no client's request
    /// uses. This is for root's diagnosis, and for the member's own short scans.
    pub(crate) fn run_promptly<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> oneshot::Receiver<T> {
        run_on(&self.prompt_work, work)
    }

    /// Runs a large read like [`Self::run`], and holds its `permit` meanwhile. The read's client is
    /// charged for the CPU time in fair queueing.
    ///
    /// `work` receives a function that tells whether its turn is over. If it can pause, it should
    /// then return, and go on with a new permit.
    pub fn run_read<T: Send + 'static>(
        &self,
        mut permit: Permit,
        work: impl FnOnce(&dyn Fn() -> bool) -> T + Send + 'static,
    ) -> oneshot::Receiver<T> {
        let is_timed = !self.is_simulated;
        self.run(move || {
            let began = cpu_time();
            let taken = || if is_timed { cpu_time().saturating_sub(began) } else { Duration::ZERO };
            let result = work(&|| taken() > TURN);
            permit.counted += taken().div_duration_f64(TIME_PER_READ) as usize;
            drop(permit);
            result
        })
    }

    /// Records that the store has dropped `bytes` of data, for example in a compaction. Responses
    /// in flight may still keep that data in memory.
    pub fn on_dropped(&self, bytes: u64) {
        self.dropped_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// The total size in bytes of the data that the store has dropped since the member started. The
    /// increase since a response began estimates how much old data that response keeps in memory.
    pub fn dropped_bytes(&self) -> u64 {
        self.dropped_bytes.load(Ordering::Relaxed)
    }

    /// Drops a large value on a pool thread, so that freeing it does not block the caller.
    pub fn discard(&self, garbage: impl Send + 'static) {
        // If the threads have ended at shutdown, the value is dropped on this thread.
        (self.work)(Box::new(move || drop(garbage)));
    }
}

/// Starts `threads` threads that share one work queue. They end when the returned executor is
/// dropped.
fn start_pool(host: &Host, name: &str, threads: usize, niceness: i32) -> io::Result<Executor> {
    if host.is_simulated() {
        let host = host.clone();
        return Ok(Box::new(move |work| {
            let host = host.clone();
            tokio::spawn(async move {
                host.disk_latency().await;
                work();
            });
        }));
    }
    let (work, queue) = mpsc::channel();
    let queue = Arc::new(Mutex::new(queue));
    for _ in 0..threads {
        let queue = queue.clone();
        // The threads share their name, so that the metrics report the pool's total CPU time.
        thread::Builder::new().name(name.to_owned()).spawn(move || serve(&queue, niceness))?;
    }
    Ok(Box::new(move |job| drop(work.send(job))))
}

fn run_on<T: Send + 'static>(
    pool: &Executor,
    work: impl FnOnce() -> T + Send + 'static,
) -> oneshot::Receiver<T> {
    let (done, result) = oneshot::channel();
    // If the threads have ended at shutdown, the job is dropped, which closes the channel.
    pool(Box::new(move || {
        if !done.is_closed() {
            // If the caller has cancelled by now, the result is dropped on this thread.
            let _ = done.send(work());
        }
    }));
    result
}

/// The CPU time that the current thread has consumed.
fn cpu_time() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime).try_into().unwrap_or_default()
}

/// Runs `work` on a new thread with the pool's low priority. This is for work that repeatedly
/// blocks on a client, and would otherwise tie up a pool thread.
///
/// # Errors
///
/// If the thread cannot be spawned.
pub fn spawn_low_priority(name: &str, work: impl FnOnce() + Send + 'static) -> io::Result<()> {
    let thread = thread::Builder::new().name(name.to_owned());
    thread.spawn(|| {
        lower_priority(NICENESS);
        work();
    })?;
    Ok(())
}

/// Lowers the priority of the current thread, if the system allows that.
fn lower_priority(niceness: i32) {
    // On other systems, `nice` applies to all threads of the process.
    if cfg!(target_os = "linux") {
        let _ = rustix::process::nice(niceness);
    }
}

fn serve(queue: &Mutex<mpsc::Receiver<Work>>, niceness: i32) {
    lower_priority(niceness);
    loop {
        let work = match queue.lock() {
            Ok(queue) => queue.recv(),
            // The lock is poisoned only if another thread panicked in `recv`, which cannot happen.
            Err(_) => return,
        };
        let Ok(work) = work else { return };
        // A panic is logged and fails its request, but must not end the thread.
        let _ = panic::catch_unwind(AssertUnwindSafe(work));
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;

    use super::*;

    #[tokio::test]
    async fn the_turn_of_a_read_ends() {
        let pool = BlockingPool::start().expect("threads");
        let permit = pool.read_permit(ClientId::default()).await;
        let taken = pool.run_read(permit, |is_turn_over| {
            while !is_turn_over() {}
            cpu_time()
        });
        assert!(taken.await.expect("it ends") > TURN);
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn passwords_are_checked_with_the_normal_priority() {
        let pool = BlockingPool::start().expect("threads");
        let niceness = || rustix::process::nice(0).ok();
        assert_eq!(pool.run_for_password(niceness).await, Ok(niceness()));
    }

    #[tokio::test]
    async fn pool_threads_survive_a_panic() {
        let pool = BlockingPool::start().expect("threads");
        for _ in 0..100 {
            pool.run(|| panic!("as the test wants it")).await.expect_err("no result");
        }
        assert_eq!(pool.run(|| 1).await, Ok(1));
    }

    /// A large read and a hash of the store can run at the same time. The two jobs wait for each
    /// other, so the test would deadlock if they shared one thread.
    #[tokio::test]
    async fn a_read_does_not_wait_for_a_hash() {
        let pool = BlockingPool::start().expect("threads");
        let _read = pool.read_permit(ClientId::default()).await;
        let _hash = pool.hash_permit(ClientId::default()).await;
        let barrier = Arc::new(Barrier::new(2));
        let both =
            [barrier.clone(), barrier].map(|barrier| pool.run(move || barrier.wait().is_leader()));
        let [read, hash] = both;
        assert!(read.await.expect("done") != hash.await.expect("done"));
    }
}
