//! The operating system services that a member uses: sockets, directories, threads, random numbers
//! and the wall clock.

mod links;
mod moment;
mod mux;
mod ports;
mod socket_options;
mod threads;
mod transport;

use std::any::Any;
use std::future::poll_fn;
use std::io;
use std::net::IpAddr;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::Path;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::Poll;
use std::time::{Duration, UNIX_EPOCH};

use tenure_disk::{AnyDisk, DiskError, RealDisk};
use tenure_net::socket::{self, RemoteAddr, Socket, SocketListener};
use tenure_net::tls::Tls;
use tenure_net::{Listener, Url, tcp};
use tenure_peer::Lane;
use tracing::{Instrument, Span};

use self::links::{Link, Links};
pub(crate) use self::moment::Moment;
use self::ports::Ports;
pub(crate) use self::socket_options::prepare;
use self::threads::Pools;
pub(crate) use self::threads::{Executor, Work};
use self::transport::AnyTransport;
pub use self::transport::Transport;
use crate::simulation::{Machine, Process};

/// The future that a worker thread runs. An error is the reason why the member cannot continue.
pub type ThreadWork = Pin<Box<dyn Future<Output = Result<(), String>> + Send>>;

/// The environment in which a member runs: the operating system, which is the default, or a
/// [simulation](crate::simulation).
///
/// A service can be simulated together with its member if it uses this host for I/O, threads,
/// randomness and wall time, and tokio for timers.
#[derive(Clone, Default)]
pub struct Host {
    process: Option<Process>,
    transport: Option<Arc<dyn AnyTransport>>,
    local_address: Option<IpAddr>,
    /// The name of the member's Raft group, and the ports and threads that it shares with other
    /// groups.
    group: Option<(Arc<str>, Arc<Shared>)>,
}

/// The peer ports, connections and threads that the members of several Raft groups in one process
/// share: see [`Options::in_group`].
///
/// Each group has its own log, leader and heartbeats, so this design suits a hundred groups, not
/// thousands. Clones refer to the same ports and threads, which are released when the last clone
/// and the last member are dropped.
///
/// ```
/// # use std::error::Error;
/// # use tenure_runtime::{Groups, Host, Member, Options, StateMachine};
/// # async fn start<M: StateMachine + Default>(cluster: &str) -> Result<(), Box<dyn Error>> {
/// let groups = Groups::new(Host::default())?;
/// let mut shards = Vec::new();
/// for number in 0..50 {
///     let options = Options::new("a", format!("data/{number}"), cluster)
///         .in_group(&groups, &format!("shard-{number}"));
///     shards.push(Member::start(options, M::default()).await?);
/// }
/// # Ok(())
/// # }
/// ```
///
/// [`Options::in_group`]: crate::Options::in_group
#[derive(Clone)]
pub struct Groups {
    host: Host,
    shared: Arc<Shared>,
}

impl std::fmt::Debug for Groups {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Groups").finish_non_exhaustive()
    }
}

struct Shared {
    ports: Ports,
    links: Links,
    pools: Pools,
}

impl Groups {
    /// Starts the shared threads. The groups use the network of `host`, or its [`Transport`] if it
    /// has one.
    ///
    /// # Errors
    ///
    /// Fails if the operating system cannot start the threads.
    pub fn new(host: Host) -> io::Result<Groups> {
        let pools = if host.is_simulated() { Pools::default() } else { Pools::start()? };
        let shared = Shared { ports: Ports::default(), links: Links::default(), pools };
        Ok(Groups { host, shared: Arc::new(shared) })
    }

    pub(crate) fn host_of(&self, group: &str) -> Host {
        Host { group: Some((group.into(), self.shared.clone())), ..self.host.clone() }
    }
}

impl std::fmt::Debug for Host {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Host")
            .field("process", &self.process)
            .field("group", &self.group())
            .finish_non_exhaustive()
    }
}

impl Host {
    /// Returns the host of a new process on a simulated machine. Powers the machine on, and kills
    /// the process that was running on it.
    pub fn simulated(machine: &Machine) -> Host {
        Host { process: Some(machine.spawn()), ..Host::default() }
    }

    /// Makes the member dial and accept peer connections through `transport`.
    #[must_use]
    pub fn with_transport(self, transport: impl Transport) -> Host {
        Host { transport: Some(Arc::new(transport)), ..self }
    }

    /// Makes the member's outbound TCP connections originate from `address`, rather than from the
    /// address that the routing table selects. Has no effect on a [`Transport`] or a simulation.
    #[must_use]
    pub fn with_local_address(self, address: IpAddr) -> Host {
        Host { local_address: Some(address), ..self }
    }

    /// The address that was set with [`Self::with_local_address`].
    pub fn local_address(&self) -> Option<IpAddr> {
        self.local_address
    }

    /// Whether URLs refer to the operating system's network.
    fn has_real_network(&self) -> bool {
        self.transport.is_none() && self.process.is_none()
    }

    /// Looks up the hosts of `urls`, so that a slow resolver does not use up the timeout of a
    /// following [`Self::connect`].
    #[doc(hidden)]
    pub async fn prefetch(&self, urls: &[Url]) {
        if self.has_real_network() {
            socket::prefetch(urls).await;
        }
    }

    /// Whether a listener that is bound to `bound` occupies the address of `listed`, so that no
    /// other process can. The schemes may differ.
    ///
    /// Only an IP address that other machines can dial counts. A clone of this machine has the same
    /// loopback addresses and socket paths, and may resolve the same name to itself. The meaning of
    /// a [`Transport`]'s addresses is unknown.
    pub(crate) async fn occupies(&self, bound: &Url, listed: &Url) -> bool {
        let Ok(ip) = listed.host().parse::<IpAddr>() else { return false };
        let Some(port) = listed.port() else { return false };
        if ip.to_canonical().is_loopback() || ip.to_canonical().is_unspecified() {
            return false;
        }
        if !self.has_real_network() {
            return self.is_simulated() && bound.address() == listed.address();
        }
        let Ok(own) = bound.resolve().await else { return false };
        own.port() == port && (own.ip() == ip || own.ip().is_unspecified()) && tcp::is_local(ip)
    }

    pub(crate) fn group(&self) -> Option<&str> {
        self.group.as_ref().map(|(name, _)| &**name)
    }

    /// Returns a span that names the member's Raft group, if it has one. It has the highest level,
    /// so that no filter keeps a log line and drops its group.
    pub(crate) fn span(&self) -> Span {
        self.group()
            .map_or_else(Span::none, |group| tracing::error_span!(parent: None, "raft", group))
    }

    /// Returns the executor for a kind of work: a shared thread pool if the process runs several
    /// Raft groups, the caller's runtime in a simulation, and otherwise a new thread called `name`.
    pub(crate) fn executor(&self, work: Work, name: &str) -> io::Result<Executor> {
        match &self.group {
            Some((_, shared)) => Ok(shared.pools.get(work).clone()),
            None if self.is_simulated() => Ok(Executor::default()),
            None => Executor::start_single(name),
        }
    }

    /// Whether this host is a process in a simulation.
    pub fn is_simulated(&self) -> bool {
        self.process.is_some()
    }

    /// Returns random bytes: cryptographically secure on the operating system, derived from the
    /// seed in a simulation.
    pub fn random_bytes<const N: usize>(&self) -> [u8; N] {
        let mut bytes = [0; N];
        match &self.process {
            None => getrandom::fill(&mut bytes).expect("the operating system has random numbers"),
            Some(process) => process.fill_random(&mut bytes),
        }
        bytes
    }

    /// Returns a random number, from the same source as [`Self::random_bytes`].
    pub fn random(&self) -> u64 {
        u64::from_le_bytes(self.random_bytes())
    }

    /// The wall-clock time since the Unix epoch. It is not monotonic.
    pub fn unix_time(&self) -> Duration {
        self.process
            .as_ref()
            .map_or_else(|| UNIX_EPOCH.elapsed().unwrap_or_default(), Process::unix_time)
    }

    /// Opens a listener for `url` on this host: see [`Listener::bind`].
    #[doc(hidden)]
    pub async fn bind(
        &self,
        url: &Url,
        tls: Option<&Arc<Tls>>,
        reuse_port: bool,
    ) -> io::Result<Listener> {
        let open = async {
            match (&self.transport, &self.process) {
                (Some(transport), _) => Ok(transport::listen(transport.clone())),
                (None, Some(process)) => process.listen(url),
                (None, None) => SocketListener::open(url, reuse_port).await,
            }
        };
        let socket = match &self.group {
            Some((group, shared)) => {
                shared
                    .ports
                    .listen(url, group, open, &shared.pools.get(Work::EventLoop).handle())
                    .await?
            }
            None => open.await?,
        };
        Ok(Listener::new(socket, url, tls))
    }

    /// Records that a member has completed a handshake on the connection from `remote`. If Raft
    /// groups share that connection, unknown clients can no longer evict it.
    pub(crate) async fn trust(&self, remote: RemoteAddr) {
        if let Some((_, shared)) = &self.group {
            shared.ports.trust(remote).await;
        }
    }

    /// Opens a new connection to the address of `url`. The caller must apply a timeout.
    #[doc(hidden)]
    pub async fn connect(&self, url: &Url) -> io::Result<Socket> {
        let Some((group, shared)) = &self.group else { return self.dial(url).await };
        self.start_link(url, Lane::Urgent, shared).open(group).await
    }

    /// Like [`Self::connect`], but the Raft groups of a process share one connection for each lane.
    pub(crate) async fn connect_lane(&self, url: &Url, lane: Lane) -> io::Result<Socket> {
        let Some((group, shared)) = &self.group else { return self.dial(url).await };
        let link = shared.links.get_or_start(url, lane, || self.start_link(url, lane, shared));
        link.open(group).await
    }

    fn start_link(&self, url: &Url, lane: Lane, shared: &Shared) -> Link {
        let work = match lane {
            Lane::Urgent => Work::EventLoop,
            Lane::Bulk => Work::Bulk,
        };
        // The task must not keep the shared threads alive.
        let host = Host { group: None, ..self.clone() };
        let url = url.clone();
        Link::start(async move { host.dial(&url).await }, &shared.pools.get(work).handle())
    }

    async fn dial(&self, url: &Url) -> io::Result<Socket> {
        match (&self.transport, &self.process) {
            (Some(transport), _) => transport.dial(url).await,
            (None, Some(process)) => process.connect(url).await,
            (None, None) => socket::connect_from(url, self.local_address).await,
        }
    }

    /// Runs `work` on a new thread, whose tokio runtime has timers but no I/O driver. In a
    /// simulation, or if the member shares its threads with other Raft groups, `work` runs as a
    /// task instead. `on_end` receives the result, with a panic converted to an error.
    #[doc(hidden)]
    pub fn spawn_thread(
        &self,
        name: &'static str,
        work: ThreadWork,
        on_end: Box<dyn FnOnce(Result<(), String>) + Send>,
    ) -> io::Result<()> {
        self.spawn_worker(Work::Background, name, work, on_end)
    }

    /// Like [`Self::spawn_thread`], but if the member shares its threads with other Raft groups,
    /// `kind` selects the thread pool that runs the work.
    pub(crate) fn spawn_worker(
        &self,
        kind: Work,
        name: &'static str,
        mut work: ThreadWork,
        on_end: Box<dyn FnOnce(Result<(), String>) + Send>,
    ) -> io::Result<()> {
        let caught = poll_fn(move |context| {
            catch_unwind(AssertUnwindSafe(|| work.as_mut().poll(context)))
                .unwrap_or_else(|panic| Poll::Ready(Err(panicked(name, &*panic))))
        });
        if self.is_simulated() || self.group.is_some() {
            let caught = self.clone().on_cpu(caught).instrument(self.span());
            self.executor(kind, name)?.handle().spawn(async move { on_end(caught.await) });
            return Ok(());
        }
        std::thread::Builder::new().name(name.into()).spawn(move || {
            // Build the runtime inside the thread. Otherwise, if the thread could not be started,
            // the runtime would be dropped inside a task, which panics.
            let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
            on_end(
                runtime
                    .map_err(|error| error.to_string())
                    .and_then(|runtime| runtime.block_on(caught)),
            );
        })?;
        Ok(())
    }

    /// Runs a long job of a [worker](Self::spawn_worker). If Raft groups share the worker's thread,
    /// the job gets another one, so that it holds up no other group.
    pub(crate) async fn run_job<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> T {
        if self.group.is_none() || self.is_simulated() {
            return self.with_sync_latency(job).await;
        }
        let span = Span::current();
        let joined = tokio::task::spawn_blocking(move || span.in_scope(job)).await;
        joined.unwrap_or_else(|error| resume_unwind(error.into_panic()))
    }

    /// Runs a future that may block on tokio's blocking pool, or inline in a simulation. If the
    /// returned future is dropped, `work` is cancelled at its next `await`.
    #[doc(hidden)]
    pub async fn off_thread<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> T {
        let work = work.instrument(self.span());
        if self.is_simulated() {
            return work.await;
        }
        let (_waits, cancelled) = tokio::sync::oneshot::channel::<()>();
        let work = async {
            tokio::select! {
                output = work => Some(output),
                _ = cancelled => None,
            }
        };
        let joined =
            tokio::task::spawn_blocking(|| tokio::runtime::Handle::current().block_on(work)).await;
        joined.unwrap_or_else(|error| resume_unwind(error.into_panic())).expect("it is awaited")
    }

    /// Waits for the latency of a simulated disk. Returns immediately on a real host.
    #[doc(hidden)]
    pub async fn disk_latency(&self) {
        if let Some(process) = &self.process {
            process.disk_latency().await;
        }
    }

    /// Runs `job`. In a simulation, then waits for as long as the job's syncs take.
    pub(crate) async fn with_sync_latency<T>(&self, job: impl FnOnce() -> T) -> T {
        match &self.process {
            None => job(),
            Some(process) => process.with_sync_latency(job).await,
        }
    }

    /// Waits for the latency of a simulated state machine. Returns immediately on a real host.
    pub(crate) async fn apply_latency(&self) {
        if let Some(process) = &self.process {
            process.apply_latency().await;
        }
    }

    /// Runs `work`, which makes no progress while a simulated process is paused.
    pub(crate) async fn on_cpu<F: Future>(self, work: F) -> F::Output {
        let work = pin!(work);
        match &self.process {
            None => work.await,
            Some(process) => process.on_cpu(work).await,
        }
    }

    /// Whether a file or directory exists at `path`; `None` if that cannot be determined, for
    /// example for lack of permission.
    #[doc(hidden)]
    pub fn exists(&self, path: &Path) -> Option<bool> {
        self.process
            .as_ref()
            .map_or_else(|| path.try_exists().ok(), |process| Some(process.exists(path)))
    }

    /// Opens a directory, and creates it if it does not exist.
    #[doc(hidden)]
    pub fn open_disk(&self, path: &Path, is_for_log: bool) -> Result<AnyDisk, DiskError> {
        let disk = match &self.process {
            None if is_for_log => RealDisk::open_for_log(path)?,
            None => RealDisk::open(path)?,
            Some(process) => return Ok(AnyDisk::Memory(process.open_directory(path))),
        };
        Ok(AnyDisk::Real(if self.group.is_some() { disk.without_directory_handle() } else { disk }))
    }

    /// Renames a directory, atomically and durably. `to` must not exist.
    #[doc(hidden)]
    pub fn rename_directory(&self, from: &Path, to: &Path) -> io::Result<()> {
        if let Some(process) = &self.process {
            process.move_directory(from, Some(to));
            return Ok(());
        }
        std::fs::rename(from, to)?;
        let mut parents = [to, from].into_iter().filter_map(Path::parent);
        parents.try_for_each(|parent| std::fs::File::open(parent)?.sync_all())
    }

    /// Removes a directory with all its contents, if it exists.
    #[doc(hidden)]
    pub fn remove_directory(&self, path: &Path) -> io::Result<()> {
        match &self.process {
            Some(process) => process.move_directory(path, None),
            None if path.try_exists()? => std::fs::remove_dir_all(path)?,
            None => {}
        }
        Ok(())
    }

    /// Resolves when the simulated process has crashed; never on a real host. The tasks of a
    /// crashed process keep running, but can no longer affect the network or the machine's disk.
    pub(crate) async fn crashed(&self) {
        match &self.process {
            None => std::future::pending().await,
            Some(process) => process.crashed().await,
        }
    }
}

/// Returns the error message with which a member stops after a panic in `thread`.
pub(crate) fn panicked(thread: &str, panic: &(dyn Any + Send)) -> String {
    describe_panic(&format!("the {thread} thread"), panic)
}

/// Waits until one of `tasks` panics, and returns the error message with which the member stops.
/// Tasks that return are removed from the set.
pub async fn first_panic(tasks: &mut tokio::task::JoinSet<()>) -> String {
    while let Some(result) = tasks.join_next().await {
        if let Err(Ok(panic)) = result.map_err(tokio::task::JoinError::try_into_panic) {
            return describe_panic("a background task", &*panic);
        }
    }
    std::future::pending().await
}

fn describe_panic(subject: &str, panic: &(dyn Any + Send)) -> String {
    let text = panic
        .downcast_ref::<String>()
        .map(String::as_str)
        .or(panic.downcast_ref::<&str>().copied());
    format!("a bug in this program: {subject} panicked: {}", text.unwrap_or("?"))
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn result_of(work: ThreadWork) -> Result<(), String> {
        let (end, ended) = tokio::sync::oneshot::channel();
        Host::default()
            .spawn_thread("own", work, Box::new(|result| drop(end.send(result))))
            .expect("a thread");
        ended.await.expect("a report")
    }

    #[tokio::test]
    async fn an_address_that_every_clone_has_is_not_occupied() {
        for url in ["http://localhost:2380", "http://127.0.0.1:2380", "unix://peer:2380"] {
            let url: Url = url.parse().expect("a URL");
            assert!(!Host::default().occupies(&url, &url).await, "{url}");
        }
    }

    #[tokio::test]
    async fn thread_reports_its_result_and_a_panic_as_an_error() {
        assert_eq!(result_of(Box::pin(async { Ok(()) })).await, Ok(()));
        assert_eq!(result_of(Box::pin(async { Err("full".into()) })).await, Err("full".into()));
        assert_eq!(
            result_of(Box::pin(async { panic!("as the test wants it") })).await,
            Err("a bug in this program: the own thread panicked: as the test wants it".into())
        );
    }
}
