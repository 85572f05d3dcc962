//! A tenant who writes more keys than its quota allows, and an operator who observes and
//! disconnects it through the Admin service. The operator also sets a write rate for root, which
//! slows down all other clients while authentication is enabled.
//!
//! The tenant also sends writes that admission control prices from the state or treats as long,
//! and cancels some of them.

use std::rc::Rc;
use std::time::Duration;

use tenure_api::ApiError;
use tenure_api::pb::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use tenure_api::pb::etcdserverpb::request_op::Request;
use tenure_api::pb::etcdserverpb::{Compare, PutRequest, RequestOp, TxnRequest};
use tenure_api::pb::tenurepb::admin_client::AdminClient;
use tenure_api::pb::tenurepb::quota::Kind;
use tenure_api::pb::tenurepb::{
    DisconnectRequest, HoldersRequest, ListQuotasRequest, LoadRequest, Quota, SetQuotaRequest,
    UsageRequest,
};
use tenure_workload::clients::leases::{Lease, grant};
use tenure_workload::{Client, Environment, RETRY_DELAY, Rule, TIMEOUT, error_of, list, put};
use tokio::time::{Instant, sleep, timeout};
use tonic::Code;

use crate::cluster::Cluster;
use crate::server::ROOT;

/// The tenant's quota. It never changes, because a change that has timed out may be executed at any
/// later time.
const MAX_KEYS: u64 = 2;
/// The write rate of root. It exceeds the number of clients, so it delays writes but refuses none.
const WRITES_PER_S: u64 = 20;
const TTL: Duration = Duration::from_secs(3);

/// Runs the tenant and the operator until the final checks begin.
pub(super) async fn run(cluster: Rc<Cluster>) {
    let directory = format!("tenant/{}", cluster.epoch.get());
    set_limit(&cluster, Kind::Prefix, &format!("{directory}/"), Some(MAX_KEYS)).await;
    set_limit(&cluster, Kind::User, ROOT, Some(WRITES_PER_S)).await;
    while !cluster.is_epoch_over.get() {
        cluster.pause(1500).await;
        let member = cluster.any_member();
        let Some(operator) = cluster.dialer.root(member, TIMEOUT).await else { continue };
        let Some(tenant) = cluster.dialer.root(member, TIMEOUT).await else { continue };
        if let Some((key, lease)) = write(&tenant, &directory).await {
            write_expensively(&tenant, &directory, &key).await;
            disconnect(&cluster, &operator, &tenant, &key, &lease).await;
        }
        check_usage(&cluster, &operator, &directory).await;
    }
    // The loads on bad links must reach their own rates.
    set_limit(&cluster, Kind::User, ROOT, None).await;
}

async fn set_limit(cluster: &Cluster, kind: Kind, name: &str, max_count: Option<u64>) {
    let name = name.to_owned().into();
    let quota = Quota { kind: kind.into(), name, max_count, ..Quota::default() };
    let set = async |client: Client| {
        let request = SetQuotaRequest { quota: Some(quota.clone()) };
        let result = client.with_timeout(AdminClient::new(client.grpc()).set_quota(request)).await;
        // An earlier attempt may have removed the limit.
        result.err().is_none_or(|status| status.code() == Code::NotFound).then_some(())
    };
    cluster.retry(set).await;
}

/// Writes a new key, which frees its share of the quota when it expires. Returns the key and its
/// lease.
async fn write(tenant: &Client, directory: &str) -> Option<(String, Lease)> {
    let lease = grant(tenant, TTL).await?;
    let key = format!("{directory}/{:x}", lease.id);
    let request = PutRequest { lease: lease.id, ..put(&key, "v") };
    let result = tenant.with_timeout(tenant.kv().put(request)).await;
    result.inspect_err(|status| tracing::info!("tenant: {}", status.message())).ok()?;
    Some((key, lease))
}

/// Sends concurrent transactions that compare the tenant's whole directory, and copy the value of
/// `key`. They get different timeouts, so that they are cancelled in different steps of admission.
async fn write_expensively(tenant: &Client, directory: &str, key: &str) {
    let range = list(directory);
    let compare = Compare {
        key: range.key,
        range_end: range.range_end,
        result: CompareResult::Greater.into(),
        target: CompareTarget::Version.into(),
        target_union: Some(TargetUnion::Version(0)),
    };
    let copy = PutRequest { ignore_value: true, ignore_lease: true, ..put(key, "") };
    let copy = RequestOp { request: Some(Request::RequestPut(copy)) };
    let send = async |comparisons, timeout_ms| {
        let compare = vec![compare.clone(); comparisons];
        let txn = TxnRequest { compare, success: vec![copy.clone()], failure: Vec::new() };
        let _ = timeout(Duration::from_millis(timeout_ms), tenant.kv().txn(txn)).await;
    };
    // The margins of 70 comparisons make a write long.
    tokio::join!(send(70, 300), send(70, 20), send(1, 300), send(10, 3));
}

/// Finds the connection of the tenant that has just written `key`, and closes it. The operator is
/// connected to the same process.
async fn disconnect(
    cluster: &Cluster,
    operator: &Client,
    tenant: &Client,
    key: &str,
    lease: &Lease,
) -> Option<()> {
    let report = &cluster.report;
    let mut admin = AdminClient::new(operator.grpc());
    let request = HoldersRequest { name: key.to_owned().into() };
    let holder = operator.with_timeout(admin.holders(request)).await.ok()?.holders.pop();
    let client = holder.and_then(|holder| holder.client);
    let excuse = (Instant::now() >= lease.promised_until).then_some("the lease may have expired");
    report.require_unless(excuse, client.is_some(), Rule::HolderIsFound, || {
        format!("{key} has no known holder")
    });
    let address = client?.address;

    let rows = operator.with_timeout(admin.load(LoadRequest {})).await.ok()?.rows;
    let mut writers = rows.into_iter().filter(|row| row.writes > 0).filter_map(|row| row.client);
    report.require(writers.any(|it| it.address == address), Rule::HolderIsFound, || {
        format!("{address} holds {key}, and has no write in the load")
    });

    let request = DisconnectRequest { address: address.clone(), ..DisconnectRequest::default() };
    operator.with_timeout(admin.disconnect(request)).await.ok()?;
    tracing::info!("operator: has disconnected {address}");
    sleep(RETRY_DELAY).await;
    report.require(!tenant.can_read().await, Rule::HolderIsFound, || {
        format!("the holder of {key} is served after {address} was disconnected")
    });
    Some(())
}

/// Checks that the tenant is within its quota, and that both reports of its usage match its keys
/// at the revision of the report.
async fn check_usage(cluster: &Cluster, operator: &Client, directory: &str) -> Option<()> {
    let mut admin = AdminClient::new(operator.grpc());
    let mut range = list(directory);
    let listed = operator.with_timeout(admin.list_quotas(ListQuotasRequest {})).await.ok()?;
    let quota = listed.quotas.iter().find(|quota| quota.name == range.key);
    let request = UsageRequest { prefix: range.key.clone(), ..UsageRequest::default() };
    let usage = operator.with_timeout(admin.usage(request)).await.ok()?;
    for (call, header, reported) in [
        ("ListQuotas", listed.header, quota.map(|it| (it.count, it.bytes))),
        ("Usage", usage.header, usage.keys.first().map(|it| (it.keys, it.live_bytes))),
    ] {
        range.revision = header?.revision;
        let result = operator.with_timeout(operator.kv().range(range.clone())).await;
        if result.as_ref().err().and_then(error_of) == Some(ApiError::Compacted) {
            cluster.report.skip(Rule::PrefixUsage, "the report's revision is compacted");
        }
        let pairs = result.ok()?.kvs;
        let keys = pairs.len() as u64;
        let bytes: u64 = pairs.iter().map(|pair| (pair.key.len() + pair.value.len()) as u64).sum();
        let is_right = keys <= MAX_KEYS && reported == Some((keys, bytes));
        cluster.report.require(is_right, Rule::PrefixUsage, || {
            format!("{directory} has {keys} keys of {bytes} bytes, and {call} reports {reported:?}")
        });
    }
    Some(())
}
