//! Routes packets: forwards those between two peers, and keeps the ends of this member's tunnels.
//!
//! A relay has no state for a tunnel. The two ends do the flow control, and close the tunnel when a
//! link of its path goes down or a packet is lost. Nothing is retransmitted.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Poll, Waker};

use bytes::{Buf, Bytes, BytesMut};
use tenure_peer::{
    Lane, MAX_LINKS, MAX_PACKET_BYTES, Packet, PacketBody, RelayFrame, TUNNEL_WINDOW_BYTES,
};
use tenure_raft::NodeId;
use tokio::io::ReadBuf;
use tokio::sync::watch;
use tokio::time::Instant;

use super::links::{ConnectionId, Links, Routes};
use super::window::{self, SendWindow};

/// The maximum number of inbound tunnels from one peer through one relay. A peer needs one, but may
/// open the next before the end of the last is noticed.
pub(super) const MAX_TUNNELS_PER_PATH: usize = 4;
/// The maximum number of inbound tunnels through one relay: one for each link that it can list. No
/// limit spans relays, because a relay can name any peer, and could lock out the others.
pub(super) const MAX_TUNNELS_PER_RELAY: usize = MAX_LINKS;
/// The number of bytes that an end reads before it tells the other.
const REPORT_BYTES: u64 = window::MIN_BYTES as u64 / 2;

/// The id of a tunnel, at one of its ends.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct TunnelId {
    pub(super) relay: NodeId,
    pub(super) peer: NodeId,
    pub(super) number: u64,
}

/// This member's end of a tunnel. Offsets count the bytes since the tunnel was opened.
struct End {
    is_inbound: bool,
    is_closed: bool,
    unread: BytesMut,
    read_offset: u64,
    /// The `read_offset` that the other end was last told.
    reported_offset: u64,
    window: SendWindow,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

impl End {
    fn new(lane: Lane) -> End {
        End {
            is_inbound: false,
            is_closed: false,
            unread: BytesMut::new(),
            read_offset: 0,
            reported_offset: 0,
            window: SendWindow::new(lane),
            reader: None,
            writer: None,
        }
    }

    /// Handles a packet from the other end. Returns false if the tunnel must be closed.
    fn on_packet(&mut self, body: PacketBody) -> bool {
        match body {
            PacketBody::Data { offset, bytes }
                if offset == self.read_offset + self.unread.len() as u64
                    && self.unread.len() + bytes.len() <= TUNNEL_WINDOW_BYTES =>
            {
                self.unread.extend_from_slice(&bytes);
                wake(&mut self.reader);
            }
            PacketBody::Consumed(offset) if self.window.on_consumed(offset) => {
                wake(&mut self.writer);
            }
            PacketBody::Open
            | PacketBody::Data { .. }
            | PacketBody::Consumed(_)
            | PacketBody::Close => return false,
        }
        true
    }
}

fn wake(waker: &mut Option<Waker>) {
    if let Some(waker) = waker.take() {
        waker.wake();
    }
}

/// A router that the tasks of one lane share.
#[derive(Clone)]
pub(super) struct SharedRouter(Arc<Mutex<Router>>);

impl SharedRouter {
    pub(super) fn new(own_id: NodeId, lane: Lane) -> SharedRouter {
        SharedRouter(Arc::new(Mutex::new(Router {
            own_id,
            lane,
            links: Links::default(),
            is_announced: true,
            routes: watch::Sender::default(),
            ends: BTreeMap::new(),
        })))
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Router> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The links and tunnels of one lane.
pub(super) struct Router {
    own_id: NodeId,
    lane: Lane,
    links: Links,
    /// Whether the current link state is queued for all peers.
    is_announced: bool,
    pub(super) routes: watch::Sender<Routes>,
    ends: BTreeMap<TunnelId, End>,
}

impl Router {
    // ---- Links ----------------------------------------------------------------------------------

    /// Changes the links, tells the peers, and closes the tunnels that have lost their path.
    pub(super) fn change_links<T>(&mut self, change: impl FnOnce(&mut Links) -> T) -> T {
        let result = change(&mut self.links);
        let routes = self.links.routes();
        self.is_announced = self.links.announce(&routes);
        if *self.routes.borrow() != routes {
            self.routes.send_replace(routes);
            let lost: Vec<_> = self.ends.keys().copied().filter(|&id| !self.has_path(id)).collect();
            for id in lost {
                self.close(id);
            }
        }
        result
    }

    pub(super) fn on_queue_space(&mut self) {
        if !self.is_announced {
            self.is_announced = self.links.announce(&self.routes.borrow());
        }
    }

    fn has_path(&self, id: TunnelId) -> bool {
        self.routes.borrow().relays(id.peer).any(|relay| relay == id.relay)
    }

    // ---- Packets --------------------------------------------------------------------------------

    /// Handles a frame from the connection `source`. Returns the tunnel that it has opened, if any.
    pub(super) fn on_frame(&mut self, source: ConnectionId, frame: RelayFrame) -> Option<TunnelId> {
        let is_heard = self.links.heard(source.peer).is_some_and(|(heard, _)| heard == source);
        match frame {
            RelayFrame::LinkState(state) => self.change_links(|it| it.on_link_state(source, state)),
            RelayFrame::Packet(packet) if is_heard && packet.to == self.own_id => {
                let id = TunnelId { relay: source.peer, peer: packet.from, number: packet.tunnel };
                return self.deliver(id, packet.body).then_some(id);
            }
            RelayFrame::Packet(packet) if is_heard && packet.from == source.peer => {
                self.forward(packet);
            }
            RelayFrame::Packet(_) => {}
        }
        None
    }

    /// Passes a packet on to its receiver, or else closes its tunnel at the sender.
    fn forward(&self, packet: Packet) {
        let Packet { from, to, tunnel, .. } = packet;
        if !(self.routes.borrow().is_direct(to) && self.links.send(to, packet)) {
            self.links.send(from, Packet { from: to, to: from, tunnel, body: PacketBody::Close });
        }
    }

    /// Handles a packet for this member. Returns whether it has opened a tunnel.
    fn deliver(&mut self, id: TunnelId, body: PacketBody) -> bool {
        if let Some(end) = self.ends.get_mut(&id) {
            if !end.is_closed && !end.on_packet(body) {
                self.close(id);
            }
            return false;
        }
        let opens = body == PacketBody::Open && self.has_path(id) && self.has_room_for(id);
        if opens {
            self.ends.insert(id, End { is_inbound: true, ..End::new(self.lane) });
        } else if body != PacketBody::Close {
            self.send(id, PacketBody::Close);
        }
        opens
    }

    fn has_room_for(&self, new: TunnelId) -> bool {
        let of_relay = self.ends.iter().filter(|(id, end)| end.is_inbound && id.relay == new.relay);
        let of_path = of_relay.clone().filter(|(id, _)| id.peer == new.peer);
        of_path.count() < MAX_TUNNELS_PER_PATH && of_relay.count() < MAX_TUNNELS_PER_RELAY
    }

    /// Sends a packet to the other end of a tunnel, or else closes the tunnel.
    fn send(&mut self, id: TunnelId, body: PacketBody) {
        let packet = Packet { from: self.own_id, to: id.peer, tunnel: id.number, body };
        if !self.links.send(id.relay, packet) {
            self.close(id);
        }
    }

    // ---- Tunnels --------------------------------------------------------------------------------

    pub(super) fn open(&mut self, id: TunnelId) {
        let is_closed = !self.has_path(id);
        self.ends.insert(id, End { is_closed, ..End::new(self.lane) });
        if !is_closed {
            self.send(id, PacketBody::Open);
        }
    }

    /// Closes a tunnel. Each end can still read the bytes that it has received.
    pub(super) fn close(&mut self, id: TunnelId) {
        if let Some(end) = self.ends.get_mut(&id).filter(|end| !end.is_closed) {
            end.is_closed = true;
            wake(&mut end.reader);
            wake(&mut end.writer);
            self.send(id, PacketBody::Close);
        }
    }

    pub(super) fn remove(&mut self, id: TunnelId) {
        self.close(id);
        self.ends.remove(&id);
    }

    pub(super) fn has_tunnel_from(&self, peer: NodeId) -> bool {
        let is_in_use = |end: &End| end.is_inbound && !end.is_closed && end.read_offset > 0;
        self.ends.iter().any(|(id, end)| id.peer == peer && is_in_use(end))
    }

    /// Moves received bytes to `out`. Moves none at the end of the stream.
    pub(super) fn read(&mut self, id: TunnelId, out: &mut ReadBuf<'_>, waker: &Waker) -> Poll<()> {
        let Some(end) = self.ends.get_mut(&id) else { return Poll::Ready(()) };
        if end.unread.is_empty() && !end.is_closed {
            end.reader = Some(waker.clone());
            return Poll::Pending;
        }
        let count = end.unread.len().min(out.remaining());
        out.put_slice(&end.unread[..count]);
        end.unread.advance(count);
        end.read_offset += count as u64;
        // The first report measures the round trip, before the tunnel has filled any queue.
        let unreported = end.read_offset - end.reported_offset;
        if unreported >= REPORT_BYTES || unreported > 0 && end.reported_offset == 0 {
            end.reported_offset = end.read_offset;
            let report = PacketBody::Consumed(end.read_offset);
            self.send(id, report);
        }
        Poll::Ready(())
    }

    /// Returns the time until which an open tunnel must not write, if it is in a pause.
    pub(super) fn paused_until(&self, id: TunnelId) -> Option<Instant> {
        self.ends.get(&id).filter(|end| !end.is_closed)?.window.paused_until()
    }

    /// Sends as much of `data` as fits into one packet and the window, and returns its size.
    pub(super) fn write(
        &mut self,
        id: TunnelId,
        data: &[u8],
        waker: &Waker,
    ) -> Poll<io::Result<usize>> {
        let Some(end) = self.ends.get_mut(&id).filter(|end| !end.is_closed) else {
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        };
        let window = end.window.free_bytes();
        if window == 0 {
            end.writer = Some(waker.clone());
            return Poll::Pending;
        }
        let count = data.len().min(window).min(MAX_PACKET_BYTES);
        let offset = end.window.on_sent(count);
        self.send(id, PacketBody::Data { offset, bytes: Bytes::copy_from_slice(&data[..count]) });
        Poll::Ready(Ok(count))
    }
}
