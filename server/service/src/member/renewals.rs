//! The task that proposes and extends lease renewals, batched by [`Renewals`].

use std::sync::Arc;

use bytes::Bytes;
use futures_util::stream::FuturesUnordered;
use futures_util::{StreamExt, TryStreamExt, stream};
use prometheus_client::metrics::counter::Counter;
use tenure_kv::{KeptAlive, Kv, KvReplica, Proposal, RenewalBatch, Renewals, Replica, Written};
use tenure_raft::{ClusterTime, Time};
use tenure_runtime::{Failure, Member};
use tenure_store::{Command, LeaseCommand, LeaseResponse, Response, Work};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::{Duration, Instant, sleep_until};

use crate::admission::fair_queue::Permit;
use crate::predecessor::Predecessor;

/// Maximum number of lease renewals that wait to be proposed in the next batch. This is also the
/// capacity of the channel on which renewals arrive.
const MAX_QUEUED: usize = 1 << 16;

/// Maximum concurrent renewal requests to etcd's leader for one batch during a migration. Each
/// request renews one lease.
const MAX_FORWARDED: usize = 8;

/// The delay of a response that does not change a TTL in whole seconds.
const NEGLIGIBLE_DELAY: Duration = Duration::from_millis(500);

/// A client's request to renew a lease.
pub(crate) struct Renewal {
    pub(crate) lease: i64,
    pub(crate) reply: oneshot::Sender<Result<KeptAlive, Failure>>,
    /// A permit under the limit on pipelined renewals, held until the renewal completes even if its
    /// client has disconnected. `None` if the renewal is the only one in flight on its stream.
    pub(crate) _permit: Option<Permit>,
}

/// Spawns the renewal task into `tasks`, and returns the sender for its queue.
pub(crate) fn start(
    member: Member<Kv>,
    predecessor: Option<Arc<dyn Predecessor>>,
    renewed: Counter,
    tasks: &mut JoinSet<()>,
) -> mpsc::Sender<Renewal> {
    let (sender, queue) = mpsc::channel(MAX_QUEUED);
    tasks.spawn(run(member, predecessor, queue, renewed));
    sender
}

async fn run(
    member: Member<Kv>,
    predecessor: Option<Arc<dyn Predecessor>>,
    mut queue: mpsc::Receiver<Renewal>,
    renewed: Counter,
) {
    let mut renewals = Renewals::default();
    let mut in_flight = FuturesUnordered::new();
    let mut extensions = FuturesUnordered::new();
    let started = Instant::now();
    let now = || Time(started.elapsed().as_micros() as u64);
    let respond = |renewal: Renewal, result: Result<KeptAlive, Failure>| {
        renewed.inc_by(result.is_ok().into());
        // The client may have disconnected.
        let _ = renewal.reply.send(result);
    };
    let push = |renewals: &mut Renewals<Renewal>, renewal: Renewal| {
        let lease = renewal.lease;
        renewals.push(renewal, lease);
    };
    loop {
        while renewals.queued() < MAX_QUEUED
            && let Ok(renewal) = queue.try_recv()
        {
            push(&mut renewals, renewal);
        }
        if let Some(batch) = renewals.begin(now()) {
            let outcome = renew(&member, predecessor.as_deref(), batch.proposal());
            in_flight.push(async { (batch, outcome.await) });
        }
        if let Some(batch) = renewals.begin_extension(now()) {
            let promise = extend(&member, predecessor.as_deref(), batch.proposal());
            extensions.push(async { (batch, promise.await) });
        }
        let deadline = renewals.next_deadline();
        let due = async { sleep_until(started + Duration::from_micros(deadline.0)).await };
        tokio::select! {
            biased;
            Some((batch, (written, time))) = in_flight.next() => {
                for (renewal, result) in renewals.finish(&batch, written) {
                    respond(renewal, result.map(|kept| kept.at(time.0)));
                }
            }
            Some((batch, promised)) = extensions.next() => {
                let Some((promise, (revision, time))) = promised else { continue };
                for (renewal, result) in
                    renewals.on_promise(now(), &batch, &promise, revision, time.0)
                {
                    respond(renewal, result);
                }
            }
            () = due, if deadline < Time::NEVER => {}
            // Only the first renewal of a batch wakes this task.
            Some(first) = queue.recv(), if renewals.queued() == 0 => push(&mut renewals, first),
            else => return,
        }
    }
}

/// Executes a batch of renewals. Also returns the cluster time afterwards, if the batch has taken
/// long enough for that to shorten the TTLs, and otherwise zero.
async fn renew(
    member: &Member<Kv>,
    predecessor: Option<&dyn Predecessor>,
    batch: Proposal,
) -> (Result<Written, Failure>, ClusterTime) {
    if let Some(predecessor) = predecessor.filter(|it| it.is_followed())
        && let Some(outcome) = forward(member, predecessor, &batch).await.transpose()
    {
        return (outcome, ClusterTime(0));
    }
    let began = Instant::now();
    let outcome = member.propose(batch).await.map_err(|error| error.failure());
    if began.elapsed() < NEGLIGIBLE_DELAY {
        return (outcome, ClusterTime(0));
    }
    match member.inspect(Replica::cluster_time).await {
        Ok(now) => (outcome, now),
        Err(failure) => (Err(failure), ClusterTime(0)),
    }
}

/// Extends a batch without waiting for its entry. Returns the leader's promise, with this member's
/// own revision and cluster time: as in etcd, a later read here must not show less.
async fn extend(
    member: &Member<Kv>,
    predecessor: Option<&dyn Predecessor>,
    batch: Proposal,
) -> Option<(Bytes, (i64, ClusterTime))> {
    if predecessor.is_some_and(Predecessor::is_followed) {
        return None;
    }
    let promise = member.extend_timers(batch, RenewalBatch::EXTENSION_TIMEOUT_US).await.ok()??;
    Some((promise, member.inspect(Replica::own_position).await.ok()??))
}

/// Forwards a batch of renewals to etcd's leader during a migration. Returns `None` if the member
/// has switched to Tenure's protocol in the meantime.
async fn forward(
    member: &Member<Kv>,
    predecessor: &dyn Predecessor,
    Proposal(batch): &Proposal,
) -> Result<Option<Written>, Failure> {
    let Command::Leases(LeaseCommand::Renew { ids }) = batch else {
        unreachable!("a batch renews leases")
    };
    let renewals =
        stream::iter(ids.clone()).map(|id| predecessor.renew(id)).buffered(MAX_FORWARDED);
    let ttls: Vec<Option<i64>> = renewals.try_collect().await?;
    let Some(ttls) = ttls.into_iter().collect() else { return Ok(None) };
    let revision = member
        .inspect(|replica| replica.machine::<Kv>().map_or(0, |kv| kv.store().revision()))
        .await?;
    // The entries of etcd's log have no time.
    Ok(Some(Written {
        result: Ok(Response::Leases(LeaseResponse::Renewed(ttls))),
        revision,
        time_us: 0,
        work: Work::default(),
        execution: None,
    }))
}
