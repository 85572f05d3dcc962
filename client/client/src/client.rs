//! The client: its endpoints, reads and at-most-once writes, and failover to the next endpoint when
//! a member does not respond.

use std::time::Duration;

use bytes::Bytes;
use tenure_api::pb::etcdserverpb::kv_client::KvClient;
use tenure_api::pb::etcdserverpb::range_request::{SortOrder, SortTarget};
use tenure_api::pb::etcdserverpb::{PutRequest, RangeRequest, RangeResponse};
use tenure_api::pb::mvccpb;
use tenure_connection::retry::{had_no_effect, is_transient};
use tenure_connection::{Connection, DEV_PORT, Dialer, Failover, MIN_PING_INTERVAL};
use tokio::time::Instant;
use tonic::transport::{Channel, Endpoint};
use tonic::{Response, Status};

use crate::credentials::Authenticator;
use crate::{ClientError, Credentials};

/// The delay before the next member is tried.
const RETRY_DELAY: Duration = Duration::from_millis(20);
/// The timeout for connecting, and for the acknowledgement of a keep-alive ping.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(2);

/// A client of a cluster. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Client {
    pub(crate) members: Failover<Channel>,
    signed_in: Authenticator,
    pub(crate) attempt_timeout: Duration,
    call_timeout: Duration,
}

/// A key and its value.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct KeyValue {
    /// The key.
    pub key: Bytes,
    /// The value.
    pub value: Bytes,
    /// The revision at which the key was created. If the key represents a lock or a leadership,
    /// this revision is its fencing token.
    pub create_revision: i64,
    /// The revision at which the key was last modified.
    pub mod_revision: i64,
}

impl From<mvccpb::KeyValue> for KeyValue {
    fn from(pair: mvccpb::KeyValue) -> KeyValue {
        let mvccpb::KeyValue { key, value, create_revision, mod_revision, .. } = pair;
        KeyValue { key, value, create_revision, mod_revision }
    }
}

impl Client {
    /// Creates a client of the members at `endpoints`. The client connects lazily.
    ///
    /// An endpoint is `host:port`, `http://host:port`, `https://host:port` or, for a Unix socket,
    /// `unix://path`.
    ///
    /// # Errors
    ///
    /// [`ClientError::Endpoint`] if an endpoint is invalid, or if the list is empty.
    pub fn new<T: AsRef<str>>(
        endpoints: impl IntoIterator<Item = T>,
    ) -> Result<Client, ClientError> {
        Client::with_credentials(endpoints, Credentials::default())
    }

    /// Like [`Client::new`], with user authentication or TLS.
    ///
    /// # Errors
    ///
    /// [`ClientError::Endpoint`] if an endpoint or the TLS settings are invalid, or if the list is
    /// empty.
    pub fn with_credentials<T: AsRef<str>>(
        endpoints: impl IntoIterator<Item = T>,
        credentials: Credentials,
    ) -> Result<Client, ClientError> {
        let tls = credentials.tls();
        let signed_in = Authenticator::new(credentials);
        let dial = |endpoint: T| {
            let endpoint = endpoint.as_ref();
            let refused = |_| ClientError::Endpoint(endpoint.to_owned());
            let scheme = if tls.is_some() { "https" } else { "http" };
            let uri = if endpoint.contains("://") || endpoint.starts_with("unix:") {
                endpoint.to_owned()
            } else {
                format!("{scheme}://{endpoint}")
            };
            let is_socket = uri.starts_with("unix:");
            let mut builder = Endpoint::from_shared(uri).map_err(refused)?;
            if !is_socket && let Some(tls) = &tls {
                builder = builder.tls_config(tls.clone()).map_err(refused)?;
            }
            let dialer = Dialer::new(builder.connect_timeout(CONNECTION_TIMEOUT));
            let dialer = if is_socket { dialer } else { dialer.with_happy_eyeballs() };
            Ok(dialer.with_keep_alive(MIN_PING_INTERVAL, CONNECTION_TIMEOUT).dial_lazily())
        };
        let channels = endpoints.into_iter().map(dial).collect::<Result<_, _>>()?;
        Ok(Client {
            members: Failover::new(channels).ok_or(ClientError::Endpoint(String::new()))?,
            signed_in,
            attempt_timeout: Duration::from_secs(5),
            call_timeout: Duration::from_mins(1),
        })
    }

    /// Sets how long one member may take to respond before the next member is tried. The default is
    /// 5 seconds.
    #[must_use]
    pub fn with_attempt_timeout(self, attempt_timeout: Duration) -> Client {
        Client { attempt_timeout, ..self }
    }

    /// Sets how long a call may take across all members before it fails with
    /// [`ClientError::NoResponse`]. The default is one minute.
    #[must_use]
    pub fn with_call_timeout(self, call_timeout: Duration) -> Client {
        Client { call_timeout, ..self }
    }

    /// Creates a client of the comma-separated endpoints in the environment variable
    /// `TENURE_ENDPOINTS`. If the variable is not set, uses the endpoints of `tenure dev`.
    ///
    /// # Errors
    ///
    /// [`ClientError::Endpoint`] if an endpoint is invalid.
    pub fn from_environment() -> Result<Client, ClientError> {
        match std::env::var("TENURE_ENDPOINTS") {
            Ok(endpoints) => Client::new(endpoints.split(',')),
            Err(_) => Client::new([0, 2, 4].map(|step| format!("127.0.0.1:{}", DEV_PORT + step))),
        }
    }

    /// Waits until the member that this client uses has applied every write, from any client, that
    /// completed before this call.
    ///
    /// Returns the member's revision. From then on [`Client::get_local`] sees at least that
    /// revision, until the client fails over to another member.
    pub async fn sync(&self) -> Result<i64, ClientError> {
        let request =
            RangeRequest { key: "\0".into(), count_only: true, ..RangeRequest::default() };
        Ok(self.range(request).await?.header.map_or(0, |header| header.revision))
    }

    /// Reads a key serializably: from one member's local state, which may be stale. Returns `None`
    /// if the key does not exist.
    ///
    /// # Errors
    ///
    /// [`ClientError::NoResponse`] if no member responds in time, and [`ClientError::Refused`] if
    /// the cluster rejects the request.
    pub async fn get_local(&self, key: impl Into<Bytes>) -> Result<Option<KeyValue>, ClientError> {
        let request =
            RangeRequest { key: key.into(), serializable: true, ..RangeRequest::default() };
        Ok(self.range(request).await?.kvs.into_iter().next().map(KeyValue::from))
    }

    /// Reads a key linearizably: the read sees every write that completed before this call. Returns
    /// `None` if the key does not exist.
    ///
    /// # Errors
    ///
    /// [`ClientError::NoResponse`] if no member responds in time, and [`ClientError::Refused`] if
    /// the cluster rejects the request.
    pub async fn get(&self, key: impl Into<Bytes>) -> Result<Option<KeyValue>, ClientError> {
        let request = RangeRequest { key: key.into(), ..RangeRequest::default() };
        Ok(self.range(request).await?.kvs.into_iter().next().map(KeyValue::from))
    }

    /// Sets the value of a key, and returns the revision of the write.
    ///
    /// The write is executed at most once: it is retried on the next member only if it has
    /// certainly had no effect. [`Session::put`](crate::Session::put) always retries, and executes
    /// exactly once.
    ///
    /// ```no_run
    /// # use tenure_client::{Client, ClientError};
    /// # async fn example(client: Client) -> Result<(), ClientError> {
    /// let revision = client.put("color", "green").await?;
    /// assert!(client.get("color").await?.is_some_and(|pair| pair.mod_revision >= revision));
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] if the cluster rejects the write. [`ClientError::NoResponse`] if
    /// the outcome is unknown: the write may have been executed, or may still be executed later. In
    /// that case the next call is sent to another member.
    pub async fn put(
        &self,
        key: impl Into<Bytes>,
        value: impl Into<Bytes>,
    ) -> Result<i64, ClientError> {
        let request = &PutRequest { key: key.into(), value: value.into(), ..PutRequest::default() };
        let put = |channel| async move { kv(channel).put(request.clone()).await };
        let response = self.call_while(had_no_effect, self.attempt_timeout, put).await?;
        Ok(response.header.map_or(0, |header| header.revision))
    }

    /// Returns all key-values whose keys begin with `prefix`, in order of creation, and the
    /// revision of the read.
    ///
    /// # Errors
    ///
    /// [`ClientError::NoResponse`] if no member responds in time, and [`ClientError::Refused`] if
    /// the cluster rejects the request.
    pub async fn get_all(
        &self,
        prefix: impl Into<Bytes>,
    ) -> Result<(Vec<KeyValue>, i64), ClientError> {
        self.get_oldest(prefix, 0, 0).await
    }

    /// Like [`Self::get_all`], but returns at most `limit` key-values, as they were at `revision`.
    /// A `limit` of 0 means no limit, and a `revision` of 0 means the current revision.
    pub(crate) async fn get_oldest(
        &self,
        prefix: impl Into<Bytes>,
        limit: i64,
        revision: i64,
    ) -> Result<(Vec<KeyValue>, i64), ClientError> {
        let key = prefix.into();
        let range_end = end_of_prefix(&key);
        let request = RangeRequest {
            key,
            range_end,
            sort_order: SortOrder::Ascend.into(),
            sort_target: SortTarget::Create.into(),
            limit,
            revision,
            ..RangeRequest::default()
        };
        let response = self.range(request).await?;
        let revision = response.header.map_or(0, |header| header.revision);
        Ok((response.kvs.into_iter().map(KeyValue::from).collect(), revision))
    }

    /// Sends an arbitrary range request.
    ///
    /// # Errors
    ///
    /// [`ClientError::NoResponse`] if no member responds in time, and [`ClientError::Refused`] if
    /// the cluster rejects the request.
    pub async fn range(&self, request: RangeRequest) -> Result<RangeResponse, ClientError> {
        self.call(|channel| {
            let request = request.clone();
            async move { kv(channel).range(request).await }
        })
        .await
    }

    /// Makes an idempotent call, and retries it on one member after another until a member responds
    /// or the call timeout expires.
    pub(crate) async fn call<T, F>(&self, call: impl Fn(Connection) -> F) -> Result<T, ClientError>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        self.call_each(self.attempt_timeout, call).await
    }

    /// Makes an idempotent call with retries and failover, like [`Self::call`], but gives each
    /// member `timeout` to respond.
    pub(crate) async fn call_each<T, F>(
        &self,
        timeout: Duration,
        call: impl Fn(Connection) -> F,
    ) -> Result<T, ClientError>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        self.call_while(|_| true, timeout, call).await
    }

    /// Makes a call, and tries one member after another, each for up to `timeout`. Once the request
    /// has been sent, it is retried only after errors for which `may_resend` returns true.
    pub(crate) async fn call_while<T, F>(
        &self,
        may_resend: impl Fn(&Status) -> bool,
        timeout: Duration,
        call: impl Fn(Connection) -> F,
    ) -> Result<T, ClientError>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let began = Instant::now();
        loop {
            let (at, channel) = self.members.current();
            let mut is_sent = false;
            let reply = async {
                let connection = self.signed_in.sign_in(channel).await?;
                is_sent = true;
                call(connection).await
            };
            let reply = tokio::time::timeout(
                timeout.min(self.call_timeout.saturating_sub(began.elapsed())),
                reply,
            )
            .await;
            let status = match reply {
                Ok(Ok(response)) => return Ok(response.into_inner()),
                Ok(Err(status)) => status,
                Err(_) => Status::deadline_exceeded("no response in time"),
            };
            let is_signed_out = self.signed_in.needs_new_token(&status);
            if !is_signed_out && !is_transient(&status) {
                return Err(ClientError::Refused(status));
            }
            if began.elapsed() >= self.call_timeout {
                return Err(ClientError::NoResponse(status));
            }
            if !is_signed_out {
                self.members.fail_over(at);
                if is_sent && !may_resend(&status) {
                    return Err(ClientError::NoResponse(status));
                }
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }
}

/// Returns a client of the KV service that accepts responses of any size.
pub(crate) fn kv(connection: Connection) -> KvClient<Connection> {
    KvClient::new(connection).max_decoding_message_size(usize::MAX)
}

/// Returns the `range_end` that selects all keys that begin with `prefix`.
pub(crate) fn end_of_prefix(prefix: &[u8]) -> Bytes {
    let mut end = prefix.to_vec();
    while let Some(last) = end.pop() {
        if last < u8::MAX {
            end.push(last + 1);
            return end.into();
        }
    }
    // The prefix is empty or all 0xff. This range end selects all keys from `prefix` on.
    Bytes::from_static(b"\0")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn end_of_prefix_increments_the_last_byte() {
        assert_eq!(end_of_prefix(b"a/"), "a0");
        assert_eq!(end_of_prefix(b"a\xff"), "b");
        assert_eq!(end_of_prefix(b"\xff"), "\0");
        assert_eq!(end_of_prefix(b""), "\0");
    }

    #[tokio::test]
    async fn a_call_ends_at_its_timeout_though_the_attempt_could_continue() {
        let silent = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let client = Client::new([silent.local_addr().expect("an address").to_string()])
            .expect("an endpoint");
        let client = client
            .with_attempt_timeout(Duration::from_hours(1))
            .with_call_timeout(Duration::from_millis(10));
        let result =
            tokio::time::timeout(Duration::from_secs(30), client.put("key", "value")).await;
        assert!(matches!(result, Ok(Err(ClientError::NoResponse(_)))), "{result:?}");
    }

    #[tokio::test]
    async fn a_put_skips_an_unreachable_member_but_is_not_resent_after_a_timeout() {
        let listen = || std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
        let listeners = [listen(), listen(), listen()];
        let addresses =
            listeners.each_ref().map(|it| it.local_addr().expect("an address").to_string());
        let [closed, silent, next] = listeners;
        drop(closed);
        let client = Client::new(addresses)
            .expect("endpoints")
            .with_attempt_timeout(Duration::from_secs(1))
            .with_call_timeout(Duration::from_secs(5));
        let result = client.put("key", "value").await;
        assert!(matches!(result, Err(ClientError::NoResponse(_))), "{result:?}");
        let was_tried = |listener: std::net::TcpListener| {
            listener.set_nonblocking(true).expect("a socket");
            listener.accept().is_ok()
        };
        assert_eq!([silent, next].map(was_tried), [true, false]);
        assert_eq!(client.members.current().0, 2, "the next call goes to the next member");
    }

    #[tokio::test]
    async fn error_names_the_invalid_endpoint() {
        let refused = Client::new(["not an address"]).expect_err("it has spaces");
        assert!(matches!(refused, ClientError::Endpoint(which) if which == "not an address"));
    }
}
