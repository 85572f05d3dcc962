//! Checks the use of resources: every queue is bounded at all times, and a member with idle workers
//! does not wait for them.
//!
//! The invariants of `tenure-raft` bound the queues inside the core.

use std::collections::VecDeque;

use tenure_kv::Replica;
use tenure_raft::{Node, invariants};
use tenure_replica::{CheckpointJob, LogJob, Options};

use crate::checkers::checker::{Checker, Moment};
use crate::checkers::judge::Judge;
use crate::checkers::violation::CheckResult;
use crate::observation::Observation;
use crate::rule::Rule;

/// The maximum number of log compactions that may be queued for a member's log worker. While the
/// log's disk stalls, the member can still take checkpoints of entries that are already durable,
/// and each checkpoint queues a compaction.
const MAX_COMPACTIONS: usize = 32;

/// Checks that each member's queues stay within their bounds, and that no replica reports that it
/// must stop.
#[derive(Clone, Default, Debug)]
pub(crate) struct Resources;

impl Checker for Resources {
    #[inline]
    fn observe(&mut self, moment: &Moment<'_>, observation: &Observation<'_>) -> CheckResult {
        let judge = moment.judge;
        let options = &moment.plan.cluster.replica;
        match observation {
            Observation::Settled { member, log_jobs, is_busy } => {
                let queued = Queued::new(log_jobs, member.replica.checkpoint_jobs());
                check(judge, member.replica, queued, options, moment.plan.cluster.machines())?;
                let halt = member.replica.halt();
                judge.require(Rule::AcknowledgedIsKept, halt.is_none(), || {
                    format!("{}: {halt:?}", member.id())
                })?;
                if *is_busy { Ok(()) } else { check_idle(judge, member.node()) }
            }
            _ => Ok(()),
        }
    }
}

/// Counts of the jobs that are queued for a member's workers.
#[derive(Clone, Copy, Default, Debug)]
struct Queued {
    log_jobs: usize,
    /// The number of queued log compactions, which `log_jobs` does not include. Each checkpoint
    /// taken while the log's disk stalls adds one. The number is bounded: a new checkpoint needs
    /// newly applied entries, and the member applies only entries that this disk has stored.
    compactions: usize,
    checkpoint_jobs: usize,
    /// The number of received snapshot chunks that wait to be stored, which `checkpoint_jobs` does
    /// not include.
    chunks: usize,
    chunk_bytes: usize,
}

impl Queued {
    fn new(log_jobs: &VecDeque<LogJob>, checkpoint_jobs: &VecDeque<CheckpointJob>) -> Queued {
        let mut queued = Queued::default();
        for job in log_jobs {
            match job {
                LogJob::Compact { .. } => queued.compactions += 1,
                LogJob::Write { .. }
                | LogJob::Read { .. }
                | LogJob::Reset { .. }
                | LogJob::StoreCommitIndex(_)
                | LogJob::GiveUpSpares => {
                    queued.log_jobs += 1;
                }
            }
        }
        for job in checkpoint_jobs {
            match job {
                CheckpointJob::Store { chunk, .. } => {
                    queued.chunks += 1;
                    queued.chunk_bytes += chunk.data.len();
                }
                CheckpointJob::Take { .. }
                | CheckpointJob::Load { .. }
                | CheckpointJob::Install { .. }
                | CheckpointJob::Scrub
                | CheckpointJob::Copy(_)
                | CheckpointJob::ServeRepair { .. }
                | CheckpointJob::Reserve { .. } => queued.checkpoint_jobs += 1,
            }
        }
        queued
    }
}

/// Checks that a member's pending requests and queued jobs are within their bounds. `machines` is
/// the number of machines in the run.
fn check(
    judge: &Judge,
    replica: &Replica,
    queued: Queued,
    options: &Options,
    machines: usize,
) -> CheckResult {
    let id = replica.node().id();
    let (pending_writes, pending_reads) = replica.pending();
    let within = pending_writes <= options.max_requests && pending_reads <= options.max_requests;
    judge.require(Rule::BoundedQueues, within, || {
        let bound = options.max_requests;
        format!(
            "at {id} wait {pending_writes} writes and {pending_reads} reads, of {bound} that may"
        )
    })?;
    // A read and a repair for each other member, and one of each kind of job that exists only once.
    let log_jobs = machines + 4;
    let checkpoint_jobs = 2 * machines + 4;
    // Queued chunks are limited by the leader's window, which the last chunk may exceed.
    let chunk_bytes = options.raft.max_inflight_bytes + options.raft.snapshot_chunk_bytes;
    let within = queued.log_jobs <= log_jobs
        && queued.compactions <= MAX_COMPACTIONS
        && queued.checkpoint_jobs <= checkpoint_jobs
        && queued.chunks <= options.raft.max_inflight_messages
        && queued.chunk_bytes <= chunk_bytes;
    judge.require(Rule::BoundedQueues, within, || {
        format!("the workers of {id} have a queue: {queued:?}")
    })
}

/// Checks that a Raft node is not waiting for entries or a snapshot chunk to be read from disk. It
/// is called when the member's workers are idle, so such a read would never complete.
fn check_idle(judge: &Judge, node: &Node) -> CheckResult {
    let waits_for = invariants::loading_for(node).next();
    judge.require(Rule::BoundedQueues, waits_for.is_none(), || {
        let follower = waits_for.expect("somebody is waited for");
        format!("{} waits for what nobody reads for {follower}", node.id())
    })
}
