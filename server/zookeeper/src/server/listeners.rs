//! The sockets on which the front end accepts connections.

use std::pin::Pin;

use tenure_net::Listener;

/// The bound sockets of the front end.
pub struct Listeners {
    /// The sockets for ZooKeeper's clients. Without any, the front end is disabled.
    pub clients: Vec<Listener>,
    /// The sockets of the AdminServer.
    pub admin: Vec<Listener>,
}

/// A function that binds the sockets, or returns the reason why it cannot.
pub type Bind =
    Box<dyn Fn() -> Pin<Box<dyn Future<Output = Result<Listeners, String>> + Send>> + Send + Sync>;
