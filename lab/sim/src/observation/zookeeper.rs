//! What happens on the connections of ZooKeeper's clients.

use tenure_kv::zookeeper::{Output, Request};

use crate::workload::Frame;

/// A step on a connection. A response has its request as its tag.
#[derive(Clone, Copy, Debug)]
pub enum Traffic<'a> {
    /// The client sends this.
    Sent(&'a Frame),
    /// The member sends this.
    Output(&'a Output<Request>),
    /// The client receives it.
    Received(&'a Output<Request>),
}
