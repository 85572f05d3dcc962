//! The table of open peer connections, which says which process of a member is at the other end of
//! each.
//!
//! The event loop adds a connection in the step in which it accepts the peer's hello, so no
//! decision about a peer can overlook a connection whose task has not run yet.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use tenure_net::Url;
use tenure_net::tls::Stream;
use tenure_peer::{Lane, Versions};
use tenure_raft::NodeId;
use tenure_replica::identity::{Hello, Witness};
use tokio_util::sync::CancellationToken;

/// The use that this member makes of a connection.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Role {
    /// This member has dialed this URL, to send messages.
    Sending(Url),
    /// The peer has dialed, to send messages.
    Receiving,
    /// This member has dialed, to receive messages.
    Reversed,
    /// The connection is for any other request, of either side.
    Request,
    /// The connection carries the messages of either side through a relay. It shows nothing about
    /// which addresses can be dialed.
    Relayed,
}

/// A connection whose handshake this member has accepted. Dropping it removes it from the table.
pub(crate) struct PeerConnection {
    pub(crate) hello: Hello,
    pub(crate) lane: Lane,
    pub(crate) role: Role,
    /// The protocol version that both ends use.
    pub(crate) version: u32,
    /// Cancelled once another process of the same member is pinned. No message or request from
    /// this connection is handled afterwards.
    pub(crate) superseded: CancellationToken,
}

impl PeerConnection {
    pub(crate) fn is_relayed(&self) -> bool {
        self.role == Role::Relayed
    }

    /// Whether this connection carries the peer's messages of `lane` directly to this member.
    pub(crate) fn receives(&self, lane: Lane) -> bool {
        matches!(self.role, Role::Receiving | Role::Reversed) && self.lane == lane
    }

    /// Whether the process at the other end is the one that has sent `hello`.
    pub(crate) fn leads_to(&self, hello: &Hello) -> bool {
        self.hello.directory_id == hello.directory_id && self.hello.incarnation == hello.incarnation
    }
}

/// A connection on which a pinned peer has asked to receive this member's messages.
pub(crate) struct Offer {
    pub(crate) stream: Stream,
    pub(crate) connection: Arc<PeerConnection>,
    /// The response that the peer gets if the connection is used.
    pub(crate) witness: Witness,
}

/// The open peer connections of a member.
pub(crate) struct Connections {
    /// The protocol versions that this member announces.
    pub(crate) versions: Versions,
    table: Mutex<Vec<Weak<PeerConnection>>>,
}

impl Connections {
    pub(crate) fn new(versions: Versions) -> Connections {
        Connections { versions, table: Mutex::default() }
    }

    fn table(&self) -> MutexGuard<'_, Vec<Weak<PeerConnection>>> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn insert(
        &self,
        hello: Hello,
        versions: Versions,
        lane: Lane,
        role: Role,
    ) -> Arc<PeerConnection> {
        let version = self.versions.common(versions).unwrap_or(self.versions.oldest);
        let superseded = CancellationToken::new();
        let connection = Arc::new(PeerConnection { hello, lane, role, version, superseded });
        let mut table = self.table();
        table.retain(|open| open.strong_count() > 0);
        table.push(Arc::downgrade(&connection));
        connection
    }

    /// Returns the connections that are neither closed nor superseded.
    pub(crate) fn in_use(&self) -> impl Iterator<Item = Arc<PeerConnection>> + use<> {
        let open: Vec<_> = self.table().iter().filter_map(Weak::upgrade).collect();
        open.into_iter().filter(|connection| !connection.superseded.is_cancelled())
    }

    /// Returns the connections with other processes of the member that has sent `hello`.
    pub(crate) fn rivals_of(&self, hello: &Hello) -> impl Iterator<Item = Arc<PeerConnection>> {
        self.in_use().filter(|other| other.hello.from == hello.from && !other.leads_to(hello))
    }

    /// Whether a reverse connection takes the place of `inbound`, which the peer has dialed.
    pub(crate) fn is_reversed(&self, inbound: &PeerConnection) -> bool {
        inbound.role == Role::Receiving
            && self.in_use().any(|it| {
                it.role == Role::Reversed && it.lane == inbound.lane && it.leads_to(&inbound.hello)
            })
    }

    /// Returns the peers that this member has dialed for `lane`, each with the URL that has worked.
    pub(crate) fn dialed(&self, lane: Lane) -> Vec<(Hello, Url)> {
        let usable = self.in_use().filter(|it| it.lane == lane);
        usable
            .filter_map(|it| {
                let Role::Sending(url) = &it.role else { return None };
                Some((it.hello.clone(), url.clone()))
            })
            .collect()
    }

    /// Returns the URL of `peer` if this member reaches it, but has no connection for its messages.
    pub(crate) fn one_way_url(&self, peer: NodeId, lane: Lane) -> Option<Url> {
        let (hello, url) = self.dialed(lane).into_iter().find(|(hello, _)| hello.from == peer)?;
        let is_receiving = self.in_use().any(|it| it.receives(lane) && it.leads_to(&hello));
        (!is_receiving).then_some(url)
    }
}
