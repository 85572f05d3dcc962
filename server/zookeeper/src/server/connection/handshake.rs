//! Opens or resumes the session of a new connection.

use std::io;
use std::sync::MutexGuard;
use std::time::Duration;

use tenure_service::Error;
use tenure_store::znodes::{Connect, Password, TreeCommand, zookeeper_password};
use tokio::time::timeout;

use super::Connection;
use crate::auth::Purpose;
use crate::server::proposal::propose;
use crate::server::shared::State;
use crate::wire::request::Handshake;

/// Maximum time that a handshake waits for a leader. Most elections end within this time. Waiting
/// is better than rejecting, because a client that every member has rejected backs off for a
/// second.
const ELECTION_WAIT: Duration = Duration::from_millis(200);
/// The lag from which a member takes no new connections. It is half of the shortest usual session.
const MAX_LAG: Duration = Duration::from_secs(2);
/// Minimum timeout of a handshake. The timeout is otherwise a third of the session timeout, which
/// leaves the client time to try another member.
const MIN_HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(1);

impl Connection {
    /// Begins to open or resume the session. Returns whether the session is read-only.
    pub(super) async fn open_session(&mut self, handshake: &Handshake) -> io::Result<bool> {
        if self.auth.purpose == Purpose::Import && handshake.session != 0 {
            return Err(io::Error::other("the import port resumes no session"));
        }
        if self.auth.purpose == Purpose::Import && self.server.has_taken_over() {
            return Err(io::Error::other("the import has completed"));
        }
        let connect = self.connect_of(handshake);
        let identities = self.auth.identities().clone();
        let now = self.server.now();
        if handshake.accepts_read_only == Some(true)
            && self.lock_if_served()?.processor.connect_read_only(now, connect, identities.clone())
        {
            self.records.begin_handshake(handshake.session);
            return Ok(true);
        }
        // Without a leader the connection is closed, and the client tries the next server. A
        // proposal would wait, and might later take the session back from that server.
        let mut leadership = self.server.service.leadership().clone();
        let has_leader = leadership.wait_for(|now| now.leader_id.is_some() && now.lag < MAX_LAG);
        if timeout(ELECTION_WAIT, has_leader).await.is_err() {
            return Err(io::Error::other("there is no leader"));
        }
        self.records.begin_handshake(handshake.session);
        let mut state = self.lock_if_served()?;
        let mut command = state.processor.connect(self.server.now(), connect, identities);
        // A session that was handed over at feature level 2 is stored without its password.
        if state.processor.tree().session(connect.session).is_some_and(|it| it.is_claimable)
            && connect.password == zookeeper_password(connect.session)
        {
            command = TreeCommand::Claim(connect, connect.password);
        }
        drop(state);
        let third = Duration::from_millis((connect.timeout_ms / 3).into());
        let proposal = propose(self.records.service.clone(), command, None);
        let proposal = timeout(third.max(MIN_HANDSHAKE_TIMEOUT), proposal);
        self.proposal = Some(Box::pin(async { proposal.await.unwrap_or(Err(Error::Canceled)) }));
        Ok(false)
    }

    /// Locks the shared state, unless the tree is not for this port. The beginning and the end of a
    /// rehearsal close only the connections that the processor knows by then.
    fn lock_if_served(&self) -> io::Result<MutexGuard<'_, State>> {
        let state = self.server.lock();
        if !self.auth.purpose.serves(state.processor.tree().migration().rehearsal()) {
            return Err(io::Error::other("a rehearsal has begun or ended"));
        }
        Ok(state)
    }

    fn connect_of(&self, handshake: &Handshake) -> Connect {
        let &Handshake { last_zxid, timeout_ms, session, .. } = handshake;
        let options = &self.server.options;
        let timeout_ms = (timeout_ms.max(0) as u32)
            .clamp(options.min_session_timeout_ms, options.max_session_timeout_ms);
        // A new session gets a random password. So does a handshake with a malformed password,
        // which then certainly does not match.
        let password = match Password::try_from(&handshake.password[..]) {
            Ok(given) if session != 0 => given,
            _ => self.server.service.host().random_bytes(),
        };
        Connect { connection: self.id, last_zxid, timeout_ms, session, password }
    }
}
