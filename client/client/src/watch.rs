//! Watches: changes of keys, without gaps or duplicates, across failovers.

use std::collections::VecDeque;

use bytes::Bytes;
use tenure_api::ApiError;
use tenure_api::pb::etcdserverpb::watch_client::WatchClient;
use tenure_api::pb::etcdserverpb::watch_request::RequestUnion;
use tenure_api::pb::etcdserverpb::{WatchCreateRequest, WatchRequest, WatchResponse};
use tenure_api::pb::mvccpb::event::EventType;
use tenure_connection::retry::is_transient;
use tokio::sync::mpsc;
use tonic::codegen::tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::metadata::AsciiMetadataValue;
use tonic::{Request, Response, Status, Streaming};

use crate::client::end_of_prefix;
use crate::{Client, ClientError, KeyValue};

/// A change of a key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Change {
    /// The key was put.
    Put(KeyValue),
    /// The key was deleted.
    Delete {
        /// The key.
        key: Bytes,
        /// The revision of the deletion.
        revision: i64,
    },
}

/// An ordered stream of changes to the watched keys.
#[derive(Debug)]
pub struct Changes {
    client: Client,
    key: Bytes,
    range_end: Bytes,
    /// The first revision that has not been received, at which the watch resumes after a failover.
    next: i64,
    stream: Option<OpenStream>,
    pending: VecDeque<Change>,
}

/// An open watch stream to one member. The sender of requests is kept because etcd closes the watch
/// when the request stream ends.
#[derive(Debug)]
struct OpenStream {
    at: usize,
    _requests: mpsc::UnboundedSender<WatchRequest>,
    responses: Streaming<WatchResponse>,
}

impl Client {
    /// Watches a key, starting at a revision; 0 means from now on.
    pub fn watch(&self, key: impl Into<Bytes>, from_revision: i64) -> Changes {
        self.changes(key.into(), Bytes::new(), from_revision)
    }

    /// Watches all keys that begin with `prefix`, starting at a revision; 0 means from now on.
    pub fn watch_all(&self, prefix: impl Into<Bytes>, from_revision: i64) -> Changes {
        let key = prefix.into();
        let range_end = end_of_prefix(&key);
        self.changes(key, range_end, from_revision)
    }

    fn changes(&self, key: Bytes, range_end: Bytes, next: i64) -> Changes {
        Changes {
            client: self.clone(),
            key,
            range_end,
            next,
            stream: None,
            pending: VecDeque::new(),
        }
    }
}

impl Changes {
    /// Waits for the next change, and returns it. This method is cancel safe.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] if the change has been compacted (with the code `OutOfRange`), or
    /// if the member rejects the watch. [`ClientError::NoResponse`] if the watch cannot be opened
    /// on any member within the call timeout.
    pub async fn next(&mut self) -> Result<Change, ClientError> {
        loop {
            if let Some(change) = self.pending.pop_front() {
                return Ok(change);
            }
            // The stream stays in `self`, for cancel safety: the caller may cancel at any time, and
            // call again.
            let open = match &mut self.stream {
                Some(open) => open,
                None => self.stream.insert(self.open().await?),
            };
            let at = open.at;
            let response = open.responses.message().await;
            match response {
                Ok(Some(response)) if response.canceled => {
                    self.stream = None;
                    return Err(ClientError::Refused(reason(response)));
                }
                Ok(Some(response)) => self.take(response),
                Err(status) if !is_transient(&status) => {
                    self.stream = None;
                    return Err(ClientError::Refused(status));
                }
                // The watch resumes on the next member.
                Ok(None) | Err(_) => {
                    self.stream = None;
                    self.client.members.fail_over(at);
                }
            }
        }
    }

    async fn open(&self) -> Result<OpenStream, ClientError> {
        let create = WatchCreateRequest {
            key: self.key.clone(),
            range_end: self.range_end.clone(),
            start_revision: self.next,
            // Progress notifications keep an idle watch from resuming at a revision that was
            // compacted long ago.
            progress_notify: true,
            ..WatchCreateRequest::default()
        };
        let open = self.client.call(|channel| {
            let create =
                WatchRequest { request_union: Some(RequestUnion::CreateRequest(create.clone())) };
            async move {
                let (requests, queue) = mpsc::unbounded_channel();
                requests.send(create).expect("the queue is open");
                let mut request = Request::new(UnboundedReceiverStream::new(queue));
                // A member that has lost its leader cancels the watch, which then resumes on the
                // next member.
                request.metadata_mut().insert("hasleader", AsciiMetadataValue::from_static("true"));
                let mut service = WatchClient::new(channel).max_decoding_message_size(usize::MAX);
                let responses = service.watch(request).await?;
                Ok(Response::new((requests, responses.into_inner())))
            }
        });
        let (requests, responses) = open.await?;
        Ok(OpenStream { at: self.client.members.current().0, _requests: requests, responses })
    }

    fn take(&mut self, response: WatchResponse) {
        // A response without events is a progress notification, unless it confirms the creation of
        // the watch. The revision of that confirmation counts only for a watch that starts now.
        let is_start = response.created && self.next == 0;
        let is_progress = !response.created && response.events.is_empty();
        if (is_start || is_progress)
            && let Some(header) = response.header
        {
            self.next = self.next.max(header.revision + 1);
        }
        for event in response.events {
            let is_put = event.r#type() == EventType::Put;
            let Some(pair) = event.kv else { continue };
            self.next = self.next.max(pair.mod_revision + 1);
            self.pending.push_back(if is_put {
                Change::Put(pair.into())
            } else {
                Change::Delete { key: pair.key, revision: pair.mod_revision }
            });
        }
    }
}

/// Converts the reason why a member cancelled a watch into a status.
fn reason(response: WatchResponse) -> Status {
    if response.compact_revision > 0 {
        return ApiError::Compacted.into();
    }
    Status::failed_precondition(response.cancel_reason)
}
