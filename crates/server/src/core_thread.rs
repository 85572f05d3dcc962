//! A thread only for the core and its peers, whatever the number of processor cores: client requests must never delay a heartbeat.

use std::io;

use tokio::runtime::{Builder, Handle, Runtime};
use tokio::sync::oneshot;

/// How many tasks of peers may run before the core, when another thread has woken it.
const MAX_TASKS_AHEAD: u32 = 8;

/// The thread. When this is dropped its tasks end, and nobody waits for that.
pub(crate) struct CoreThread {
    pub(crate) runtime: Handle,
    _alive: oneshot::Sender<()>,
}

impl CoreThread {
    pub(crate) fn start() -> io::Result<CoreThread> {
        let (alive, ended) = oneshot::channel();
        let (give, given) = oneshot::channel::<Runtime>();
        // The thread comes first: if there were none to be had, a runtime could not be dropped in the caller's task.
        std::thread::Builder::new().name("core".into()).spawn(move || {
            if let Ok(runtime) = given.blocking_recv() {
                let _ = runtime.block_on(ended);
            }
        })?;
        // Not a pool of one worker, which looks for work to steal and keeps statistics each time it is woken.
        let runtime =
            Builder::new_current_thread().global_queue_interval(MAX_TASKS_AHEAD).enable_all().build()?;
        let thread = CoreThread { runtime: runtime.handle().clone(), _alive: alive };
        give.send(runtime).expect("the thread waits for it");
        Ok(thread)
    }
}
