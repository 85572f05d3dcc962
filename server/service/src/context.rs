//! The context of a request: everything about it that is not in its message.
//!
//! A front end creates the context when a request arrives, and makes all calls for that request
//! through a [`Service`](crate::Service) that has it. Nothing is passed in any other way.

use std::sync::Arc;
use std::time::Duration;

use tenure_store::Caller;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::activity::{Address, Origin, Protocol, Record, SharedRecording};
use crate::admission::client_id::{ClientId, UserId};
use crate::admission::memory_budget::{Client, Reservation, STREAM_WINDOW_BYTES};
use crate::error::Error;

/// The client, the caller, the deadline and the record of a request. The default is the context of
/// the member's own work, which has none of them.
#[derive(Clone, Default)]
pub struct RequestContext {
    client: Option<Arc<Client>>,
    /// The user whose share the request takes. Those of one connection may have different users.
    user: Option<UserId>,
    caller: Option<Arc<Caller>>,
    /// The time for which the client waits, if it retries refused requests. The request is then
    /// refused if a draining member would not complete it in time. Others wait for their timeout.
    pub patience: Option<Duration>,
    /// The time at which the client stops waiting for the response.
    pub deadline: Option<Instant>,
    /// Whether the request only reads this member's own state, so that a login without a quorum
    /// suffices for it.
    pub accepts_local_login: bool,
    /// The record in which the service notes what it does.
    pub recording: Option<SharedRecording>,
}

impl RequestContext {
    /// Creates the context of an anonymous request on the connection of `client`.
    pub fn new(client: Arc<Client>) -> RequestContext {
        RequestContext { client: Some(client), ..RequestContext::default() }
    }

    /// The caller whose permissions apply; `None` if the client has not authenticated.
    pub fn caller(&self) -> Option<&Caller> {
        self.caller.as_deref()
    }

    /// Replaces the caller. If that is a user, the request is [attributed](Self::set_user) to it.
    pub fn set_caller(&mut self, caller: Option<Caller>) {
        if let Some(Caller::User { name, .. }) = &caller {
            self.set_user(name);
            self.note(|record| record.origin.set_user(name));
        }
        self.caller = caller.map(Arc::new);
    }

    /// Attributes the request, and its connection's memory, to a user whose name is proved.
    pub fn set_user(&mut self, name: &str) {
        self.user = self.client.as_ref().map(|client| client.on_user(name));
    }

    /// The identity under which the request takes its share of each queue.
    pub fn client_id(&self) -> ClientId {
        self.client.as_ref().map(|client| client.id_for(self.user)).unwrap_or_default()
    }

    /// Calls `change` with the request's record, if it has one.
    pub fn note<T>(&self, change: impl FnOnce(&mut Record) -> T) -> Option<T> {
        self.recording.as_ref().map(|recording| change(&mut recording.lock()))
    }

    /// Returns the client as the record has it, or else an unknown client.
    pub fn origin(&self) -> Origin {
        let origin = self.note(|record| record.origin.clone());
        origin.unwrap_or(Origin::new(Address::Unknown, Protocol::Grpc))
    }

    /// Creates an empty reservation of the client's memory, if there is a client.
    pub fn reservation(&self) -> Option<Reservation> {
        self.client.clone().map(Reservation::new)
    }

    /// Reserves a flow control window. Hold the result while a request stream is not being read,
    /// because the HTTP/2 library buffers what the client sends in the meantime.
    ///
    /// # Errors
    ///
    /// [`Error::Overloaded`] if the client may not use that much more memory.
    pub fn reserve_unread(&self) -> Result<Option<Reservation>, Error> {
        let reserved = self.reservation();
        reserved.iter().try_for_each(|reserved| reserved.take(STREAM_WINDOW_BYTES as usize))?;
        Ok(reserved)
    }

    /// Spawns a task that takes its time from the client's share, and may outlive the request.
    pub fn spawn<T: Send + 'static>(
        &self,
        task: impl Future<Output = T> + Send + 'static,
    ) -> JoinHandle<T> {
        let Some(client) = self.client.clone() else { return tokio::spawn(task) };
        let task = Box::pin(task);
        tokio::spawn(async move { client.run_fairly(task).await })
    }
}
