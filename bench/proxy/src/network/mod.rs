//! The links between all members, and the proxies that carry connections over them.

use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};

use rustix::net::sockopt::set_socket_recv_buffer_size;
use tokio::io::AsyncReadExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::oneshot;

use crate::link::Link;
use crate::pipe::Pipe;
use crate::route::{Direction, Identity, RETRY_PAUSE, Route};

/// The size of the kernel's receive buffer for a proxy's sockets. It is small, so that the kernel
/// does not add a long queue to a throttled link.
const BUFFER_BYTES: usize = 256 << 10;

/// The running proxies. They have a thread of their own, so that the caller's work does not add to
/// the delay. Dropping the network closes their sockets.
pub struct Network {
    shared: Arc<Shared>,
    thread: Option<(oneshot::Sender<()>, JoinHandle<()>)>,
}

struct Shared {
    /// The links, indexed by the sending and then the receiving member.
    pipes: Vec<Vec<Pipe>>,
    pids: Mutex<Vec<u32>>,
}

impl Network {
    /// Starts a proxy for each route. All links between the `members` begin as `link`.
    pub fn start(members: usize, routes: Vec<Route>, link: Link) -> io::Result<Network> {
        let row = |_| (0..members).map(|_| Pipe::new(link)).collect();
        let pipes = (0..members).map(row).collect();
        let shared = Arc::new(Shared { pipes, pids: Mutex::default() });
        let listeners = routes.iter().map(listen).collect::<io::Result<Vec<_>>>()?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        for (listener, route) in listeners.into_iter().zip(routes) {
            runtime.spawn(accept(listener, route, shared.clone()));
        }
        let (stop, stopped) = oneshot::channel();
        let thread = thread::spawn(move || runtime.block_on(stopped).unwrap_or_default());
        Ok(Network { shared, thread: Some((stop, thread)) })
    }

    /// Sets the members' process ids, for [`Dialer::ByProcess`](crate::Dialer::ByProcess).
    pub fn identify(&self, pids: Vec<u32>) {
        *self.shared.pids() = pids;
    }

    /// Changes the link from the member `from` to the member `to`.
    pub fn update(&self, from: usize, to: usize, change: impl FnOnce(&mut Link)) {
        self.shared.pipes[from][to].link.send_modify(change);
    }

    /// Changes the links between `member` and each of `others`, in both directions.
    pub fn update_between(&self, member: usize, others: &[usize], change: impl Fn(&mut Link)) {
        for &other in others {
            self.update(member, other, &change);
            self.update(other, member, &change);
        }
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.thread.take() {
            drop(stop);
            // The next cluster needs the ports. A panic of the thread has been printed already.
            let _ = thread.join();
        }
    }
}

impl Shared {
    fn pids(&self) -> MutexGuard<'_, Vec<u32>> {
        self.pids.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the pipes from a dialer to the member `to`, and back.
    fn pipes(&self, dialer: Option<(usize, Direction)>, to: usize) -> (Pipe, Pipe) {
        let Some((from, direction)) = dialer else {
            return (Pipe::new(Link::OPEN), Pipe::new(Link::OPEN));
        };
        let there = &self.pipes[from][to];
        let back = &self.pipes[to][from];
        match direction {
            Direction::Both => (there.clone(), back.clone()),
            Direction::FromDialer => (there.clone(), there.reversed()),
            Direction::ToDialer => (back.reversed(), back.clone()),
        }
    }
}

/// Opens the route's listener. An error names the address.
fn listen(route: &Route) -> io::Result<std::net::TcpListener> {
    let address = route.listen;
    let listener = std::net::TcpListener::bind(address)
        .map_err(|error| io::Error::other(format!("cannot listen at {address}: {error}")))?;
    listener.set_nonblocking(true)?;
    Ok(listener)
}

async fn accept(
    listener: std::net::TcpListener,
    route: Route,
    shared: Arc<Shared>,
) -> io::Result<()> {
    let listener = TcpListener::from_std(listener)?;
    loop {
        match listener.accept().await {
            // Broken connections are normal, so the result is ignored.
            Ok((stream, _)) => drop(tokio::spawn(proxy(stream, route.clone(), shared.clone()))),
            Err(error) => {
                eprintln!("  the proxy at {} cannot accept: {error}", route.listen);
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        }
    }
}

async fn proxy(mut inbound: TcpStream, route: Route, shared: Arc<Shared>) -> io::Result<()> {
    let pids = shared.pids().clone();
    let Identity { member, handshake } = route.identify(&mut inbound, pids).await?;
    let (there, back) = shared.pipes(member, route.to);
    there.admit().await?;
    let mut outbound = route.dial().await?;
    for stream in [&inbound, &outbound] {
        stream.set_nodelay(true)?;
        set_socket_recv_buffer_size(stream, BUFFER_BYTES)?;
    }
    let (from_dialer, to_dialer) = inbound.split();
    let (from_target, to_target) = outbound.split();
    let from_dialer = handshake.as_slice().chain(from_dialer);
    tokio::try_join!(there.carry(from_dialer, to_target), back.carry(from_target, to_dialer))?;
    Ok(())
}

// Only Linux has further loopback addresses by default, and /proc.
#[cfg(all(test, target_os = "linux"))]
mod tests;
