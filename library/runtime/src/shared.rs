//! The channels through which the handles of a member reach its event loop.

use std::sync::Arc;

use bytes::Bytes;
use tenure_raft::{Index, Term};
use tenure_replica::{ChangeFailure, Failure, Identity, MemberChange, Notice, Replica};
use tokio::sync::{Mutex, broadcast, mpsc, oneshot, watch};
use tokio::time::Duration;

use crate::error::StopError;
use crate::event_loop::requests::{ChangeRequest, Closure, Query, Request};
use crate::feed::EventHistory;
use crate::host::Host;
use crate::host::Moment;
use crate::input::Input;
use crate::metrics::Metrics;
use crate::view::{ClusterMember, Leadership};

/// The state that all handles of a member share. It is independent of the state machine's type.
pub(crate) struct Shared {
    pub(crate) identity: Identity,
    pub(crate) host: Host,
    pub(crate) election_timeout: Duration,
    pub(crate) requests: mpsc::Sender<Request>,
    pub(crate) inputs: mpsc::Sender<Input>,
    pub(crate) leadership: watch::Receiver<Leadership>,
    pub(crate) members: watch::Receiver<Vec<ClusterMember>>,
    /// The term in which this member is the leader; `None` if it is not the leader, or has not yet
    /// applied an entry of that term.
    pub(crate) led_term: watch::Receiver<Option<Term>>,
    pub(crate) applied: watch::Receiver<Index>,
    pub(crate) notices: broadcast::WeakSender<Notice>,
    pub(crate) history: Arc<EventHistory>,
    /// The start of the latest linearizable read of `Member::read_within` that has succeeded.
    pub(crate) last_read: std::sync::Mutex<Option<Moment>>,
    pub(crate) metrics: Metrics,
    pub(crate) backup_turn: Mutex<()>,
    /// The member's final result, set once the member has stopped. Dropping this receiver makes the
    /// supervisor stop the member.
    pub(crate) end: watch::Receiver<Option<Result<(), StopError>>>,
}

impl Shared {
    /// See [`Member::change_members`](crate::Member::change_members).
    pub(crate) async fn change_members(
        &self,
        change: MemberChange,
        force: bool,
        credentials: Option<Bytes>,
    ) -> Result<(), ChangeFailure> {
        let request = |reply| {
            Request::ChangeMembers(Box::new(ChangeRequest { change, force, credentials, reply }))
        };
        self.request(request).await?.map(drop)
    }

    /// Runs `function` in the event loop, at the time that the `kind` of request determines.
    pub(crate) async fn query<T: Send + 'static>(
        &self,
        kind: impl FnOnce(Box<dyn Query>) -> Request,
        function: impl FnOnce(&Replica) -> T + Send + 'static,
    ) -> Result<T, Failure> {
        self.request(|reply| kind(Box::new(Closure::new(function, reply)))).await?
    }

    /// Sends a request to the event loop, and returns a future for the response. If the queue has
    /// room, the request is queued before this function returns, which keeps the request out of the
    /// future and the future small.
    pub(crate) fn request<T>(
        &self,
        request: impl FnOnce(oneshot::Sender<T>) -> Request,
    ) -> impl Future<Output = Result<T, Failure>> {
        let (reply, response) = oneshot::channel();
        let requests = &self.requests;
        let unsent = requests.try_send(request(reply)).err();
        let sending = unsent.map(|error| Box::pin(requests.send(error.into_inner())));
        async move {
            if let Some(sending) = sending {
                sending.await.map_err(|_| Failure::Stopped)?;
            }
            response.await.map_err(|_| Failure::Interrupted)
        }
    }
}
