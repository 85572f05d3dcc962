//! Predicts whether a series of writes stays within the quotas of prefixes.

use tenure_api::pb::mvccpb::KeyValue;
use tenure_api::pb::tenurepb::admin_client::AdminClient;
use tenure_api::pb::tenurepb::quota::Kind;
use tenure_api::pb::tenurepb::{ListQuotasRequest, Quota};
use tonic::{Code, Status};

use crate::connection::{RetryingConnection, describe};
use crate::{Failure, exit};

/// The quotas of a cluster, with the usage that they would have after the writes so far.
#[derive(Default)]
pub(super) struct KeyQuotas(Vec<Quota>);

impl KeyQuotas {
    /// Reads the quotas that the user may see. etcd has none.
    pub(super) async fn read(connection: &mut RetryingConnection<'_>) -> Result<Self, Failure> {
        let list = async |it| AdminClient::new(it).list_quotas(ListQuotasRequest {}).await;
        let mut quotas = match connection.respond(list).await? {
            Ok(response) => response.into_inner().quotas,
            Err(status) if status.code() == Code::Unimplemented => Vec::new(),
            Err(status) => return Err(Failure::new(exit::ERROR, describe(&status))),
        };
        quotas.retain(|quota| quota.kind() == Kind::Prefix);
        Ok(KeyQuotas(quotas))
    }

    /// Counts a request that replaces the first pair of each change by the second. `None` stands
    /// for a missing key. Like the cluster, refuses a request whose net effect raises a usage, and
    /// leaves it above its limit.
    pub(super) fn admit(&mut self, changes: &[[Option<&KeyValue>; 2]]) -> Result<(), Status> {
        let mut after = Vec::new();
        for quota in &self.0 {
            let usage = |side: usize| {
                let pairs = changes.iter().filter_map(|change| change[side]);
                let sizes = pairs
                    .filter(|pair| pair.key.starts_with(&quota.name))
                    .map(|pair| (pair.key.len() + pair.value.len()) as u64);
                sizes.fold((0, 0), |(count, bytes), size| (count + 1, bytes + size))
            };
            let (removed, added) = (usage(0), usage(1));
            let count = (quota.count + added.0).saturating_sub(removed.0);
            let bytes = (quota.bytes + added.1).saturating_sub(removed.1);
            let exceeds = |max: Option<u64>, new, old| new > old && max.is_some_and(|it| new > it);
            if exceeds(quota.max_count, count, quota.count)
                || exceeds(quota.max_bytes, bytes, quota.bytes)
            {
                return Err(Status::resource_exhausted("it would exceed the quota of its prefix"));
            }
            after.push((count, bytes));
        }
        for (quota, usage) in self.0.iter_mut().zip(after) {
            (quota.count, quota.bytes) = usage;
        }
        Ok(())
    }
}
