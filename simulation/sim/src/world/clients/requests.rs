//! Requests of clients, and the members' responses.

use tenure_kv::{Kv, KvReplica, ReadPoint, Written};
use tenure_raft::Index;
use tenure_replica::{Failure, FileId, RequestId};
use tenure_store::{Access, HasValues, Rejection};

use crate::observation::Activity;
use crate::observation::Reply;
use crate::workload::{Action, ClientResponse, Fate, OperationId, Request, Response, Waiting};
use crate::world::clients::users::in_name_of;
use crate::world::clients::{waiting, zookeeper};
use crate::world::event::Event;
use crate::world::front_end::{Process, Waiter, load_values};
use crate::world::{World, report};

/// The minimum delay between an outcome and a client's next request, in microseconds.
const RETRY_US: u64 = 200;
/// The delay until a client learns that a machine does not serve its request, in microseconds.
const REFUSED_US: u64 = 100;

/// Makes a client begin or retry an operation, and schedules the request's arrival and timeout.
pub(crate) fn act(world: &mut World, client: usize) {
    waiting::ask_for_session(world, client);
    let Some(request) = world.workload.clients.act(client) else { return };
    let Request { operation, action, member, .. } = request;
    let member = world.members[member].id;
    let name = world.workload.clients.operations.name(operation);
    let invoked = Activity::Invoked { client, operation, action, member, name };
    report(world, invoked);
    world.schedule(world.workload.clients.timeout_us(), Event::Timeout { client, operation });
    if !world.network.loses() {
        let delay_us = world.network.delay_us();
        world.schedule(delay_us, Event::Request { client, request });
    }
}

/// Delivers a client's request to its member.
pub(crate) fn on_request(world: &mut World, client: usize, request: Request) {
    let Request { operation, action, command, member } = request;
    let it = &mut world.members[member];
    let id = it.id;
    let now = it.clock.time_at(world.now_us);
    let is_local = command.is_none() && !action.is_linearizable();
    let Some(process) = it.process.as_mut().filter(|it| !is_local || it.replica.has_caught_up())
    else {
        // The process is down or does not serve local reads yet, so the request is certainly
        // not executed.
        report(world, Activity::Rejected { operation });
        world.schedule(
            REFUSED_US,
            Event::ClientResponse { client, operation, response: ClientResponse::NotDone },
        );
        return;
    };
    let badge = world.workload.clients.each[client].badge.as_mut();
    let caller = badge.and_then(|badge| badge.caller(process.replica.store().users()));
    if let Some(caller) = &caller {
        world.workload.clients.operations.set_caller(operation, caller);
    }
    let number = match command {
        Some(command) => {
            let write = in_name_of(caller.clone(), command);
            let name = world.workload.clients.operations.name(operation);
            match name.and_then(|name| name.conditions(caller.as_ref(), &write)) {
                Some(conditions) => process.replica.propose_if::<Kv>(now, &write, conditions),
                None => process.replica.propose::<Kv>(now, &write),
            }
        }
        None if action.is_linearizable() => process.replica.read(now),
        None => {
            let state = process.replica.store().snapshot();
            return respond_to_read(world, member, client, operation, action, &state);
        }
    };
    process.front_end.requests.insert(number, Waiter { client, operation });
    report(world, Activity::Accepted { member: id, operation, action });
    world.wake(member);
}

/// Routes a replica's reply to the client or operator that waits for it. `index` is that of the
/// request's entry, if the reply comes from applying it.
pub(crate) fn on_reply(
    world: &mut World,
    member: usize,
    number: RequestId,
    reply: tenure_replica::Reply<Written>,
    index: Index,
) {
    let has_failed =
        matches!(reply, tenure_replica::Reply::Write(Err(_)) | tenure_replica::Reply::Read(Err(_)));
    if zookeeper::on_zookeeper_reply(world, member, number, has_failed) {
        return;
    }
    let now = world.members[member].clock.time_at(world.now_us);
    let Process { replica, front_end, .. } = world.process(member);
    if let Some(batch) = front_end.renewing.remove(&number) {
        let results = if let tenure_replica::Reply::Write(outcome) = reply {
            front_end.renewals.finish(&batch, outcome)
        } else if let Some(promise) = replica.take_promise(number)
            && let Some((revision, time)) = replica.own_position()
        {
            front_end.renewals.on_promise(now, &batch, &promise, revision, time.0)
        } else {
            Vec::new()
        };
        for (renewal, kept) in results {
            deliver(world, member, renewal, Reply::KeepAlive(kept), index);
        }
        return;
    }
    let reply = match reply {
        tenure_replica::Reply::Write(outcome) => Reply::Write(outcome),
        tenure_replica::Reply::Read(outcome) => Reply::Read(outcome.map(|()| replica.read_point())),
        tenure_replica::Reply::Change(outcome) => Reply::Change(outcome),
    };
    deliver(world, member, number, reply, index);
}

fn deliver(world: &mut World, member: usize, number: RequestId, reply: Reply, index: Index) {
    let process = world.process(member);
    if let Some(asked) = process.front_end.leases.remove(&number) {
        if let Some(client) = waiting::on_lease_completed(world, member, number, asked, &reply) {
            act(world, client);
        }
        return;
    }
    // No client waits for the member's own writes, and some clients are gone.
    let Some(Waiter { client, operation }) = process.front_end.requests.remove(&number) else {
        return;
    };
    let action = world.workload.clients.operations.action(operation);
    let attempt = match (&reply, world.workload.clients.operations.name(operation)) {
        (Reply::Write(result), Some(_)) => Fate::from_result(result).map(|fate| (index, fate)),
        _ => None,
    };
    let waiter = Waiter { client, operation };
    match reply {
        Reply::Write(Ok(written)) => {
            // The server also finalizes the response before it sends it.
            let mut result = written.result.and_then(|response| Ok(response.settled()?));
            if !load(world, member, &mut result) {
                return respond(world, member, waiter, Response::Failed(Failure::TimedOut), None);
            }
            let response = Response::Written { result: &result, revision: written.revision };
            respond(world, member, waiter, response, attempt);
        }
        Reply::Read(Ok(ReadPoint { state, .. })) => {
            respond_to_read(world, member, client, operation, action, &state);
        }
        Reply::Write(Err(failure)) | Reply::Read(Err(failure)) => {
            respond(world, member, waiter, Response::Failed(failure), attempt);
        }
        Reply::Change(_) | Reply::KeepAlive(_) => {
            panic!("that is no response to a client: {reply:?}")
        }
    }
}

fn respond_to_read(
    world: &mut World,
    member: usize,
    client: usize,
    operation: OperationId,
    action: Action,
    state: &tenure_store::Snapshot,
) {
    let range = action.to_range().expect("reads have a range");
    let access = Access::Range { key: &range.key, range_end: &range.range_end };
    let permitted = state.permit(world.workload.clients.operations.caller(operation), access);
    let mut result = permitted.and_then(|()| state.range(&range));
    let response = if load(world, member, &mut result) {
        Response::Read { state, result: &result }
    } else {
        Response::Failed(Failure::TimedOut)
    };
    respond(world, member, Waiter { client, operation }, response, None);
}

/// Loads the values in a response that are stored in files. Returns `false` if one of them is
/// unreadable.
fn load(world: &mut World, member: usize, result: &mut Result<impl HasValues, Rejection>) -> bool {
    let Process { front_end, replica, .. } = world.process(member);
    let is_loaded = match result {
        Ok(response) => load_values(response, &mut front_end.cache, replica).is_ok(),
        // A range that is sorted by value reads its values while it is evaluated.
        Err(Rejection::Unreadable(error)) => {
            error.file.into_iter().for_each(|id| replica.report_damage(FileId(id)));
            false
        }
        Err(_) => true,
    };
    if !is_loaded {
        world.wake_later(member);
    }
    is_loaded
}

fn respond(
    world: &mut World,
    member: usize,
    Waiter { client, operation }: Waiter,
    response: Response<'_>,
    attempt: Option<(Index, Fate)>,
) {
    let action = world.workload.clients.operations.action(operation);
    let member = world.members[member].id;
    let caller = world.workload.clients.operations.caller(operation);
    let responded = Activity::Responded { member, operation, action, caller, response, attempt };
    world.workload.observers.report(world.now_us, &world.history, responded);
    send_response(
        world,
        client,
        operation,
        ClientResponse::from_response(operation, action, response),
    );
}

/// Sends a response to a client over the network, which may lose it.
pub(crate) fn send_response(
    world: &mut World,
    client: usize,
    operation: OperationId,
    response: ClientResponse,
) {
    if !world.network.loses() {
        let delay_us = world.network.delay_us();
        world.schedule(delay_us, Event::ClientResponse { client, operation, response });
    }
}

/// Delivers a response or a timeout to a client, unless the client no longer waits for that
/// operation.
pub(crate) fn on_response(
    world: &mut World,
    client: usize,
    operation: OperationId,
    response: ClientResponse,
) {
    if world.workload.clients.each[client].waiting != Waiting::ClientResponse(operation) {
        return;
    }
    let action = world.workload.clients.operations.action(operation);
    let completed = Activity::Completed { client, operation, action, response };
    report(world, completed);
    if let Some(think_us) = world.workload.clients.on_response(client, operation, response) {
        world.schedule(think_us.max(RETRY_US), Event::Act { client });
    }
}
