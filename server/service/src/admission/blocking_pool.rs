//! Long reads: a few at a time, on their own threads, with a bounded queue before them.
//!
//! A list of a million keys or a hash of everything keeps a core busy for a second. Unlimited
//! numbers of them would leave no time for heartbeats, and each waiting one that held a snapshot
//! would keep memory from being freed. Here a queued read holds nothing, and the threads have a low
//! priority (`nice`): with few processor cores a list becomes slower, but the cluster does not.
//!
//! Hashes of everything and passwords have queues of their own: a list never waits for them. In
//! each queue the clients have their turns one after another ([`crate::admission::fair_queue`]).
//! The threads for passwords have the normal priority: beside one busy process, a login would
//! otherwise take ten times as long.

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

use super::fair_queue::{FairQueue, Permit, Policy};
use crate::error::{Error, Limit};

/// How many large responses may be sent at the same time; each keeps the data that it has still to
/// send.
const MAX_RESPONSES: usize = 64;
/// How many snapshots may be sent at a time; each keeps an old state in memory.
const MAX_BACKUPS: usize = 8;
/// How many may wait in each of the queues below; further requests are refused.
const MAX_WAITING: usize = 1024;
const MAX_WAITING_HASHES: usize = 256;
/// How much CPU time a read may take that consists of many.
const MAX_WORK: Duration = Duration::from_secs(5);
/// The niceness of the threads.
const NICENESS: i32 = 10;

type Work = Box<dyn FnOnce() + Send>;

/// Runs work, or drops it at shutdown.
type Executor = Box<dyn Fn(Work) + Send + Sync>;

/// The threads, and the permits to use them.
pub struct BlockingPool {
    work: Executor,
    password_work: Executor,
    reads: FairQueue,
    hashes: FairQueue,
    passwords: FairQueue,
    responses: FairQueue,
    backups: FairQueue,
    /// What the state no longer needs, since the start.
    dropped_bytes: AtomicU64,
}

impl BlockingPool {
    /// Starts the threads: one less than there are cores for reads, as many for passwords, and one
    /// for hashes. They end when this is dropped.
    pub fn start() -> io::Result<Arc<BlockingPool>> {
        BlockingPool::on(&Host::default())
    }

    /// Starts the threads on a host. A simulated one has two cores.
    pub(crate) fn on(host: &Host) -> io::Result<Arc<BlockingPool>> {
        let cores = if host.is_simulated() {
            2
        } else {
            thread::available_parallelism().map_or(1, NonZero::get)
        };
        let readers = (cores - 1).max(1);
        Ok(Arc::new(BlockingPool {
            work: start_pool(host, "blocking", readers + 1, NICENESS)?,
            password_work: start_pool(host, "password", readers, 0)?,
            reads: FairQueue::new(Policy::permits(Limit::Reads, readers, MAX_WAITING)),
            hashes: FairQueue::new(Policy::permits(Limit::Hashes, 1, MAX_WAITING_HASHES)),
            passwords: FairQueue::new(Policy::permits(Limit::Passwords, readers, MAX_WAITING)),
            responses: FairQueue::new(
                Policy::permits(Limit::Responses, MAX_RESPONSES, MAX_WAITING).long_lived(),
            ),
            backups: FairQueue::new(Policy::permits(Limit::Backups, MAX_BACKUPS, 0).long_lived()),
            dropped_bytes: AtomicU64::new(0),
        }))
    }

    /// Waits for a permit for a large read.
    pub async fn read_permit(&self) -> Result<Permit, Error> {
        self.reads.acquire(1).await
    }

    /// A permit for a large read, if one is free.
    pub fn try_read_permit(&self) -> Option<Permit> {
        self.reads.try_acquire(1)
    }

    /// Waits for a permit to hash everything.
    pub async fn hash_permit(&self) -> Result<Permit, Error> {
        self.hashes.acquire(1).await
    }

    /// Waits for a permit to hash or check a password.
    pub async fn password_permit(&self) -> Result<Permit, Error> {
        self.passwords.acquire(1).await
    }

    /// Waits for a permit to send a large response.
    pub async fn response_permit(&self) -> Result<Permit, Error> {
        self.responses.acquire(1).await
    }

    /// A permit to send a large response, if one is free.
    pub fn try_response_permit(&self) -> Option<Permit> {
        self.responses.try_acquire(1)
    }

    /// How many large responses are being sent.
    pub fn responses_in_flight(&self) -> usize {
        self.responses.usage().used
    }

    /// A permit to send a snapshot of the whole state. Nobody waits for one.
    pub fn backup_permit(&self) -> Result<Permit, Error> {
        self.backups.try_acquire(1).ok_or_else(|| self.backups.refuse())
    }

    pub(crate) fn queues(&self) -> [&FairQueue; 5] {
        [&self.reads, &self.responses, &self.hashes, &self.passwords, &self.backups]
    }

    /// Waits for the permits to read and send the response of a request that was already executed,
    /// and so cannot be refused any more.
    pub async fn permits_for_executed(&self) -> Result<(Permit, Permit), Error> {
        let response = self.responses.acquire_unbounded().await?;
        Ok((self.reads.acquire_unbounded().await?, response))
    }

    /// Runs `work` on one of the threads, unless the caller has given up. The permits that `work`
    /// owns are held until it is done: so there is never more work than permits, however many
    /// clients give up.
    pub fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> oneshot::Receiver<T> {
        self.run_in_steps(|_| work())
    }

    /// Like [`Self::run`], on the threads for passwords.
    pub fn run_for_password<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> oneshot::Receiver<T> {
        run_on(&self.password_work, MAX_WORK, |_| work())
    }

    /// Like [`Self::run`], for work that can end early: it is told whether to do so, because the
    /// caller has given up, or because it has taken too long.
    pub fn run_in_steps<T: Send + 'static>(
        &self,
        work: impl FnOnce(&dyn Fn() -> bool) -> T + Send + 'static,
    ) -> oneshot::Receiver<T> {
        run_on(&self.work, MAX_WORK, work)
    }

    /// The state has dropped so much of what it contained. Responses that are being sent may still
    /// need it.
    pub fn on_dropped(&self, bytes: u64) {
        self.dropped_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// How much the state has dropped since the member was started.
    pub fn dropped_bytes(&self) -> u64 {
        self.dropped_bytes.load(Ordering::Relaxed)
    }

    /// Drops something large on one of the threads.
    pub fn discard(&self, garbage: impl Send + 'static) {
        // Without threads, at shutdown, it is dropped here.
        (self.work)(Box::new(move || drop(garbage)));
    }
}

/// Starts threads that share a queue. They end when its sender is dropped.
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
    for number in 0..threads {
        let queue = queue.clone();
        thread::Builder::new()
            .name(format!("{name}-{number}"))
            .spawn(move || serve(&queue, niceness))?;
    }
    Ok(Box::new(move |job| drop(work.send(job))))
}

fn run_on<T: Send + 'static>(
    pool: &Executor,
    max_work: Duration,
    work: impl FnOnce(&dyn Fn() -> bool) -> T + Send + 'static,
) -> oneshot::Receiver<T> {
    let (done, result) = oneshot::channel();
    // Without threads, at shutdown, nobody waits for a result any more.
    pool(Box::new(move || {
        if !done.is_closed() {
            let until = processor_time() + max_work;
            let result = work(&|| done.is_closed() || processor_time() > until);
            // The caller may have given up by now; then the result is dropped here.
            let _ = done.send(result);
        }
    }));
    result
}

/// Runs `work`, which may have to wait for a client again and again, on a thread of its own, with
/// the same low priority.
pub fn run_alone(name: &str, work: impl FnOnce() + Send + 'static) -> io::Result<()> {
    let thread = thread::Builder::new().name(name.to_owned());
    thread.spawn(|| {
        let _ = rustix::process::nice(NICENESS);
        work();
    })?;
    Ok(())
}

/// How long this thread has worked.
fn processor_time() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime).try_into().unwrap_or_default()
}

fn serve(queue: &Mutex<mpsc::Receiver<Work>>, niceness: i32) {
    // Best effort: if it is refused, reads run with normal priority.
    let _ = rustix::process::nice(niceness);
    loop {
        let work = match queue.lock() {
            Ok(queue) => queue.recv(),
            // Another thread has panicked while it took its work, which cannot happen.
            Err(_) => return,
        };
        let Ok(work) = work else { return };
        // A panic, which is logged, costs the request its response and not the member its thread.
        let _ = panic::catch_unwind(AssertUnwindSafe(work));
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;

    use super::*;

    #[tokio::test]
    async fn interruptible_work_stops_on_cancellation_or_timeout() {
        let pool = BlockingPool::start().expect("threads");
        let until_told = |is_over: &dyn Fn() -> bool| while !is_over() {};
        run_on(&pool.work, Duration::from_millis(20), until_told).await.expect("it ends");
        let (begins, begun) = oneshot::channel();
        let (ends, ended) = oneshot::channel();
        let result = run_on(&pool.work, Duration::from_hours(1), move |is_over| {
            let _ = begins.send(());
            until_told(is_over);
            let _ = ends.send(());
        });
        begun.await.expect("it begins");
        drop(result);
        ended.await.expect("it ends");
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

    /// Both wait for each other: with one thread there would be a deadlock.
    #[tokio::test]
    async fn a_read_does_not_wait_for_a_hash() {
        let pool = BlockingPool::start().expect("threads");
        let read = pool.read_permit().await;
        let hash = pool.hash_permit().await;
        assert!(read.is_ok() && hash.is_ok());
        let barrier = Arc::new(Barrier::new(2));
        let both =
            [barrier.clone(), barrier].map(|barrier| pool.run(move || barrier.wait().is_leader()));
        let [read, hash] = both;
        assert!(read.await.expect("done") != hash.await.expect("done"));
    }
}
