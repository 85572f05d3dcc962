//! The first release of the queue.

#[cfg(not(test))]
mod service;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tenure_runtime::{ClusterTime, Context, Sessions, StateMachine};

#[derive(Clone, PartialEq, Default, Debug, Serialize, Deserialize)]
pub struct Queue {
    /// The jobs by id. A job's id is the index of the log entry that enqueued it.
    pub jobs: BTreeMap<u64, Job>,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Job {
    pub payload: String,
    pub claimed_until_us: Option<u64>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Command {
    Enqueue { payload: String },
    Claim { seconds: u32 },
    Ack { id: u64 },
    ReleaseExpired,
}

impl StateMachine for Queue {
    type Command = Command;
    /// The id and content of the job that was enqueued, claimed or acknowledged, if any.
    type Output = Option<(u64, Job)>;
    type Event = ();
    const SESSIONS: Sessions<Self::Output> = Sessions::ENABLED;

    fn apply(&mut self, context: &mut Context, command: &Command) -> Self::Output {
        let id = context.index.0;
        let now_us = context.time.0;
        match command.clone() {
            Command::Enqueue { payload } => {
                context.notify(());
                Some((
                    id,
                    self.jobs.entry(id).or_insert(Job { payload, claimed_until_us: None }).clone(),
                ))
            }
            Command::Claim { seconds } => {
                let (&id, job) =
                    self.jobs.iter_mut().find(|(_, job)| job.claimed_until_us.is_none())?;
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
