//! The connections between ZooKeeper clients and the members' request processors. Each connection
//! delivers its packets in order, as TCP does.

use std::collections::BTreeMap;
use std::sync::Arc;

use tenure_kv::zookeeper::{Output, Processor, Request};
use tenure_kv::{KvReplica, Proposal};
use tenure_raft::NodeId;
use tenure_replica::{Notice, RequestId};
use tenure_store::Command;
use tenure_testkit::Random;

use crate::observation::{Observation, Traffic};
use crate::plan::Plan;
use crate::workload::{Behavior, Frame, ZooKeeperAction, ZooKeeperClient};
use crate::world::World;
use crate::world::event::{Event, Packet};
use crate::world::process::{Process, ZooKeeperPort};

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
        let mut random = Random::new(plan.seed ^ 0x200c);
        let client = |number| {
            let behavior = if number % 2 == 1 { Behavior::Idle } else { Behavior::Busy };
            (
                number,
                ZooKeeperClient::new(
                    random.pick(&[1_000, 4_000, 10_000]),
                    behavior,
                    random.split(),
                ),
            )
        };
        ZooKeeper {
            clients: (0..plan.zookeeper_clients).map(client).collect(),
            wires: Vec::new(),
            is_over: false,
            random,
        }
    }
}

impl World {
    // ---- Clients --------------------------------------------------------------------------------

    pub(crate) fn begin_zookeeper(&mut self) {
        for client in 0..self.plan.zookeeper_clients {
            self.add_in(0, Event::ZooKeeperClient { client });
        }
    }

    /// Runs a ZooKeeper client's periodic action, such as connecting or sending requests, and
    /// schedules the next one.
    pub(crate) fn on_zookeeper_client(&mut self, client: usize) {
        if self.zookeeper.is_over {
            return;
        }
        let Some(it) = self.zookeeper.clients.get_mut(&client) else { return };
        let in_us = it.next_in_us();
        match it.link.as_ref().map(|link| link.id) {
            _ if self.now_us < it.silent_until_us => {}
            Some(connection) => {
                let (frames, gives_up) = it.act(self.now_us);
                if gives_up {
                    it.link = None;
                }
                for frame in frames {
                    self.send_frame(connection, frame);
                }
            }
            None if it.behavior == Behavior::Scripted => {}
            None => {
                let machine = it.choose(&self.clients.reachable);
                self.open_connection(client, machine);
            }
        }
        self.add_in(in_us, Event::ZooKeeperClient { client });
    }

    /// Makes a ZooKeeper client perform a scripted action. The first `Connect` action creates the
    /// client.
    pub(crate) fn direct_zookeeper_client(
        &mut self,
        machine: usize,
        client: usize,
        action: ZooKeeperAction,
    ) {
        if let ZooKeeperAction::Connect(timeout_ms) = action {
            if !self.zookeeper.clients.contains_key(&client) {
                self.zookeeper.clients.insert(
                    client,
                    ZooKeeperClient::new(
                        timeout_ms,
                        Behavior::Scripted,
                        self.zookeeper.random.split(),
                    ),
                );
                self.add_in(0, Event::ZooKeeperClient { client });
            }
            self.open_connection(client, machine);
        }
        let Some(it) = self.zookeeper.clients.get_mut(&client) else { return };
        it.silent_until_us = if action == ZooKeeperAction::Freeze { u64::MAX } else { 0 };
        if let Some((connection, request)) =
            it.link.as_ref().map(|link| link.id).zip(action.request())
        {
            self.send_frame(connection, Frame::Request(request));
        }
    }

    fn open_connection(&mut self, client: usize, machine: usize) {
        let ZooKeeper { clients, wires, .. } = &mut self.zookeeper;
        let connection = wires.len() as u64;
        wires.push(Wire { client, machine, member: self.members[machine].id, arrivals_us: [0; 2] });
        let handshake =
            clients.get_mut(&client).expect("it exists").connect(connection, self.now_us);
        self.send_frame(connection, handshake);
    }

    fn show_traffic(&mut self, connection: u64, traffic: Traffic<'_>) {
        let Wire { client, member, .. } = self.zookeeper.wires[connection as usize];
        self.observers
            .observe(self.now_us, &Observation::ZooKeeper { client, connection, member, traffic });
    }

    fn send_frame(&mut self, connection: u64, frame: Frame) {
        self.show_traffic(connection, Traffic::Sent(&frame));
        let member = self.zookeeper.wires[connection as usize].machine;
        self.transmit(connection, Packet::ToMember { member, frame });
    }

    fn transmit(&mut self, connection: u64, packet: Packet) {
        let way = usize::from(!matches!(packet, Packet::ToMember { .. }));
        let arrives_us = &mut self.zookeeper.wires[connection as usize].arrivals_us[way];
        *arrives_us = (self.now_us + self.network.delay_us()).max(*arrives_us);
        self.queue.add(*arrives_us, Event::Packet { connection, packet: Box::new(packet) });
    }

    /// Delivers a packet to the member or the client at one end of a connection.
    pub(crate) fn on_packet(&mut self, connection: u64, packet: Packet) {
        if let Packet::ToMember { member, frame } = packet {
            return self.on_frame(member, connection, frame);
        }
        let client =
            self.zookeeper.clients.get_mut(&self.zookeeper.wires[connection as usize].client);
        let Some(client) =
            client.filter(|it| it.link.as_ref().is_some_and(|link| link.id == connection))
        else {
            return;
        };
        let Packet::ToClient(output) = packet else { return client.link = None };
        let frame = client.receive(self.now_us, &output);
        self.show_traffic(connection, Traffic::Received(&output));
        if let Some(frame) = frame {
            self.send_frame(connection, frame);
        }
    }

    // ---- Members --------------------------------------------------------------------------------

    fn on_frame(&mut self, member: usize, connection: u64, frame: Frame) {
        let it = &mut self.members[member];
        let now = it.clock.time_at(self.now_us);
        let Some(Process { replica, zookeeper, .. }) = it.process.as_deref_mut() else {
            return self.transmit(connection, Packet::Reset);
        };
        let port = zookeeper.get_or_insert_with(|| {
            let processor = Processor::new(
                replica.store().tree().clone(),
                self.plan.has_linearizable_znode_reads(),
            );
            let (notices, proposals, renewal, ready) = Default::default();
            ZooKeeperPort { processor, notices, proposals, renewal, ready }
        });
        match frame {
            Frame::Connect(connect) => {
                let command =
                    Proposal(Command::Znodes(port.processor.connect(now, connect, Arc::new([]))));
                port.proposals.insert(replica.propose(now, &command), connection);
            }
            Frame::Request(request) => port.processor.push(connection, request.clone(), request, 0),
            Frame::Close => port.processor.close(connection),
        }
        port.ready.push(connection);
        self.wake(member);
    }

    /// Handles the completion of `request` at the member's replica, if the request was made on
    /// behalf of ZooKeeper clients. Returns whether it was.
    pub(crate) fn on_zookeeper_reply(
        &mut self,
        member: usize,
        request: RequestId,
        has_failed: bool,
    ) -> bool {
        let now = self.members[member].clock.time_at(self.now_us);
        let Some(port) = &mut self.process(member).zookeeper else { return false };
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
    pub(crate) fn serve_zookeeper(&mut self, member: usize) -> bool {
        let it = &mut self.members[member];
        let now = it.clock.time_at(self.now_us);
        let Some(Process { replica, zookeeper: Some(port), .. }) = it.process.as_deref_mut() else {
            return false;
        };
        let ZooKeeperPort { processor, notices, proposals, renewal, ready } = port;
        processor.advance(
            std::mem::take(notices).iter().filter_map(Notice::get),
            replica.store().tree().clone(),
        );
        let mut connections = processor.take_ready();
        connections.extend(ready.drain(..));
        let mut has_proposed = false;
        let mut packets = Vec::<(u64, Option<Output<Request>>)>::new();
        for connection in connections {
            if let Some((command, _)) = processor.poll(connection, now, self.now_us as i64 / 1000) {
                proposals
                    .insert(replica.propose(now, &Proposal(Command::Znodes(command))), connection);
                has_proposed = true;
            }
            packets.extend(
                processor
                    .take_output(connection)
                    .into_iter()
                    .map(|output| (connection, Some(output))),
            );
            if processor.usage(connection).is_closed {
                processor.remove(connection);
                packets.push((connection, None));
            }
        }
        if renewal.is_none()
            && let Some((overdue, command)) = processor.overdue_renewal(now)
        {
            *renewal =
                Some((replica.extend_timers(now, &Proposal(Command::Znodes(command))), overdue));
            has_proposed = true;
        }
        for (connection, output) in packets {
            if let Some(output) = &output {
                self.show_traffic(connection, Traffic::Output(output));
            }
            self.transmit(connection, output.map_or(Packet::Reset, Packet::ToClient));
        }
        has_proposed
    }
}
