//! The sockets on which the front end accepts connections.

use std::num::NonZeroI16;
use std::pin::Pin;

use tenure_net::Listener;

/// The bound sockets of the front end.
pub struct Listeners {
    /// The sockets for ZooKeeper's clients. Without any, the front end is disabled.
    pub clients: Vec<Listener>,
    /// The sockets of the AdminServer.
    pub admin: Vec<Listener>,
}

/// A function that binds the sockets, or returns the reason why it cannot. For a rehearsal, it gets
/// the offset of the ports, and binds only those for clients.
pub type Bind = Box<dyn Fn(Option<NonZeroI16>) -> Binding + Send + Sync>;

type Binding = Pin<Box<dyn Future<Output = Result<Listeners, String>> + Send>>;
