//! Connects lease clients and watchers to the members. Both kinds of clients wait for the cluster:
//! for a lease to expire, or for keys to change.

use tenure_kv::{KeptAlive, Kv, KvReplica, ReadPoint, Written};
use tenure_replica::RequestId;
use tenure_sim_cluster::{CERTAIN_PPM, Random};
use tenure_store::watch::{Events, StreamId, WatchBody, WatchBounds, Watches};
use tenure_store::{Command, Lease, LeaseCommand, Rejection};

use crate::observation::Activity;
use crate::observation::Reply;
use crate::workload::{
    Client, LeaseAction, LockStep, Purpose, SESSION_TTL_S, Watcher, Watchers, next_after, place_of,
};
use crate::world::clients::users::{in_name_of, write_as_root};
use crate::world::event::Event;
use crate::world::front_end::{FrontEnd, LeaseWaiter, Process, load_values};
use crate::world::{KvWorkload, World, report};

/// The probability that a watcher leaves its member to watch elsewhere, each time that member has
/// handled input.
const MOVES_PPM: u32 = CERTAIN_PPM / 64;
/// The probability that applied changes reach a member's watches at once, and not in one batch with
/// later changes.
const PROMPT_PPM: u32 = CERTAIN_PPM * 3 / 4;
/// The probability that a watcher requests a progress notification.
const ASKS_PPM: u32 = CERTAIN_PPM / 16;
/// The maximum number of responses that a slow watcher reads at a time.
const MAX_READ: u64 = 3;

// ---- Leases ---------------------------------------------------------------------------------

/// Schedules the first actions of the clients with leases.
pub(crate) fn begin_leases(world: &mut World) {
    for lease_client in 0..world.workload.lease_clients.len() {
        let in_us = world.workload.lease_clients.next_in_us(lease_client);
        world.schedule(in_us, Event::LeaseClient { lease_client });
    }
}

/// Sends a lease client's next request to a random member, and schedules the client's next
/// action.
pub(crate) fn on_lease_client(world: &mut World, lease_client: usize) {
    let next_us = world.workload.lease_clients.next_in_us(lease_client);
    let member = world.workload.lease_clients.choose(&world.workload.clients.reachable);
    let Some(action) = world.workload.lease_clients.act(lease_client) else { return };
    world.schedule(next_us, Event::LeaseClient { lease_client });
    ask_about_lease(world, member, action, LeaseWaiter::LeaseClient(lease_client, action));
}

/// Delivers a request about a lease to `member`, unless that member is down or paused.
pub(crate) fn ask_about_lease(
    world: &mut World,
    member: usize,
    action: LeaseAction,
    waiter: LeaseWaiter,
) {
    let it = &mut world.members[member];
    let now = it.clock.time_at(world.now_us);
    // If the member is paused or down, the client tries again at its next action.
    if it.is_paused() {
        return;
    }
    let Some(process) = &mut it.process else { return };
    let request = match action.to_command() {
        Some(command) => write_as_root(&mut process.replica, now, command),
        None if matches!(action, LeaseAction::Lock { .. }) => process.replica.read(now),
        None => process.front_end.keep_alive(action.id()),
    };
    process.front_end.leases.insert(request, waiter);
    let asked = Activity::LeaseAsked { member: it.id, request, action };
    report(world, asked);
    world.wake(member);
}

/// Passes a member's response about a lease to the client that waits for it. If a scripted client
/// has just been granted the lease that deduplicates its writes, returns that client's number, so
/// that the caller can make it send its write.
pub(crate) fn on_lease_completed(
    world: &mut World,
    member: usize,
    request: RequestId,
    waiter: LeaseWaiter,
    reply: &Reply,
) -> Option<usize> {
    let completed = Activity::LeaseCompleted { member: world.members[member].id, request, reply };
    report(world, completed);
    let is_success =
        matches!(reply, Reply::Write(Ok(_)) | Reply::Read(Ok(_)) | Reply::KeepAlive(Ok(_)));
    if let LeaseWaiter::LeaseClient(lease_client, _) = waiter
        && is_success
    {
        world.workload.lease_clients.on_success(lease_client);
    }
    match (waiter, reply) {
        // Authentication was just enabled, and the request had no caller.
        (_, Reply::Write(Ok(Written { result: Err(Rejection::User(_)), .. }))) => {}
        (
            LeaseWaiter::LeaseClient(lease_client, asked),
            Reply::KeepAlive(Ok(KeptAlive { ttl_s: 0, .. })),
        ) => {
            world.workload.lease_clients.on_ended(lease_client, asked.id());
        }
        (
            LeaseWaiter::LeaseClient(lease_client, asked),
            Reply::Read(Ok(ReadPoint { state, .. })),
        ) => {
            world.workload.lease_clients.on_claims(
                lease_client,
                asked.id(),
                place_of(asked.id(), state),
            );
        }
        (
            LeaseWaiter::LeaseClient(
                lease_client,
                LeaseAction::Lock { id, step: LockStep::Release { token } },
            ),
            Reply::Write(Ok(_)),
        ) => world.workload.lease_clients.on_released(lease_client, id, token),
        // The grant may have been requested, and confirmed, more than once.
        (LeaseWaiter::Session(client), Reply::Write(Ok(_))) => {
            let Client { session, purpose, .. } = &mut world.workload.clients.each[client];
            let is_new =
                session.as_mut().is_some_and(|it| !std::mem::replace(&mut it.is_granted, true));
            // Clients that generate random load act again by themselves.
            if is_new && matches!(purpose, Purpose::Errand(_)) {
                return Some(client);
            }
        }
        _ => {}
    }
    None
}

/// Requests the lease with which a client's retried writes are deduplicated, if the client uses
/// one and its grant is not confirmed yet.
pub(crate) fn ask_for_session(world: &mut World, client: usize) {
    let Client { session, member, badge, .. } = &mut world.workload.clients.each[client];
    let Some(session) = session.as_ref().filter(|session| !session.is_granted) else { return };
    let it = &mut world.members[*member];
    let now = it.clock.time_at(world.now_us);
    if it.is_paused() {
        return;
    }
    let Some(process) = &mut it.process else { return };
    let action = LeaseAction::Grant { id: session.lease, ttl_s: SESSION_TTL_S };
    let grant = LeaseCommand::Grant { id: session.lease, ttl_s: SESSION_TTL_S };
    // A session belongs to the user who was granted its lease.
    let caller = badge.as_mut().and_then(|badge| badge.caller(process.replica.store().users()));
    let request = process.replica.propose::<Kv>(now, &in_name_of(caller, Command::Leases(grant)));
    process.front_end.leases.insert(request, LeaseWaiter::Session(client));
    let asked = Activity::LeaseAsked { member: it.id, request, action };
    let member = *member;
    report(world, asked);
    world.wake(member);
}

// ---- Watches --------------------------------------------------------------------------------

/// Runs the watches of `member` after it has handled input. Applied changes are passed to the
/// watches, and watchers open streams, read responses or leave, all at random.
pub(crate) fn tell_watchers(world: &mut World, member: usize) {
    let World { members, workload, history, now_us, .. } = world;
    let KvWorkload { watchers, observers, .. } = workload;
    let Watchers { each, random, is_over } = watchers;
    let it = &mut members[member];
    if each.is_empty() {
        return;
    }
    let Some(process) = &mut it.process else { return };
    let store = process.replica.store();
    let changes = store.changes();
    let revision = store.revision();
    let compact_revision = store.compact_revision();
    let Process { front_end, replica, .. } = &mut **process;
    let FrontEnd { watches, compacted, cache, .. } = front_end;
    let has_caught_up = replica.has_caught_up();
    let mut load = |events: &mut Events| load_values(events, cache, replica).is_ok();
    let watches = watches.get_or_insert_with(|| Watches::new(bounds(random), changes.clone()));
    if *is_over || random.chance(PROMPT_PPM) {
        for changes in compacted.drain(..).chain([changes]) {
            watches.on_applied(changes);
            let quick = each.iter_mut().enumerate().filter(|(_, watcher)| watcher.is_quick);
            for (number, watcher) in quick.filter(|(_, watcher)| watcher.at == Some(member)) {
                read(watches, number, watcher, u64::MAX, &mut load, |told| {
                    observers.report(*now_us, history, told);
                });
            }
        }
    }
    for (number, watcher) in each.iter_mut().enumerate() {
        let stream = StreamId(number as u64);
        match watcher.at {
            Some(at) if at != member => continue,
            Some(_) if !*is_over && random.chance(MOVES_PPM) => {
                watches.close(stream);
                watcher.at = None;
                continue;
            }
            Some(_) => {}
            None if random.chance(CERTAIN_PPM / 2) && has_caught_up => {
                watches.open(stream);
                watches.create(stream, &watcher.request());
                watcher.at = Some(member);
                let &mut Watcher { keys, next, is_quick, .. } = watcher;
                let must_last = is_quick && next >= compact_revision;
                let begun =
                    Activity::WatchBegun { watcher: number, member: it.id, keys, next, must_last };
                observers.report(*now_us, history, begun);
            }
            None => continue,
        }
        if random.chance(ASKS_PPM) || *is_over && watcher.next <= revision {
            watches.request_progress(stream);
        }
        let reads_all = *is_over || watcher.is_quick;
        let most = if reads_all { u64::MAX } else { random.below(MAX_READ + 1) };
        read(watches, number, watcher, most, &mut load, |told| {
            observers.report(*now_us, history, told);
        });
    }
}

// ---- The end --------------------------------------------------------------------------------

/// Stops the requests of lease clients and ZooKeeper clients, and makes all watchers read all
/// their responses.
pub(crate) fn end_waiting(world: &mut World) {
    world.workload.lease_clients.is_over = true;
    world.workload.watchers.is_over = true;
    world.workload.zookeeper.is_over = true;
}

/// Whether all ZooKeeper sessions and all leases of lease clients have ended, and all watchers
/// are up to date.
pub(crate) fn has_nobody_waiting(world: &World) -> bool {
    let members = world.committed_members();
    let is_done = |&member: &usize| {
        let process = world.members[member].process.as_ref();
        let is_session = |lease: &Lease| lease.ttl_s == SESSION_TTL_S;
        let store = process.map(|process| process.replica.store());
        store.is_some_and(|store| {
            store.tree().session_count() == 0 && store.snapshot().leases().all(is_session)
        })
    };
    let knows_all = |at: usize, next: i64| {
        let process = world.members[at].process.as_ref();
        process.is_some_and(|process| next > process.replica.store().revision())
    };
    members.iter().all(is_done)
        && world.workload.watchers.each.iter().all(|watcher| {
            watcher.at.is_some_and(|at| !members.contains(&at) || knows_all(at, watcher.next))
        })
}

/// Makes the watcher numbered `number` read up to `most` responses; `u64::MAX` means all.
fn read(
    watches: &mut Watches,
    number: usize,
    client: &mut Watcher,
    most: u64,
    load: &mut impl FnMut(&mut Events) -> bool,
    mut show: impl FnMut(Activity<'_>),
) {
    let stream = StreamId(number as u64);
    for _ in 0..most {
        let Some(mut response) = watches.next_response(stream) else {
            // One pass over the history may find no events, while a later pass finds some.
            if most == u64::MAX && watches.has_more(stream) {
                continue;
            }
            return;
        };
        if let WatchBody::Events { events, .. } = &mut response.body
            && !load(events)
        {
            // The stream is reset, and the client resumes the watch.
            watches.close(stream);
            client.at = None;
            return;
        }
        show(Activity::WatchTold { watcher: number, response: &response });
        client.next = next_after(client.next, &response);
        if let WatchBody::Compacted { .. } = response.body {
            watches.close(stream);
            client.at = None;
            return;
        }
    }
}

/// Draws the limits of a member's watches. They are often small, so that events are split over
/// several responses.
fn bounds(random: &mut Random) -> WatchBounds {
    let queue_bytes = random.pick(&[1, 1_000, 1 << 20]);
    WatchBounds {
        queue_bytes,
        // Derived instead of drawn, because another draw would change the runs of known seeds.
        revision_changes: if queue_bytes == 1_000 { 1 } else { 1024 },
        round_pairs: if queue_bytes == 1_000 { 1 } else { 128 << 10 },
        few_watches: 0,
        pass_watches: if queue_bytes == 1 { 1 } else { 8 << 10 },
        queue_responses: random.pick(&[1, 8, 128]),
        response_bytes: random.pick(&[1, 500, 256 << 10]),
        pass_records: random.pick(&[1, 20, 10_000]),
        segment_revisions: [32, 8, 4, 2],
        pass_interval: random.pick(&[1, 64]),
        ..WatchBounds::default()
    }
}
