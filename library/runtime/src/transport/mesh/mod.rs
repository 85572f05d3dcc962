//! The mesh of one lane: knows which direct links work, forwards packets between peers, and
//! provides tunnels through them.
//!
//! Only direct connections are part of the mesh, so a path has at most one relay. The mesh does not
//! know sockets, or what a tunnel carries: the tasks of the connections drive it, through an
//! [`Outlet`] or an [`Inlet`].

mod links;
mod router;
mod tunnel;
mod window;

use std::sync::Arc;

use bytes::BytesMut;
use tenure_peer::{Lane, RelayFrame, encode_relay_frame};
use tenure_raft::NodeId;
use tokio::sync::{mpsc, watch};

pub(super) use self::links::Routes;
use self::links::{ConnectionId, Queued};
use self::router::{SharedRouter, TunnelId};
pub(super) use self::tunnel::Tunnel;
use crate::connections::PeerConnection;

/// The number of bytes after which a sender task stops taking relay frames for one socket write, so
/// that they take turns with its own messages.
const MAX_TAKEN_BYTES: usize = 256 << 10;

/// A member's part in the mesh of one lane.
pub(crate) struct Mesh {
    router: SharedRouter,
    is_enabled: bool,
    opened: mpsc::UnboundedSender<Tunnel>,
}

impl Mesh {
    /// Creates a mesh, and the queue of the tunnels that peers open, whose number the mesh limits.
    /// If it is not enabled, it has no links.
    pub(crate) fn new(
        own_id: NodeId,
        lane: Lane,
        is_enabled: bool,
    ) -> (Mesh, mpsc::UnboundedReceiver<Tunnel>) {
        let (opened, tunnels) = mpsc::unbounded_channel();
        (Mesh { router: SharedRouter::new(own_id, lane), is_enabled, opened }, tunnels)
    }

    fn includes(&self, connection: &PeerConnection) -> bool {
        self.is_enabled && !connection.is_relayed()
    }

    /// Adds the connection on which this member sends to a peer, if it can carry relay frames.
    pub(super) fn outlet(&self, connection: &Arc<PeerConnection>) -> Option<Outlet> {
        self.includes(connection).then(|| {
            let (id, frames) = self.router.lock().change_links(|it| it.add_outbound(connection));
            Outlet { router: self.router.clone(), id, frames }
        })
    }

    /// Adds a connection on which a peer sends to this member, if it can carry relay frames.
    pub(super) fn inlet(&self, connection: &Arc<PeerConnection>) -> Option<Inlet> {
        self.includes(connection).then(|| {
            let id = self.router.lock().change_links(|links| links.add_inbound(connection));
            Inlet { router: self.router.clone(), id, is_silent: false, opened: self.opened.clone() }
        })
    }

    /// Subscribes to the paths that currently work.
    pub(super) fn routes(&self) -> watch::Receiver<Routes> {
        self.router.lock().routes.subscribe()
    }

    /// Opens a tunnel to `peer`. If `relay` does not reach that, the tunnel is closed at once.
    pub(super) fn open(&self, relay: NodeId, peer: NodeId, number: u64) -> Tunnel {
        let id = TunnelId { relay, peer, number };
        self.router.lock().open(id);
        Tunnel::new(self.router.clone(), id)
    }

    /// Whether `peer` is sending to this member through a relay.
    pub(super) fn has_tunnel_from(&self, peer: NodeId) -> bool {
        self.router.lock().has_tunnel_from(peer)
    }
}

/// The source of the relay frames for one connection. Dropping it takes the link down.
pub(super) struct Outlet {
    router: SharedRouter,
    id: ConnectionId,
    frames: mpsc::UnboundedReceiver<Queued>,
}

impl Outlet {
    /// Waits for frames, and appends some to `out`. Returns `None` if a newer connection has
    /// replaced this one. Cancel safe.
    pub(super) async fn take(&mut self, out: &mut BytesMut) -> Option<()> {
        let first = self.frames.recv().await?;
        self.append(first, out);
        self.take_ready(out);
        Some(())
    }

    /// Appends some of the queued frames to `out`, if there are any.
    pub(super) fn take_ready(&mut self, out: &mut BytesMut) {
        while out.len() < MAX_TAKEN_BYTES
            && let Ok(next) = self.frames.try_recv()
        {
            self.append(next, out);
        }
    }

    fn append(&self, queued: Queued, out: &mut BytesMut) {
        encode_relay_frame(queued.into_frame(), out);
        self.router.lock().on_queue_space();
    }
}

impl Drop for Outlet {
    fn drop(&mut self) {
        self.router.lock().change_links(|links| links.remove(self.id));
    }
}

/// The sink for the relay frames of one connection. Dropping it takes the link down.
pub(super) struct Inlet {
    router: SharedRouter,
    id: ConnectionId,
    is_silent: bool,
    opened: mpsc::UnboundedSender<Tunnel>,
}

impl Inlet {
    pub(super) fn on_frame(&self, frame: RelayFrame) {
        let opened = self.router.lock().on_frame(self.id, frame);
        if let Some(id) = opened {
            // Sending fails only if this member is stopping.
            let _ = self.opened.send(Tunnel::new(self.router.clone(), id));
        }
    }

    /// Records whether the peer's keepalives are overdue.
    pub(super) fn set_silent(&mut self, is_silent: bool) {
        if std::mem::replace(&mut self.is_silent, is_silent) != is_silent {
            self.router.lock().change_links(|links| links.set_silent(self.id, is_silent));
        }
    }
}

impl Drop for Inlet {
    fn drop(&mut self) {
        self.router.lock().change_links(|links| links.remove(self.id));
    }
}

#[cfg(test)]
pub(super) mod tests;
