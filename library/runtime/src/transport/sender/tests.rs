//! Tests of sender tasks, on connections that the test establishes.

use std::collections::{BTreeMap, BTreeSet};

use tenure_net::tls::{Tls, TlsProtocol, TlsSettings};
use tenure_peer::{LinkState, Members, RelayFrame, VERSIONS};
use tenure_raft::{Term, Time};
use tenure_replica::LaneBounds;
use tenure_replica::identity::History;
use tokio::io::{AsyncReadExt, DuplexStream, duplex};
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
        lost_members: mpsc::channel(1).0,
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

/// Returns a message with a number, and about `bytes` more.
fn numbered(number: u64, bytes: usize) -> PeerMessage {
    PeerMessage::Forward(tenure_replica::Forward {
        term: Term(1),
        incarnation: 1,
        oldest_attempt: number,
        commands: vec![vec![0; bytes].into()],
    })
}

/// Returns the messages that have arrived at `remote`, without letting another task run.
async fn receive(remote: &mut DuplexStream, decoder: &mut FrameDecoder) -> Vec<PeerMessage> {
    decoder.accept_messages();
    decoder.buffer().reserve(1 << 20);
    tokio::select! {
        biased;
        count = remote.read_buf(decoder.buffer()) => assert!(count.unwrap() > 0),
        () = std::future::ready(()) => {}
    }
    let frames = std::iter::from_fn(|| Some(decode_frame(decoder.next_frame().unwrap()?).unwrap()));
    frames.filter_map(|it| if let Frame::Message(it) = it { Some(it) } else { None }).collect()
}

#[tokio::test(start_paused = true)]
async fn only_a_small_batch_is_written_without_the_sender_task() {
    let (mut queue, mut remote) = spawn_sender(&transport());
    let mut decoder = FrameDecoder::new();
    sleep(MOMENT).await;
    for (bytes, direct_messages) in [(100, 1), (10_000, 0)] {
        assert_eq!(queue.push(Time(0), numbered(1, bytes)), None);
        queue.flush();
        assert_eq!(receive(&mut remote, &mut decoder).await.len(), direct_messages);
    }
    sleep(MOMENT).await;
    assert_eq!(receive(&mut remote, &mut decoder).await, [numbered(1, 10_000)]);
}

#[tokio::test(start_paused = true)]
async fn messages_stay_in_order_and_complete_when_the_socket_fills_up() {
    let (mut queue, mut remote) = spawn_sender(&transport());
    let mut decoder = FrameDecoder::new();
    let mut random = tenure_random::Random::new(1);
    for _ in 0..40 {
        sleep(MOMENT).await;
        // The socket holds about 30 small messages, so a burst may end in a partial write.
        let mut sent = Vec::new();
        for number in 0..25 + random.below(15) {
            sent.push(numbered(number, if random.below(40) == 0 { 20_000 } else { 2_100 }));
            assert_eq!(queue.push(Time(0), sent[sent.len() - 1].clone()), None);
            queue.flush();
            if random.below(20) == 0 {
                tokio::task::yield_now().await;
            }
        }
        let mut received = Vec::new();
        for _ in 0..5 {
            received.extend(receive(&mut remote, &mut decoder).await);
            sleep(MOMENT).await;
        }
        assert!(received == sent, "{} of {} messages", received.len(), sent.len());
    }
}
