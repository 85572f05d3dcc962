//! The simulated world: the key-value store and its clients, as the workload of a simulated
//! cluster. The cluster provides the members, the network, the disks and the faults.

pub(crate) mod clients;
mod event;
mod front_end;
pub(crate) mod healing;
pub(crate) mod interventions;
pub(crate) mod quiescence;
mod reference;

use bytes::Bytes;
use tenure_kv::{Kv, Notification, ValueCache, ValueOptions, Written};
use tenure_raft::{Entry, Index, Time};
use tenure_replica::{AnyOutput, LibraryLevel, Notice, RecoveryError, RequestId};
use tenure_sim_cluster::history::History;
use tenure_sim_cluster::{AnyReply, Cluster, Hosted, Launch, Random, Workload};
use tenure_store::{Caller, ClusterCommand, Command, PutRequest, Rejection};

use self::clients::zookeeper::{self, ZooKeeper};
use self::clients::{requests, users, waiting};
use self::event::{Event, Packet};
use self::front_end::{FrontEnd, Process, Waiter};
use self::reference::Reference;
use crate::observation::{Activity, Observation};
use crate::observers::Observers;
use crate::plan::Plan;
use crate::workload::{
    Attempt, AuthAdmins, ClientResponse, Clients, Content, Fate, LeaseClients, TenantAdmin,
    Watchers, WriteName,
};

/// The complete state of a simulation.
pub(crate) type World = Cluster<KvWorkload>;

/// The key-value store's part of a simulation: its clients, and the checkers and other observers of
/// the run.
#[derive(Clone)]
pub(crate) struct KvWorkload {
    pub(crate) plan: Plan,
    pub(crate) clients: Clients,
    watchers: Watchers,
    lease_clients: LeaseClients,
    zookeeper: ZooKeeper,
    auth_admins: AuthAdmins,
    tenant_admin: TenantAdmin,
    reference: Reference,
    pub(crate) observers: Observers,
}

impl KvWorkload {
    pub(crate) fn new(plan: Plan, random: Random) -> KvWorkload {
        let stream = |name| Random::stream(plan.cluster.seed, name);
        KvWorkload {
            clients: Clients::new(&plan, random),
            watchers: Watchers::new(plan.watchers, plan.clients.keys, stream("watchers")),
            lease_clients: LeaseClients::new(plan.lease_clients, stream("lease clients")),
            zookeeper: ZooKeeper::new(&plan),
            auth_admins: AuthAdmins::new(plan.users, plan.clients.keys, stream("auth admins")),
            tenant_admin: TenantAdmin::new(&plan, stream("tenant admin")),
            reference: Reference::new(),
            observers: Observers::new(&plan),
            plan,
        }
    }

    /// Applies a newly committed entry to the reference if the run depends on its result, and adds
    /// that result to the entry's `content`.
    fn decide(&mut self, entry: &Entry, content: &mut Content, history: &History) {
        let name = match content {
            Content::Operation(id, ..) => self.clients.operations.name(*id),
            _ => None,
        };
        let has_quota = self.plan.cluster.replica.quota_bytes.is_some();
        let awaits_levels = !self.reference.has_levels();
        if name.is_none() && !has_quota && !awaits_levels {
            return;
        }
        self.reference.catch_up(history);
        let has_key = matches!(name, Some(WriteName::Key { .. }));
        let kept_bytes = has_key.then(|| self.reference.kept_bytes(entry)).flatten().unwrap_or(0);
        let Some(result) = self.reference.apply(entry.clone(), history) else { return };
        if has_quota && matches!(result, Ok(Written { result: Err(Rejection::NoSpace), .. })) {
            *content = Content::Command(Box::new(Command::Cluster(ClusterCommand::NoSpace)));
        } else if let (Content::Operation(.., attempt), Some(name)) = (content, name) {
            let fate = Fate::from_result(&result).expect("the cluster has exactly-once writes");
            *attempt = Some(Attempt { name, fate, kept_bytes });
        }
    }
}

/// Starts the members, and schedules the first events of clients and faults.
pub(crate) fn begin(world: &mut World) {
    world.start_founders();
    for client in 0..world.workload.clients.each.len() {
        let in_us = world.workload.clients.first_act_us();
        world.schedule(in_us, Event::Act { client });
    }
    waiting::begin_leases(world);
    zookeeper::begin_zookeeper(world);
    users::await_auth_admin(world);
    users::await_tenant_admin(world);
    world.begin_faults();
}

/// Passes a workload event, such as a client's request, to the checkers and other observers.
fn report(world: &mut World, activity: Activity<'_>) {
    world.workload.observers.report(world.now_us, &world.history, activity);
}

impl Workload for KvWorkload {
    type FrontEnd = FrontEnd;
    type Event = Event;
    type Activity<'a> = Activity<'a>;

    fn start(&mut self, mut launch: Launch, random: &mut Random) -> Result<Process, RecoveryError> {
        let plan = &self.plan;
        // A new cluster adopts the level of its first leader, so nobody is upgraded before that.
        let is_first = launch.start.record.identity.member_id.as_u64() == 1;
        if plan.keeps_old_library()
            && (is_first || !self.reference.has_levels() || random.chance(200_000))
        {
            launch.start.options.library_level = LibraryLevel::FIRST;
        }
        // These options differ between members and starts, since state hashes must not depend on
        // them.
        let (threshold_bytes, file_bytes, cache_bytes) = if plan.has_value_files {
            (
                random.pick(&[0, 0, 16, usize::MAX]),
                random.pick(&[500, 10_000, 64 << 20]),
                random.pick(&[0, 2_000, 1 << 20]),
            )
        } else {
            (usize::MAX, 0, 0)
        };
        let small_state_bytes = if plan.has_value_files { random.pick(&[0, 0, 5_000]) } else { 0 };
        let values = ValueOptions {
            threshold_bytes,
            small_state_bytes,
            file_bytes,
            compress: false,
            ..ValueOptions::default()
        };
        let machine = Kv::default().with_max_inline_keys(plan.max_inline_keys).with_values(values);
        let (replica, workers) = launch.recover(machine.into())?;
        Ok(Process::new(replica, workers, FrontEnd::new(ValueCache::new(cache_bytes))))
    }

    fn on_event(world: &mut World, event: Event) {
        match event {
            Event::Request { client, request } => requests::on_request(world, client, request),
            Event::ClientResponse { client, operation, response } => {
                requests::on_response(world, client, operation, response);
            }
            Event::Timeout { client, operation } => {
                requests::on_response(world, client, operation, ClientResponse::Unknown);
            }
            Event::Act { client } => requests::act(world, client),
            Event::LeaseClient { lease_client } => waiting::on_lease_client(world, lease_client),
            Event::ZooKeeperClient { client } => zookeeper::on_zookeeper_client(world, client),
            Event::Packet { connection, packet } => {
                zookeeper::on_packet(world, connection, *packet);
            }
            Event::AuthAdmin => users::on_auth_admin(world),
            Event::TenantAdmin => users::on_tenant_admin(world),
            Event::Intervention(intervention) => interventions::carry_out(world, *intervention),
        }
    }

    fn on_reply(
        world: &mut World,
        member: usize,
        request: RequestId,
        reply: AnyReply,
        index: Index,
    ) {
        requests::on_reply(world, member, request, reply.map(AnyOutput::downcast::<Kv>), index);
    }

    fn observe(&mut self, at_us: u64, history: &History, observation: &Observation<'_>) {
        self.observers.observe(at_us, history, observation);
    }

    fn has_failed(&self) -> bool {
        self.observers.violation().is_some()
    }

    fn receiver(event: &Event) -> Option<usize> {
        match event {
            Event::Request { request, .. } => Some(request.member),
            Event::Packet { packet, .. } => match **packet {
                Packet::ToMember { member, .. } => Some(member),
                Packet::ToClient(_) | Packet::Reset => None,
            },
            Event::ClientResponse { .. }
            | Event::Timeout { .. }
            | Event::Act { .. }
            | Event::LeaseClient { .. }
            | Event::ZooKeeperClient { .. }
            | Event::AuthAdmin
            | Event::TenantAdmin
            | Event::Intervention(_) => None,
        }
    }

    fn on_committed(world: &mut World, entry: &Entry) {
        let &Entry { id, time, ref payload } = entry;
        let workload = &mut world.workload;
        let (caller, mut content) = workload.clients.operations.content_of(payload);
        workload.decide(entry, &mut content, &world.history);
        let caller = caller.as_ref();
        let quota_bytes = workload.plan.cluster.replica.quota_bytes;
        let state_bytes = quota_bytes.map(|_| workload.reference.store().size_bytes());
        let content = &content;
        let previous = world.history.committed.id_at(Index(id.index.0 - 1));
        let begins_term = previous.term != id.term && workload.reference.has_levels();
        report(
            world,
            Activity::Committed { entry: id, time, begins_term, caller, content, state_bytes },
        );
    }

    fn on_notice(front_end: &mut FrontEnd, notice: Notice) {
        // The server also hashes the compacted history, but only for operators: that hash is not
        // part of the state.
        if let Some(Notification::Compacted(compacted)) = notice.get()
            && front_end.watches.is_some()
        {
            front_end.compacted.push(compacted.before.history());
        }
        if let Some(port) = &mut front_end.zookeeper {
            port.notices.push(notice);
        }
    }

    fn on_crash(world: &mut World, member: usize, front_end: FrontEnd) {
        world.workload.watchers.forget(member);
        for Waiter { client, operation } in front_end.requests.into_values() {
            requests::send_response(world, client, operation, ClientResponse::Unknown);
        }
    }

    fn before_jobs(world: &mut World, member: usize) {
        let it = &mut world.members[member];
        if let Some(process) = &mut it.process {
            process.front_end.renew_leases(it.clock.time_at(world.now_us), &mut process.replica);
        }
    }

    fn on_idle(world: &mut World, member: usize) -> bool {
        zookeeper::serve_zookeeper(world, member)
    }

    fn after_jobs(world: &mut World, member: usize) {
        waiting::tell_watchers(world, member);
    }

    fn next_deadline(front_end: &FrontEnd) -> Time {
        let pings = front_end
            .zookeeper
            .iter()
            .flat_map(|port| port.ready.iter().filter_map(|&id| port.processor.usage(id).poll_at));
        pings.fold(front_end.renewals.next_deadline(), Time::min)
    }

    fn installed_bytes(replica: &Hosted) -> u64 {
        replica.checkpointed_machine::<Kv>().map_or(0, |kv| kv.store().checkpoint_bytes())
    }

    fn credentials() -> Option<Bytes> {
        Some(Caller::Member.to_bytes())
    }

    fn forge_command(attempt: u64, out: &mut Vec<u8>) {
        let key = if attempt == 1 { Bytes::from_static(b"intruder") } else { Bytes::new() };
        Command::put(PutRequest {
            key,
            value: Bytes::from_static(b"lie"),
            ..PutRequest::default()
        })
        .encode(out);
    }

    fn allows_overlapping_transfers(&self) -> bool {
        !self.plan.is_calm()
    }
}
