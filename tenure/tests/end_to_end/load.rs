//! A background write load that records the outcome of every write.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use tokio::task::JoinSet;
use tonic::Status;

use crate::client::{Client, was_not_executed};
use crate::eventually;

const WRITERS: usize = 8;
/// A writer's backoff after a failure, before it tries the next member.
const PAUSE: Duration = Duration::from_millis(10);

/// The outcome of one write.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Outcome {
    /// The write was acknowledged, with this revision.
    Acknowledged(i64),
    /// The write was certainly not executed.
    Refused,
    /// The write failed in such a way that it may or may not have been executed.
    Unknown,
}

/// A set of tasks that write continuously until `Load::finish` is called.
pub(crate) struct Load {
    is_over: Arc<AtomicBool>,
    acknowledged: Arc<AtomicU64>,
    writers: JoinSet<BTreeMap<String, Outcome>>,
}

/// The outcomes of all writes of a finished load, by key. Every key is written once.
pub(crate) struct Written {
    outcomes: BTreeMap<String, Outcome>,
}

impl Load {
    /// Starts the writers, spread over `clients`.
    pub(crate) fn start(clients: &[Client]) -> Load {
        let is_over = Arc::new(AtomicBool::new(false));
        let acknowledged = Arc::new(AtomicU64::new(0));
        let mut writers = JoinSet::new();
        for number in 0..WRITERS {
            let is_over = is_over.clone();
            let acknowledged = acknowledged.clone();
            writers.spawn(write(number, clients.to_vec(), is_over, acknowledged));
        }
        Load { is_over, acknowledged, writers }
    }

    /// Waits until `count` more writes are acknowledged.
    pub(crate) async fn progress(&self, count: u64) {
        let target = self.acknowledged.load(Ordering::Relaxed) + count;
        eventually("writes are acknowledged", async || {
            (self.acknowledged.load(Ordering::Relaxed) >= target).then_some(())
        })
        .await;
    }

    /// Stops the writers, and returns the outcomes of their writes.
    pub(crate) async fn finish(self) -> Written {
        self.is_over.store(true, Ordering::Relaxed);
        let outcomes = self.writers.join_all().await.into_iter().flatten().collect();
        Written { outcomes }
    }
}

async fn write(
    number: usize,
    clients: Vec<Client>,
    is_over: Arc<AtomicBool>,
    acknowledged: Arc<AtomicU64>,
) -> BTreeMap<String, Outcome> {
    let mut outcomes = BTreeMap::new();
    let mut failures = 0;
    for count in 0.. {
        if is_over.load(Ordering::Relaxed) {
            break;
        }
        let key = format!("load/{number}/{count:06}");
        let outcome = match clients[(number + failures) % clients.len()].put_once(&key, &key).await
        {
            Ok(revision) => {
                acknowledged.fetch_add(1, Ordering::Relaxed);
                Outcome::Acknowledged(revision)
            }
            Err(status) => {
                failures += 1;
                tokio::time::sleep(PAUSE).await;
                outcome_of(&status)
            }
        };
        outcomes.insert(key, outcome);
    }
    outcomes
}

fn outcome_of(status: &Status) -> Outcome {
    if was_not_executed(status) { Outcome::Refused } else { Outcome::Unknown }
}

impl Written {
    /// Asserts that a member has every acknowledged write, no rejected write, and no write applied
    /// twice.
    pub(crate) async fn assert_kept(&self, client: &Client) {
        let pairs =
            eventually("the member reads", async || client.range("load/", "load0").await.ok())
                .await;
        let mut found = BTreeMap::new();
        for pair in pairs {
            let key = String::from_utf8(pair.key.to_vec()).expect("keys are text");
            assert_eq!(pair.value, key, "the value of another write");
            assert_eq!(pair.version, 1, "{key} was written more than once");
            assert!(self.outcomes.contains_key(&key), "{key} was never written");
            found.insert(key, pair.mod_revision);
        }
        for (key, outcome) in &self.outcomes {
            match outcome {
                Outcome::Acknowledged(revision) => {
                    assert_eq!(found.get(key), Some(revision), "{key} was acknowledged");
                }
                Outcome::Refused => assert_eq!(found.get(key), None, "{key} was refused"),
                Outcome::Unknown => {}
            }
        }
    }
}
