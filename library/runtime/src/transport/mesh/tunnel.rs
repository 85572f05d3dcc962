//! The end of a tunnel, as a byte stream that can take the place of a socket.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tenure_raft::NodeId;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Sleep, sleep_until};

use super::router::{SharedRouter, TunnelId};

/// A byte stream to a peer, through a relay. Dropping it or shutting it down closes both
/// directions, but the bytes that were written are still delivered.
pub(crate) struct Tunnel {
    router: SharedRouter,
    id: TunnelId,
    /// The timer of the pause that a write waits for.
    pause: Option<Pin<Box<Sleep>>>,
}

impl Tunnel {
    pub(super) fn new(router: SharedRouter, id: TunnelId) -> Tunnel {
        Tunnel { router, id, pause: None }
    }

    /// The member at the other end, according to the relay.
    pub(crate) fn peer(&self) -> NodeId {
        self.id.peer
    }

    pub(crate) fn relay(&self) -> NodeId {
        self.id.relay
    }
}

impl AsyncRead for Tunnel {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        out: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.router.lock().read(self.id, out, context.waker()).map(Ok)
    }
}

impl AsyncWrite for Tunnel {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        let paused_until = self.router.lock().paused_until(self.id);
        self.pause = paused_until.map(|time| Box::pin(sleep_until(time)));
        if let Some(pause) = &mut self.pause {
            ready!(pause.as_mut().poll(context));
        }
        self.router.lock().write(self.id, data, context.waker())
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.router.lock().close(self.id);
        Poll::Ready(Ok(()))
    }
}

impl Drop for Tunnel {
    fn drop(&mut self) {
        self.router.lock().remove(self.id);
    }
}
