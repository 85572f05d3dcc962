//! Ends the faults, and directs the clients to the healed machines.

use super::World;
use super::clients::waiting;
use super::event::Event;
use crate::observation::Activity;

/// Notifies the checkers that the run's fault injection phase is over.
pub(crate) fn end_faults(world: &mut World) {
    let members: Vec<_> = world.members.iter().filter_map(|it| it.view(world.now_us)).collect();
    let ended = Activity::FaultsEnded { members: &members };
    world.workload.observers.report(world.now_us, &world.history, ended);
}

/// Heals a minimal set of machines that form a quorum, and returns those machines.
pub(crate) fn heal_majority(world: &mut World) -> Vec<usize> {
    // With a quota, the random load would fill it again before a probe can write.
    world.workload.clients.closed = world.workload.plan.cluster.replica.quota_bytes.is_some();
    let machines = world.heal_majority();
    world.workload.clients.reachable.clone_from(&machines);
    machines
}

/// Ends the faults on all machines, and stops the clients' random requests. Returns the machines
/// that should now be running, which excludes unused spares.
pub(crate) fn heal_all(world: &mut World) -> Vec<usize> {
    world.workload.clients.closed = true;
    waiting::end_waiting(world);
    let machines = world.heal_all();
    world.workload.clients.reachable.clone_from(&machines);
    machines
}

/// Starts a probe for each of `machines`: a new client that sends requests until a write and a
/// read have completed. Returns the clients' numbers.
pub(crate) fn send_probes(world: &mut World, machines: &[usize]) -> Vec<usize> {
    let mut probes = Vec::new();
    for &member in machines {
        let client = world.workload.clients.add_probe(member);
        world.schedule(0, Event::Act { client });
        probes.push(client);
    }
    probes
}

/// Stops the clients numbered `probes`, which were testing whether members serve requests.
pub(crate) fn give_up(world: &mut World, probes: &[usize]) {
    world.workload.clients.give_up(probes);
}
