//! Authenticated requests, and the operators who change the users and their limits.

use tenure_kv::{Kv, KvReplica, Proposal, Replica};
use tenure_raft::Time;
use tenure_replica::RequestId;
use tenure_store::{Caller, CallerCommand, Command};

use crate::workload::root;
use crate::world::World;
use crate::world::event::Event;

/// Schedules the next change of the users, in runs with users.
pub(crate) fn await_auth_admin(world: &mut World) {
    if let Some(in_us) = world.workload.auth_admins.next_in_us() {
        world.schedule(in_us, Event::AuthAdmin);
    }
}

/// Proposes a random change of the users at a random member, and schedules the next change.
pub(crate) fn on_auth_admin(world: &mut World) {
    // The last changes are made before everything is healed.
    if world.workload.clients.closed {
        return;
    }
    await_auth_admin(world);
    let member = world.workload.auth_admins.choose(&world.workload.clients.reachable);
    let it = &mut world.members[member];
    let now = it.clock.time_at(world.now_us);
    if it.is_paused() {
        return;
    }
    let Some(process) = &mut it.process else { return };
    let state = process.replica.store().snapshot();
    let (caller, change) = world.workload.auth_admins.draw(state.users());
    let caller = state.users().is_enabled().then_some(caller);
    process.replica.propose::<Kv>(now, &in_name_of(caller, Command::Users(change)));
    world.wake(member);
}

/// Schedules the next command of the operator who limits the clients, if the run has one.
pub(crate) fn await_tenant_admin(world: &mut World) {
    if world.workload.plan.has_tenant_admin {
        let in_us = world.workload.tenant_admin.next_in_us();
        world.schedule(in_us, Event::TenantAdmin);
    }
}

/// Proposes a quota or the end of a session at a random member, and schedules the next command.
pub(crate) fn on_tenant_admin(world: &mut World) {
    if world.workload.clients.closed {
        return;
    }
    await_tenant_admin(world);
    let member = world.workload.tenant_admin.choose(&world.workload.clients.reachable);
    let it = &mut world.members[member];
    let now = it.clock.time_at(world.now_us);
    if it.is_paused() {
        return;
    }
    let Some(process) = &mut it.process else { return };
    let (caller, command) = world.workload.tenant_admin.draw(process.replica.store());
    process.replica.propose::<Kv>(now, &in_name_of(caller, command));
    world.wake(member);
}

/// Wraps a command in a proposal on behalf of `caller`, as the server does.
pub(crate) fn in_name_of(caller: Option<Caller>, command: Command) -> Proposal {
    Proposal(match caller {
        Some(caller) => Command::AsUser(CallerCommand { caller, command: Box::new(command) }),
        None => command,
    })
}

/// Proposes a command, as `root` if this member knows that authentication is enabled.
pub(crate) fn write_as_root(replica: &mut Replica, now: Time, command: Command) -> RequestId {
    let caller = replica.store().users().is_enabled().then(root);
    replica.propose::<Kv>(now, &in_name_of(caller, command))
}
