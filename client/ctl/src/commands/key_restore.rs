//! Restores keys from a backup into a running cluster, for `backup restore --prefix`.
//!
//! The keys are restored with ordinary writes, which get new revisions and are visible to watchers.
//! Each write is conditional on the key not having changed since it was compared with the backup. A
//! concurrent write is therefore never overwritten, and the command can be repeated.
//!
//! The exception is a value so close to the request size limit that no condition fits into the
//! request. Its key is compared just before an unconditional put, and a concurrent write between
//! the comparison and the put is reported afterwards.
//!
//! A trial comes first. It sends the same requests in a form that cannot take effect, so the
//! cluster itself says whether it would refuse a key. Only quotas have to be predicted.

use std::collections::BTreeMap;
use std::fmt::Write;

use clap::Args;
use prost::Message;
use tenure_api::ApiError;
use tenure_api::pb::etcdserverpb::compare::{CompareTarget, TargetUnion};
use tenure_api::pb::etcdserverpb::lease_client::LeaseClient;
use tenure_api::pb::etcdserverpb::request_op::Request;
use tenure_api::pb::etcdserverpb::response_op::Response;
use tenure_api::pb::etcdserverpb::{
    Compare, DeleteRangeRequest, LeaseTimeToLiveRequest, PutRequest, RangeRequest, RequestOp,
    TxnRequest,
};
use tenure_api::pb::mvccpb::KeyValue;
use tenure_usage::shell_word;
use tonic::{Code, Status};

use crate::commands::key_quotas::KeyQuotas;
use crate::commands::kv::{check_size, client};
use crate::connection::{RetryingConnection, describe};
use crate::operations::{NO_END, prefix_end};
use crate::options::Options;
use crate::reading::read_pages;
use crate::{Failure, exit, print, stderr};

/// The maximum number of keys in one transaction, well within the servers' default limit.
const MAX_KEYS: usize = 64;
/// The size in bytes at which a batch of writes is sent, well within the servers' default limit.
const MAX_BYTES: usize = 512 << 10;
/// A lease id that no server assigns, and that is as long as any other when it is encoded.
const UNUSED_LEASE: i64 = i64::MIN;

/// The backup's keys that have the prefix, in key order, or the reason why one cannot be read.
type Pairs<'a> = Box<dyn Iterator<Item = Result<KeyValue, String>> + 'a>;

/// The flags of `backup restore --prefix`, which writes restored keys into a running cluster.
#[derive(Clone, Copy, Default, Debug, Args)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag")]
pub struct KeyRestore {
    /// Make the changes, instead of only showing them
    #[arg(long, requires = "prefix")]
    pub apply: bool,
    /// Only create the keys and znodes that are missing, and keep newer values
    #[arg(long, requires = "prefix", conflicts_with = "prune")]
    pub only_missing: bool,
    /// Also delete keys and znodes that did not exist at the restore point
    #[arg(long, requires = "prefix")]
    pub prune: bool,
    /// Restore the other keys even if the cluster refuses some
    #[arg(long, requires = "prefix")]
    pub skip_refused_keys: bool,
}

/// The action that the restore takes for a key. The variants up to `Delete` write to the cluster.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Action {
    Create,
    Overwrite,
    /// Creates or overwrites a key that is attached to a lease, and so will expire.
    PutWithLease,
    Delete,
    KeepNewer,
    SkipExpired,
    SkipChanged,
    Fail,
}

impl Action {
    fn text(self) -> &'static str {
        match self {
            Action::Create => "create",
            Action::Overwrite => "overwrite",
            Action::PutWithLease => "put, attached to the lease that it had",
            Action::Delete => "delete",
            Action::KeepNewer => "keep, since it is newer",
            Action::SkipExpired => "skip, since its lease has ended",
            Action::SkipChanged => "skip, since it was written meanwhile",
            Action::Fail => "failed",
        }
    }
}

/// A planned write: the action, the key's current state in the cluster, and its state in the backup
/// (`None` if the backup lacks the key).
type Change = (Action, KeyValue, Option<KeyValue>);

struct Writer<'a> {
    how: KeyRestore,
    /// Whether the requests only find out if the cluster would accept the writes.
    is_trial: bool,
    quotas: KeyQuotas,
    options: &'a Options,
    connection: RetryingConnection<'a>,
    /// A cache of whether each lease still exists, by lease id.
    leases: BTreeMap<i64, bool>,
    /// The writes that have not been sent yet.
    batch: Vec<Change>,
    /// The maximum number of writes per transaction. Halved whenever the cluster rejects a
    /// transaction for having too many operations.
    max_keys: usize,
    batch_bytes: usize,
    counts: BTreeMap<Action, u64>,
}

impl KeyRestore {
    /// Compares the cluster's keys under `prefix` with the backup, and prints the differences. With
    /// `--apply`, also restores the keys.
    ///
    /// `old` returns the backup's keys that have the prefix, in key order. Fails with a message for
    /// the user if the backup or the cluster cannot be read, or a key cannot be restored.
    pub async fn run<'a>(
        self,
        options: &Options,
        prefix: &[u8],
        old: &dyn Fn() -> Pairs<'a>,
    ) -> Result<(), String> {
        let run = async {
            let mut writer = Writer {
                how: self,
                is_trial: !self.skip_refused_keys,
                quotas: KeyQuotas::default(),
                options,
                connection: RetryingConnection::connect(options).await?,
                leases: BTreeMap::new(),
                batch: Vec::new(),
                max_keys: MAX_KEYS,
                batch_bytes: 0,
                counts: BTreeMap::new(),
            };
            if writer.is_trial {
                writer.quotas = KeyQuotas::read(&mut writer.connection).await?;
                writer.compare_all(prefix, old()).await?;
                writer.finish_trial()?;
            }
            if old().next().is_none() {
                print(b"No key had this prefix at that moment.\n")?;
            } else if self.apply {
                print(b"Restoring the keys. If this is interrupted, run it again to finish.\n")?;
            }
            writer.compare_all(prefix, old()).await?;
            writer.finish()
        };
        run.await.map_err(|failure: Failure| failure.message.unwrap_or_default())
    }
}

impl Writer<'_> {
    /// Merges the cluster's keys that have `prefix` with the backup's, and acts on each difference.
    async fn compare_all(&mut self, prefix: &[u8], mut old: Pairs<'_>) -> Result<(), Failure> {
        let mut next_old = || old.next().transpose().map_err(|why| Failure::new(exit::ERROR, why));
        let mut next = next_old()?;
        let (key, range_end) = if prefix.is_empty() {
            (NO_END.into(), NO_END.into())
        } else {
            (prefix.to_vec().into(), prefix_end(prefix))
        };
        let request = RangeRequest { key, range_end, limit: 256, ..RangeRequest::default() };
        read_pages(self.options, request, async |page| {
            for present in page {
                while let Some(missing) = next.take_if(|old| old.key < present.key) {
                    self.compare(None, Some(missing)).await?;
                    next = next_old()?;
                }
                let same = next.take_if(|old| old.key == present.key);
                if same.is_some() {
                    next = next_old()?;
                }
                self.compare(Some(present), same).await?;
            }
            Ok(())
        })
        .await?;
        while let Some(missing) = next {
            self.compare(None, Some(missing)).await?;
            next = next_old()?;
        }
        self.send().await
    }

    async fn compare(
        &mut self,
        present: Option<KeyValue>,
        old: Option<KeyValue>,
    ) -> Result<(), Failure> {
        let action = match (&present, &old) {
            (Some(present), Some(old)) if is_same(present, old) => return Ok(()),
            (Some(_), None) if self.how.prune => Action::Delete,
            (_, None) => Action::KeepNewer,
            (Some(_), Some(_)) if self.how.only_missing => Action::KeepNewer,
            // A key whose lease has ended is not restored: it may be a lock whose holder is gone.
            (_, Some(old)) if !self.is_alive(old.lease).await? => Action::SkipExpired,
            (_, Some(old)) if old.lease != 0 => Action::PutWithLease,
            (Some(_), Some(_)) => Action::Overwrite,
            (None, Some(_)) => Action::Create,
        };
        let missing = || KeyValue {
            key: old.as_ref().map(|old| old.key.clone()).unwrap_or_default(),
            ..KeyValue::default()
        };
        let present = present.unwrap_or_else(missing);
        if !self.how.apply && !self.is_trial || action > Action::Delete {
            return self.report(action, &present.key);
        }
        let bytes = 3 * present.key.len() + old.as_ref().map_or(0, |old| old.value.len());
        if self.batch.len() == MAX_KEYS || self.batch_bytes + bytes > MAX_BYTES {
            self.send().await?;
        }
        self.batch.push((action, present, old));
        self.batch_bytes += bytes;
        Ok(())
    }

    async fn is_alive(&mut self, id: i64) -> Result<bool, Failure> {
        if id != 0 && !self.leases.contains_key(&id) {
            let ask = async |connection| {
                LeaseClient::new(connection)
                    .lease_time_to_live(LeaseTimeToLiveRequest { id, keys: false })
                    .await
            };
            let ttl_s = self.connection.request(ask).await?.get_ref().ttl;
            // The TTL is rounded down, so it is 0 in a lease's last second. An ended lease has -1.
            self.leases.insert(id, ttl_s >= 0);
        }
        Ok(id == 0 || self.leases[&id])
    }

    async fn send(&mut self) -> Result<(), Failure> {
        let batch = std::mem::take(&mut self.batch);
        self.batch_bytes = 0;
        let mut rest = &batch[..];
        while !rest.is_empty() {
            let (some, later) = rest.split_at(rest.len().min(self.max_keys));
            match self.write(some).await? {
                Ok(()) => rest = later,
                Err(status)
                    if status.message() == ApiError::TooManyOps.message() && self.max_keys > 1 =>
                {
                    self.max_keys /= 2;
                }
                // Retry the keys one by one, so that one rejected key does not fail the others.
                Err(_) => {
                    for change in some {
                        self.write_alone(change).await?;
                    }
                    rest = later;
                }
            }
        }
        Ok(())
    }

    /// Applies one change in a request of its own. If the server rejects it, reports the key and
    /// the reason.
    async fn write_alone(&mut self, change: &Change) -> Result<(), Failure> {
        let (action, present, old) = change;
        let result = match (self.write(std::slice::from_ref(change)).await?, old) {
            (Err(status), Some(old)) if is_too_large(&status) => {
                self.put_large(*action, present, old).await?
            }
            (result, _) => result,
        };
        match result {
            Ok(()) => {}
            // The lease has ended since it was checked.
            Err(status) if status.message() == ApiError::LeaseNotFound.message() => {
                self.report(Action::SkipExpired, &present.key)?;
            }
            Err(status) => self.fail(&present.key, &describe(&status)),
        }
        Ok(())
    }

    /// Restores a key whose value is too large for a conditional transaction: checks that the key
    /// is unchanged with a read, and then sends a plain put. An `Ok(Err(_))` is a rejection that
    /// concerns only this key.
    async fn put_large(
        &mut self,
        action: Action,
        present: &KeyValue,
        old: &KeyValue,
    ) -> Result<Result<(), Status>, Failure> {
        let options = self.options;
        let put = put_request(old);
        if let Err(status) = check_send_limit(options, &put) {
            return Ok(Err(status));
        }
        if self.is_trial {
            let result = self.try_out_large(put).await?;
            return Ok(result.and_then(|()| self.quotas.admit(&[[existing(present), Some(old)]])));
        }
        // A retry repeats the comparison, and so recognizes the write of an earlier attempt.
        let attempt = async |connection| {
            let mut client = client(options, connection);
            let get = |revision| RangeRequest {
                key: old.key.clone(),
                revision,
                ..RangeRequest::default()
            };
            let found = client.range(get(0)).await?.into_inner().kvs.pop().unwrap_or_default();
            let written_at = if found.mod_revision == present.mod_revision {
                client.put(put.clone()).await?.into_inner().header.unwrap_or_default().revision
            } else if is_same(&found, old) {
                found.mod_revision
            } else {
                return Ok(Action::SkipChanged);
            };
            let before = written_at - 1;
            let replaced =
                client.range(get(before)).await?.into_inner().kvs.pop().unwrap_or_default();
            if replaced.mod_revision != present.mod_revision && !is_same(&replaced, old) {
                return Err(Status::aborted(format!(
                    "it was put over a concurrent write, which `get --rev={before}` shows"
                )));
            }
            Ok(action)
        };
        match self.connection.respond(attempt).await? {
            Ok(action) => self.report(action, &old.key).map(Ok),
            Err(status) => Ok(Err(status)),
        }
    }

    /// Sends a put of the same size as `put`, whose lease does not exist. The cluster notices that
    /// only after it has checked the size and the permission.
    async fn try_out_large(&mut self, put: PutRequest) -> Result<Result<(), Status>, Failure> {
        if self.is_alive(UNUSED_LEASE).await? {
            return Ok(Err(Status::aborted(format!("lease {UNUSED_LEASE:x} prevents its trial"))));
        }
        let mut trial = PutRequest { lease: UNUSED_LEASE, ..put.clone() };
        let excess = trial.encoded_len() - put.encoded_len();
        trial.value.truncate(put.value.len().saturating_sub(excess));
        let options = self.options;
        let attempt = async |connection| client(options, connection).put(trial.clone()).await;
        Ok(match self.connection.respond(attempt).await? {
            Err(status) if status.message() != ApiError::LeaseNotFound.message() => Err(status),
            _ => Ok(()),
        })
    }

    /// Applies `batch` in one transaction, in which each change is conditional on its key's mod
    /// revision. Returns `Ok(Err(_))` if the transaction is rejected.
    async fn write(&mut self, batch: &[Change]) -> Result<Result<(), Status>, Failure> {
        let op = |request| RequestOp { request: Some(request) };
        let conditional = |(_, present, old): &Change| {
            let key = || present.key.clone();
            let target = CompareTarget::Mod.into();
            let target_union = Some(TargetUnion::ModRevision(present.mod_revision));
            let write = match old {
                Some(old) => Request::RequestPut(put_request(old)),
                None => Request::RequestDeleteRange(DeleteRangeRequest {
                    key: key(),
                    ..DeleteRangeRequest::default()
                }),
            };
            op(Request::RequestTxn(TxnRequest {
                compare: vec![Compare { key: key(), target, target_union, ..Compare::default() }],
                success: vec![op(write)],
                failure: vec![op(Request::RequestRange(RangeRequest {
                    key: key(),
                    ..RangeRequest::default()
                }))],
            }))
        };
        // The permissions are checked for both branches. No key has a negative revision.
        let never = || Compare {
            key: batch[0].1.key.clone(),
            target: CompareTarget::Mod.into(),
            target_union: Some(TargetUnion::ModRevision(-1)),
            ..Compare::default()
        };
        let txn = TxnRequest {
            compare: Vec::from_iter(self.is_trial.then(never)),
            success: batch.iter().map(conditional).collect(),
            ..TxnRequest::default()
        };
        let options = self.options;
        if let Err(status) = check_send_limit(options, &txn) {
            return Ok(Err(status));
        }
        let responses = match self
            .connection
            .respond(async |connection| client(options, connection).txn(txn.clone()).await)
            .await?
        {
            Ok(responses) => responses,
            Err(status) => return Ok(Err(status)),
        };
        if self.is_trial {
            let changes = batch.iter().map(|(_, present, old)| [existing(present), old.as_ref()]);
            return Ok(self.quotas.admit(&changes.collect::<Vec<_>>()));
        }
        for ((action, present, old), response) in batch.iter().zip(responses.into_inner().responses)
        {
            let Some(Response::ResponseTxn(response)) = response.response else { continue };
            // If a response was lost, the retry fails the comparison, but reads the result of the
            // earlier attempt.
            let read = response.responses.first().and_then(|it| it.response.as_ref());
            let is_restored = match read {
                Some(Response::ResponseRange(range)) => match (range.kvs.first(), old) {
                    (Some(found), Some(old)) => is_same(found, old),
                    (found, old) => found.is_none() && old.is_none(),
                },
                _ => false,
            };
            let is_done = response.succeeded || is_restored;
            self.report(if is_done { *action } else { Action::SkipChanged }, &present.key)?;
        }
        Ok(Ok(()))
    }

    fn report(&mut self, action: Action, key: &[u8]) -> Result<(), Failure> {
        if self.is_trial {
            return Ok(());
        }
        *self.counts.entry(action).or_default() += 1;
        print(format!("{}: {}\n", action.text(), shell_word(key)).as_bytes())
    }

    fn fail(&mut self, key: &[u8], reason: &str) {
        *self.counts.entry(Action::Fail).or_default() += 1;
        stderr::print_line(&format!("{}: {}: {reason}", Action::Fail.text(), shell_word(key)));
    }

    fn finish_trial(&mut self) -> Result<(), Failure> {
        self.is_trial = false;
        self.leases.clear();
        let Some(count) = self.counts.get(&Action::Fail) else { return Ok(()) };
        let message = format!(
            "the cluster would refuse {count} of the keys, so none was changed. To restore the \
             others, add --skip-refused-keys"
        );
        Err(Failure::new(exit::ERROR, message))
    }

    fn finish(self) -> Result<(), Failure> {
        let mut text = String::new();
        for (action, count) in &self.counts {
            let _ = writeln!(text, "{count} in all: {}", action.text());
        }
        let failed = self.counts.get(&Action::Fail);
        if let Some(count) = failed.filter(|_| !self.how.skip_refused_keys) {
            print(text.as_bytes())?;
            return Err(Failure::new(
                exit::ERROR,
                format!("the restore failed for {count} of the keys"),
            ));
        }
        text += match (self.counts.keys().any(|&action| action <= Action::Delete), self.how.apply) {
            _ if failed.is_some() => "The keys were restored, except for those that failed.\n",
            (false, _) => "There is nothing to change.\n",
            (true, false) => "This was a dry run. Add --apply to make these changes.\n",
            (true, true) => "The keys were restored.\n",
        };
        print(text.as_bytes())
    }
}

/// Returns the current state of a key, unless it stands for a missing key.
fn existing(present: &KeyValue) -> Option<&KeyValue> {
    (present.mod_revision != 0).then_some(present)
}

fn put_request(old: &KeyValue) -> PutRequest {
    PutRequest {
        key: old.key.clone(),
        value: old.value.clone(),
        lease: old.lease,
        ..PutRequest::default()
    }
}

/// Rejects a request that exceeds the client's own size limit. Sending it would break the
/// connection, and the request would be retried forever.
fn check_send_limit(options: &Options, request: &impl Message) -> Result<(), Status> {
    check_size(options, request)
        .map_err(|failure| Status::resource_exhausted(failure.message.unwrap_or_default()))
}

/// Whether `status` reports that a request exceeds the server's size limit, or the gRPC message
/// limit of the client or the server.
fn is_too_large(status: &Status) -> bool {
    match ApiError::from_message(status.message()) {
        Some(error) => error == ApiError::RequestTooLarge,
        None => {
            status.code() == Code::ResourceExhausted && status.message().contains("larger than max")
        }
    }
}

fn is_same(one: &KeyValue, other: &KeyValue) -> bool {
    (&one.value, one.lease) == (&other.value, other.lease)
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering};

    use tenure_api::pb::etcdserverpb::LeaseTimeToLiveResponse;
    use tokio::net::TcpListener;
    use tonic::body::Body;
    use tonic::codegen::http;
    use tonic::server::Grpc;
    use tonic::transport::Server;
    use tonic::transport::server::TcpIncoming;
    use tower::service_fn;

    use super::*;

    /// Restores a leased key into an empty server, which reports `ttl` for the lease, and rejects
    /// transactions with `rejection`. Returns whether the server has received a transaction.
    async fn restore(ttl: i64, rejection: Option<ApiError>) -> Result<bool, String> {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let endpoints = vec![listener.local_addr().expect("an address").to_string()];
        let has_written = Arc::new(AtomicBool::new(false));
        let seen = Arc::clone(&has_written);
        let service = service_fn(move |request: http::Request<Body>| {
            // The default is an empty message, which is a valid response of every method.
            let mut response = Ok(LeaseTimeToLiveResponse::default());
            if request.uri().path().ends_with("/LeaseTimeToLive") {
                response =
                    Ok(LeaseTimeToLiveResponse { ttl, ..LeaseTimeToLiveResponse::default() });
            } else if request.uri().path().ends_with("/Txn") {
                seen.store(true, Ordering::Relaxed);
                response = rejection.map_or(response, |error| Err(Status::from(error)));
            }
            let respond = service_fn(move |_: tonic::Request<()>| {
                std::future::ready(response.clone().map(tonic::Response::new))
            });
            let mut grpc = Grpc::new(tonic_prost::ProstCodec::default());
            async move { Ok::<_, Infallible>(grpc.unary(respond, request).await) }
        });
        tokio::spawn(Server::builder().serve_with_incoming(service, TcpIncoming::from(listener)));

        let options = Options { endpoints, ..Options::from_defaults() };
        let old = KeyValue { key: "lock".into(), lease: 7, ..KeyValue::default() };
        let how = KeyRestore { apply: true, ..KeyRestore::default() };
        how.run(&options, b"lock", &|| Box::new([Ok(old.clone())].into_iter())).await?;
        Ok(has_written.load(Ordering::Relaxed))
    }

    #[tokio::test]
    async fn a_key_is_restored_in_the_last_second_of_its_lease() {
        assert_eq!(restore(0, None).await, Ok(true));
        assert_eq!(restore(-1, None).await, Ok(false));
    }

    #[tokio::test]
    async fn a_lease_that_ends_before_the_write_does_not_fail_the_restore() {
        assert_eq!(restore(1, Some(ApiError::LeaseNotFound)).await, Ok(true));
        assert!(restore(1, Some(ApiError::PermissionDenied)).await.is_err());
    }
}
