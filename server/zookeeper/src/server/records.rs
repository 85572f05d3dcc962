//! Makes the [records](tenure_service::activity) of one connection's requests.
//!
//! A record would add 40 % to the cost of a pipelined getData or exists. So their records are
//! deferred. If such a read succeeds in the same step in which it has arrived, it is only counted
//! for `tenure top`. Otherwise its record begins at the end of that step.

use std::sync::Arc;

use bytes::Bytes;
use tenure_kv::Owner;
use tenure_kv::zookeeper::{Processor, Read, Request, Response};
use tenure_service::activity::{
    Class, KeyWrite, Load, Origin, Protocol, Record, Recording, SharedRecording, Verdict,
    time_between,
};
use tenure_service::admission::memory_budget::Client;
use tenure_service::{RequestContext, Service};
use tenure_store::znodes::{Code, Op, Refusal, Session, Write};
use tokio::time::Instant;

use crate::wire::opcode;
use crate::wire::request::{Decoded, Tag};

/// The data that accompanies a request until its response is encoded.
pub(super) struct Context {
    pub(super) tag: Tag,
    pub(super) arrived: Instant,
    /// The request's record; `None` for a ping, and for a read whose record is deferred.
    pub(super) recording: Option<Box<Recording>>,
    pub(super) deferred: Option<DeferredRead>,
}

/// The facts about a read from which its record can begin later.
pub(super) struct DeferredRead {
    path: Bytes,
    frame_bytes: u32,
}

impl DeferredRead {
    /// Returns the facts about `request`, if it is a getData or an exists.
    pub(super) fn of(request: &Request, frame_bytes: usize) -> Option<DeferredRead> {
        let Request::Read(Read::GetData { path, .. } | Read::Exists { path, .. }) = request else {
            return None;
        };
        Some(DeferredRead { path: path.clone(), frame_bytes: frame_bytes as u32 })
    }

    /// Returns the read's path, and its load with a response of `sent_bytes`.
    pub(super) fn into_load(self, sent_bytes: usize) -> (Bytes, Load) {
        let received_bytes = self.frame_bytes.into();
        let sent_bytes = sent_bytes as u64;
        (self.path, Load { requests: 1, received_bytes, sent_bytes, ..Load::default() })
    }
}

/// The client of a connection, and the records that belong to no single request.
pub(super) struct Records {
    /// The service in the context of this connection.
    pub(super) service: Service,
    client: Arc<Client>,
    pub(super) origin: Origin,
    session: Option<Session>,
    handshake: Option<Box<Recording>>,
    /// The record of the latest proposal, in which the service notes times.
    pub(super) batch: SharedRecording,
}

impl Records {
    /// Creates the records of a client whose certificate, if any, has the identity `login`.
    pub(super) fn new(service: &Service, client: Arc<Client>, login: Option<String>) -> Records {
        let origin = Origin::new(client.address(), Protocol::ZooKeeper);
        let batch = SharedRecording::new(Recording::unreported(origin.clone()));
        let mut context = RequestContext::new(client.clone());
        context.recording = Some(batch.clone());
        let service = service.with_context(context);
        let mut records =
            Records { service, client, origin, session: None, handshake: None, batch };
        if let Some(login) = login {
            records.on_login(&login);
        }
        records
    }

    fn on_login(&mut self, login: &str) {
        self.origin.add_identity(login);
        self.client.add_identity(login);
        if let Some(user) = self.origin.verified_user() {
            self.service.context_mut().set_user(user);
        }
        self.batch.lock().origin = self.origin.clone();
        self.publish_holder();
    }

    fn publish_holder(&self) {
        if let Some(Session { id, generation, .. }) = self.session {
            self.service.recorder().set_holder(
                Owner::Session(id),
                self.origin.clone(),
                generation as u64,
            );
        }
    }

    fn begin(&self, call: &'static str, class: Class, now: Instant) -> Box<Recording> {
        let mut recording =
            Box::new(self.service.recorder().begin(self.origin.clone(), call, class, now));
        recording.owner = self.session.map(|session| Owner::Session(session.id));
        recording.result = "ConnectionLoss";
        recording
    }

    /// Begins the record of a handshake for `session`, which is 0 for a new one.
    pub(super) fn begin_handshake(&mut self, session: i64) {
        let call = if session == 0 { "createSession" } else { "resumeSession" };
        let mut recording = self.begin(call, Class::Login, Instant::now());
        recording.owner = (session != 0).then_some(Owner::Session(session));
        self.handshake = Some(recording);
    }

    pub(super) fn end_handshake(&mut self, result: Result<Session, Refusal>) {
        let Some(mut recording) = self.handshake.take() else { return };
        match result {
            Ok(session) => {
                recording.succeed();
                recording.owner = Some(Owner::Session(session.id));
                recording.revision = session.generation;
                self.session = Some(session);
                self.publish_holder();
            }
            Err(Refusal::Expired) => {
                recording.result = "SessionExpired";
                recording.verdict = Verdict::Denied;
                recording.error = "the session has expired, or its password is wrong".into();
            }
            Err(Refusal::Moved | Refusal::Ahead | Refusal::Busy) => {}
        }
    }

    /// Begins the record of a request. `login` is the identity that the request has claimed.
    pub(super) fn begin_request(
        &mut self,
        decoded: &Decoded,
        frame_bytes: usize,
        login: Option<String>,
        now: Instant,
    ) -> Option<Box<Recording>> {
        let class = match decoded.tag.opcode {
            opcode::PING => return None,
            opcode::AUTH | opcode::SASL => Class::Login,
            code if opcode::is_update(code) => Class::Write,
            _ => Class::Read,
        };
        let mut recording = self.begin(opcode::name(decoded.tag.opcode), class, now);
        recording.request_bytes = frame_bytes as u64;
        describe(&decoded.request, &mut recording);
        if let Some(login) = login {
            recording.origin.set_user(&login);
            if matches!(decoded.request, Request::Read(Read::Reply(Ok(())))) {
                self.on_login(&login);
            }
        }
        Some(recording)
    }

    /// Begins the record of a request, if that was deferred. `origin` is the client as it was when
    /// the request arrived.
    pub(super) fn begin_deferred(&self, context: &mut Context, origin: &Origin) {
        let Some(DeferredRead { path, frame_bytes }) = context.deferred.take() else { return };
        let call = opcode::name(context.tag.opcode);
        let mut recording = self.begin(call, Class::Read, context.arrived);
        recording.origin.clone_from(origin);
        recording.request_bytes = frame_bytes.into();
        recording.key = path;
        context.recording = Some(recording);
    }

    /// Notes in the metrics that `count` reads have succeeded without waiting.
    pub(super) fn on_immediate_reads(&self, count: usize) {
        for _ in 0..count {
            self.service.metrics().zookeeper.seconds.read.observe(0.0);
        }
    }

    /// Notes that the connection proposes its next batch.
    pub(super) fn on_proposed(&self, now: Instant) {
        let mut batch = self.batch.lock();
        batch.received = Some(now);
        batch.admitted = None;
    }

    /// Notes for the audit log whether the requests in the batch of connection `id` are `proposed`.
    ///
    /// Another task may close the connection and drop their records at any time. So they count as
    /// proposed from the start, until the batch is known to be withdrawn.
    pub(super) fn mark_batch(
        &self,
        processor: &mut Processor<Context>,
        id: u64,
        proposed: Option<Instant>,
    ) {
        if self.service.recorder().options().audit.is_none() {
            return;
        }
        let records = processor.tags_in_flight(id).filter_map(|it| it.recording.as_mut());
        for record in records.filter(|record| record.class == Class::Write) {
            record.has_command = true;
            record.received = record.received.or(proposed);
            record.admitted = proposed;
        }
    }

    /// Notes the result of a request in its record and in the metrics.
    pub(super) fn on_result(
        &self,
        record: &mut Record,
        zxid: i64,
        result: &Result<Response, Code>,
        now: Instant,
    ) {
        // The request may have arrived before the end of the handshake.
        record.owner = self.session.map(|session| Owner::Session(session.id));
        record.revision = zxid;
        let batch = self.batch.lock();
        if batch.received.is_some_and(|proposed| proposed >= record.began) {
            record.received = batch.received;
            record.admitted = batch.admitted;
            record.executed = Some(now);
        }
        let metrics = &self.service.metrics().zookeeper;
        let is_write = record.class == Class::Write;
        let seconds = if is_write { &metrics.seconds.update } else { &metrics.seconds.read };
        seconds.observe(time_between(record.began, now).as_secs_f64());
        match result {
            Err(code) | Ok(Response::Aborted(_, code)) => {
                record.result = code.name();
                record.verdict = verdict(*code);
                if let Ok(Response::Aborted(at, _)) = result
                    && let Some(failed) = record.writes.get(*at)
                {
                    record.key = failed.key.clone();
                }
                record.writes.clear();
                metrics.errors.get_or_create(&[("call", record.call), ("code", code.name())]).inc();
            }
            Ok(response) => {
                record.succeed();
                if is_write {
                    set_final_paths(record, response);
                }
            }
        }
    }
}

fn verdict(code: Code) -> Verdict {
    if matches!(code, Code::NoAuth | Code::AuthFailed | Code::SessionClosedRequireAuth) {
        Verdict::Denied
    } else if code == Code::QuotaExceeded {
        Verdict::Limited
    } else {
        Verdict::Failed
    }
}

fn describe(request: &Request, record: &mut Record) {
    match request {
        Request::Read(read) => record.key = path_of(read).cloned().unwrap_or_default(),
        Request::Write(write) => {
            let changes = write.ops().iter().find(|op| !matches!(op, Op::Check { .. }));
            record.key = changes.map(|op| write_of(op).key).unwrap_or_default();
            if record.lists_writes
                && let Write::Multi(ops) = write
            {
                record.writes = ops.iter().map(write_of).collect();
            }
        }
    }
}

fn write_of(op: &Op) -> KeyWrite {
    match op {
        Op::Create { path, .. } => KeyWrite::new("create", path.clone()),
        Op::Delete { path, .. } => KeyWrite::new("delete", path.clone()),
        Op::SetData { path, .. } => KeyWrite::new("setData", path.clone()),
        Op::SetAcl { path, .. } => KeyWrite::new("setACL", path.clone()),
        Op::Check { path, .. } => KeyWrite::new("check", path.clone()),
        Op::Fail(_) => KeyWrite::new("invalid", Bytes::new()),
    }
}

fn path_of(read: &Read) -> Option<&Bytes> {
    match read {
        Read::Exists { path, .. }
        | Read::GetData { path, .. }
        | Read::GetChildren { path, .. }
        | Read::GetAcl { path }
        | Read::GetAllChildrenNumber { path }
        | Read::GetEphemerals { prefix: path }
        | Read::AddWatch { path, .. }
        | Read::CheckWatches { path, .. } => Some(path),
        Read::Multi(reads) => reads.first().and_then(path_of),
        Read::SetWatches(_) | Read::Sync | Read::Ping | Read::Reply(_) => None,
    }
}

/// Replaces the requested paths of sequential znodes by the paths that they have got.
fn set_final_paths(record: &mut Record, response: &Response) {
    let set = |path: &mut Bytes, response: &Response| {
        if let Response::Node(node) = response
            && node.path().len() != path.len()
        {
            *path = Bytes::copy_from_slice(node.path());
        }
    };
    set(&mut record.key, response);
    if let Response::Results(results) = response {
        for (write, result) in record.writes.iter_mut().zip(results.iter().flatten()) {
            set(&mut write.key, result);
        }
    }
}
