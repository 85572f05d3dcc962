//! Raft messages in POST requests, for an etcd member that cannot connect to this member, and so
//! has requested no stream.

use bytes::Bytes;
use futures_util::stream::{FuturesUnordered, StreamExt};
use hyper::Method;
use prost::Message;
use tenure_net::Url;
use tenure_raft::NodeId;
use tokio::sync::mpsc;

use super::client::{self, CLUSTER_ID};
use super::{Shared, lock};
use crate::format::members::hex;
use crate::format::raftpb::{self, kind};

/// Maximum number of messages in each queue, as in etcd.
const MAX_QUEUED: usize = 64;
/// Maximum number of concurrent requests, apart from proposals, which stay in order. One request
/// per round trip would not keep up with the heartbeats of a distant leader.
const MAX_IN_FLIGHT: usize = 8;

/// The queues of the messages to post to one etcd member.
pub(super) struct Pipeline {
    /// etcd holds a proposal's request while it has no leader, which must not delay a vote.
    proposals: mpsc::Sender<Bytes>,
    others: mpsc::Sender<Bytes>,
}

impl Pipeline {
    /// Queues a message. Returns `false` if it will certainly not be sent.
    pub(super) fn push(&self, message: &raftpb::Message) -> bool {
        let queue = if message.kind == kind::PROPOSE { &self.proposals } else { &self.others };
        queue.try_send(message.encode_to_vec().into()).is_ok()
    }
}

/// Posts the messages for `peer` to `url`, until the future is dropped.
pub(super) async fn run(shared: &Shared, peer: NodeId, url: &Url) {
    let (proposals, queued_proposals) = mpsc::channel(MAX_QUEUED);
    let (others, queued_others) = mpsc::channel(MAX_QUEUED);
    lock(&shared.pipelines).insert(peer, Pipeline { proposals, others });
    tokio::join!(
        post_all(shared, url, queued_proposals, 1),
        post_all(shared, url, queued_others, MAX_IN_FLIGHT),
    );
}

async fn post_all(shared: &Shared, url: &Url, mut queue: mpsc::Receiver<Bytes>, limit: usize) {
    let mut in_flight = FuturesUnordered::new();
    loop {
        tokio::select! {
            Some(message) = queue.recv(), if in_flight.len() < limit => {
                in_flight.push(post(shared, url, message));
            }
            Some(()) = in_flight.next() => {}
            else => return,
        }
    }
}

async fn post(shared: &Shared, url: &Url, message: Bytes) {
    let mut request = client::request(Method::POST, "/raft", message);
    let cluster_id = format!("{:x}", shared.cluster_id);
    for (name, value) in [(CLUSTER_ID, cluster_id), ("x-server-from", hex(shared.member_id))] {
        request.headers_mut().insert(name, value.parse().expect("hexadecimal digits"));
    }
    // A failed request is a lost message. A retry could execute a proposal twice.
    let _ = shared.client.call(url, request, shared.request_timeout).await;
}
