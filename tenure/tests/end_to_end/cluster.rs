//! A test cluster whose members are processes or [tasks](crate::in_process), and can be killed and
//! restarted. Both types extend those of `tenure_launcher`, to which they dereference.

use std::io::{self, Write};
use std::net::Ipv4Addr;
use std::ops::{Deref, DerefMut};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::sync::{Once, mpsc};
use std::thread;
use std::time::Duration;

use tempfile::TempDir;
use tenure_launcher::{AsMember, Ports, Process, Signal, free_ports};
use tenure_server::Config;

use crate::client::Client;
use crate::in_process::{Simulated, Task};
use crate::metrics::Scrape;
use crate::process::{select_runtime, tenure};
use crate::{TIME_LIMIT, eventually};

/// The maximum lifetime of a cluster. A test that takes longer is considered stuck.
const MAX_DURATION: Duration = Duration::from_mins(5);

/// The election timeout that test clusters use by default. It is longer than a busy machine stalls
/// a member, so that there are no spurious elections.
const LONG_TIMEOUT: &str = "--election-timeout=5000";
/// The flag for the production election timeout, used by tests of elections and timeouts. With it a
/// busy machine can cause spurious elections, which such a test must tolerate.
pub(crate) const DEFAULT_TIMEOUT: &str = "--election-timeout=1000";

/// A member of a test cluster, which runs as a process or as a task.
pub(crate) struct Member {
    launched: tenure_launcher::Member,
    /// The simulated machine of an in-process member, which has no real process or directory.
    simulated: Option<Simulated>,
    task: Option<Task>,
}

/// A test cluster. Dropping it kills the members and deletes their data.
pub(crate) struct Cluster {
    launched: tenure_launcher::Cluster<Member>,
    directory: TempDir,
    /// The channel to the watchdog thread. It is closed when the cluster is dropped, which stops
    /// the watchdog.
    _is_in_use: mpsc::Sender<()>,
}

impl Cluster {
    /// Starts three members, and waits until they are ready.
    pub(crate) async fn start_three() -> Cluster {
        Cluster::with_flags(3, &[]).await
    }

    /// Starts three members with the production election timeout, [`DEFAULT_TIMEOUT`], and waits
    /// until they are ready.
    pub(crate) async fn with_default_timeout() -> Cluster {
        Cluster::with_flags(3, &[DEFAULT_TIMEOUT]).await
    }

    /// Starts `count` members, each with `flags`, and waits until they are ready.
    pub(crate) async fn with_flags(count: u16, flags: &[&str]) -> Cluster {
        let mut cluster = Cluster::new(count, flags);
        cluster.start().await;
        cluster
    }

    /// Starts `count` in-process members, and waits until they are ready. `configure` adjusts each
    /// member's configuration, in place of flags.
    pub(crate) async fn in_process(count: u16, configure: fn(&mut Config)) -> Cluster {
        let mut cluster = Cluster::new_in_process(count, configure);
        cluster.start().await;
        cluster
    }

    /// Creates a cluster of `count` in-process members, without starting them.
    pub(crate) fn new_in_process(count: u16, configure: fn(&mut Config)) -> Cluster {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let member = |position: u16| {
            let (simulated, address) = Simulated::new(position + 1, configure);
            let member =
                Member::new(directory.path(), position.into(), *address.ip(), address.port());
            Member { simulated: Some(simulated), ..member }
        };
        Cluster::of((0..count).map(member).collect(), directory)
    }

    /// Creates a cluster of `count` members that run as processes with `flags`, without starting
    /// them.
    pub(crate) fn new(count: u16, flags: &[&str]) -> Cluster {
        settle();
        let directory = tempfile::tempdir().expect("a temporary directory");
        let members =
            Ports::localhost(free_ports(2 * count), count.into()).members(directory.path());
        let mut cluster = Cluster::of(members.into_iter().map(Member::from).collect(), directory);
        // The test's flags come last, so they override the default.
        cluster.flags.extend([LONG_TIMEOUT].iter().chain(flags).map(Into::into));
        cluster
    }

    fn of(members: Vec<Member>, directory: TempDir) -> Cluster {
        let launched = tenure_launcher::Cluster::new(members, |_| {
            let mut command = tenure();
            command.arg("serve");
            command
        });
        let is_in_use = watch_over(directory.path().to_owned());
        Cluster { launched, directory, _is_in_use: is_in_use }
    }

    /// Starts the members that are not running, and waits until all are ready.
    pub(crate) async fn start(&mut self) {
        for position in 0..self.members.len() {
            if !self.members[position].is_running() {
                self.launch(position);
            }
        }
        self.healthy().await;
    }

    /// Starts the member at `position`, without waiting for it.
    pub(crate) fn launch(&mut self, position: usize) {
        self.launch_as(position, false);
    }

    fn launch_as(&mut self, position: usize, joins: bool) {
        let all = self.initial_cluster();
        let command = if joins { self.joining_command(position) } else { self.command(position) };
        let member = &mut self.members[position];
        let ports = [member.client_port, member.peer_port];
        match &member.simulated {
            Some(simulated) => member.task = Some(simulated.start(&member.name, ports, all, joins)),
            None => member.launch(command),
        }
    }

    /// Appends a member to `members`, without starting it or adding it to the Raft membership.
    /// Returns its position.
    pub(crate) fn push_member(&mut self) -> usize {
        let position = self.members.len();
        let member =
            Member::new(self.directory.path(), position, Ipv4Addr::LOCALHOST, free_ports(2));
        self.members.push(member);
        position
    }

    /// Starts the member at `position` with `--initial-cluster-state existing`, so that it joins
    /// the running cluster.
    pub(crate) fn launch_joining(&mut self, position: usize) {
        self.launch_as(position, true);
    }

    /// Waits until all running members are ready.
    pub(crate) async fn healthy(&mut self) {
        for member in self.members.iter().filter(|member| member.is_running()) {
            // A member may never become ready if another one has exited.
            unless_exited(&self.members, member.serves()).await;
        }
    }

    /// Returns a client for each member, whether or not it is running.
    pub(crate) fn clients(&self) -> Vec<Client> {
        self.members.iter().map(Member::client).collect()
    }

    /// Waits until all running members agree on a leader that is running itself, and returns its
    /// position.
    pub(crate) async fn leader(&self) -> usize {
        let agreed = eventually("all members follow one leader", async || {
            let mut position = None;
            let mut leaders = Vec::new();
            for (at, member) in
                self.members.iter().enumerate().filter(|(_, member)| member.is_running())
            {
                let status = member.client().status().await.ok()?;
                if status.header?.member_id == status.leader {
                    position = Some(at);
                }
                leaders.push((status.leader, status.raft_term));
            }
            let all_agree = leaders.windows(2).all(|pair| pair[0] == pair[1]);
            if all_agree { position } else { None }
        });
        unless_exited(&self.members, agreed).await
    }

    /// Waits until all members have applied the same entries, and asserts that their states are
    /// equal.
    pub(crate) async fn assert_equal(&self) {
        let states = eventually("all members have applied the same", async || {
            let mut all = Vec::new();
            for member in &self.members {
                let client = member.client();
                let before = client.status().await.ok()?.raft_applied_index;
                let state = (client.hash_kv(0).await.ok()?, client.hash().await.ok()?);
                let status = client.status().await.ok()?;
                // Hashes can only be compared if the state did not change meanwhile.
                let stood_still =
                    status.raft_applied_index == before && status.raft_index == before;
                all.push(stood_still.then_some((before, state))?);
            }
            all.windows(2).all(|pair| pair[0].0 == pair[1].0).then_some(())?;
            let states: Vec<_> = all.iter().map(|(_, state)| *state).collect();
            Some((all[0].0, states))
        });
        let (applied, state) = unless_exited(&self.members, states).await;
        assert!(
            state.windows(2).all(|pair| pair[0] == pair[1]),
            "hashes at {applied} differ: {state:?}"
        );
    }
}

impl Deref for Cluster {
    type Target = tenure_launcher::Cluster<Member>;

    fn deref(&self) -> &Self::Target {
        &self.launched
    }
}

impl DerefMut for Cluster {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.launched
    }
}

/// Awaits `wait`, but panics as soon as one of the started `members` exits. Dropping the cluster
/// then prints the logs.
async fn unless_exited<T>(members: &[Member], wait: impl Future<Output = T>) -> T {
    tenure_launcher::unless_exited(members, wait).await.unwrap_or_else(|error| panic!("{error}"))
}

/// Flushes the page cache, once per test process.
///
/// Files written by the compiler may still be unsynced, and a member's first fsync would wait for
/// all of them, for longer than an election timeout.
fn settle() {
    static SETTLED: Once = Once::new();
    SETTLED.call_once(rustix::fs::sync);
}

/// Starts a watchdog thread. Unless the returned sender is dropped within `MAX_DURATION`, it prints
/// the members' logs and ends the test process.
fn watch_over(directory: PathBuf) -> mpsc::Sender<()> {
    let (sender, receiver) = mpsc::channel();
    thread::spawn(move || {
        if receiver.recv_timeout(MAX_DURATION) == Err(mpsc::RecvTimeoutError::Timeout) {
            let what = format!(
                "{}a test takes more than {MAX_DURATION:?}; its members still run\n",
                logs(&directory)
            );
            // Not `eprint!`, whose output the test harness captures until the test ends.
            let _ = io::stderr().write_all(what.as_bytes());
            std::process::exit(1);
        }
    });
    sender
}

/// Returns the contents of all members' log files in `directory`.
fn logs(directory: &Path) -> String {
    let files =
        std::fs::read_dir(directory).into_iter().flatten().flatten().map(|file| file.path());
    let logs = files.filter(|path| path.extension().is_some_and(|extension| extension == "log"));
    let texts = logs.filter_map(|path| {
        let text = std::fs::read_to_string(&path).ok()?;
        Some(format!("---- the log at {}\n{text}\n", path.display()))
    });
    texts.collect()
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if thread::panicking() {
            eprint!("{}", logs(self.directory.path()));
        }
    }
}

impl Member {
    fn new(directory: &Path, position: usize, host: Ipv4Addr, client_port: u16) -> Member {
        tenure_launcher::Member::new(directory, position, host, client_port).into()
    }

    /// Starts the member with `command`, usually a modified `Cluster::command`.
    pub(crate) fn launch(&mut self, mut command: Command) {
        select_runtime(&mut command, &self.log_path);
        self.launched.launch(command).expect("the binary starts");
    }

    /// Replaces the function that adjusts an in-process member's configuration at each start.
    pub(crate) fn configure(&mut self, configure: fn(&mut Config)) {
        self.simulated.as_mut().expect("an in-process member").configure = configure;
    }

    pub(crate) fn is_running(&self) -> bool {
        self.launched.is_running() || self.task.is_some()
    }

    pub(crate) fn process(&self) -> &Process {
        self.launched.process().expect("it was started")
    }

    /// Returns the member's whole log output, across all its starts.
    pub(crate) fn log(&self) -> String {
        self.launched.log().expect("the log can be read")
    }

    /// Waits until the member's log contains `text`. Log lines are written asynchronously, so a
    /// single check is not enough.
    pub(crate) async fn await_log(&self, text: &str) {
        eventually(&format!("{} logs {text:?}", self.name), async || {
            let has_exited = self.exit_status().is_some();
            let has_logged = self.log().contains(text);
            assert!(
                has_logged || !has_exited,
                "{} has exited, and has not logged {text:?}",
                self.name
            );
            has_logged.then_some(())
        })
        .await;
    }

    /// Scrapes the member, and returns the sum of the samples of metric `name` whose labels contain
    /// the string `labels`.
    pub(crate) async fn metric(&self, name: &str, labels: &str) -> u64 {
        Scrape::from_port(self.client_port).await.sum(name, labels)
    }

    pub(crate) fn client(&self) -> Client {
        Client::new(self.client_port)
    }

    /// Waits until the member is ready: it is a voter, and can serve a linearizable read.
    pub(crate) async fn healthy(&mut self) {
        unless_exited(std::slice::from_ref(self), self.serves()).await;
    }

    async fn serves(&self) {
        let client = self.client();
        let is_ready = async || {
            client.get("health").await.ok()?;
            client.status().await.ok().filter(|status| !status.is_learner)
        };
        eventually(&format!("{} serves", self.name), is_ready).await;
    }

    /// Kills the member, as `kill -9` does.
    pub(crate) fn kill(&mut self) {
        assert!(self.is_running(), "{} was not started", self.name);
        self.task = None;
        self.launched.kill();
    }

    /// Stops the member gracefully, as SIGTERM does, and returns its exit status.
    pub(crate) async fn terminate(&mut self) -> ExitStatus {
        if let Some(task) = self.task.take() {
            assert!(task.terminate().await, "{} has stopped with an error", self.name);
            return ExitStatus::default();
        }
        self.process().signal(Signal::TERM);
        self.ended().await
    }

    /// Waits until the member's process exits by itself, and returns its exit status.
    pub(crate) async fn ended(&mut self) -> ExitStatus {
        assert!(self.launched.is_running(), "{} was not started", self.name);
        let status = self.launched.wait_for_exit(TIME_LIMIT).await;
        status.unwrap_or_else(|| panic!("{} does not exit within {TIME_LIMIT:?}", self.name))
    }
}

impl From<tenure_launcher::Member> for Member {
    fn from(launched: tenure_launcher::Member) -> Member {
        Member { launched, simulated: None, task: None }
    }
}

impl Deref for Member {
    type Target = tenure_launcher::Member;

    fn deref(&self) -> &Self::Target {
        &self.launched
    }
}

impl DerefMut for Member {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.launched
    }
}

impl AsMember for Member {
    fn as_member(&self) -> &tenure_launcher::Member {
        &self.launched
    }

    fn exit_status(&self) -> Option<ExitStatus> {
        match &self.task {
            // A task has no exit code. Its log is in the test's output.
            Some(task) => task.has_exited().then(ExitStatus::default),
            None => self.launched.exit_status(),
        }
    }
}

#[tokio::test]
#[should_panic(expected = "n2 has exited")]
async fn a_test_fails_at_once_when_its_member_exits() {
    let mut cluster = Cluster::new(2, &[]);
    let _taken = std::net::TcpListener::bind(("127.0.0.1", cluster.members[1].client_port))
        .expect("a free port");
    cluster.start().await;
}
