//! A model of the store, as simple as possible: a list of all changes, searched from the front.
//!
//! It has no blocks, chains or sums, and keeps everything: a compaction is just a number.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use tenure_store::{
    Command, Compare, DeleteRangeRequest, DeleteRangeResponse, KeyCommand, KeyResponse, KeyValue,
    LeaseCommand, LeaseResponse, Operand, PrefixQuota, PutRequest, PutResponse, QuotaCommand,
    QuotaLimits, QuotaRejection, RangeRequest, RangeResponse, Rejection, Relation, RequestOp,
    Response, ResponseOp, SESSION_WINDOW, SessionCommand, SortOrder, SortTarget, TxnRequest,
    TxnResponse,
};

#[derive(Clone)]
pub(crate) struct Model {
    /// Every change in order: the key-value pair of each put, and a pair of version 0 for each
    /// delete.
    pub(crate) changes: Vec<KeyValue>,
    pub(crate) revision: i64,
    pub(crate) compact_revision: i64,
    /// The id, TTL and expiry time of each lease; times are in seconds.
    pub(crate) leases: Vec<(i64, i64, i64)>,
    /// The results of exactly-once writes, kept for retries: session, serial number, revision and
    /// response.
    pub(crate) responses: Vec<(i64, u64, i64, Result<Response, Rejection>)>,
    /// The revision that the last command reports. If it retried an exactly-once write, this is the
    /// revision of the first execution.
    pub(crate) response_revision: i64,
    /// The time at which the next command is applied, in seconds.
    pub(crate) now_s: i64,
    /// The limits of each prefix. Their usage is always counted from scratch.
    quotas: BTreeMap<Bytes, QuotaLimits>,
    pub(crate) rates: BTreeMap<String, QuotaLimits>,
}

impl Model {
    pub(crate) fn new() -> Self {
        Self {
            changes: Vec::new(),
            revision: 1,
            compact_revision: -1,
            leases: Vec::new(),
            responses: Vec::new(),
            response_revision: 1,
            now_s: 0,
            quotas: BTreeMap::new(),
            rates: BTreeMap::new(),
        }
    }

    fn keys(&self) -> BTreeSet<Bytes> {
        self.changes.iter().map(|change| change.key.clone()).collect()
    }

    fn at(&self, key: &Bytes, revision: i64) -> Option<KeyValue> {
        let newest = self
            .changes
            .iter()
            .rfind(|change| change.key == *key && change.mod_revision <= revision);
        newest.filter(|change| change.version > 0).cloned()
    }

    fn select(&self, key: &Bytes, range_end: &Bytes, revision: i64) -> Vec<KeyValue> {
        let is_in = |candidate: &Bytes| match range_end.as_ref() {
            b"" => candidate == key,
            b"\0" => candidate >= key,
            end => candidate >= key && candidate.as_ref() < end,
        };
        self.keys()
            .iter()
            .filter(|key| is_in(key))
            .filter_map(|key| self.at(key, revision))
            .collect()
    }

    pub(crate) fn apply(&mut self, command: &Command) -> Result<Response, Rejection> {
        if let Command::Sessions(once) = command {
            return self.apply_once(once);
        }
        self.response_revision = self.revision;
        let mut next = self.clone();
        let response = match command {
            Command::Keys(KeyCommand::Put(request)) => {
                self.check_op(&RequestOp::Put(request.clone()))?;
                Response::Keys(KeyResponse::Put(next.put(self.revision, request)))
            }
            Command::Keys(KeyCommand::DeleteRange(request)) => {
                Response::Keys(KeyResponse::DeleteRange(next.delete(self.revision, request)))
            }
            Command::Keys(KeyCommand::Txn(request)) => {
                self.check_txn(request)?;
                let responses = next.run(self, request);
                let succeeded = self.succeeds(request);
                let revision = next.latest();
                Response::Keys(KeyResponse::Txn(TxnResponse { revision, succeeded, responses }))
            }
            Command::Keys(KeyCommand::Compact { revision, .. })
                if *revision <= self.compact_revision =>
            {
                return Err(Rejection::Compacted);
            }
            Command::Keys(KeyCommand::Compact { revision, .. }) if *revision > self.revision => {
                return Err(Rejection::FutureRevision);
            }
            Command::Keys(KeyCommand::Compact { revision, .. }) => {
                next.compact_revision = *revision;
                Response::Keys(KeyResponse::Compact)
            }
            Command::Cluster(_) => Response::Cluster,
            Command::Leases(command) => next.apply_to_leases(command).map(Response::Leases)?,
            Command::Quotas(command) => {
                return self
                    .set_limits(command)
                    .map(|()| Response::Cluster)
                    .map_err(Rejection::Quota);
            }
            Command::Sessions(_)
            | Command::Keyed(_)
            | Command::Users(_)
            | Command::AsUser(_)
            | Command::Znodes(_) => {
                unreachable!("handled elsewhere")
            }
        };
        self.check_growth(&next).map_err(Rejection::Quota)?;
        next.revision = next.latest();
        next.response_revision = next.revision;
        *self = next;
        Ok(response)
    }

    fn set_limits(&mut self, command: &QuotaCommand) -> Result<(), QuotaRejection> {
        const NONE: QuotaLimits = QuotaLimits { count: None, bytes: None };
        let not_found = QuotaRejection::NotFound;
        match command.clone() {
            QuotaCommand::SetQuota(prefix, NONE) => {
                _ = self.quotas.remove(&prefix).ok_or(not_found)?;
            }
            QuotaCommand::SetRate(user, NONE) => _ = self.rates.remove(&user).ok_or(not_found)?,
            QuotaCommand::SetQuota(prefix, limits) => {
                let mut others = self.quotas.keys().filter(|it| **it != prefix);
                if others.any(|it| it.starts_with(&prefix) || prefix.starts_with(it)) {
                    return Err(QuotaRejection::Overlap);
                }
                self.quotas.insert(prefix, limits);
            }
            QuotaCommand::SetRate(user, limits) => _ = self.rates.insert(user, limits),
        }
        Ok(())
    }

    /// The current keys with `prefix`, and the lengths of their values.
    pub(crate) fn live_sizes(&self, prefix: &[u8]) -> Vec<(Bytes, usize)> {
        let keys = self.keys().into_iter().filter(|key| key.starts_with(prefix));
        keys.filter_map(|key| self.at(&key, i64::MAX)).map(|it| (it.key, it.value.len())).collect()
    }

    /// The limits and the usage of each prefix that has a quota.
    pub(crate) fn usage(&self) -> Vec<(&Bytes, PrefixQuota)> {
        let count = |prefix, limits| {
            let sizes = self.live_sizes(prefix);
            let bytes = sizes.iter().map(|(key, len)| (key.len() + len) as u64).sum();
            PrefixQuota { limits, keys: sizes.len() as u64, bytes }
        };
        self.quotas.iter().map(|(prefix, limits)| (prefix, count(&prefix[..], *limits))).collect()
    }

    fn check_growth(&self, next: &Self) -> Result<(), QuotaRejection> {
        for ((_, old), (_, new)) in self.usage().into_iter().zip(next.usage()) {
            if new.keys > old.keys.max(old.limits.count.unwrap_or(u64::MAX)) {
                return Err(QuotaRejection::KeysExceeded);
            }
            if new.bytes > old.bytes.max(old.limits.bytes.unwrap_or(u64::MAX)) {
                return Err(QuotaRejection::BytesExceeded);
            }
        }
        Ok(())
    }

    fn apply_once(&mut self, once: &SessionCommand) -> Result<Response, Rejection> {
        let SessionCommand { session, serial, command, .. } = once;
        self.response_revision = self.revision;
        if self.leases.iter().all(|lease| lease.0 != *session) {
            return Err(Rejection::SessionNotFound);
        }
        let its = |response: &&(i64, u64, i64, _)| response.0 == *session;
        if let Some(kept) = self.responses.iter().filter(its).find(|response| response.1 == *serial)
        {
            self.response_revision = kept.2;
            return kept.3.clone();
        }
        if self
            .responses
            .iter()
            .filter(its)
            .any(|response| response.1 >= serial.saturating_add(SESSION_WINDOW))
        {
            return Err(Rejection::SerialTooOld);
        }
        let _ = self.apply_to_leases(&LeaseCommand::Renew { ids: vec![*session] });
        let response = self.apply(command);

        self.responses
            .retain(|kept| kept.0 != *session || kept.1.saturating_add(SESSION_WINDOW) > *serial);
        if self.leases.iter().any(|lease| lease.0 == *session) {
            self.responses.push((*session, *serial, self.revision, response.clone()));
        }
        response
    }

    fn apply_to_leases(&mut self, command: &LeaseCommand) -> Result<LeaseResponse, Rejection> {
        let is_there = |leases: &Vec<(i64, i64, i64)>, id| leases.iter().any(|lease| lease.0 == id);
        match command {
            LeaseCommand::Grant { id, .. } if is_there(&self.leases, *id) => {
                return Err(Rejection::LeaseExists);
            }
            LeaseCommand::Grant { id, ttl_s } => {
                self.leases.push((*id, *ttl_s, self.now_s + (*ttl_s).max(0)));
                return Ok(LeaseResponse::Granted { id: *id, ttl_s: *ttl_s });
            }
            LeaseCommand::Revoke { id } if !is_there(&self.leases, *id) => {
                return Err(Rejection::LeaseNotFound);
            }
            LeaseCommand::Revoke { id } => self.end_lease(*id),
            LeaseCommand::Renew { ids } => {
                let now_s = self.now_s;
                let renew = |id: &i64| {
                    let lease = self.leases.iter_mut().find(|lease| lease.0 == *id);
                    lease.map_or(0, |lease| {
                        lease.2 = now_s + lease.1.max(0);
                        lease.1
                    })
                };
                return Ok(LeaseResponse::Renewed(ids.iter().map(renew).collect()));
            }
            LeaseCommand::Expire { ids } => {
                for &id in ids {
                    if self.leases.iter().any(|lease| lease.0 == id && lease.2 <= self.now_s) {
                        self.end_lease(id);
                    }
                }
            }
        }
        Ok(LeaseResponse::Done)
    }

    fn end_lease(&mut self, id: i64) {
        self.leases.retain(|lease| lease.0 != id);
        self.responses.retain(|response| response.0 != id);
        let before = self.latest();
        for key in self.keys() {
            if self.at(&key, i64::MAX).is_some_and(|pair| pair.lease == id) {
                self.changes.push(KeyValue {
                    key,
                    mod_revision: before + 1,
                    ..KeyValue::default()
                });
            }
        }
    }

    /// The latest revision as seen by a read in the middle of a command.
    fn latest(&self) -> i64 {
        self.changes.last().map_or(1, |change| change.mod_revision).max(self.revision)
    }

    fn put(&mut self, before: i64, request: &PutRequest) -> PutResponse {
        let old = self.at(&request.key, i64::MAX);
        let kept = |keep: bool| if keep { old.clone() } else { None };
        self.changes.push(KeyValue {
            key: request.key.clone(),
            create_revision: old.as_ref().map_or(before + 1, |old| old.create_revision),
            mod_revision: before + 1,
            version: old.as_ref().map_or(0, |old| old.version) + 1,
            value: kept(request.ignore_value).map_or(request.value.clone().into(), |old| old.value),
            lease: kept(request.ignore_lease).map_or(request.lease, |old| old.lease),
        });
        PutResponse { revision: before + 1, prev_kv: if request.prev_kv { old } else { None } }
    }

    fn delete(&mut self, before: i64, request: &DeleteRangeRequest) -> DeleteRangeResponse {
        let prev_kvs = self.select(&request.key, &request.range_end, i64::MAX);
        for pair in &prev_kvs {
            let tombstone =
                KeyValue { key: pair.key.clone(), mod_revision: before + 1, ..KeyValue::default() };
            self.changes.push(tombstone);
        }
        DeleteRangeResponse {
            revision: self.latest(),
            deleted: prev_kvs.len() as i64,
            prev_kvs: if request.prev_kv { prev_kvs } else { Vec::new() },
        }
    }

    fn branch<'a>(&self, request: &'a TxnRequest) -> &'a [RequestOp] {
        if self.succeeds(request) { &request.success } else { &request.failure }
    }

    fn succeeds(&self, request: &TxnRequest) -> bool {
        request.compare.iter().all(|compare| self.holds(compare))
    }

    fn holds(&self, compare: &Compare) -> bool {
        let mut pairs = self.select(&compare.key, &compare.range_end, i64::MAX);
        if pairs.is_empty() {
            if let Operand::Value(_) = compare.operand {
                return false;
            }
            pairs.push(KeyValue::default());
        }
        pairs.iter().all(|pair| {
            let ordering = match &compare.operand {
                Operand::Version(given) => pair.version.cmp(given),
                Operand::CreateRevision(given) => pair.create_revision.cmp(given),
                Operand::ModRevision(given) => pair.mod_revision.cmp(given),
                Operand::Value(given) => pair.value.clone().into_bytes().cmp(given),
                Operand::Lease(given) => pair.lease.cmp(given),
                Operand::Unknown => 0.cmp(&0),
            } as i8;
            match compare.relation {
                Relation::Equal => ordering == 0,
                Relation::Greater => ordering == 1,
                Relation::Less => ordering == -1,
                Relation::NotEqual => ordering != 0,
                Relation::Unknown => true,
            }
        })
    }

    /// Checks the branch that a transaction takes. An unset operation is found while the branch is
    /// chosen, and so is reported before any other error.
    fn check_txn(&self, request: &TxnRequest) -> Result<(), Rejection> {
        if self.has_unset(request) {
            return Err(Rejection::KeyNotFound);
        }
        self.branch(request).iter().try_for_each(|op| self.check_op(op))
    }

    fn has_unset(&self, request: &TxnRequest) -> bool {
        self.branch(request).iter().any(|op| match op {
            RequestOp::Unset => true,
            RequestOp::Txn(inner) => self.has_unset(inner),
            RequestOp::Range(_) | RequestOp::Put(_) | RequestOp::DeleteRange(_) => false,
        })
    }

    fn check_op(&self, op: &RequestOp) -> Result<(), Rejection> {
        match op {
            RequestOp::Put(put)
                if put.lease != 0 && self.leases.iter().all(|lease| lease.0 != put.lease) =>
            {
                Err(Rejection::LeaseNotFound)
            }
            RequestOp::Put(put) if put.ignore_value || put.ignore_lease => {
                self.at(&put.key, i64::MAX).map(|_| ()).ok_or(Rejection::KeyNotFound)
            }
            RequestOp::Range(range) if range.revision > self.revision => {
                Err(Rejection::FutureRevision)
            }
            RequestOp::Range(range)
                if range.revision != 0 && range.revision < self.compact_revision =>
            {
                Err(Rejection::Compacted)
            }
            RequestOp::Txn(inner) => self.branch(inner).iter().try_for_each(|op| self.check_op(op)),
            RequestOp::Put(_)
            | RequestOp::Range(_)
            | RequestOp::DeleteRange(_)
            | RequestOp::Unset => Ok(()),
        }
    }

    /// Executes a transaction on `self`. Its comparisons are evaluated on the state `before` it.
    fn run(&mut self, before: &Self, request: &TxnRequest) -> Vec<ResponseOp> {
        let run_op = |op: &RequestOp| match op {
            RequestOp::Range(range) => ResponseOp::Range(self.range(range).expect("checked")),
            RequestOp::Put(put) => ResponseOp::Put(self.put(before.revision, put)),
            RequestOp::DeleteRange(delete) => {
                ResponseOp::DeleteRange(self.delete(before.revision, delete))
            }
            RequestOp::Txn(inner) => {
                let responses = self.run(before, inner);
                ResponseOp::Txn(TxnResponse {
                    revision: 0,
                    succeeded: before.succeeds(inner),
                    responses,
                })
            }
            RequestOp::Unset => unreachable!("checked"),
        };
        before.branch(request).iter().map(run_op).collect()
    }

    pub(crate) fn range(&self, request: &RangeRequest) -> Result<RangeResponse, Rejection> {
        let latest = self.latest();
        if request.revision > latest {
            return Err(Rejection::FutureRevision);
        }
        if request.revision > 0 && request.revision < self.compact_revision {
            return Err(Rejection::Compacted);
        }
        let at = if request.revision <= 0 { latest } else { request.revision };
        let mut kvs = self.select(&request.key, &request.range_end, at);
        let count = kvs.len() as i64;
        if request.count_only {
            return Ok(RangeResponse { revision: latest, count, ..RangeResponse::default() });
        }
        let limit = if request.limit > 0 { request.limit as usize } else { usize::MAX };
        let filters = [
            request.min_mod_revision,
            request.max_mod_revision,
            request.min_create_revision,
            request.max_create_revision,
        ];
        if request.sort_order == SortOrder::None && filters == [0; 4] {
            kvs.truncate(limit.saturating_add(1));
        }
        kvs.retain(|kv| filters[0] == 0 || kv.mod_revision >= filters[0]);
        kvs.retain(|kv| filters[1] == 0 || kv.mod_revision <= filters[1]);
        kvs.retain(|kv| filters[2] == 0 || kv.create_revision >= filters[2]);
        kvs.retain(|kv| filters[3] == 0 || kv.create_revision <= filters[3]);
        let ascending = |a: &KeyValue, b: &KeyValue| match request.sort_target {
            SortTarget::Key | SortTarget::Unknown => a.key.cmp(&b.key),
            SortTarget::Version => a.version.cmp(&b.version),
            SortTarget::Create => a.create_revision.cmp(&b.create_revision),
            SortTarget::Mod => a.mod_revision.cmp(&b.mod_revision),
            SortTarget::Value => a.value.view().bytes().cmp(&b.value.view().bytes()),
        };
        let descends = request.sort_order == SortOrder::Descend;
        kvs.sort_by(|a, b| if descends { ascending(b, a) } else { ascending(a, b) });
        let more = kvs.len() > limit;
        kvs.truncate(limit);
        if request.keys_only {
            for kv in &mut kvs {
                kv.value = Bytes::new().into();
            }
        }
        Ok(RangeResponse { revision: latest, kvs, more, count })
    }
}
