//! The state of the master: which files are counted, which are assigned, and the sum so far.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tenure_runtime::{Context, StateMachine};

/// A task is assigned again if its worker has not completed it in this time. The worker may only be slow.
const TASK_TIMEOUT_US: u64 = 2_000_000;

pub(crate) type Counts = BTreeMap<String, u64>;

/// Every request may be repeated, so a client that gets no response just asks another master.
#[derive(Serialize, Deserialize)]
pub(crate) enum Request {
    /// Adds a task for each file that has none.
    Submit(Vec<String>),
    /// Asks for a task.
    Assign,
    /// Reports the output of a task.
    Complete(String, Counts),
    /// Asks for the result.
    Result,
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Response {
    Ok,
    Task(String),
    /// No task is free, or the result is not complete.
    Wait,
    Counts(Counts),
}

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Job {
    /// The tasks by their files.
    tasks: BTreeMap<String, Task>,
    counts: Counts,
}

#[derive(PartialEq, Serialize, Deserialize)]
enum Task {
    /// It may be assigned from this cluster time on.
    Open {
        from_us: u64,
    },
    Done,
}

impl Job {
    pub(crate) fn result(&self) -> Response {
        if self.tasks.values().all(|task| *task == Task::Done) {
            Response::Counts(self.counts.clone())
        } else {
            Response::Wait
        }
    }
}

impl StateMachine for Job {
    type Command = Request;
    type Output = Response;

    fn apply(&mut self, context: &mut Context, request: &Request) -> Response {
        // The time of the log entry is the same on all masters. Their own clocks are not.
        let now_us = context.time.0;
        match request {
            Request::Submit(files) => {
                for file in files {
                    self.tasks.entry(file.clone()).or_insert(Task::Open { from_us: 0 });
                }
                Response::Ok
            }
            Request::Assign => {
                let is_free = |task: &Task| matches!(*task, Task::Open { from_us } if from_us <= now_us);
                let Some((file, task)) = self.tasks.iter_mut().find(|(_, task)| is_free(task)) else {
                    return Response::Wait;
                };
                *task = Task::Open { from_us: now_us + TASK_TIMEOUT_US };
                Response::Task(file.clone())
            }
            Request::Complete(file, counts) => {
                // A task may run twice, and a report may arrive twice. Only the first one counts.
                if let Some(task @ Task::Open { .. }) = self.tasks.get_mut(file) {
                    *task = Task::Done;
                    for (word, count) in counts {
                        let sum = self.counts.entry(word.clone()).or_default();
                        *sum = sum.saturating_add(*count);
                    }
                }
                Response::Ok
            }
            Request::Result => self.result(),
        }
    }

    tenure_runtime::serde_snapshots!();
}
