//! Watchers that resume on any member, and sometimes stop reading.
//!
//! Every revision changes a key, so a watch of all keys must show each revision exactly once. Such
//! a watch is the reference against which the other watches are checked.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use tenure_api::pb::etcdserverpb::watch_client::WatchClient;
use tenure_api::pb::etcdserverpb::watch_request::RequestUnion;
use tenure_api::pb::etcdserverpb::{
    WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchResponse,
};
use tenure_api::pb::mvccpb::KeyValue;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use crate::client::{Client, written_pairs};
use crate::environment::{Environment, RETRY_DELAY, put};
use crate::history::Operation;
use crate::report::Report;
use crate::rules::Rule;

/// The events and progress notifications that all watchers have received.
#[derive(Default)]
pub struct Events(RefCell<Vec<Claim>>);

/// One watch response, recorded as a statement to check: in `revisions`, the keys with `prefix` had
/// exactly these `changes`.
struct Claim {
    prefix: &'static str,
    revisions: RangeInclusive<i64>,
    changes: Vec<KeyValue>,
}

impl Events {
    /// Checks that the recorded watch responses agree with each other, and with the acknowledged
    /// puts in `operations`.
    pub fn check(&self, operations: &[Operation], report: &Report) {
        let claims = self.0.borrow();
        let mut by_revision = BTreeMap::<i64, &[KeyValue]>::new();
        for claim in claims.iter().filter(|claim| claim.prefix.is_empty()) {
            let revisions =
                claim.changes.chunk_by(|one, next| one.mod_revision == next.mod_revision);
            by_revision.extend(revisions.map(|changes| (changes[0].mod_revision, changes)));
        }
        for Claim { prefix, revisions, changes } in claims.iter() {
            let known = by_revision.range(revisions.clone()).count() as i64;
            if known <= revisions.end() - revisions.start() {
                report.skip(Rule::WatchReliable, "no watcher of all keys has seen a revision");
            }
            for (revision, all) in by_revision.range(revisions.clone()) {
                let expected = all.iter().filter(|pair| pair.key.starts_with(prefix.as_bytes()));
                let is_equal =
                    expected.eq(changes.iter().filter(|pair| pair.mod_revision == *revision));
                report.require(is_equal, Rule::WatchReliable, || {
                    format!("two watchers differ at revision {revision}")
                });
            }
        }
        for (revision, key, value) in operations.iter().flat_map(written_pairs) {
            // A revision that no watcher has received is no subject of the rule.
            let Some(changes) = by_revision.get(&revision) else { continue };
            let is_shown = changes.iter().any(|pair| pair.key == key && pair.value == value);
            let what = || format!("revision {revision} lacks the event of its put");
            report.require(is_shown, Rule::WatchReliable, what);
        }
    }
}

/// Opens a watch stream, and sends `request` on it. Returns the stream's request sender and its
/// responses. The stream ends when the sender is dropped.
pub async fn open(
    client: &Client,
    request: WatchCreateRequest,
) -> Result<(mpsc::Sender<WatchRequest>, Streaming<WatchResponse>), Status> {
    let (requests, queue) = mpsc::channel(4);
    let _ = requests
        .try_send(WatchRequest { request_union: Some(RequestUnion::CreateRequest(request)) });
    let mut stub = WatchClient::new(client.grpc()).max_decoding_message_size(usize::MAX);
    let responses = client.with_timeout(stub.watch(ReceiverStream::new(queue))).await?;
    Ok((requests, responses))
}

struct Watcher<E> {
    cluster: Rc<E>,
    events: Rc<Events>,
    prefix: &'static str,
    /// The first revision that the watcher has not received yet.
    next: i64,
    /// The revision that the watcher must reach before it stops. `None` until fault injection has
    /// ended and the final checks begin.
    goal: Option<i64>,
}

/// Watches the keys from the revision `next` on, and checks their events. An empty `prefix` watches
/// all keys, and a digit watches the keys from that digit through `9`.
pub async fn run(
    cluster: Rc<impl Environment>,
    events: Rc<Events>,
    prefix: &'static str,
    next: i64,
) {
    let mut watcher = Watcher { cluster, events, prefix, next, goal: None };
    while !watcher.is_done() {
        let client = watcher.cluster.connect().await;
        watcher.follow(&client).await;
        sleep(RETRY_DELAY).await;
    }
}

impl<E: Environment> Watcher<E> {
    fn is_done(&self) -> bool {
        self.goal.is_some_and(|goal| self.next > goal)
    }

    /// Opens one watch stream, and reads it until the stream fails, the watcher reaches the
    /// revision `self.goal`, or the watcher randomly abandons the stream.
    async fn follow(&mut self, client: &Client) -> Option<()> {
        let cluster = self.cluster.clone();
        let write = async || {
            Some(
                client
                    .with_timeout(client.kv().put(put("watched", "")))
                    .await
                    .ok()?
                    .header?
                    .revision,
            )
        };
        // A watch that starts at the current revision must not show a write that was acknowledged
        // before.
        let written = if cluster.percent(25) { Some(write().await?) } else { None };
        let (key, range_end) =
            if self.prefix.is_empty() { ("\0", "\0") } else { (self.prefix, ":") };
        let request = WatchCreateRequest {
            key: Bytes::from_static(key.as_bytes()),
            range_end: Bytes::from_static(range_end.as_bytes()),
            start_revision: if written.is_some() { 0 } else { self.next },
            progress_notify: !self.prefix.is_empty(),
            prev_kv: cluster.percent(50),
            ..WatchCreateRequest::default()
        };
        let (requests, mut responses) = open(client, request).await.ok()?;
        while !self.is_done() {
            if cluster.is_epoch_over() {
                // From here on the watcher stays on this stream, so that a hung watch is detected.
                self.goal = if self.goal.is_some() { self.goal } else { Some(write().await?) };
            } else if cluster.percent(1) {
                cluster.pause(6000).await;
            } else if cluster.percent(1) {
                return None;
            } else if cluster.percent(10) {
                let progress = RequestUnion::ProgressRequest(WatchProgressRequest {});
                let _ = requests.try_send(WatchRequest { request_union: Some(progress) });
            }
            let Ok(response) = timeout(Duration::from_secs(1), responses.message()).await else {
                continue;
            };
            let response = response.ok()??;
            let revision = response.header?.revision;
            if response.canceled {
                let compacted = response.compact_revision;
                let next = self.next;
                let what = || {
                    format!(
                        "a watch at revision {next} is cancelled by a compaction at {compacted}"
                    )
                };
                cluster.report().require(
                    compacted == 0 || compacted > next,
                    Rule::WatchReliable,
                    what,
                );
                // A forced new cluster jumps to a much higher revision, which changes no key.
                let has_jumped = compacted - next > i64::from(u32::MAX);
                self.next = next.max(compacted + i64::from(has_jumped));
                return None;
            } else if !response.created {
                self.take(revision, response);
            } else if let Some(written) = written {
                let what = || {
                    format!(
                        "a watch begins after revision {revision}, and its client has written \
                         {written}"
                    )
                };
                cluster.report().require(revision >= written, Rule::WatchCreated, what);
                self.next = revision + 1;
            }
        }
        Some(())
    }

    /// Checks and records a response with events, or a progress notification for `revision`.
    fn take(&mut self, revision: i64, response: WatchResponse) {
        let report = self.cluster.report();
        let next = self.next;
        let changes: Vec<KeyValue> =
            response.events.into_iter().filter_map(|event| event.kv).collect();
        let mut revisions: Vec<i64> = changes.iter().map(|pair| pair.mod_revision).collect();
        revisions.dedup();
        let last = revisions.last().copied().unwrap_or(revision);
        let what = || {
            format!(
                "a watch at revision {next} gets events of {revisions:?}, and has reached {last}"
            )
        };
        if let Some(&first) = revisions.first() {
            report.require(revisions.is_sorted() && first >= next, Rule::WatchOrdered, what);
        }
        // The watches of a prefix are compared with these at the end of the epoch.
        if self.prefix.is_empty() {
            report.require(revisions.iter().copied().eq(next..=last), Rule::WatchReliable, what);
        }
        if last >= next {
            self.events.0.borrow_mut().push(Claim {
                prefix: self.prefix,
                revisions: next..=last,
                changes,
            });
            self.next = last + 1;
        }
    }
}
