//! Test helpers that run members in this process, on Unix sockets and a real disk.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tempfile::TempDir;
use tenure_runtime::{Context, Member, Options, ProposeError, Sessions, StateMachine};

/// The timeout for anything that a test waits for. Only a failing test reaches it.
pub(crate) const TIMEOUT: Duration = Duration::from_mins(1);

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Counter(pub(crate) u64);

impl StateMachine for Counter {
    type Command = u64;
    type Output = u64;
    type Event = ();
    const SESSIONS: Sessions<Self::Output> = Sessions::ENABLED;

    fn apply(&mut self, _: &mut Context, amount: &u64) -> u64 {
        self.0 += amount;
        self.0
    }

    tenure_runtime::serde_snapshots!();
}

/// A test cluster: the directories and addresses of the members `m0`, `m1`, and so on.
pub(crate) struct Cluster {
    pub(crate) directory: TempDir,
    pub(crate) size: usize,
    pub(crate) snapshot_entries: u64,
}

impl Cluster {
    pub(crate) fn new(size: usize) -> Cluster {
        Cluster { directory: TempDir::new().unwrap(), size, snapshot_entries: 10_000 }
    }

    /// Creates a cluster whose members take a snapshot about every 8 entries, so that a lagging
    /// follower needs a snapshot to catch up.
    pub(crate) fn with_snapshots(size: usize) -> Cluster {
        Cluster { snapshot_entries: 8, ..Cluster::new(size) }
    }

    pub(crate) fn url(&self, number: usize) -> String {
        format!("unix://{}/m{number}.sock", self.directory.path().display())
    }

    pub(crate) fn options(&self, number: usize) -> Options {
        let members: Vec<_> = (0..self.size).map(|n| format!("m{n}={}", self.url(n))).collect();
        let name = format!("m{number}");
        Options::new(&name, self.directory.path().join(&name), &members.join(","))
            .bootstrap_alone(true)
            .snapshot_entries(self.snapshot_entries)
            .catch_up_entries(self.snapshot_entries / 2)
    }

    pub(crate) async fn start<M: StateMachine>(&self, number: usize, machine: M) -> Member<M> {
        Member::start(self.options(number), machine).await.unwrap()
    }

    pub(crate) async fn start_all<M: StateMachine + Default>(&self) -> Vec<Member<M>> {
        let mut members = Vec::new();
        for number in 0..self.size {
            members.push(self.start(number, M::default()).await);
        }
        members
    }
}

pub(crate) async fn in_time<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(TIMEOUT, future).await.expect("it ends in time")
}

/// Retries `attempt` until it returns `Some`. Panics after `TIMEOUT`.
pub(crate) async fn eventually<T>(mut attempt: impl AsyncFnMut() -> Option<T>) -> T {
    in_time(async {
        loop {
            if let Some(result) = attempt().await {
                return result;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    })
    .await
}

/// Proposes a command, and retries as long as the command was certainly not executed.
pub(crate) async fn propose<M: StateMachine<Command: Clone>>(
    member: &Member<M>,
    command: M::Command,
) -> M::Output {
    eventually(async || match member.propose(command.clone()).await {
        Err(ProposeError::NotExecuted(_)) => None,
        outcome => Some(outcome.unwrap()),
    })
    .await
}

pub(crate) async fn read<M: StateMachine, T: Send + 'static>(
    member: &Member<M>,
    view: fn(&M) -> T,
) -> T {
    eventually(async || member.read(view).await.ok()).await
}

/// Waits for a leader, and returns its position in `members`.
pub(crate) async fn leader<M: StateMachine>(members: &[Member<M>]) -> usize {
    eventually(async || members.iter().position(|member| member.leadership().borrow().is_leader))
        .await
}

/// Proposes `command` repeatedly, until a snapshot is durable and the log is compacted. Returns the
/// number of proposals.
pub(crate) async fn propose_until_compacted<M: StateMachine<Command: Clone>>(
    member: &Member<M>,
    command: M::Command,
) -> u64 {
    let before = member.status().await.unwrap().raft.last.index;
    let mut count = 0;
    eventually(async || {
        propose(member, command.clone()).await;
        count += 1;
        let first = member.inspect(|replica| replica.node().log().first_index()).await.unwrap();
        (first.0 > before.0 + 2).then_some(count)
    })
    .await
}
