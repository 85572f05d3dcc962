//! Tests links with sockets in place of members. The dialer is member 0, and the target member 1.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use tokio::io::AsyncWriteExt;
use tokio::time::timeout;

use super::*;
use crate::{Dialer, Handshake, Outage};

const TIME_LIMIT: Duration = Duration::from_secs(30);
const DELAY: Duration = Duration::from_millis(100);

/// A network of three members, and the listener of member 1.
struct Rig {
    network: Network,
    listener: TcpListener,
    proxy: SocketAddr,
}

impl Rig {
    async fn start(dialer: Dialer) -> Rig {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let target = listener.local_addr().expect("an address");
        let listen = SocketAddr::from(([127, 0, 0, 2], target.port()));
        let route = Route { listen, target, to: 1, dialer, waits_for_target: false };
        let network = Network::start(3, vec![route], Link::OPEN).expect("a network");
        Rig { network, listener, proxy: listen }
    }

    /// Starts a proxy that reads a handshake, which is one of the words below.
    async fn with_handshake() -> Rig {
        let parse = |received: &[u8]| match received.first_chunk() {
            None => Handshake::Incomplete,
            Some(b"send") => Handshake::Member(0, Direction::FromDialer),
            Some(b"recv") => Handshake::Member(0, Direction::ToDialer),
            Some(b"both") => Handshake::Member(0, Direction::Both),
            Some(_) => Handshake::Unknown,
        };
        Rig::start(Dialer::ByHandshake(Arc::new(parse))).await
    }

    async fn dial(&self, handshake: &[u8]) -> TcpStream {
        let mut dialed = TcpStream::connect(self.proxy).await.expect("a proxy");
        send(&mut dialed, handshake).await;
        dialed
    }

    async fn accept(&self) -> TcpStream {
        let accepted = timeout(TIME_LIMIT, self.listener.accept()).await.expect("in time");
        accepted.expect("a connection").0
    }

    /// Returns both ends of a new connection, after its handshake has arrived.
    async fn connect(&self, handshake: &[u8]) -> (TcpStream, TcpStream) {
        let dialed = self.dial(handshake).await;
        let mut accepted = self.accept().await;
        arrives(&mut accepted, handshake).await;
        (dialed, accepted)
    }

    fn set(&self, from: usize, to: usize, new: Link) {
        self.network.update(from, to, |link| *link = new);
    }

    /// Waits until a connection has lost data on the link from member 0 to member 1. Each of its
    /// directions watches the link for a reset, and after a loss also for the end of the outage.
    async fn await_loss(&self, directions: usize) {
        while self.network.shared.pipes[0][1].link.receiver_count() <= directions {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }
}

async fn send(stream: &mut TcpStream, bytes: &[u8]) {
    stream.write_all(bytes).await.expect("the proxy reads");
}

async fn arrives(stream: &mut TcpStream, expected: &[u8]) {
    let mut found = vec![0; expected.len()];
    timeout(TIME_LIMIT, stream.read_exact(&mut found)).await.expect("in time").expect("it arrives");
    assert_eq!(found, expected);
}

async fn nothing_arrives(stream: &mut TcpStream) {
    let read = timeout(2 * DELAY, stream.read_u8()).await;
    assert!(read.is_err(), "{read:?}");
}

async fn is_closed(stream: &mut TcpStream) {
    let read = timeout(TIME_LIMIT, stream.read_u8()).await.expect("it is closed");
    assert!(read.is_err(), "{read:?}");
}

#[tokio::test]
async fn an_open_link_carries_both_ways() {
    let rig = Rig::start(Dialer::Only(0)).await;
    let (mut from, mut to) = rig.connect(b"there").await;
    send(&mut to, b"back").await;
    arrives(&mut from, b"back").await;
    drop(from);
    is_closed(&mut to).await;
}

#[tokio::test]
async fn a_stalled_link_delivers_late_and_only_its_own_direction_stalls() {
    let rig = Rig::with_handshake().await;
    let (mut from, mut to) = rig.connect(b"send").await;
    rig.set(1, 0, Link::broken(Outage::Stall));
    send(&mut from, b"other way").await;
    arrives(&mut to, b"other way").await;
    send(&mut to, b"back").await;
    arrives(&mut from, b"back").await;
    rig.set(0, 1, Link::broken(Outage::Stall));
    send(&mut from, b"late").await;
    drop(from);
    nothing_arrives(&mut to).await;
    rig.set(0, 1, Link::OPEN);
    arrives(&mut to, b"late").await;
    is_closed(&mut to).await;
}

#[tokio::test]
async fn a_dialer_that_receives_uses_only_the_link_to_itself() {
    let rig = Rig::with_handshake().await;
    rig.set(0, 1, Link::broken(Outage::Reset));
    let (mut dialed, mut accepted) = rig.connect(b"recv").await;
    rig.set(1, 0, Link::broken(Outage::Stall));
    send(&mut accepted, b"late").await;
    nothing_arrives(&mut dialed).await;
}

#[tokio::test]
async fn dropping_link_loses_data_and_closes_connections_when_repaired() {
    let rig = Rig::with_handshake().await;
    let (mut from, mut to) = rig.connect(b"send").await;
    rig.set(0, 1, Link::broken(Outage::Drop));
    send(&mut from, b"lost").await;
    timeout(TIME_LIMIT, rig.await_loss(2)).await.expect("the data is dropped");
    nothing_arrives(&mut to).await;
    rig.set(0, 1, Link::OPEN);
    is_closed(&mut to).await;
    is_closed(&mut from).await;
}

#[tokio::test]
async fn dropping_link_hides_the_close_until_it_is_repaired() {
    let rig = Rig::with_handshake().await;
    let (mut from, mut to) = rig.connect(b"both").await;
    rig.network.update_between(1, &[0], |link| link.outage = Some(Outage::Drop));
    send(&mut from, b"lost").await;
    drop(from);
    timeout(TIME_LIMIT, rig.await_loss(1)).await.expect("the data is dropped");
    nothing_arrives(&mut to).await;
    rig.network.update_between(1, &[0], |link| link.outage = None);
    is_closed(&mut to).await;
}

#[tokio::test]
async fn a_new_connection_waits_for_the_end_of_a_silent_outage() {
    for outage in [Outage::Stall, Outage::Drop] {
        let rig = Rig::start(Dialer::Only(0)).await;
        rig.set(0, 1, Link::broken(outage));
        let _dialed = rig.dial(b"first").await;
        assert!(timeout(2 * DELAY, rig.listener.accept()).await.is_err(), "{outage:?}");
        rig.set(0, 1, Link::OPEN);
        arrives(&mut rig.accept().await, b"first").await;
    }
}

#[tokio::test]
async fn resetting_link_closes_existing_and_new_connections() {
    let rig = Rig::with_handshake().await;
    let (mut from, mut to) = rig.connect(b"send").await;
    rig.set(0, 1, Link::broken(Outage::Reset));
    is_closed(&mut from).await;
    is_closed(&mut to).await;
    is_closed(&mut rig.dial(b"send").await).await;
    rig.set(0, 1, Link::OPEN);
    rig.connect(b"send").await;
}

#[tokio::test]
async fn garbage_arrives_during_an_outage() {
    let rig = Rig::with_handshake().await;
    rig.network.update_between(1, &[0, 2], |link| link.outage = Some(Outage::Reset));
    rig.connect(b"garbage").await;
    drop(rig.dial(b"se").await);
    arrives(&mut rig.accept().await, b"se").await;
}

#[tokio::test]
async fn slow_link_delays_delivery() {
    let rig = Rig::with_handshake().await;
    let (mut from, mut to) = rig.connect(b"send").await;
    rig.set(0, 1, Link::delayed(DELAY));
    let sent = Instant::now();
    send(&mut from, b"slow").await;
    arrives(&mut to, b"slow").await;
    assert!(sent.elapsed() >= DELAY);
}

#[tokio::test]
async fn both_directions_of_a_known_process_are_delayed_while_another_link_is_cut() {
    let rig = Rig::start(Dialer::ByProcess).await;
    // Here this process is member 2.
    let parent = std::os::unix::process::parent_id();
    rig.network.identify(vec![parent, parent, std::process::id()]);
    rig.network.update_between(0, &[1, 2], |link| link.outage = Some(Outage::Drop));
    rig.network.update_between(2, &[1], |link| link.delay = DELAY);
    let (mut from, mut to) = rig.connect(b"first").await;
    let began = Instant::now();
    send(&mut from, b"there").await;
    arrives(&mut to, b"there").await;
    send(&mut to, b"back").await;
    arrives(&mut from, b"back").await;
    assert!(began.elapsed() >= 2 * DELAY);
}

#[tokio::test]
async fn an_unknown_process_is_turned_away() {
    let rig = Rig::start(Dialer::ByProcess).await;
    rig.network.identify(vec![std::os::unix::process::parent_id()]);
    is_closed(&mut rig.dial(b"").await).await;
}

#[tokio::test]
async fn a_throttled_link_takes_time_for_each_byte_in_addition_to_its_delay() {
    let rig = Rig::start(Dialer::Only(0)).await;
    let (mut from, mut to) = rig.connect(b"first").await;
    rig.set(0, 1, Link { delay: DELAY, ..Link::throttled(20_000) });
    let began = Instant::now();
    send(&mut from, &[7; 4000]).await;
    arrives(&mut to, &[7; 4000]).await;
    assert!(began.elapsed() >= DELAY + Duration::from_millis(200));
}

#[tokio::test]
async fn the_connections_of_a_throttled_link_share_its_bandwidth() {
    let rig = Rig::with_handshake().await;
    rig.set(0, 1, Link::throttled(1_000_000));
    let first = rig.connect(b"send").await;
    let second = rig.connect(b"send").await;
    let bytes = vec![7; 150_000];
    let transfer = async |(mut from, mut to): (TcpStream, TcpStream)| {
        tokio::join!(send(&mut from, &bytes), arrives(&mut to, &bytes));
    };
    let began = Instant::now();
    tokio::join!(transfer(first), transfer(second));
    assert!(began.elapsed() >= Duration::from_millis(299), "{:?}", began.elapsed());
}
