//! Checks that each member has the model's quotas and usage at its applied index. The
//! state hash leaves the usage out, so a wrong one would otherwise show only at a limit.
//!
//! The checker of operations verifies which writes the quotas reject.

use std::collections::BTreeMap;

use tenure_kv::KvReplica;

use super::model::Model;
use super::quota_model::Usage;
use crate::checkers::checker::{Checker, Moment};
use crate::checkers::violation::CheckResult;
use crate::observation::{Activity, Observation};
use crate::rule::Rule;

/// Compares the members' quotas of prefixes with those of the reference model.
#[derive(Clone, Default, Debug)]
pub(crate) struct PrefixUsage {
    model: Model,
    by_index: BTreeMap<u64, Usage>,
}

impl Checker for PrefixUsage {
    #[inline]
    fn observe(&mut self, moment: &Moment<'_>, observation: &Observation<'_>) -> CheckResult {
        match observation {
            _ if !moment.plan.has_tenant_admin => {}
            Observation::Workload(Activity::Committed {
                entry,
                time,
                begins_term,
                caller,
                content,
                ..
            }) => {
                self.model.value_bytes = moment.plan.clients.value_bytes;
                self.model.on_time(time.0, *begins_term);
                self.model.take(*caller, content, time.0);
                self.by_index.insert(entry.index.0, self.model.usage());
            }
            Observation::Settled { member, .. } => {
                let store = member.replica.store();
                let index = store.applied_index();
                let Some(expected) = self.by_index.get(&index) else { return Ok(()) };
                return moment.judge.require(
                    Rule::PrefixUsage,
                    store.quotas().prefixes().eq(expected),
                    || {
                        format!(
                            "at {index} {} has {:?}, not {expected:?}",
                            member.id(),
                            store.quotas()
                        )
                    },
                );
            }
            _ => {}
        }
        Ok(())
    }
}
