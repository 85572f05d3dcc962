//! Tests of the mesh, in which the test carries the frames. Member 2 relays between 1 and 3.

use std::collections::BTreeMap;
use std::pin::pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use tenure_peer::{
    Frame, FrameDecoder, Lane, MAX_PACKET_BYTES, Packet, PacketBody, TUNNEL_WINDOW_BYTES, VERSIONS,
    decode_frame,
};
use tenure_replica::identity::{Hello, History, Incarnation};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::links::MAX_QUEUED_BYTES;
use super::router::{MAX_TUNNELS_PER_PATH, MAX_TUNNELS_PER_RELAY};
use super::*;
use crate::connections::{Connections, Role};

pub(crate) fn id(number: u64) -> NodeId {
    NodeId::new(number).unwrap()
}

/// Returns the output of a future, unless it has to wait.
fn now<T>(future: impl Future<Output = T>) -> Option<T> {
    match pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(output) => Some(output),
        Poll::Pending => None,
    }
}

pub(crate) fn connection(own: u64, peer: u64, process: u64) -> Arc<PeerConnection> {
    let hello = Hello {
        cluster_id: 1,
        from: id(peer),
        directory_id: peer,
        incarnation: Incarnation { number: 1, id: process },
        state_machine: String::new(),
        history: History::default(),
        to: id(own),
        pin: None,
        is_read_replica: false,
        is_removed: false,
    };
    Connections::new(VERSIONS).insert(hello, VERSIONS, Lane::Bulk, Role::Receiving)
}

fn packet(from: u64, to: u64, body: PacketBody) -> RelayFrame {
    RelayFrame::Packet(Packet { from: id(from), to: id(to), tunnel: 0, body })
}

fn full_packet(number: usize) -> RelayFrame {
    let offset = (number * MAX_PACKET_BYTES) as u64;
    packet(1, 3, PacketBody::Data { offset, bytes: vec![0; MAX_PACKET_BYTES].into() })
}

/// Returns the bytes of a tunnel that is closed, or `None` if it is open.
fn rest(tunnel: &mut Tunnel) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    now(tunnel.read_to_end(&mut bytes)).map(|_| bytes)
}

/// The members 1 to 4, each linked with the next.
struct Chain {
    members: BTreeMap<u64, (Mesh, mpsc::UnboundedReceiver<Tunnel>)>,
    wires: BTreeMap<(u64, u64), (Outlet, Inlet)>,
}

impl Chain {
    fn new() -> Chain {
        let members =
            (1..=4).map(|number| (number, Mesh::new(id(number), Lane::Bulk, true))).collect();
        let mut chain = Chain { members, wires: BTreeMap::new() };
        for (from, to) in (1..4).flat_map(|low| [(low, low + 1), (low + 1, low)]) {
            let outlet = chain.mesh(from).outlet(&connection(from, to, 1)).unwrap();
            let inlet = chain.mesh(to).inlet(&connection(to, from, 1)).unwrap();
            chain.wires.insert((from, to), (outlet, inlet));
        }
        chain.settle();
        chain
    }

    fn mesh(&self, number: u64) -> &Mesh {
        &self.members[&number].0
    }

    fn inlet(&mut self, wire: (u64, u64)) -> &mut Inlet {
        &mut self.wires.get_mut(&wire).unwrap().1
    }

    fn take(&mut self, wire: (u64, u64)) -> Vec<RelayFrame> {
        let mut decoder = FrameDecoder::new();
        decoder.accept_messages();
        while now(self.wires.get_mut(&wire).unwrap().0.take(decoder.buffer())).is_some() {}
        let frames = std::iter::from_fn(|| {
            let frame = decode_frame(decoder.next_frame().unwrap()?).unwrap();
            let Frame::Relay(frame) = frame else { panic!("{frame:?}") };
            Some(frame)
        });
        frames.collect()
    }

    fn settle(&mut self) {
        let wires: Vec<_> = self.wires.keys().copied().collect();
        for wire in wires.repeat(8) {
            for frame in self.take(wire) {
                self.inlet(wire).on_frame(frame);
            }
        }
        assert!(wires.into_iter().all(|wire| self.take(wire).is_empty()), "no frame circles");
    }

    fn accepted(&mut self) -> Option<Tunnel> {
        self.settle();
        self.members.get_mut(&3).unwrap().1.try_recv().ok()
    }

    fn tunnel(&mut self) -> [Tunnel; 2] {
        [self.mesh(1).open(id(2), id(3), 0), self.accepted().unwrap()]
    }
}

#[tokio::test(start_paused = true)]
async fn the_window_grows_while_the_path_is_idle_and_shrinks_behind_a_queue() {
    let mut chain = Chain::new();
    let [mut near, mut far] = chain.tunnel();
    for (round_trip_ms, last_bytes) in [(200, TUNNEL_WINDOW_BYTES), (600, window::MIN_BYTES)] {
        let mut bytes = 0;
        for round in 0..10 {
            let data = vec![round; MAX_PACKET_BYTES];
            bytes = std::iter::from_fn(|| now(near.write(&data))).map(Result::unwrap).sum();
            chain.settle();
            tokio::time::advance(Duration::from_millis(round_trip_ms)).await;
            let mut read = vec![99; bytes];
            now(far.read_exact(&mut read)).unwrap().unwrap();
            assert_eq!(read, vec![round; bytes]);
            chain.settle();
            tokio::time::advance(Duration::from_secs(1)).await;
        }
        assert_eq!(bytes, last_bytes);
    }
}

/// Returns the share of the time for which a tunnel with an endless supply of data occupies a link
/// that needs `byte_time` for each byte.
async fn share_of_link(byte_time: Duration) -> f64 {
    let mut chain = Chain::new();
    let [mut near, mut far] = chain.tunnel();
    let data = vec![0; MAX_PACKET_BYTES];
    let began = tokio::time::Instant::now();
    let mut busy = Duration::ZERO;
    for round in 0..50 {
        // The first byte measures the round trip of the idle path.
        let bytes = near.write(if round == 0 { &data[..1] } else { &data }).await.unwrap();
        chain.settle();
        let transmission = byte_time * bytes as u32;
        tokio::time::advance(transmission).await;
        busy += transmission;
        now(far.read_exact(&mut vec![0; bytes])).unwrap().unwrap();
        chain.settle();
    }
    busy.div_duration_f64(began.elapsed())
}

#[tokio::test(start_paused = true)]
async fn a_tunnel_leaves_most_of_a_thin_link_to_others_and_never_pauses_on_a_fast_one() {
    // The links carry 400 kbit/s and 100 Mbit/s.
    let thin = share_of_link(Duration::from_micros(20)).await;
    assert!((0.3..0.37).contains(&thin), "{thin}");
    let fast = share_of_link(Duration::from_nanos(80)).await;
    assert!(fast > 0.99, "{fast}");
}

#[test]
fn a_lost_packet_closes_the_tunnel_without_a_gap_in_the_stream() {
    let mut chain = Chain::new();
    let [mut near, mut far] = chain.tunnel();
    for byte in 1..=3 {
        now(near.write_u8(byte)).unwrap().unwrap();
        if byte == 2 {
            chain.take((1, 2));
        }
        chain.settle();
    }
    assert_eq!(rest(&mut far), Some(vec![1]));
    assert_eq!(rest(&mut near), Some(vec![]));
}

#[test]
fn silence_in_any_direction_of_a_path_closes_both_ends() {
    for wire in [(1, 2), (2, 1), (2, 3), (3, 2)] {
        let mut chain = Chain::new();
        let mut ends = chain.tunnel();
        for is_silent in [true, false] {
            chain.inlet(wire).set_silent(is_silent);
            chain.settle();
            assert!(ends.iter_mut().all(|end| rest(end).is_some()));
            assert_eq!(chain.mesh(1).routes().borrow().needs_relay(id(3)), !is_silent);
            assert_eq!(chain.mesh(3).routes().borrow().needs_relay(id(1)), !is_silent);
        }
    }
}

#[test]
fn a_relay_forwards_only_the_packets_of_the_sender_itself() {
    let mut chain = Chain::new();
    assert!(!chain.mesh(1).routes().borrow().needs_relay(id(4)));
    chain.inlet((2, 3)).on_frame(packet(1, 4, PacketBody::Open));
    assert_eq!(chain.take((3, 4)), []);
}

#[test]
fn a_relay_ignores_copies_and_strangers() {
    for (peer, process) in [(1, 2), (9, 1)] {
        let mut chain = Chain::new();
        let inlet = chain.mesh(2).inlet(&connection(2, peer, process)).unwrap();
        let state = tenure_peer::LinkState { hears_receiver: true, linked: [].into() };
        inlet.on_frame(RelayFrame::LinkState(state));
        inlet.on_frame(packet(peer, 3, PacketBody::Open));
        assert_eq!(chain.take((2, 3)), []);
    }
}

#[test]
fn an_end_that_ignores_the_window_is_disconnected() {
    let mut chain = Chain::new();
    let [_near, mut far] = chain.tunnel();
    for number in 0..=TUNNEL_WINDOW_BYTES / MAX_PACKET_BYTES {
        chain.inlet((2, 3)).on_frame(full_packet(number));
    }
    assert_eq!(rest(&mut far).unwrap().len(), TUNNEL_WINDOW_BYTES);

    let mut chain = Chain::new();
    let [_near, mut far] = chain.tunnel();
    chain.inlet((2, 3)).on_frame(packet(1, 3, PacketBody::Consumed(u64::MAX)));
    now(far.write_u8(0)).unwrap().unwrap_err();
}

#[test]
fn a_full_queue_refuses_packets_and_only_delays_the_link_state() {
    let mut chain = Chain::new();
    for number in 0..MAX_QUEUED_BYTES / MAX_PACKET_BYTES {
        chain.inlet((1, 2)).on_frame(full_packet(number));
    }
    assert_eq!(chain.take((2, 1)), [packet(3, 1, PacketBody::Close)]);
    while chain.take((2, 1)).is_empty() {
        chain.inlet((1, 2)).on_frame(packet(1, 3, PacketBody::Close));
    }
    chain.wires.remove(&(1, 2));
    chain.settle();
    assert!(!chain.mesh(3).routes().borrow().needs_relay(id(1)));
}

#[test]
fn no_peer_or_relay_takes_the_tunnels_of_another() {
    let chain = Chain::new();
    let peers = 10..100;
    for relay in [2, 4] {
        let inlet = &chain.wires[&(relay, 3)].1;
        let accepted = &chain.members[&3].1;
        let linked = peers.clone().map(id).collect();
        let state = tenure_peer::LinkState { hears_receiver: true, linked };
        inlet.on_frame(RelayFrame::LinkState(state));
        let flood = |peer| {
            let before = accepted.len();
            for tunnel in 0..10 {
                let open = Packet { from: id(peer), to: id(3), tunnel, body: PacketBody::Open };
                inlet.on_frame(RelayFrame::Packet(open));
            }
            accepted.len() - before
        };
        let opened: Vec<_> = peers.clone().map(flood).collect();
        assert_eq!(opened[..2], [MAX_TUNNELS_PER_PATH; 2]);
        assert_eq!(opened.iter().sum::<usize>(), MAX_TUNNELS_PER_RELAY);
    }
}
