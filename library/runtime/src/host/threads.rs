//! The threads that run a member's tasks: either the member's own, or pools that the Raft groups of
//! a process share.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::runtime::{Builder, Handle, Runtime};
use tokio::sync::oneshot;

/// The number of Raft groups that can run snapshot jobs at the same time, and also the number that
/// can run slow commands. A thread for every group could leave the event loops too little CPU time.
const MAX_JOB_THREADS: usize = 16;
/// The idle time after which a thread for such jobs ends.
const JOB_THREAD_KEEP_ALIVE: Duration = Duration::from_secs(1);

/// A pool of threads that run tasks. The pool shuts down when its last clone is dropped, which is
/// allowed inside a task. The default executor, which simulations use, has no threads and runs
/// tasks on the caller's runtime.
#[derive(Clone, Default)]
pub(crate) struct Executor(Option<Arc<Threads>>);

struct Threads {
    handle: Handle,
    /// The value whose drop ends the threads.
    _owner: Box<dyn Send + Sync>,
}

/// A runtime that shuts down without waiting for its threads, so that a task can drop it.
struct Detached(Option<Runtime>);

impl Executor {
    /// Starts one thread. Its scheduler steals no work, and so takes less CPU time per wake-up.
    pub(super) fn start_single(name: &str) -> io::Result<Executor> {
        let runtime = Builder::new_current_thread().thread_name(name).enable_all().build()?;
        let handle = runtime.handle().clone();
        let runtime = Detached(Some(runtime));
        let (stop, stopped) = oneshot::channel::<()>();
        std::thread::Builder::new().name(name.into()).spawn(move || runtime.run_until(stopped))?;
        Ok(Executor(Some(Arc::new(Threads { handle, _owner: Box::new(stop) }))))
    }

    fn start(name: &str, threads: usize) -> io::Result<Executor> {
        Executor::build(name, Builder::new_multi_thread().worker_threads(threads))
    }

    /// Starts one thread for tasks, which pass their long jobs to threads that start on demand.
    fn start_for_jobs(name: &str) -> io::Result<Executor> {
        let mut builder = Builder::new_multi_thread();
        builder.max_blocking_threads(MAX_JOB_THREADS).thread_keep_alive(JOB_THREAD_KEEP_ALIVE);
        Executor::build(name, builder.worker_threads(1))
    }

    fn build(name: &str, builder: &mut Builder) -> io::Result<Executor> {
        let runtime = builder.thread_name(name).enable_all().build()?;
        let handle = runtime.handle().clone();
        Ok(Executor(Some(Arc::new(Threads { handle, _owner: Box::new(Detached(Some(runtime))) }))))
    }

    pub(crate) fn handle(&self) -> Handle {
        self.0.as_ref().map_or_else(Handle::current, |threads| threads.handle.clone())
    }
}

impl Detached {
    fn run_until(self, stopped: oneshot::Receiver<()>) {
        if let Some(runtime) = &self.0 {
            let _ = runtime.block_on(stopped);
        }
    }
}

impl Drop for Detached {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

/// A class of work. Each class runs on separate threads, so that it never waits for another class.
#[derive(Clone, Copy)]
pub(crate) enum Work {
    /// The event loop and its peer connections. This work never blocks.
    EventLoop,
    /// Sending entries and snapshots, and TLS handshakes, which take milliseconds of CPU time.
    Bulk,
    /// Writes to the log and to the member's metadata. Both are urgent: commits wait for the log,
    /// and new peer connections wait for the metadata.
    Log,
    /// Slow commands, for which clients wait.
    Apply,
    /// Snapshots, which may take minutes, and dropping large values.
    Background,
}

/// A thread pool for each kind of [`Work`].
#[derive(Default)]
pub(super) struct Pools([Executor; 5]);

impl Pools {
    pub(super) fn start() -> io::Result<Pools> {
        let start = Executor::start;
        Ok(Pools([
            start("event-loop", 2)?,
            Executor::start_single("peer-bulk")?,
            start("log", 4)?,
            Executor::start_for_jobs("apply")?,
            Executor::start_for_jobs("background")?,
        ]))
    }

    pub(super) fn get(&self, work: Work) -> &Executor {
        &self.0[work as usize]
    }
}
