//! A client whose writes identify every state that the cluster has had.
//!
//! Each write has a number. It stores that number in the key `archived/head`, provided that the key
//! still has the number that the client expects. The writes thus form a tree, which branches
//! wherever a disaster has lost some of them. The value of `archived/head` in a restored state
//! identifies the state's position in that tree.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use bytes::Bytes;
use tenure_api::pb::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use tenure_api::pb::etcdserverpb::request_op::Request;
use tenure_api::pb::etcdserverpb::response_op::Response;
use tenure_api::pb::etcdserverpb::{Compare, DeleteRangeRequest, RequestOp, TxnRequest};
use tenure_backup::Timestamp;
use tenure_store::{RangeRequest, Snapshot};
use tenure_workload::{Client, Environment, RETRY_DELAY, list, put};
use tokio::time::sleep;

use crate::cluster::Cluster;

const DIRECTORY: &str = "archived";
const HEAD: &str = "archived/head";

/// The keys that the backup's test client writes (those under `archived/`), each with its value and
/// its modification revision.
pub(super) type Pairs = Vec<(Bytes, Bytes, i64)>;

/// Identifies a state of the store by the number of the last test write that it contains; `None` if
/// it contains none. Each write stores its number in the key `archived/head`.
pub(super) type Head = Option<usize>;

/// One transaction that the backup's test client has sent, with its send time and its outcome.
#[derive(Clone, Debug)]
pub(super) struct Write {
    parent: Head,
    change: Change,
    pub(super) sent_at: Timestamp,
    /// The response, or `None` if the write was not executed or its outcome is unknown.
    pub(super) result: Option<Rc<Acknowledged>>,
}

/// The key that a write changes besides the head, and its new value; `None` deletes the key.
#[derive(Clone, Debug)]
struct Change {
    key: String,
    value: Option<String>,
}

/// The response to a successful write, and the time at which it arrived.
#[derive(Debug)]
pub(super) struct Acknowledged {
    pub(super) at: Timestamp,
    pub(super) revision: i64,
    pub(super) pairs: Pairs,
}

/// All writes that the backup's test client has sent, indexed by their numbers.
#[derive(Default)]
pub(super) struct History(RefCell<Vec<Write>>);

impl History {
    pub(super) fn get(&self, number: usize) -> Write {
        self.0.borrow()[number].clone()
    }

    /// Returns the numbers of the test write `head` and of all writes that the store had executed
    /// before it, newest first.
    pub(super) fn ancestors(&self, head: Head) -> impl Iterator<Item = usize> {
        std::iter::successors(head, |&number| self.get(number).parent)
    }

    /// Whether a store whose last test write has the number `head` also contains the write with the
    /// number `earlier`. Always true if `earlier` is `None`.
    ///
    /// Comparing the numbers is not enough: the history branches where a disaster has lost writes,
    /// so a lower number may be on another branch.
    pub(super) fn contains(&self, head: Head, earlier: Head) -> bool {
        earlier.is_none_or(|earlier| self.ancestors(head).any(|number| number == earlier))
    }

    /// Returns the test keys and their values after the write `head`, even if it had no response.
    pub(super) fn values_after(&self, head: usize) -> Vec<(Bytes, Bytes)> {
        let mut latest = BTreeMap::from([(HEAD.to_owned(), Some(head.to_string()))]);
        for number in self.ancestors(Some(head)) {
            let Change { key, value } = self.get(number).change;
            latest.entry(key).or_insert(value);
        }
        latest.into_iter().filter_map(|(key, value)| Some((key.into(), value?.into()))).collect()
    }

    /// Returns the number of the last write whose response arrived before `time`.
    pub(super) fn last_acknowledged_before(&self, time: Timestamp) -> Option<usize> {
        let is_earlier = |write: &Write| write.result.as_ref().is_some_and(|done| done.at < time);
        self.0.borrow().iter().rposition(is_earlier)
    }

    /// Sends writes at random intervals until the run is over.
    pub(super) async fn keep_writing(&self, cluster: &Cluster) {
        let mut head = None;
        while !cluster.is_over.get() {
            let client = cluster.connect().await;
            while !cluster.is_over.get() && self.write(cluster, &client, &mut head).await.is_some()
            {
                cluster.pause(if cluster.percent(2) { 8000 } else { 600 }).await;
            }
            sleep(RETRY_DELAY).await;
        }
    }

    /// Retries until one write succeeds, and returns the number of that write.
    pub(super) async fn write_once(&self, cluster: &Cluster) -> usize {
        let mut head = None;
        let attempt = async |client: Client| {
            while !self.write(cluster, &client, &mut head).await? {}
            head
        };
        cluster.retry(attempt).await
    }

    /// Sends one write, which succeeds only if `head` is the number of the last write in the store.
    /// Then updates `head` from the response. Returns whether the write succeeded, or `None` if the
    /// request failed.
    async fn write(&self, cluster: &Cluster, client: &Client, head: &mut Head) -> Option<bool> {
        let number = self.0.borrow().len();
        let change = draw_change(cluster, number);
        let request = transaction(*head, number, change.clone());
        let write = Write { parent: *head, change, sent_at: cluster.now(), result: None };
        self.0.borrow_mut().push(write);
        let mut response = client.with_timeout(client.kv().txn(request)).await.ok()?;
        let Response::ResponseRange(range) = response.responses.pop()?.response? else {
            return None;
        };
        let pairs =
            range.kvs.into_iter().map(|pair| (pair.key, pair.value, pair.mod_revision)).collect();
        *head = head_of(&pairs);
        if response.succeeded {
            let result =
                Acknowledged { at: cluster.now(), revision: response.header?.revision, pairs };
            self.0.borrow_mut()[number].result = Some(result.into());
        }
        Some(response.succeeded)
    }
}

fn draw_change(cluster: &Cluster, number: usize) -> Change {
    let mut random = cluster.split_random();
    let key = format!("{DIRECTORY}/{}", random.below(6));
    let width = random.pick(&[20, 20, 900]);
    Change { key, value: random.percent(85).then(|| format!("{number:<width$}")) }
}

fn transaction(parent: Head, number: usize, Change { key, value }: Change) -> TxnRequest {
    let (target, expected) = match parent {
        Some(parent) => (CompareTarget::Value, TargetUnion::Value(parent.to_string().into())),
        None => (CompareTarget::Version, TargetUnion::Version(0)),
    };
    let compare = Compare {
        key: HEAD.into(),
        result: CompareResult::Equal.into(),
        target: target.into(),
        target_union: Some(expected),
        ..Compare::default()
    };
    let change = match value {
        Some(value) => Request::RequestPut(put(&key, &value)),
        None => Request::RequestDeleteRange(DeleteRangeRequest {
            key: key.into(),
            ..DeleteRangeRequest::default()
        }),
    };
    let advance = Request::RequestPut(put(HEAD, &number.to_string()));
    let read = Request::RequestRange(list(DIRECTORY));
    let operation = |request| RequestOp { request: Some(request) };
    TxnRequest {
        compare: vec![compare],
        success: [advance, change, read.clone()].map(operation).into(),
        failure: vec![operation(read)],
    }
}

pub(super) fn head_of(pairs: &Pairs) -> Head {
    let (_, value, _) = pairs.iter().find(|(key, ..)| key == HEAD)?;
    Some(String::from_utf8_lossy(value).parse().expect("the head is a number"))
}

/// Returns the keys under `archived/` in a restored state. An unreadable value is returned as
/// empty.
pub(super) fn pairs_of(state: &Snapshot) -> Pairs {
    let bounds = list(DIRECTORY);
    let request =
        RangeRequest { key: bounds.key, range_end: bounds.range_end, ..RangeRequest::default() };
    let pairs = state.range(&request).expect("the latest revision").kvs.into_iter();
    pairs.map(|pair| (pair.key, pair.value.read().unwrap_or_default(), pair.mod_revision)).collect()
}
