//! The replicated state of the master: the jobs, and the progress of their tasks.
//!
//! As in the MapReduce paper (Dean and Ghemawat, 2004), the master stores only the location of the
//! data. Each attempt at a task writes its own files, and the master chooses the attempt whose
//! files are used.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tenure_runtime::{ClusterTime, Context, StateMachine};

/// The number of reduce tasks of a job.
pub(crate) const PARTITIONS: usize = 4;
/// Maximum attempts at one task. The job fails when the last attempt fails or times out.
const MAX_ATTEMPTS: u32 = 5;
/// The timeout of a task's first attempt. It quadruples with each retry, so that long tasks can
/// finish.
const FIRST_TIMEOUT: Duration = Duration::from_secs(2);

/// The id of a job: the path of its directory, which all workers share.
pub(crate) type JobId = PathBuf;
/// The id of one attempt to run a task: the index of the log entry that assigned the task to a
/// worker.
pub(crate) type AttemptId = u64;

/// A request to the master. Every request is safe to repeat, so a client that gets no response
/// retries on another master.
#[derive(Serialize, Deserialize)]
pub(crate) enum Request {
    /// Adds a job with a map task for each input file.
    Submit(JobId, Vec<PathBuf>),
    /// Requests a task for a worker.
    Assign,
    /// Reports that an attempt has succeeded or failed.
    Report(Attempt, Result<(), String>),
    /// Requests the result of a job.
    Status(JobId),
    /// Deletes a job.
    Remove(JobId),
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Response {
    Ok,
    Task(Attempt, Work),
    /// The client must poll again: no task is available, or the job is still running.
    Wait,
    /// The job has ended. `Ok` has, for each partition, the id of the reduce attempt that wrote its
    /// output. `Err` has the reason why the job failed.
    Finished(Result<Vec<AttemptId>, String>),
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Attempt {
    pub(crate) job: JobId,
    pub(crate) id: AttemptId,
    /// The task's position in [`Job::tasks`].
    task: usize,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Work {
    Map { input: PathBuf },
    Reduce { partition: usize, maps: Vec<AttemptId> },
}

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Master {
    jobs: BTreeMap<JobId, Job>,
}

#[derive(Serialize, Deserialize)]
struct Job {
    inputs: Vec<PathBuf>,
    /// The job's tasks: a map task for each input, followed by a reduce task for each partition.
    tasks: Vec<Task>,
    failure: Option<String>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Task {
    attempts: u32,
    latest: Option<AttemptId>,
    /// The time from which the task may be assigned again.
    deadline: ClusterTime,
    /// The first successful attempt, whose files are the task's output.
    output: Option<AttemptId>,
}

impl StateMachine for Master {
    type Command = Request;
    type Output = Response;
    type Event = ();

    fn apply(&mut self, context: &mut Context, request: &Request) -> Response {
        match request {
            Request::Submit(id, inputs) => {
                self.jobs.entry(id.clone()).or_insert_with(|| Job::new(inputs.clone()));
                Response::Ok
            }
            Request::Assign => self
                .jobs
                .iter_mut()
                .find_map(|(id, job)| job.assign(id, context))
                .unwrap_or(Response::Wait),
            Request::Report(attempt, result) => {
                if let Some(job) = self.jobs.get_mut(&attempt.job) {
                    job.on_report(attempt, result, context.time);
                }
                Response::Ok
            }
            Request::Status(id) => self.status(id),
            Request::Remove(id) => {
                self.jobs.remove(id);
                Response::Ok
            }
        }
    }

    tenure_runtime::serde_snapshots!();
}

impl Master {
    pub(crate) fn status(&self, id: &JobId) -> Response {
        let result = match self.jobs.get(id) {
            None => Some(Err("the job is unknown".to_owned())),
            Some(Job { failure: Some(reason), .. }) => Some(Err(reason.clone())),
            Some(job) => outputs(&job.tasks[job.inputs.len()..]).map(Ok),
        };
        result.map_or(Response::Wait, Response::Finished)
    }
}

impl Job {
    fn new(inputs: Vec<PathBuf>) -> Job {
        Job { tasks: vec![Task::default(); inputs.len() + PARTITIONS], inputs, failure: None }
    }

    fn assign(&mut self, id: &JobId, context: &Context) -> Option<Response> {
        if self.failure.is_some() {
            return None;
        }
        // Deadlines use the time of the log entry, which is the same on all masters, unlike their
        // local clocks.
        let is_free = |task: &Task| task.output.is_none() && task.deadline <= context.time;
        let position = self.tasks.iter().position(is_free)?;
        let work = match position.checked_sub(self.inputs.len()) {
            None => Work::Map { input: self.inputs[position].clone() },
            Some(partition) => {
                Work::Reduce { partition, maps: outputs(&self.tasks[..self.inputs.len()])? }
            }
        };
        let task = &mut self.tasks[position];
        if task.attempts == MAX_ATTEMPTS {
            self.failure = Some(format!("{work:?} has timed out"));
            return None;
        }
        let attempt = Attempt { job: id.clone(), id: context.index.0, task: position };
        task.deadline = context.time + FIRST_TIMEOUT * 4_u32.pow(task.attempts);
        task.attempts += 1;
        task.latest = Some(attempt.id);
        Some(Response::Task(attempt, work))
    }

    /// Records the result of an attempt. A task may run twice, and a report may arrive twice, so
    /// only the first success counts.
    fn on_report(&mut self, attempt: &Attempt, result: &Result<(), String>, now: ClusterTime) {
        let Some(task @ Task { output: None, .. }) = self.tasks.get_mut(attempt.task) else {
            return;
        };
        match result {
            Ok(()) => task.output = Some(attempt.id),
            Err(_) if task.latest != Some(attempt.id) => {}
            Err(reason) if task.attempts == MAX_ATTEMPTS => self.failure = Some(reason.clone()),
            Err(_) => task.deadline = now,
        }
    }
}

/// Returns the successful attempt of each task, or `None` if a task has not succeeded yet.
fn outputs(tasks: &[Task]) -> Option<Vec<AttemptId>> {
    tasks.iter().map(|task| task.output).collect()
}
