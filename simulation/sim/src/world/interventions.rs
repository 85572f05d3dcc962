//! Carries out external interventions in the simulation.

use tenure_replica::PeerMessage;

use super::World;
use super::clients::{requests, waiting, zookeeper};
use super::event::Event;
use super::front_end::LeaseWaiter;
use crate::intervention::Intervention;
use crate::observation::DiskPart;

/// Schedules an intervention for the simulated time `at_us`, or for now if that time has
/// passed.
pub(crate) fn intervene(world: &mut World, at_us: u64, intervention: Intervention) {
    let machines = world.members.len();
    let is_there = |machine: &usize| *machine < machines;
    assert!(
        intervention.machines().iter().all(is_there),
        "an intervention names existing machines"
    );
    world.schedule(at_us.saturating_sub(world.now_us), Event::Intervention(Box::new(intervention)));
}

pub(super) fn carry_out(world: &mut World, intervention: Intervention) {
    match intervention {
        Intervention::Crash { machine, crash } => world.take_down(machine, crash),
        Intervention::Start { machine } => world.bring_up(machine),
        Intervention::Pause { machine } => world.pause(machine, u64::MAX),
        Intervention::Resume { machine } => world.resume(machine),
        Intervention::Cut { links } => world.cut_links(links),
        Intervention::Disturb { links, how } => world.disturb(&links, Some(how)),
        Intervention::Heal { links } => world.heal_links(links),
        Intervention::Intercept { link, position, delay_us } => {
            world.intercept(link, is_about_consensus, position, delay_us);
        }
        Intervention::StallDisk { machine, lasts_us } => {
            world.stall(machine, DiskPart::Log, lasts_us);
        }
        Intervention::FillDisk { machine, lasts_us } => world.fill(machine, lasts_us),
        Intervention::RotDisk { machine } => world.rot(machine),
        Intervention::Drift { machine, rate_ppm } => world.change_clock(machine, rate_ppm, 0),
        Intervention::Checkpoint { machine } => world.take_checkpoint(machine),
        Intervention::EndTimer { machine } => world.end_timer(machine),
        Intervention::Request { machine, action } => {
            let client = world.workload.clients.add_errand(machine, action);
            requests::act(world, client);
        }
        Intervention::Send { machine, client, action } => {
            let client = world.workload.clients.send(machine, client, action);
            requests::act(world, client);
        }
        Intervention::SendAgain { machine, client } => {
            if let Some(client) = world.workload.clients.send_again(machine, client) {
                requests::act(world, client);
            }
        }
        Intervention::Lease { machine, action } => {
            waiting::ask_about_lease(world, machine, action, LeaseWaiter::Errand);
        }
        Intervention::ZooKeeper { machine, client, action } => {
            zookeeper::direct_zookeeper_client(world, machine, client.into(), action);
        }
        Intervention::Transfer { machine, target } => {
            let target = world.members[target].id;
            world.hand_over(machine, Some(target));
        }
        Intervention::Change { machine, change } => world.ask(machine, &change, false),
    }
}

/// Whether `message` is one that the laboratory shows, as opposed to housekeeping.
fn is_about_consensus(message: &PeerMessage) -> bool {
    matches!(
        message,
        PeerMessage::Raft(_)
            | PeerMessage::Forward(_)
            | PeerMessage::ForwardRefused(_)
            | PeerMessage::ForwardProbe(_)
            | PeerMessage::ForwardMissing(_)
            | PeerMessage::ChangeMembers(_)
            | PeerMessage::MembersChanged(_)
    )
}
