//! Observations of the traffic on the connections of ZooKeeper clients.

use tenure_kv::zookeeper::{Output, Request};

use crate::workload::Frame;

/// A message that is sent or received on a ZooKeeper client's connection. Each response includes
/// the request that it answers.
#[derive(Clone, Copy, Debug)]
pub enum Traffic<'a> {
    /// The client sends a frame.
    Sent(&'a Frame),
    /// The member sends a handshake result, a response or a watch event.
    Output(&'a Output<Request>),
    /// The client receives a handshake result, a response or a watch event.
    Received(&'a Output<Request>),
}
