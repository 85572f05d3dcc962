//! Builds a store from data that is not a checkpoint, such as an etcd backup.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::error::{CheckpointError, require};
use super::part::Header;
use super::restoring::Restoring;
use crate::tables::KEYS;
use crate::tables::keys::checkpoint::items::put_record;
use crate::tables::znodes::Tree;
use crate::wire::Reader;
use crate::{
    Alarm, ClusterCommand, Event, Lease, Permission, QuotaCommand, Revision, Store, Users,
};

/// The content of a backup other than its key-value pairs: leases, users, roles, alarms and znodes.
///
/// The content is loaded without the validation that requests get: those checks change from version
/// to version, and a running cluster may well have exceeded their limits.
#[derive(Clone, Debug, Default)]
pub struct Imported {
    /// The leases; see [`Lease::restored`]. A lease with the id 0 is ignored.
    pub leases: Vec<Lease>,
    /// The permissions of each role, in any order.
    pub roles: BTreeMap<String, Vec<Permission>>,
    /// For each user, the [`password`](crate::User::password) and the names of the roles.
    pub users: BTreeMap<String, (Option<Bytes>, Vec<String>)>,
    /// Whether authentication is enabled.
    pub is_auth_enabled: bool,
    /// The auth revision. Signed tokens of earlier auth revisions stay invalid.
    pub auth_revision: u64,
    /// The active alarms.
    pub alarms: Vec<Alarm>,
    /// The tree of znodes.
    pub tree: Tree,
    /// The commands that set the quotas of prefixes, and the write rates of users.
    pub quotas: Vec<QuotaCommand>,
    /// The index of the last log entry that the state includes; 0 is treated as 1.
    pub applied_index: u64,
    /// Whether the store makes its revision and zxid [jump](Store::jump_revision), so that clients
    /// notice that writes may have been lost. This happens at the next entry, which is the first
    /// entry of the new cluster's first leader.
    pub jump_revision: bool,
}

/// Builds a store at `revision` from the changes in `records`, as if one log entry had made all of
/// them.
///
/// The records must ascend by revision. Below `compact_revision` (-1 if never compacted) there must
/// be at most one record per key.
///
/// # Errors
///
/// Fails, as for a corrupt checkpoint, if no sequence of writes could have produced the records.
pub fn import(
    revision: i64,
    compact_revision: i64,
    records: impl IntoIterator<Item = (Revision, Event)>,
    rest: Imported,
) -> Result<Store, CheckpointError> {
    let mut restoring = Restoring::first_part(Header {
        since: 0,
        revision,
        compact_revision,
        applied_index: rest.applied_index.max(1),
    });
    for (revision, event) in records {
        let mut item = vec![KEYS];
        put_record(revision, &event, &mut item);
        restoring.take_item(&mut Reader::sharing(&Bytes::from(item)))?;
    }
    restoring.end_part()?;
    let mut state = restoring.into_state();
    state.tables.cluster.awaits_revision_jump = rest.jump_revision;
    for command in &rest.quotas {
        let result = state.tables.quotas.apply(command, &state.tables.keys);
        require(result.is_ok(), "a quota is invalid")?;
    }
    let Imported { leases, roles, users, is_auth_enabled, auth_revision, alarms, tree, .. } = rest;
    state.tables.tree = tree;
    for alarm in alarms {
        state.tables.cluster.apply(&ClusterCommand::Raise(alarm));
    }
    for lease in leases.into_iter().filter(|lease| lease.id != 0) {
        state.tables.leases.set(lease);
    }
    state.tables.users = Users::imported(roles, users, is_auth_enabled, auth_revision);
    Ok(Store::from_state(state))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{EventKind, KeyValue, RangeRequest};

    #[test]
    fn imported_keys_keep_their_history() {
        let put = |main: i64, version: i64| {
            let key = "k".into();
            let value = version.to_string().into();
            let kv =
                KeyValue { key, value, create_revision: 2, mod_revision: main, version, lease: 0 };
            (Revision { main, sub: 0 }, Event { kind: EventKind::Put, kv })
        };
        let store =
            import(9, 5, [put(4, 3), put(7, 4)], Imported::default()).expect("possible changes");
        store.check_invariants();
        for (revision, version) in [(6, 3), (0, 4)] {
            let get = RangeRequest { key: "k".into(), revision, ..RangeRequest::default() };
            let response = store.snapshot().range(&get).expect("not compacted");
            assert_eq!(response.kvs[0].version, version, "at revision {revision}");
        }
    }
}
