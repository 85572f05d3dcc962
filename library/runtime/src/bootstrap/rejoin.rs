//! Finds the members that were added or have moved while this member was away.
//!
//! Normally the leader connects, and sends the missing entries. But if only this member can dial,
//! and its log lacks the leader's address, it must get that address from another member.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tenure_net::Url;
use tenure_peer::{MemberAddress, Members};
use tenure_replica::identity::Relation;
use tokio::time::{sleep, timeout};

use super::join::ask;
use crate::input::Input;
use crate::transport::handshake::parse_reported_urls;
use crate::transport::member_list::{MemberList, TransportContext};
use crate::transport::peers::MAX_UNKNOWN_PEERS;

/// The time without a leader before each round of requests, and the timeout of a request.
const INTERVAL: Duration = Duration::from_secs(3);

/// Polls the peers' member lists while this member has no leader, and has the event loop dial the
/// members that are new to it. Ends with the event loop.
pub(crate) async fn discover_members(transport: Arc<TransportContext>) {
    let mut leadership = transport.leadership.clone();
    while leadership.wait_for(|it| it.leader_id.is_none()).await.is_ok() {
        sleep(INTERVAL).await;
        let own = transport.member_list.borrow().clone();
        let listed = own.members.values().flat_map(|member| &member.peer_urls);
        let others = listed.filter(|url| !own.own_urls.contains(url));
        let urls: BTreeSet<Url> = others.filter_map(|url| url.parse().ok()).collect();
        for url in urls {
            if leadership.borrow().leader_id.is_some() {
                break;
            }
            let is_read_replica = leadership.borrow().is_read_replica;
            let request = ask(&url, &transport.host, &transport.tls, is_read_replica);
            let response = timeout(INTERVAL, request).await;
            let Ok(Ok(theirs)) = response else { continue };
            dial_members(news(&own, theirs), &transport).await;
        }
    }
}

/// Has the event loop dial `members`. If they are too many, it dials a random part of them, so that
/// some round finds the leader.
async fn dial_members(mut members: Vec<MemberAddress>, transport: &TransportContext) {
    let is_partial = members.len() > MAX_UNKNOWN_PEERS;
    if is_partial {
        let first = transport.host.random() % members.len() as u64;
        members.rotate_left(first as usize);
        members.truncate(MAX_UNKNOWN_PEERS);
    }
    for member in members {
        let urls = parse_reported_urls(&member.peer_urls);
        if !urls.is_empty() {
            let _ = transport.inputs.send(Input::Discovered { peer: member.id, urls }).await;
        }
    }
    if is_partial {
        // Let them connect before the next part evicts them.
        sleep(INTERVAL).await;
    }
}

/// Returns the other members in `theirs` that `own` lacks, or lists with other URLs.
fn news(own: &MemberList, mut theirs: Members) -> Vec<MemberAddress> {
    let is_same_cluster = theirs.cluster_id == own.for_joiners.cluster_id
        && theirs.history.compare(&own.for_joiners.history) == Relation::Same;
    theirs.members.retain(|MemberAddress { id, peer_urls, .. }| {
        is_same_cluster
            && *id != own.own_id
            && !own.removed.contains(id)
            && !peer_urls.iter().any(|url| own.own_urls.contains(url))
            && own.members.get(id).is_none_or(|known| known.peer_urls != *peer_urls)
    });
    theirs.members
}
