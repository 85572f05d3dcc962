//! Begins the records of requests, and passes the finished ones to their consumers.

use std::fmt;
use std::ops::{Deref, DerefMut};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use tenure_kv::{Ending, Owner};
use tenure_runtime::Host;
use tokio::time::{Duration, Instant};

use super::audit::AuditLog;
use super::holders::{Holder, Holders};
use super::load::{Load, LoadRow, RecentLoad};
use super::log::{RequestLog, non_empty};
use super::origin::{Address, Origin, Protocol};
use super::record::{Class, KeyWrite, Record, Verdict};

/// The maximum number of keys in one audit line about the end of a lease or session.
const KEYS_PER_LINE: usize = 256;

/// An exporter of traces.
pub trait Tracer: Send + Sync + fmt::Debug {
    /// Decides whether to trace a request that has just ended, and queues its spans. Must not
    /// block.
    fn on_request(&self, record: &Record, ended: Instant);
}

/// The optional consumers of records.
#[derive(Clone, Default, Debug)]
pub struct RecordOptions {
    /// The queue of the audit log, which the caller must write to a file.
    pub audit: Option<Arc<AuditLog>>,
    /// The exporter of traces.
    pub tracer: Option<Arc<dyn Tracer>>,
}

/// The consumers of a member's records.
pub struct Recorder {
    host: Host,
    options: RecordOptions,
    log: RequestLog,
    load: Mutex<RecentLoad>,
    holders: Mutex<Holders>,
}

impl Recorder {
    pub(crate) fn new(host: Host, options: RecordOptions, slow: Duration) -> Arc<Recorder> {
        let load = Mutex::new(RecentLoad::new(Instant::now()));
        Arc::new(Recorder {
            host,
            options,
            log: RequestLog::new(slow),
            load,
            holders: Mutex::default(),
        })
    }

    /// The optional consumers.
    pub fn options(&self) -> &RecordOptions {
        &self.options
    }

    /// Begins the record of a request that has arrived at the time `began`.
    pub fn begin(
        self: &Arc<Self>,
        origin: Origin,
        call: &'static str,
        class: Class,
        began: Instant,
    ) -> Recording {
        let mut record = Record::new(origin, call, class, began);
        record.lists_writes = self.options.audit.is_some();
        Recording { record, recorder: Some(self.clone()) }
    }

    /// Whether only the table of load would use the record of a successful read that has not
    /// waited. [`Recorder::count_reads`] can then take the place of such records.
    pub fn only_counts_reads(&self) -> bool {
        let RecordOptions { audit, tracer } = &self.options;
        tracer.is_none()
            && audit.as_ref().is_none_or(|audit| !audit.includes_reads)
            && !RequestLog::logs_all_requests()
    }

    /// Counts reads that have no record, each with its key.
    pub fn count_reads(
        &self,
        origin: &Origin,
        now: Instant,
        reads: impl Iterator<Item = (Bytes, Load)>,
    ) {
        let mut recent = self.load();
        let table = recent.at(now);
        for (key, load) in reads {
            table.add(origin, &key, &load);
        }
    }

    /// Counts bytes that are sent outside a single response, such as watch events.
    pub fn on_streamed(&self, origin: &Origin, key: &[u8], sent_bytes: u64) {
        self.load().at(Instant::now()).add(origin, key, &Load { sent_bytes, ..Load::default() });
    }

    /// Remembers the client of a lease or session. `stamp` is the cluster time of the lease's grant
    /// or renewal in microseconds, or the session's generation.
    pub fn set_holder(&self, owner: Owner, origin: Origin, stamp: u64) {
        self.holders().set(owner, Holder { origin, stamp });
    }

    pub(crate) fn holders(&self) -> MutexGuard<'_, Holders> {
        self.holders.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the recent requests by client and prefix, and the time that they cover.
    pub(crate) fn recent_load(&self) -> (Vec<LoadRow>, Duration) {
        self.load().report(Instant::now())
    }

    fn load(&self) -> MutexGuard<'_, RecentLoad> {
        self.load.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn finish(&self, record: &mut Record, ended: Instant) {
        let load = Load {
            requests: 1,
            writes: (record.class == Class::Write).into(),
            refused: matches!(record.verdict, Verdict::Denied | Verdict::Limited).into(),
            received_bytes: record.request_bytes,
            sent_bytes: if record.may_last { 0 } else { record.response_bytes },
            ..Load::default()
        };
        if record.has_claimed_user() {
            // An invented name must neither get rows of its own, nor use up those of a user.
            let origin = Origin::new(record.origin.address, record.origin.protocol);
            self.load().at(ended).add(&origin, &record.key, &load);
        } else {
            self.load().at(ended).add(&record.origin, &record.key, &load);
        }
        self.log.write(record, ended);
        if let Some(audit) = self.options.audit.as_ref().filter(|audit| audit.wants(record)) {
            if record.is_proposed() {
                record.list_writes(None);
            }
            audit.push(record, ended - record.began, self.host.unix_time());
        }
        if let Some(tracer) = &self.options.tracer {
            tracer.on_request(record, ended);
        }
    }

    /// Logs the end of a lease, a session or an expiring znode, with the keys that it has deleted.
    pub(crate) async fn on_ending(&self, ending: &Ending) {
        let &Ending { owner, is_expiry, revision, ref deleted } = ending;
        let (call, protocol) = match (owner, is_expiry) {
            (Some(Owner::Lease(_)), true) => ("LeaseExpired", Protocol::Grpc),
            (Some(Owner::Lease(_)), false) => ("LeaseEnded", Protocol::Grpc),
            (Some(Owner::Session(_)), true) => ("SessionExpired", Protocol::ZooKeeper),
            (Some(Owner::Session(_)), false) => ("SessionEnded", Protocol::ZooKeeper),
            (None, _) => ("ZnodeExpired", Protocol::ZooKeeper),
        };
        let origin = match owner.and_then(|owner| self.holders().remove(owner)) {
            Some(holder) if is_expiry => holder.origin,
            // Any client can have asked for the end, and that request has a record of its own.
            Some(_) | None => Origin::new(Address::Unknown, protocol),
        };
        let mut record =
            Record { owner, revision, ..Record::new(origin, call, Class::Write, Instant::now()) };
        record.succeed();
        if is_expiry {
            log_expiry(&record, deleted.len());
        }
        let Some(audit) = &self.options.audit else { return };
        let no_keys = (is_expiry && deleted.is_empty()).then_some(&deleted[..]);
        for keys in deleted.chunks(KEYS_PER_LINE).chain(no_keys) {
            record.writes = keys.iter().map(|key| KeyWrite::new("delete", key.clone())).collect();
            audit.push(&record, Duration::ZERO, self.host.unix_time());
            tokio::task::coop::consume_budget().await;
        }
    }
}

fn log_expiry(record: &Record, deleted: usize) {
    let address = record.origin.address.to_string();
    let address = non_empty(&address);
    let user = record.user();
    let user = non_empty(&user);
    if let Some(session) = record.session() {
        tracing::info!(session, address, user, deleted, "a ZooKeeper session has expired");
    } else if record.owner.is_some() {
        // Expiry is the normal end of many leases, such as those of Kubernetes' events.
        tracing::debug!(lease = record.lease(), address, user, deleted, "a lease has expired");
    }
}

/// The record of a request in flight. Dropping it ends the request, so that a client cannot avoid
/// the audit log by disconnecting.
pub struct Recording {
    record: Record,
    recorder: Option<Arc<Recorder>>,
}

impl Recording {
    /// Creates a recording that is reported nowhere. It attributes work that is no request by
    /// itself to a client, such as a batch of ZooKeeper's requests.
    pub fn unreported(origin: Origin) -> Recording {
        let record = Record::new(origin, "", Class::Upkeep, Instant::now());
        Recording { record, recorder: None }
    }

    /// Counts bytes of the response. Those of a stream appear in the load at once.
    pub fn on_sent(&mut self, bytes: u64) {
        self.response_bytes += bytes;
        if self.may_last
            && let Some(recorder) = &self.recorder
        {
            recorder.on_streamed(&self.origin, &self.key, bytes);
        }
    }

    /// Ends the request at the time `ended`, unless it has ended already.
    pub fn finish(&mut self, ended: Instant) {
        if let Some(recorder) = self.recorder.take() {
            recorder.finish(self, ended);
        }
    }
}

impl Deref for Recording {
    type Target = Record;

    #[inline]
    fn deref(&self) -> &Record {
        &self.record
    }
}

impl DerefMut for Recording {
    #[inline]
    fn deref_mut(&mut self) -> &mut Record {
        &mut self.record
    }
}

impl Drop for Recording {
    fn drop(&mut self) {
        if self.recorder.is_some() {
            self.finish(Instant::now());
        }
    }
}

/// A recording that a front end shares with the [context](crate::RequestContext) of its request.
/// That may outlive the request, so the front end must [finish](Recording::finish) it.
#[derive(Clone)]
pub struct SharedRecording(Arc<Mutex<Recording>>);

impl SharedRecording {
    /// Shares a recording.
    pub fn new(recording: Recording) -> SharedRecording {
        SharedRecording(Arc::new(Mutex::new(recording)))
    }

    /// Locks the recording. Nothing may be noted through the context meanwhile.
    pub fn lock(&self) -> MutexGuard<'_, Recording> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
