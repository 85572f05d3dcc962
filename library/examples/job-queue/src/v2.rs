//! The second release: jobs have priorities, and claims are counted. `diff v1.rs v2.rs` shows all
//! the changes that an upgrade needs.

#[cfg(not(test))]
mod service;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tenure_runtime::{ClusterTime, Context, Sessions, StateMachine};

#[derive(Clone, PartialEq, Default, Debug, Serialize, Deserialize)]
pub struct Queue {
    /// The jobs by id. A job's id is the index of the log entry that enqueued it.
    pub jobs: BTreeMap<u64, Job>,
    #[serde(default)]
    pub claims: u64,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Job {
    pub payload: String,
    pub claimed_until_us: Option<u64>,
    #[serde(default)]
    pub priority: u8,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Command {
    Enqueue {
        payload: String,
        #[serde(default)]
        priority: u8,
    },
    Claim {
        seconds: u32,
    },
    Ack {
        id: u64,
    },
    ReleaseExpired,
}

impl StateMachine for Queue {
    type Command = Command;
    /// The id and content of the job that was enqueued, claimed or acknowledged, if any.
    type Output = Option<(u64, Job)>;
    type Event = ();
    const FEATURE_LEVEL: u8 = 2;
    const SESSIONS: Sessions<Self::Output> = Sessions::ENABLED;

    fn apply(&mut self, context: &mut Context, command: &Command) -> Self::Output {
        let id = context.index.0;
        let now_us = context.time.0;
        match command.clone() {
            Command::Enqueue { payload, priority } => {
                context.notify(());
                let job = Job { payload, claimed_until_us: None, priority };
                Some((id, self.jobs.entry(id).or_insert(job).clone()))
            }
            Command::Claim { seconds } => {
                // Below level 2 all priorities are 0, so both releases pick the same job.
                let ready = self.jobs.iter_mut().filter(|(_, job)| job.claimed_until_us.is_none());
                let (&id, job) = ready.min_by_key(|(_, job)| u8::MAX - job.priority)?;
                self.claims += u64::from(context.feature_level >= 2);
                job.claimed_until_us = Some(now_us + u64::from(seconds) * 1_000_000);
                Some((id, job.clone()))
            }
            Command::Ack { id } => self.jobs.remove_entry(&id),
            Command::ReleaseExpired => {
                self.jobs
                    .values_mut()
                    .for_each(|job| _ = job.claimed_until_us.take_if(|at| *at <= now_us));
                context.notify(());
                None
            }
        }
    }

    fn next_timer(&self) -> Option<ClusterTime> {
        self.jobs.values().filter_map(|job| job.claimed_until_us).min().map(ClusterTime)
    }

    fn on_timer(&self, _: ClusterTime) -> Option<Command> {
        Some(Command::ReleaseExpired)
    }

    tenure_runtime::serde_snapshots!();
}

#[cfg(not(test))]
fn main() -> service::Fallible<()> {
    service::main()
}
