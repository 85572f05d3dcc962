//! Tests of sender tasks, on connections that the test establishes.

use std::collections::{BTreeMap, BTreeSet};

use tenure_net::tls::{Tls, TlsProtocol, TlsSettings};
use tenure_peer::{LinkState, Members, RelayFrame, VERSIONS};
use tenure_replica::LaneBounds;
use tenure_replica::identity::History;
use tokio::io::{DuplexStream, duplex};
use tokio::sync::Mutex;
use tokio_util::either::Either;

use super::*;
use crate::connections::Connections;
use crate::host::Host;
use crate::metrics::Metrics;
use crate::transport::member_list::MemberList;
use crate::transport::mesh::Mesh;
use crate::transport::mesh::tests::{connection, id};
use crate::transport::queue::{QueueSender, queue};
use crate::view::Leadership;

/// A wait in which the tasks run, and no keepalive is due.
const MOMENT: Duration = Duration::from_millis(1);

/// Returns the transport of member 1, without an event loop.
fn transport() -> Arc<TransportContext> {
    let member_list = MemberList {
        own_id: id(1),
        members: BTreeMap::new(),
        removed: BTreeSet::new(),
        own_urls: Vec::new(),
        for_joiners: Members {
            cluster_id: 1,
            members: Vec::new(),
            history: History::default(),
            has_leader: false,
        },
    };
    Arc::new(TransportContext {
        host: Host::default(),
        inputs: mpsc::channel(1).0,
        member_list: watch::channel(member_list).1,
        leadership: watch::channel(Leadership::default()).1,
        tls: Tls::for_urls(&TlsSettings::default(), &TlsProtocol::default(), &[]).unwrap(),
        listen_urls: Vec::new(),
        connections: Connections::new(VERSIONS),
        urgent_mesh: Mesh::new(id(1), Lane::Urgent, true).0,
        bulk_mesh: Mesh::new(id(1), Lane::Bulk, true).0,
        was_dialed: false.into(),
        moved: [].into(),
        standing: Mutex::default(),
    })
}

/// Spawns a sender that has just completed its handshake with member 2. Returns its queue, and the
/// peer's end of the connection.
fn spawn_sender(transport: &Arc<TransportContext>) -> (QueueSender, DuplexStream) {
    let (queue, messages) = queue(LaneBounds::BULK);
    let mut sender = Sender {
        peer: id(2),
        lane: Lane::Bulk,
        urls: watch::channel(Vec::new()).1,
        transport: transport.clone(),
        messages,
        link: Metrics::new(id(1)).peers.add(id(2)).0,
    };
    let (local, remote) = duplex(1 << 16);
    let established = Established {
        stream: Stream::Plain(Either::Right(Either::Right(Box::new(local)))),
        decoder: FrameDecoder::default(),
        connection: connection(1, 2, 1),
    };
    tokio::spawn(async move { sender.pump(established, &mut mpsc::channel(1).1).await });
    (queue, remote)
}

#[tokio::test(start_paused = true)]
async fn a_link_stays_in_the_mesh_if_a_retired_sender_connects_after_its_successor() {
    let transport = transport();
    let routes = transport.bulk_mesh.routes();
    let inlet = transport.bulk_mesh.inlet(&connection(1, 2, 1)).unwrap();
    let state = LinkState { hears_receiver: true, linked: BTreeSet::new() };
    inlet.on_frame(RelayFrame::LinkState(state));
    let _successor = spawn_sender(&transport);
    sleep(MOMENT).await;
    assert!(routes.borrow().is_direct(id(2)));

    let (retired_queue, _remote) = spawn_sender(&transport);
    drop(retired_queue);
    sleep(MOMENT).await;
    assert!(routes.borrow().is_direct(id(2)), "the retired sender has taken the link down");
}
