//! The threads that run a member's tasks: either the member's own, or pools that the Raft groups of
//! a process share.

use std::io;
use std::sync::Arc;

use tokio::runtime::{Builder, Handle, Runtime};

/// A pool of threads that run tasks. The pool shuts down when its last clone is dropped, which is
/// allowed inside a task. The default executor, which simulations use, has no threads and runs
/// tasks on the caller's runtime.
#[derive(Clone, Default)]
pub(crate) struct Executor(Option<Arc<Threads>>);

struct Threads(Option<Runtime>);

impl Executor {
    pub(super) fn start(name: &str, threads: usize) -> io::Result<Executor> {
        let runtime = Builder::new_multi_thread()
            .worker_threads(threads)
            .thread_name(name)
            .enable_all()
            .build()?;
        Ok(Executor(Some(Arc::new(Threads(Some(runtime))))))
    }

    pub(crate) fn handle(&self) -> Handle {
        self.0
            .as_ref()
            .and_then(|threads| threads.0.as_ref())
            .map_or_else(Handle::current, |runtime| runtime.handle().clone())
    }
}

impl Drop for Threads {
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
    /// Snapshots and slow commands, which may take minutes.
    Background,
}

/// A thread pool for each kind of [`Work`].
#[derive(Default)]
pub(super) struct Pools([Executor; 4]);

impl Pools {
    pub(super) fn start() -> io::Result<Pools> {
        let start = Executor::start;
        Ok(Pools([
            start("event-loop", 2)?,
            start("peer-bulk", 1)?,
            start("log", 3)?,
            start("background", 3)?,
        ]))
    }

    pub(super) fn get(&self, work: Work) -> &Executor {
        &self.0[work as usize]
    }
}
