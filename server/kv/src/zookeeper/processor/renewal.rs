//! Renews sessions while nothing is committed, so that pings and reads still get a response
//! (`docs/internals/design/zookeeper.md`).

use tenure_raft::Time;
use tenure_store::znodes::{TreeCommand, grace_us};

use super::{Connection, Processor};

/// Maximum number of sessions that one command renews. The command is sent on the same peer
/// connection as heartbeats, so it must stay small.
const MAX_SESSIONS: usize = 8 << 10;

/// A session renewal for a set of connections that has been requested, but not confirmed yet.
#[derive(Debug, Clone)]
pub struct Renewal {
    since: Time,
    connections: Vec<u64>,
}

impl Renewal {
    /// The timeout for `extend_timers`, in microseconds, after which the caller tries again.
    pub const TIMEOUT_US: u64 = 400_000;
}

impl<T> Connection<T> {
    /// Whether the connection is open, and its session was renewed less than one session timeout
    /// before `now`, so that it cannot have expired. The cluster keeps a session slightly longer
    /// than its timeout (`grace_us`), which is the margin for clock drift.
    fn is_alive_at(&self, now: Time) -> bool {
        let lasts_us = self.session.map_or(0, |session| u64::from(session.timeout_ms) * 1000);
        !self.is_closed && now.since_us(self.renewed_at) < lasts_us
    }
}

impl<T> Processor<T> {
    /// Builds a command that renews sessions without a disk write, so that clients still get
    /// responses while the disks stall. It covers each connection that has waited too long for its
    /// log entry, and whose next request is a ping or a local read. Returns the command with a
    /// `Renewal` that lists these connections, or `None` if there are none.
    ///
    /// While [entries are in flight](Processor::has_entries_in_flight), the caller should call this
    /// several times a second, pass the command to
    /// [`extend_timers`](tenure_replica::Replica::extend_timers), and call
    /// [`Processor::on_renewed`] if that succeeds.
    pub fn overdue_renewal(&self, now: Time) -> Option<(Renewal, TreeCommand)> {
        let overdue = |(&id, connection): (&u64, &Connection<T>)| {
            let in_flight = connection.in_flight?;
            let session = connection.session?;
            let grace_us = grace_us(session.timeout_ms);
            let is_overdue = now.since_us(in_flight.since) >= grace_us / 4
                && now.since_us(connection.renewed_at) >= grace_us
                && connection.queue.front()?.request.is_local(self.linearizable_reads);
            (is_overdue && connection.is_alive_at(now)).then_some((id, session.id))
        };
        let (connections, sessions): (Vec<_>, Vec<_>) =
            self.connections.iter().filter_map(overdue).take(MAX_SESSIONS).unzip();
        (!sessions.is_empty())
            .then_some((Renewal { since: now, connections }, TreeCommand::Renew(sessions)))
    }

    /// Whether any connection waits for a log entry.
    pub fn has_entries_in_flight(&self) -> bool {
        self.connections.values().any(|connection| connection.in_flight.is_some())
    }

    /// Records that the cluster has renewed the sessions in `renewal`, so that their connections
    /// can serve local reads again. Skips any session that may have expired in the meantime.
    pub fn on_renewed(&mut self, now: Time, renewal: Renewal) {
        for id in renewal.connections {
            if let Some(connection) = self.connections.get_mut(&id).filter(|it| it.is_alive_at(now))
            {
                connection.renewed_at = connection.renewed_at.max(renewal.since);
                self.ready.insert(id);
            }
        }
    }

    /// Handles the failure of the log entry that connection `id` has proposed.
    ///
    /// The connection is closed, unless the entry had no writes and a later [`Renewal`] has renewed
    /// the session.
    pub fn on_failure(&mut self, id: u64) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        let renewed_at = connection.renewed_at;
        if connection.in_flight.take_if(|it| !it.has_writes && it.since < renewed_at).is_some() {
            self.ready.insert(id);
        } else {
            self.close(id);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use tenure_store::znodes::{Connect, Write};
    use tenure_store::{Command, Store};

    use super::*;
    use crate::zookeeper::{Read, Request};

    const PING: Request = Request::Read(Read::Ping);

    fn at(ms: u64) -> Time {
        Time(ms * 1000)
    }

    fn apply(store: &mut Store, processor: &mut Processor<()>, command: TreeCommand) {
        assert!(store.apply(store.applied_index() + 1, &Command::Znodes(command)).result.is_ok());
        processor.advance(&store.take_outcome(), store.tree().clone());
    }

    /// Sets up a session with a timeout of 4 s that connects at time 0 and sends `requests` at 2 s.
    /// The returned command for these requests has not been applied.
    fn stalled(requests: &[Request]) -> (Store, Processor<()>, TreeCommand) {
        let mut store = Store::new();
        let mut processor = Processor::new(store.tree().clone(), false);
        let connect = Connect {
            connection: 1,
            last_zxid: 0,
            timeout_ms: 4_000,
            session: 0,
            password: [1; 16],
        };
        let command = processor.connect(at(0), connect, Arc::new([]));
        apply(&mut store, &mut processor, command);
        processor.take_output(1);
        for request in requests {
            processor.push(1, (), request.clone(), 0);
        }
        let (command, _) = processor.poll(1, at(2_000), 2_000).expect("its grace period is over");
        (store, processor, command)
    }

    /// Requests a session renewal at `from_ms`, confirms it at `to_ms`, and returns the number of
    /// responses that the client then gets.
    fn renew(processor: &mut Processor<()>, from_ms: u64, to_ms: u64) -> usize {
        let (renewal, _) = processor.overdue_renewal(at(from_ms)).expect("a ping waits");
        processor.on_renewed(at(to_ms), renewal);
        assert!(processor.poll(1, at(to_ms), 0).is_none());
        processor.take_output(1).len()
    }

    #[test]
    fn a_renewal_is_void_if_the_session_may_have_ended_before_it() {
        assert_eq!(renew(&mut stalled(&[PING]).1, 3_800, 3_900), 1);
        assert_eq!(renew(&mut stalled(&[PING]).1, 3_900, 4_000), 0);
    }

    #[test]
    fn a_write_holds_up_later_pings_and_its_failure_closes_the_connection() {
        let (_, mut processor, _) =
            stalled(&[PING, Request::Write(Write::Multi(Vec::new())), PING]);
        assert_eq!(renew(&mut processor, 3_000, 3_000), 1);
        processor.on_failure(1);
        assert!(processor.usage(1).is_closed);
    }

    #[test]
    fn an_entry_that_is_applied_after_its_timeout_does_not_complete_a_later_sync() {
        let (mut store, mut processor, late) = stalled(&[PING]);
        assert_eq!(renew(&mut processor, 3_000, 3_000), 1);
        processor.on_failure(1);
        processor.push(1, (), Request::Read(Read::Sync), 0);
        let (sync, _) = processor.poll(1, at(3_100), 3_100).expect("the connection is open");
        apply(&mut store, &mut processor, late);
        assert!(processor.take_output(1).is_empty());
        apply(&mut store, &mut processor, sync);
        assert_eq!(processor.take_output(1).len(), 1);
    }
}
