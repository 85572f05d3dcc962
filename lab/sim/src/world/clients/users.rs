//! Authenticated requests, and the operators who change the users.

use tenure_kv::{KvReplica, Proposal};
use tenure_raft::Time;
use tenure_replica::RequestId;
use tenure_store::{Caller, CallerCommand, Command};

use crate::workload::root;
use crate::world::World;
use crate::world::event::Event;
use crate::world::process::Process;

impl World {
    /// Schedules the next change of the users, in runs with users.
    pub(crate) fn await_auth_admin(&mut self) {
        if let Some(in_us) = self.auth_admins.next_in_us() {
            self.add_in(in_us, Event::AuthAdmin);
        }
    }

    /// Proposes a random change of the users at a random member, and schedules the next change.
    pub(crate) fn on_auth_admin(&mut self) {
        // The last changes are made before everything is healed.
        if self.clients.closed {
            return;
        }
        self.await_auth_admin();
        let member = self.auth_admins.choose(&self.clients.reachable);
        let it = &mut self.members[member];
        let now = it.clock.time_at(self.now_us);
        if it.held.is_some() {
            return;
        }
        let Some(process) = &mut it.process else { return };
        let state = process.replica.store().snapshot();
        let (caller, change) = self.auth_admins.draw(state.users());
        let caller = state.users().is_enabled().then_some(caller);
        process.replica.propose(now, &in_name_of(caller, Command::Users(change)));
        self.wake(member);
    }
}

impl Process {
    /// Proposes a command, as `root` if this member knows that authentication is enabled.
    pub(crate) fn write_as_root(&mut self, now: Time, command: Command) -> RequestId {
        let caller = self.replica.store().users().is_enabled().then(root);
        self.replica.propose(now, &in_name_of(caller, command))
    }
}

/// Wraps a command in a proposal on behalf of `caller`, as the server does.
pub(crate) fn in_name_of(caller: Option<Caller>, command: Command) -> Proposal {
    Proposal(match caller {
        Some(caller) => Command::AsUser(CallerCommand { caller, command: Box::new(command) }),
        None => command,
    })
}
