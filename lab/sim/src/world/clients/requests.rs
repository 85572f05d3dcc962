//! Requests of clients, and the members' responses.

use tenure_kv::{KvReplica, ReadPoint, Written};
use tenure_replica::{Failure, FileId, RequestId};
use tenure_store::{Access, HasValues, Rejection};

use crate::observation::Observation;
use crate::observation::Reply;
use crate::workload::{Action, ClientResponse, OperationId, Request, Response, Waiting};
use crate::world::World;
use crate::world::clients::users::in_name_of;
use crate::world::event::{Event, Input};
use crate::world::process::{Process, Waiter, load_values};

/// The minimum delay between an outcome and a client's next request, in microseconds.
const RETRY_US: u64 = 200;
/// The delay until a client learns that a machine does not serve its request, in microseconds.
const REFUSED_US: u64 = 100;

impl World {
    /// Makes a client begin or retry an operation, and schedules the request's arrival and timeout.
    pub(crate) fn act(&mut self, client: usize) {
        self.ask_for_session(client);
        let Some(request) = self.clients.act(client) else { return };
        let Request { operation, action, member, .. } = request;
        let member = self.members[member].id;
        let is_repeatable = self.clients.operations.is_repeatable(operation);
        let invoked = Observation::Invoked { client, operation, action, member, is_repeatable };
        self.observers.observe(self.now_us, &invoked);
        self.add_in(self.clients.timeout_us(), Event::Timeout { client, operation });
        if !self.network.loses() {
            let delay_us = self.network.delay_us();
            self.add_in(delay_us, Event::Request { client, request });
        }
    }

    /// Delivers a client's request to its member.
    pub(crate) fn on_request(&mut self, client: usize, request: Request) {
        let Request { operation, action, command, member } = request;
        let it = &mut self.members[member];
        let id = it.id;
        let now = it.clock.time_at(self.now_us);
        let is_local = command.is_none() && !action.is_linearizable();
        let Some(process) =
            it.process.as_mut().filter(|it| !is_local || it.replica.has_caught_up())
        else {
            // The process is down or does not serve local reads yet, so the request is certainly
            // not executed.
            self.observers.observe(self.now_us, &Observation::Rejected { operation });
            self.add_in(
                REFUSED_US,
                Event::ClientResponse { client, operation, response: ClientResponse::NotDone },
            );
            return;
        };
        let badge = self.clients.each[client].badge.as_mut();
        let caller = badge.and_then(|badge| badge.caller(process.replica.store().users()));
        if let Some(caller) = &caller {
            self.clients.operations.set_caller(operation, caller);
        }
        let number = match command {
            Some(command) => process.replica.propose(now, &in_name_of(caller, command)),
            None if action.is_linearizable() => process.replica.read(now),
            None => {
                let state = process.replica.store().snapshot();
                return self.respond_to_read(member, client, operation, action, &state);
            }
        };
        process.requests.insert(number, Waiter { client, operation });
        self.observers
            .observe(self.now_us, &Observation::Accepted { member: id, operation, action });
        self.wake(member);
    }

    /// Routes a replica's reply to the client or operator that waits for it.
    pub(crate) fn on_reply(
        &mut self,
        member: usize,
        number: RequestId,
        reply: tenure_replica::Reply<Written>,
    ) {
        let has_failed = matches!(
            reply,
            tenure_replica::Reply::Write(Err(_)) | tenure_replica::Reply::Read(Err(_))
        );
        if self.on_zookeeper_reply(member, number, has_failed) {
            return;
        }
        let process = self.process(member);
        let reply = match reply {
            tenure_replica::Reply::Write(outcome) if process.renewing == Some(number) => {
                for (renewal, kept) in process.renewals.finish(outcome) {
                    self.deliver(member, renewal, Reply::KeepAlive(kept));
                }
                return;
            }
            tenure_replica::Reply::Write(outcome) => Reply::Write(outcome),
            tenure_replica::Reply::Read(outcome) => {
                Reply::Read(outcome.map(|()| process.replica.read_point()))
            }
            tenure_replica::Reply::Change(outcome) => Reply::Change(outcome),
        };
        self.deliver(member, number, reply);
    }

    fn deliver(&mut self, member: usize, number: RequestId, reply: Reply) {
        let process = self.process(member);
        if let Reply::Change(outcome) = &reply {
            let change = process.changes.remove(&number).expect("an operator asked for a change");
            return self.on_change_completed(member, number, &change, outcome);
        }
        if let Some(asked) = process.leases.remove(&number) {
            return self.on_lease_completed(member, number, asked, &reply);
        }
        // No client waits for the member's own writes, and some clients are gone.
        let Some(Waiter { client, operation }) = process.requests.remove(&number) else { return };
        let action = self.clients.operations.action(operation);
        match reply {
            Reply::Write(Ok(written)) => {
                // The server also finalizes the response before it sends it.
                let mut result = written.result.and_then(|response| Ok(response.settled()?));
                if !self.load(member, &mut result) {
                    return self.respond(
                        member,
                        client,
                        operation,
                        action,
                        Response::Failed(Failure::TimedOut),
                    );
                }
                let response = Response::Written { result: &result, revision: written.revision };
                self.respond(member, client, operation, action, response);
            }
            Reply::Read(Ok(ReadPoint { state, .. })) => {
                self.respond_to_read(member, client, operation, action, &state);
            }
            Reply::Write(Err(failure)) | Reply::Read(Err(failure)) => {
                self.respond(member, client, operation, action, Response::Failed(failure));
            }
            Reply::Change(_) | Reply::KeepAlive(_) => {
                panic!("that is no response to a client: {reply:?}")
            }
        }
    }

    fn respond_to_read(
        &mut self,
        member: usize,
        client: usize,
        operation: OperationId,
        action: Action,
        state: &tenure_store::Snapshot,
    ) {
        let range = action.to_range().expect("reads have a range");
        let access = Access::Range { key: &range.key, range_end: &range.range_end };
        let permitted = state.permit(self.clients.operations.caller(operation), access);
        let mut result = permitted.and_then(|()| state.range(&range));
        if !self.load(member, &mut result) {
            return self.respond(
                member,
                client,
                operation,
                action,
                Response::Failed(Failure::TimedOut),
            );
        }
        self.respond(member, client, operation, action, Response::Read { state, result: &result });
    }

    /// Loads the values in a response that are stored in files. Returns `false` if one of them is
    /// unreadable.
    fn load(&mut self, member: usize, result: &mut Result<impl HasValues, Rejection>) -> bool {
        let Process { cache, replica, .. } = self.process(member);
        let is_loaded = match result {
            Ok(response) => load_values(response, cache, replica).is_ok(),
            // A range that is sorted by value reads its values while it is evaluated.
            Err(Rejection::Unreadable(error)) => {
                error.file.into_iter().for_each(|id| replica.report_damage(FileId(id)));
                false
            }
            Err(_) => true,
        };
        if !is_loaded {
            self.add_in(
                0,
                Event::To { member, start: self.members[member].start, input: Input::Batch },
            );
        }
        is_loaded
    }

    fn respond(
        &mut self,
        member: usize,
        client: usize,
        operation: OperationId,
        action: Action,
        response: Response<'_>,
    ) {
        let member = self.members[member].id;
        let caller = self.clients.operations.caller(operation);
        let answered = Observation::Answered { member, operation, action, caller, response };
        self.observers.observe(self.now_us, &answered);
        self.send_response(
            client,
            operation,
            ClientResponse::from_response(operation, action, response),
        );
    }

    /// Sends a response to a client over the network, which may lose it.
    pub(crate) fn send_response(
        &mut self,
        client: usize,
        operation: OperationId,
        response: ClientResponse,
    ) {
        if !self.network.loses() {
            let delay_us = self.network.delay_us();
            self.add_in(delay_us, Event::ClientResponse { client, operation, response });
        }
    }

    /// Delivers a response or a timeout to a client, unless the client no longer waits for that
    /// operation.
    pub(crate) fn on_response(
        &mut self,
        client: usize,
        operation: OperationId,
        response: ClientResponse,
    ) {
        if self.clients.each[client].waiting != Waiting::ClientResponse(operation) {
            return;
        }
        let action = self.clients.operations.action(operation);
        let completed = Observation::Completed { client, operation, action, response };
        self.observers.observe(self.now_us, &completed);
        if let Some(think_us) = self.clients.on_response(client, operation, response) {
            self.add_in(think_us.max(RETRY_US), Event::Act { client });
        }
    }
}
