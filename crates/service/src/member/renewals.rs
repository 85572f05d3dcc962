//! The task that proposes lease renewals, in the batches that [`Renewals`] makes.

use prometheus_client::metrics::counter::Counter;
use tenure_kv::{KeptAlive, Kv, Renewals};
use tenure_raft::Time;
use tenure_runtime::{Failure, Member};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::{Duration, Instant, sleep_until};

use crate::admission::fair_queue::Permit;

/// How many renewals may wait for the next batch.
const MAX_QUEUED: usize = 1 << 16;

/// A client's request to renew a lease.
pub(crate) struct Renewal {
    pub(crate) lease: i64,
    pub(crate) reply: oneshot::Sender<Result<KeptAlive, Failure>>,
    /// Held until the renewal has ended, also if its client is gone. The only renewal of a stream needs none.
    pub(crate) _permit: Option<Permit>,
}

/// Starts the task, and returns its queue.
pub(crate) fn start(member: Member<Kv>, renewed: Counter, tasks: &mut JoinSet<()>) -> mpsc::Sender<Renewal> {
    let (sender, queue) = mpsc::channel(MAX_QUEUED);
    tasks.spawn(run(member, queue, renewed));
    sender
}

async fn run(member: Member<Kv>, mut queue: mpsc::Receiver<Renewal>, renewed: Counter) {
    let (mut renewals, started) = (Renewals::default(), Instant::now());
    let push = |renewals: &mut Renewals<Renewal>, renewal: Renewal| {
        let lease = renewal.lease;
        renewals.push(renewal, lease);
    };
    loop {
        if renewals.queued() == 0 {
            let Some(first) = queue.recv().await else { return };
            push(&mut renewals, first);
        }
        let due = started + Duration::from_micros(renewals.next_deadline().0);
        if due > Instant::now() {
            sleep_until(due).await;
        }
        while renewals.queued() < MAX_QUEUED
            && let Ok(renewal) = queue.try_recv()
        {
            push(&mut renewals, renewal);
        }
        let Some(batch) = renewals.begin(Time(started.elapsed().as_micros() as u64)) else { continue };
        for (renewal, result) in renewals.finish(member.propose_guarded(batch, None).await) {
            renewed.inc_by(result.is_ok().into());
            // Its client may be gone.
            let _ = renewal.reply.send(result);
        }
    }
}
