//! A store from the records of another system.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::error::CheckpointError;
use super::part::Header;
use super::restoring::Restoring;
use crate::tables::KEYS;
use crate::tables::keys::checkpoint::items::put_record;
use crate::tables::znodes::Tree;
use crate::wire::Reader;
use crate::{Alarm, ClusterCommand, Event, Lease, Permission, Revision, Store, Users};

/// The content of a backup besides its keys. It is loaded as it is: the checks of requests change
/// from version to version, and limit what a running cluster may well have reached.
#[derive(Clone, Debug, Default)]
pub struct Imported {
    /// See [`Lease::restored`]. One with the id 0 is left out.
    pub leases: Vec<Lease>,
    /// The permissions of each role, in any order.
    pub roles: BTreeMap<String, Vec<Permission>>,
    /// For each user, the [`password`](crate::User::password) and the names of the roles.
    pub users: BTreeMap<String, (Option<Bytes>, Vec<String>)>,
    /// Whether every request needs a user.
    pub is_auth_enabled: bool,
    /// The auth revision. Signed tokens of earlier ones stay invalid.
    pub auth_revision: u64,
    /// The alarms in force.
    pub alarms: Vec<Alarm>,
    /// The znodes.
    pub tree: Tree,
    /// The index of the last entry that the state contains; 0 stands for 1.
    pub applied_index: u64,
    /// Whether the next entry, which is the first leader's, [begins a
    /// timeline](Store::begin_timeline).
    pub begins_timeline: bool,
}

/// A store with these changes, ascending by revision, as if one entry had made all of them. Up to
/// the compact revision (-1: never compacted) there is one pair for each key at the most. Records
/// that could not have come about so are refused, like those of a damaged checkpoint.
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
    state.tables.cluster.awaits_timeline = rest.begins_timeline;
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
