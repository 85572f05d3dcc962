//! The state of a link, which is one direction between two members.

use std::fmt;
use std::time::Duration;

/// The treatment of the data that one member sends to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Link {
    /// The one-way delay.
    pub delay: Duration,
    /// The bandwidth, which all connections of the link share. It must not be zero.
    pub bytes_per_s: Option<u64>,
    /// The way in which the link is broken, if it is.
    pub outage: Option<Outage>,
}

/// A way in which a link delivers nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outage {
    /// Existing connections are closed, and so are new ones as soon as their dialer is known.
    Reset,
    /// Data is held back, and delivered in full when the outage ends. New connections wait.
    Stall,
    /// Data is dropped, and so is the end of a connection. A connection that has lost something is
    /// closed when the outage ends. New connections wait.
    Drop,
}

impl Link {
    /// A link that delivers everything at once.
    pub const OPEN: Link = Link { delay: Duration::ZERO, bytes_per_s: None, outage: None };

    /// Returns a link with a one-way `delay`, and no other fault.
    pub const fn delayed(delay: Duration) -> Link {
        Link { delay, ..Link::OPEN }
    }

    /// Returns a link with a limited bandwidth, and no other fault.
    pub const fn throttled(bytes_per_s: u64) -> Link {
        Link { bytes_per_s: Some(bytes_per_s), ..Link::OPEN }
    }

    /// Returns a link that is broken by `outage`.
    pub const fn broken(outage: Outage) -> Link {
        Link { outage: Some(outage), ..Link::OPEN }
    }
}

impl fmt::Display for Link {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Link { delay, bytes_per_s, outage } = self;
        let outage = outage.map(|outage| match outage {
            Outage::Reset => "connections reset",
            Outage::Stall => "data held back",
            Outage::Drop => "data dropped",
        });
        let faults = [
            outage.map(str::to_owned),
            (!delay.is_zero()).then(|| format!("delay of {delay:?}")),
            bytes_per_s.map(|rate| format!("{rate} bytes/s")),
        ];
        let faults: Vec<String> = faults.into_iter().flatten().collect();
        if faults.is_empty() { f.write_str("open") } else { f.write_str(&faults.join(", ")) }
    }
}
