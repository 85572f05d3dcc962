//! A test cluster whose members are processes or [tasks](crate::in_process), and can be killed and
//! restarted.

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::sync::{Once, mpsc};
use std::thread;
use std::time::Duration;

use rustix::process::Signal;
use tempfile::TempDir;
use tenure_launcher::{free_ports, member_flags};
use tenure_server::Config;

use crate::client::Client;
use crate::in_process::{Simulated, Task, url};
use crate::metrics::Scrape;
use crate::process::{Process, tenure};
use crate::{POLL_INTERVAL, eventually};

/// The maximum lifetime of a cluster. A test that takes longer is considered stuck.
const MAX_DURATION: Duration = Duration::from_mins(5);

/// The election timeout that test clusters use by default. It is longer than a busy machine stalls
/// a member, so that there are no spurious elections.
const LONG_TIMEOUT: &str = "--election-timeout=5000";
/// The flag for the production election timeout, used by tests of elections and timeouts. With it a
/// busy machine can cause spurious elections, which such a test must tolerate.
pub(crate) const DEFAULT_TIMEOUT: &str = "--election-timeout=1000";

/// A member of a test cluster: its ports and data directory, and its process or task while it runs.
pub(crate) struct Member {
    pub(crate) name: String,
    pub(crate) client_port: u16,
    pub(crate) peer_port: u16,
    pub(crate) data_dir: PathBuf,
    log_path: PathBuf,
    process: Option<Process>,
    /// The simulated machine of an in-process member, which has no real process or directory.
    simulated: Option<Simulated>,
    task: Option<Task>,
}

/// A test cluster. Dropping it kills the members and deletes their data.
pub(crate) struct Cluster {
    pub(crate) members: Vec<Member>,
    flags: Vec<String>,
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
        let member = |number| {
            let (simulated, port) = Simulated::new(number, configure);
            Member { simulated: Some(simulated), ..Member::new(directory.path(), number, port) }
        };
        let members = (1..=count).map(member).collect();
        let is_in_use = watch_over(directory.path().to_owned());
        Cluster { members, flags: Vec::new(), directory, _is_in_use: is_in_use }
    }

    /// Creates a cluster of `count` members that run as processes with `flags`, without starting
    /// them.
    pub(crate) fn new(count: u16, flags: &[&str]) -> Cluster {
        settle();
        let directory = tempfile::tempdir().expect("a temporary directory");
        let ports = free_ports(2 * count);
        let members: Vec<_> = (0..count)
            .map(|position| Member::new(directory.path(), position + 1, ports + 2 * position))
            .collect();
        let mut all_flags = vec![
            "--initial-cluster".to_owned(),
            initial_cluster(&members),
            LONG_TIMEOUT.to_owned(),
        ];
        // The test's flags come last, so they override the defaults above.
        all_flags.extend(flags.iter().map(|&flag| flag.to_owned()));
        let is_in_use = watch_over(directory.path().to_owned());
        Cluster { members, flags: all_flags, directory, _is_in_use: is_in_use }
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
        let all = initial_cluster(&self.members);
        let mut command = self.command(position);
        let member = &mut self.members[position];
        if let Some(simulated) = &member.simulated {
            member.task = Some(simulated.start(
                &member.name,
                [member.client_port, member.peer_port],
                all,
                joins,
            ));
            return;
        }
        if joins {
            command.args(["--initial-cluster", &all, "--initial-cluster-state", "existing"]);
        }
        member.launch(command);
    }

    /// Returns the command that starts the member at `position`.
    pub(crate) fn command(&self, position: usize) -> Command {
        let mut command = self.members[position].command();
        command.args(&self.flags);
        command
    }

    /// Appends a member to `members`, without starting it or adding it to the Raft membership.
    /// Returns its position.
    pub(crate) fn push_member(&mut self) -> usize {
        let number = self.members.len() as u16 + 1;
        self.members.push(Member::new(self.directory.path(), number, free_ports(2)));
        self.members.len() - 1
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

    /// Returns the client addresses of all members, as a value for `--endpoints`.
    pub(crate) fn endpoints(&self) -> String {
        let endpoints =
            self.members.iter().map(|member| format!("127.0.0.1:{}", member.client_port));
        endpoints.collect::<Vec<_>>().join(",")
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

fn initial_cluster(members: &[Member]) -> String {
    tenure_launcher::initial_cluster(members.iter().map(|member| (&member.name, member.peer_url())))
}

/// Awaits `wait`, but panics as soon as one of the started `members` exits. Dropping the cluster
/// then prints the logs.
async fn unless_exited<T>(members: &[Member], wait: impl Future<Output = T>) -> T {
    let exited = async {
        loop {
            match members.iter().find(|member| member.has_exited()) {
                Some(member) => return member,
                None => tokio::time::sleep(POLL_INTERVAL).await,
            }
        }
    };
    tokio::select! {
        result = wait => result,
        member = exited => panic!("{} has exited", member.name),
    }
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
    fn new(directory: &Path, number: u16, client_port: u16) -> Member {
        let name = format!("n{number}");
        Member {
            client_port,
            peer_port: client_port + 1,
            data_dir: directory.join(&name),
            log_path: directory.join(format!("{name}.log")),
            process: None,
            simulated: None,
            task: None,
            name,
        }
    }

    fn client_url(&self) -> String {
        url(self.client_port)
    }

    pub(crate) fn peer_url(&self) -> String {
        url(self.peer_port)
    }

    fn command(&self) -> Command {
        let mut command = tenure();
        command.arg("serve").args(member_flags(
            &self.name,
            &self.data_dir,
            &self.client_url(),
            &self.peer_url(),
        ));
        command
    }

    /// Starts the member with `command`, usually a modified `Cluster::command`.
    pub(crate) fn launch(&mut self, command: Command) {
        self.process = Some(Process::start(command, &self.log_path));
    }

    /// Replaces the function that adjusts an in-process member's configuration at each start.
    pub(crate) fn configure(&mut self, configure: fn(&mut Config)) {
        self.simulated.as_mut().expect("an in-process member").configure = configure;
    }

    pub(crate) fn is_running(&self) -> bool {
        self.process.is_some() || self.task.is_some()
    }

    fn has_exited(&self) -> bool {
        self.process.as_ref().is_some_and(Process::has_exited)
            || self.task.as_ref().is_some_and(Task::has_exited)
    }

    pub(crate) fn process(&mut self) -> &mut Process {
        self.process.as_mut().expect("it was started")
    }

    /// Returns the member's whole log output, across all its starts.
    pub(crate) fn log(&self) -> String {
        std::fs::read_to_string(&self.log_path).expect("the log can be read")
    }

    /// Waits until the member's log contains `text`. Log lines are written asynchronously, so a
    /// single check is not enough.
    pub(crate) async fn await_log(&self, text: &str) {
        eventually(&format!("{} logs {text:?}", self.name), async || {
            let has_exited = self.has_exited();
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
        if self.task.take().is_none() {
            self.process.take().expect("it was started").kill();
        }
    }

    /// Stops the member gracefully, as SIGTERM does, and returns its exit status.
    pub(crate) async fn terminate(&mut self) -> ExitStatus {
        if let Some(task) = self.task.take() {
            assert!(task.terminate().await, "{} has stopped with an error", self.name);
            return ExitStatus::default();
        }
        let mut process = self.process.take().expect("it was started");
        process.signal(Signal::TERM);
        process.ended().await
    }

    /// Waits until the member's process exits by itself, and returns its exit status.
    pub(crate) async fn ended(&mut self) -> ExitStatus {
        let mut process = self.process.take().expect("it was started");
        process.ended().await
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
