//! The connections between ZooKeeper clients and the members' request processors. Each connection
//! delivers its packets in order, as TCP does.

use std::collections::BTreeMap;
use std::sync::Arc;

use tenure_kv::zookeeper::{Output, Processor, Request};
use tenure_kv::{Kv, KvReplica, Proposal};
use tenure_raft::NodeId;
use tenure_replica::{AnyCommand, RequestId};
use tenure_sim_cluster::Random;
use tenure_store::Command;

use crate::observation::{Activity, Traffic};
use crate::plan::Plan;
use crate::workload::{Behavior, Frame, ZooKeeperAction, ZooKeeperClient};
use crate::world::event::{Event, Packet};
use crate::world::front_end::{Process, ZooKeeperPort};
use crate::world::{World, report};

/// All ZooKeeper clients of a run, and their connections.
#[derive(Clone, Debug)]
pub(crate) struct ZooKeeper {
    clients: BTreeMap<usize, ZooKeeperClient>,
    /// Every connection that was opened, indexed by connection id.
    wires: Vec<Wire>,
    pub(crate) is_over: bool,
    random: Random,
}

#[derive(Clone, Copy, Debug)]
struct Wire {
    client: usize,
    machine: usize,
    member: NodeId,
    /// The arrival times of the latest packet to the member, and of the latest packet to the
    /// client.
    arrivals_us: [u64; 2],
}

impl ZooKeeper {
    pub(crate) fn new(plan: &Plan) -> ZooKeeper {
        let mut random = Random::stream(plan.cluster.seed, "zookeeper clients");
        let mut for_quotas = Random::stream(plan.cluster.seed, "znode quotas");
        let mut for_read_only = Random::stream(plan.cluster.seed, "read-only sessions");
        let client = |number| {
            let behavior = if number % 2 == 1 { Behavior::Idle } else { Behavior::Busy };
            let mut client = ZooKeeperClient::new(
                random.pick(&[1_000, 4_000, 10_000]),
                behavior,
                random.split(),
            );
            client.quota_random = plan.has_znode_quotas.then(|| for_quotas.split());
            client.empties_znodes = plan.has_tenant_admin;
            client.accepts_read_only = for_read_only.below(3) == 0;
            (number, client)
        };
        ZooKeeper {
            clients: (0..plan.zookeeper_clients).map(client).collect(),
            wires: Vec::new(),
            is_over: false,
            random,
        }
    }
}

// ---- Clients --------------------------------------------------------------------------------

pub(crate) fn begin_zookeeper(world: &mut World) {
    for client in 0..world.workload.plan.zookeeper_clients {
        world.schedule(0, Event::ZooKeeperClient { client });
    }
}

/// Runs a ZooKeeper client's periodic action, such as connecting or sending requests, and
/// schedules the next one.
pub(crate) fn on_zookeeper_client(world: &mut World, client: usize) {
    if world.workload.zookeeper.is_over {
        return;
    }
    let Some(it) = world.workload.zookeeper.clients.get_mut(&client) else { return };
    let in_us = it.next_in_us();
    match it.link.as_ref().map(|link| link.id) {
        _ if world.now_us < it.silent_until_us => {}
        Some(connection) => {
            let (frames, gives_up) = it.act(world.now_us);
            if gives_up {
                it.link = None;
            }
            for frame in frames {
                send_frame(world, connection, frame);
            }
        }
        None if it.behavior == Behavior::Scripted => {}
        None => {
            let machine = it.choose(&world.workload.clients.reachable);
            open_connection(world, client, machine);
        }
    }
    world.schedule(in_us, Event::ZooKeeperClient { client });
}

/// Makes a ZooKeeper client perform a scripted action. The first `Connect` action creates the
/// client.
pub(crate) fn direct_zookeeper_client(
    world: &mut World,
    machine: usize,
    client: usize,
    action: ZooKeeperAction,
) {
    if let ZooKeeperAction::Connect(timeout_ms) = action {
        if !world.workload.zookeeper.clients.contains_key(&client) {
            world.workload.zookeeper.clients.insert(
                client,
                ZooKeeperClient::new(
                    timeout_ms,
                    Behavior::Scripted,
                    world.workload.zookeeper.random.split(),
                ),
            );
            world.schedule(0, Event::ZooKeeperClient { client });
        }
        open_connection(world, client, machine);
    }
    let Some(it) = world.workload.zookeeper.clients.get_mut(&client) else { return };
    it.silent_until_us = if action == ZooKeeperAction::Freeze { u64::MAX } else { 0 };
    if let Some((connection, request)) = it.link.as_ref().map(|link| link.id).zip(action.request())
    {
        send_frame(world, connection, Frame::Request(request));
    }
}

fn open_connection(world: &mut World, client: usize, machine: usize) {
    let ZooKeeper { clients, wires, .. } = &mut world.workload.zookeeper;
    let connection = wires.len() as u64;
    wires.push(Wire { client, machine, member: world.members[machine].id, arrivals_us: [0; 2] });
    let handshake = clients.get_mut(&client).expect("it exists").connect(connection, world.now_us);
    send_frame(world, connection, handshake);
}

fn show_traffic(world: &mut World, connection: u64, traffic: Traffic<'_>) {
    let Wire { client, member, .. } = world.workload.zookeeper.wires[connection as usize];
    report(world, Activity::ZooKeeper { client, connection, member, traffic });
}

fn send_frame(world: &mut World, connection: u64, frame: Frame) {
    show_traffic(world, connection, Traffic::Sent(&frame));
    let member = world.workload.zookeeper.wires[connection as usize].machine;
    transmit(world, connection, Packet::ToMember { member, frame });
}

fn transmit(world: &mut World, connection: u64, packet: Packet) {
    let way = usize::from(!matches!(packet, Packet::ToMember { .. }));
    let arrives_us = &mut world.workload.zookeeper.wires[connection as usize].arrivals_us[way];
    *arrives_us = (world.now_us + world.network.delay_us()).max(*arrives_us);
    let in_us = *arrives_us - world.now_us;
    world.schedule(in_us, Event::Packet { connection, packet: Box::new(packet) });
}

/// Delivers a packet to the member or the client at one end of a connection.
pub(crate) fn on_packet(world: &mut World, connection: u64, packet: Packet) {
    if let Packet::ToMember { member, frame } = packet {
        return on_frame(world, member, connection, frame);
    }
    let client = world
        .workload
        .zookeeper
        .clients
        .get_mut(&world.workload.zookeeper.wires[connection as usize].client);
    let Some(client) =
        client.filter(|it| it.link.as_ref().is_some_and(|link| link.id == connection))
    else {
        return;
    };
    let Packet::ToClient(output) = packet else { return client.link = None };
    let frame = client.receive(world.now_us, &output);
    show_traffic(world, connection, Traffic::Received(&output));
    if let Some(frame) = frame {
        send_frame(world, connection, frame);
    }
}

// ---- Members --------------------------------------------------------------------------------

fn on_frame(world: &mut World, member: usize, connection: u64, frame: Frame) {
    let ZooKeeper { clients, wires, .. } = &world.workload.zookeeper;
    let accepts_read_only = clients[&wires[connection as usize].client].accepts_read_only;
    let it = &mut world.members[member];
    let now = it.clock.time_at(world.now_us);
    let Some(Process { replica, front_end, .. }) = it.process.as_deref_mut() else {
        return transmit(world, connection, Packet::Reset);
    };
    let port = front_end.zookeeper.get_or_insert_with(|| {
        let mut processor = Processor::new(
            replica.store().tree().clone(),
            world.workload.plan.has_linearizable_znode_reads,
        );
        // The members' flags differ, and their states must not.
        processor.enforce_quotas(member % 3 != 1);
        let election_timeout_us = world.workload.plan.cluster.replica.raft.election_timeout_us;
        processor.enable_read_only_mode(election_timeout_us);
        let (notices, proposals, renewal, ready) = Default::default();
        ZooKeeperPort { processor, notices, proposals, renewal, ready }
    });
    match frame {
        Frame::Connect(connect)
            if accepts_read_only
                && port.processor.connect_read_only(now, connect, Arc::new([])) => {}
        Frame::Connect(connect) => {
            let command =
                Proposal(Command::Znodes(port.processor.connect(now, connect, Arc::new([]))));
            port.proposals.insert(replica.propose::<Kv>(now, &command), connection);
        }
        Frame::Request(request) => port.processor.push(connection, request.clone(), request, 0),
        Frame::Close => port.processor.close(connection),
    }
    port.ready.push(connection);
    world.wake(member);
}

/// Handles the completion of `request` at the member's replica, if the request was made on
/// behalf of ZooKeeper clients. Returns whether it was.
pub(crate) fn on_zookeeper_reply(
    world: &mut World,
    member: usize,
    request: RequestId,
    has_failed: bool,
) -> bool {
    let now = world.members[member].clock.time_at(world.now_us);
    let Some(port) = &mut world.process(member).front_end.zookeeper else { return false };
    if let Some((_, renewal)) = port.renewal.take_if(|(id, _)| *id == request) {
        if !has_failed {
            port.processor.on_renewed(now, renewal);
        }
        return true;
    }
    let connection = port.proposals.remove(&request);
    if has_failed && let Some(connection) = connection {
        port.processor.on_failure(connection);
    }
    connection.is_some()
}

/// Serves the member's ZooKeeper connections: proposes their pending commands, and sends their
/// responses and watch events, as the server's tasks do after each batch of the event loop.
/// Returns whether anything was proposed.
pub(crate) fn serve_zookeeper(world: &mut World, member: usize) -> bool {
    let it = &mut world.members[member];
    let now = it.clock.time_at(world.now_us);
    let Some(Process { replica, front_end, .. }) = it.process.as_deref_mut() else {
        return false;
    };
    let Some(port) = &mut front_end.zookeeper else { return false };
    let ZooKeeperPort { processor, notices, proposals, renewal, ready } = port;
    processor.advance(
        std::mem::take(notices).iter().filter_map(tenure_kv::Notification::znodes_of),
        replica.store().tree().clone(),
    );
    processor.set_has_leader(now, replica.node().leader_id().is_some());
    let mut connections = processor.take_ready();
    connections.extend(ready.drain(..));
    let mut has_proposed = false;
    let mut packets = Vec::<(u64, Option<Output<Request>>)>::new();
    for connection in connections {
        if let Some((command, _)) = processor.poll(connection, now, world.now_us as i64 / 1000) {
            proposals.insert(
                replica.propose::<Kv>(now, &Proposal(Command::Znodes(command))),
                connection,
            );
            has_proposed = true;
        }
        let batches = std::iter::repeat_with(|| processor.take_output(connection));
        let outputs = batches.take_while(|batch| !batch.is_empty()).flatten();
        packets.extend(outputs.map(|output| (connection, Some(output))));
        let usage = processor.usage(connection);
        ready.extend(usage.poll_at.map(|_| connection));
        if usage.is_closed {
            processor.remove(connection);
            packets.push((connection, None));
        }
    }
    if renewal.is_none()
        && let Some((overdue, command)) = processor.overdue_renewal(now)
    {
        *renewal = Some((
            replica.extend_timers(
                now,
                &AnyCommand::new::<Kv>(Proposal(Command::Znodes(command))),
                tenure_kv::zookeeper::Renewal::TIMEOUT_US,
            ),
            overdue,
        ));
        has_proposed = true;
    }
    for (connection, output) in packets {
        if let Some(output) = &output {
            show_traffic(world, connection, Traffic::Output(output));
        }
        transmit(world, connection, output.map_or(Packet::Reset, Packet::ToClient));
    }
    has_proposed
}
