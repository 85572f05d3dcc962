//! Runs the server's peer handshake whenever a member first sends a message to a new process of a
//! peer.
//!
//! Only a script tampers with data directories, so every handshake must succeed, whatever has
//! crashed or lagged before.

use tenure_replica::identity::{Hello, Mismatch, Verdict};

use super::{Cluster, Workload};

impl<W: Workload> Cluster<W> {
    /// Connects one machine to another, unless their processes are connected already or cannot
    /// reach each other.
    pub(super) fn connect(&mut self, from: usize, to: usize) {
        let generations = (self.members[from].generation, self.members[to].generation);
        let has_path = !self.network.is_cut(from, to) || self.relay(from, to).is_some();
        let is_reachable = has_path && self.members[to].held.is_none();
        if !is_reachable
            || from == to
            || self.connections.insert((from, to), generations) == Some(generations)
        {
            return;
        }
        let hello = self.hello(from, to);
        self.judge(to, &hello);
        let reply = self.hello(to, from);
        self.judge(from, &reply);
        self.process(from).replica.on_connected(&reply);
    }

    /// Builds the handshake message from the machine `from` to the machine `to`. The message never
    /// says that its receiver was removed: Raft has to tolerate a removed member that does not know
    /// of its removal, and simulated operators add some members again under the same id.
    fn hello(&mut self, from: usize, to: usize) -> Hello {
        let to = self.members[to].id;
        Hello { is_removed: false, ..self.process(from).replica.hello(to) }
    }

    fn judge(&mut self, member: usize, hello: &Hello) {
        let verdict = self.process(member).replica.on_hello(hello);
        assert!(
            matches!(verdict, Verdict::Accept | Verdict::Refuse(Mismatch::Removed(_))),
            "members that have lost nothing accept each other: {verdict:?} for {hello:?}"
        );
    }
}
