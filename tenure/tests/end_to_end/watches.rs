//! Watches on every member while members are killed: each event once, in order, and none missing.

use tenure_api::pb::etcdserverpb::watch_client::WatchClient;
use tenure_api::pb::etcdserverpb::watch_request::RequestUnion;
use tenure_api::pb::etcdserverpb::{
    WatchCancelRequest, WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchResponse,
};
use tenure_server::Draining;
use tokio::sync::mpsc;
use tonic::codegen::tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::transport::Channel;
use tonic::{Code, Status, Streaming};

use crate::client::{Client, stream_channel};
use crate::cluster::Cluster;
use crate::load::Load;
use crate::{TIME_LIMIT, eventually};

/// The client's end of a `Watch` stream, which can carry several watches.
pub(crate) struct Watcher {
    requests: mpsc::UnboundedSender<WatchRequest>,
    responses: Streaming<WatchResponse>,
}

impl Watcher {
    pub(crate) async fn open(port: u16) -> Result<Watcher, Status> {
        let (requests, stream) = mpsc::unbounded_channel();
        let mut client: WatchClient<Channel> = WatchClient::new(stream_channel(port));
        let responses = client.watch(UnboundedReceiverStream::new(stream)).await?.into_inner();
        Ok(Watcher { requests, responses })
    }

    fn ask(&self, request: RequestUnion) {
        // If the member has stopped, reading the next response reports the error.
        let _ = self.requests.send(WatchRequest { request_union: Some(request) });
    }

    pub(crate) fn create(&self, request: WatchCreateRequest) {
        self.ask(RequestUnion::CreateRequest(request));
    }

    pub(crate) async fn next(&mut self) -> Result<WatchResponse, Status> {
        let response = tokio::time::timeout(TIME_LIMIT, self.responses.message())
            .await
            .expect("it speaks in time");
        response?.ok_or_else(|| Status::unknown("a watch has no end of its own"))
    }

    pub(crate) async fn expect(&mut self) -> WatchResponse {
        self.next().await.expect("the stream goes on")
    }
}

/// Returns a request to watch all keys with the prefix `letter` and a slash, from `start_revision`
/// on.
pub(crate) fn prefix(letter: &str, start_revision: i64) -> WatchCreateRequest {
    let key = format!("{letter}/").into();
    let range_end = format!("{letter}0").into();
    WatchCreateRequest { key, range_end, start_revision, ..WatchCreateRequest::default() }
}

fn revision(response: &WatchResponse) -> i64 {
    response.header.as_ref().expect("a header").revision
}

/// A changed key, and the revision of the change.
type Change = (String, i64);

/// The key that the test writes after all other keys, to tell its watchers to stop.
const LAST: &str = "load/last";

/// Watches the keys under `load/` until the final key, `LAST`, is written, and returns the changes.
/// Whenever the stream breaks, resumes on the next member, after the last revision received.
async fn follow(ports: Vec<u16>, first: usize) -> Vec<Change> {
    let mut seen: Vec<Change> = Vec::new();
    let mut next = 1;
    for attempt in first.. {
        let Ok(mut watcher) = Watcher::open(ports[attempt % ports.len()]).await else { continue };
        watcher.create(WatchCreateRequest { progress_notify: true, ..prefix("load", next) });
        while let Ok(response) = watcher.next().await {
            let told = revision(&response);
            assert!(
                response.created || told >= next,
                "nothing is told twice, or of what was not asked for"
            );
            assert!(!response.canceled, "{response:?}");
            for event in response.events {
                let pair = event.kv.expect("an event has a pair");
                assert!(
                    pair.mod_revision >= next,
                    "{} at {} comes after {next}",
                    seen.len(),
                    pair.mod_revision
                );
                seen.push((String::from_utf8(pair.key.to_vec()).expect("text"), pair.mod_revision));
                next = pair.mod_revision + 1;
            }
            if seen.last().is_some_and(|(key, _)| key == LAST) {
                return seen;
            }
        }
    }
    unreachable!("it tries without end")
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn watchers_of_every_member_see_each_change_once_while_leaders_are_killed() {
    let mut cluster = Cluster::in_process(3, |_| ()).await;
    let ports: Vec<u16> = cluster.members.iter().map(|member| member.client_port).collect();
    let watchers: Vec<_> =
        (0..2 * ports.len()).map(|first| tokio::spawn(follow(ports.clone(), first))).collect();
    let load = Load::start(&cluster.clients());
    for _ in 0..3 {
        load.progress(100).await;
        let leader = cluster.leader().await;
        cluster.members[leader].kill();
        load.progress(100).await;
        cluster.start().await;
    }
    let written = load.finish().await;
    cluster.healthy().await;
    let client = cluster.members[0].client();
    written.assert_kept(&client).await;
    client.put(LAST, "v").await.expect("a put");
    // Each key was written once, so the current keys are the complete history.
    let pairs = client.range("load/", "load0").await.expect("a range");
    let key = |key: &[u8]| String::from_utf8(key.to_vec()).expect("text");
    let mut history: Vec<Change> =
        pairs.iter().map(|pair| (key(&pair.key), pair.mod_revision)).collect();
    history.sort_by_key(|&(_, revision)| revision);
    for watcher in watchers {
        let seen = watcher.await.expect("what it is told is in order");
        assert!(seen == history, "{} changes of {}", seen.len(), history.len());
    }
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn a_stream_reports_the_state_of_its_watches() {
    let cluster = Cluster::in_process(1, |_| ()).await;
    let client = cluster.members[0].client();
    let first = client.put("w/a", "1").await.expect("a put");
    client.put("w/a", "2").await.expect("a put");
    let mut watcher = Watcher::open(cluster.members[0].client_port).await.expect("a stream");

    watcher.create(WatchCreateRequest { prev_kv: true, ..prefix("w", first) });
    let created = watcher.expect().await;
    assert!(created.created && created.watch_id == 0 && created.events.is_empty());
    let mut values = Vec::new();
    while values.len() < 2 {
        for event in watcher.expect().await.events {
            let value = |pair: tenure_api::pb::mvccpb::KeyValue| pair.value;
            values.push((event.kv.map(value).expect("a pair"), event.prev_kv.map(value)));
        }
    }
    assert_eq!(values, [("1".into(), None), ("2".into(), Some("1".into()))]);

    // A watch on a future revision gets the next id, 1, which cannot be requested again.
    watcher.create(WatchCreateRequest { watch_id: 0, ..prefix("w", first + 10) });
    assert_eq!(watcher.expect().await.watch_id, 1);
    watcher.create(WatchCreateRequest { watch_id: 1, ..prefix("w", 0) });
    let refused = watcher.expect().await;
    assert!(refused.created && refused.canceled);
    assert_eq!(refused.cancel_reason, "mvcc: duplicate watch ID provided on the WatchStream");
    watcher.ask(RequestUnion::CancelRequest(WatchCancelRequest { watch_id: 1 }));
    let canceled = watcher.expect().await;
    assert!(canceled.canceled && canceled.watch_id == 1);
    watcher.ask(RequestUnion::ProgressRequest(WatchProgressRequest {}));
    let progress = watcher.expect().await;
    assert_eq!((progress.watch_id, revision(&progress)), (-1, first + 1));

    // Compacted revisions cannot be watched.
    client.compact(first + 1).await.expect("a compaction");
    watcher.create(WatchCreateRequest { watch_id: 7, ..prefix("w", first) });
    assert!(watcher.expect().await.created);
    let compacted = watcher.expect().await;
    assert!(compacted.canceled && compacted.watch_id == 7);
    assert_eq!(compacted.compact_revision, first + 1);
}

#[tokio::test]
async fn no_compaction_ends_a_watch_that_is_up_to_date() {
    let cluster = Cluster::with_flags(1, &[]).await;
    let client = cluster.members[0].client();
    let mut watcher = Watcher::open(cluster.members[0].client_port).await.expect("a stream");
    watcher.create(prefix("w", 0));
    let created = revision(&watcher.expect().await);
    for next in created + 1..created + 300 {
        // The put and the compaction arrive together, so the member often applies both before it
        // notifies its watches of the put.
        let (put, _) = tokio::join!(client.put("w/a", "v"), client.compact(next));
        assert_eq!(put.expect("a put"), next);
        let response = watcher.expect().await;
        assert!(!response.canceled && revision(&response) == next, "{response:?}");
    }
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn streams_end_with_a_status_when_their_member_stops() {
    let mut cluster = Cluster::in_process(3, |_| ()).await;
    let mut watcher = Watcher::open(cluster.members[0].client_port).await.expect("a stream");
    watcher.create(prefix("w", 0));
    assert!(watcher.expect().await.created);
    assert!(cluster.members[0].terminate().await.success());
    let status = watcher.next().await.expect_err("it has stopped");
    assert_eq!(
        (status.code(), status.message()),
        (Code::Unavailable, "etcdserver: server stopped")
    );
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn only_a_stream_that_requires_a_leader_ends_without_one() {
    let mut cluster = Cluster::in_process(3, |_| ()).await;
    let port = cluster.members[0].client_port;
    let mut patient = Watcher::open(port).await.expect("a stream");
    patient.create(prefix("w", 0));
    assert!(patient.expect().await.created);
    let (requests, stream) = mpsc::unbounded_channel();
    let mut request = tonic::Request::new(UnboundedReceiverStream::new(stream));
    request.metadata_mut().insert("hasleader", "true".parse().expect("plain text"));
    let responses =
        WatchClient::new(stream_channel(port)).watch(request).await.expect("a stream").into_inner();
    let mut demanding = Watcher { requests, responses };
    demanding.create(prefix("w", 0));
    assert!(demanding.expect().await.created);
    for position in [1, 2] {
        cluster.members[position].kill();
    }
    let status = demanding.next().await.expect_err("nobody leads");
    assert_eq!((status.code(), status.message()), (Code::Unavailable, "etcdserver: no leader"));
    cluster.start().await;
    let put = put_again(&cluster.members[1].client(), "w/a").await;
    assert_eq!(revision(&patient.expect().await), put);
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn a_drained_stream_ends_after_the_progress_of_each_watch() {
    let mut cluster =
        Cluster::in_process(3, |config| config.drain_without_leader = Draining::All).await;
    let mut watcher = Watcher::open(cluster.members[0].client_port).await.expect("a stream");
    // These are more responses than the stream's channel holds.
    for _ in 0..40 {
        watcher.create(prefix("idle", 0));
        assert!(watcher.expect().await.created);
    }
    let last = put_again(&cluster.members[0].client(), "other").await;
    for position in [1, 2] {
        cluster.members[position].kill();
    }
    for watch_id in 0..40 {
        let progress = watcher.expect().await;
        assert_eq!(progress.watch_id, watch_id);
        assert_eq!(progress.header.expect("a header").revision, last);
    }
    assert_eq!(watcher.next().await.expect_err("it ends").code(), Code::Unavailable);
}

/// Retries a put until it is acknowledged, and returns its revision.
async fn put_again(client: &Client, key: &str) -> i64 {
    eventually("a put", async || client.put(key, "v").await.ok()).await
}
