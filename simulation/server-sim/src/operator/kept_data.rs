//! The checker `committed-data-kept`: only the operator destroys the last copy of a write.
//!
//! A disaster may make a write unavailable. But while the operator has not touched the disk of a
//! member that knew the write to be committed, the write must be on some disk: in the cluster that
//! continues, in a stopped member, or in a directory that was moved aside.

use std::cell::RefCell;
use std::path::Path;
use std::rc::Rc;

use tenure_kv::Kv;
use tenure_replica::State;
use tenure_runtime::unstable::inherit::read_stopped;
use tenure_runtime::{Host, Options};
use tenure_workload::{Client, Environment, Rule, put};

use super::let_members_meet;
use crate::cluster::{Cluster, LIVENESS_BOUND};
use crate::server::{DATA_DIR, Server};

/// The writes whose copies are traced through a disaster.
pub(super) struct KeptData {
    cluster: Rc<Cluster>,
    markers: RefCell<Vec<Marker>>,
}

/// A key that is written once, and never deleted.
struct Marker {
    key: String,
    /// The servers that have applied the write, each with its count of directory replacements.
    holders: Vec<(Rc<Server>, u32)>,
}

impl KeptData {
    pub(super) fn new(cluster: &Rc<Cluster>) -> KeptData {
        KeptData { cluster: cluster.clone(), markers: RefCell::default() }
    }

    /// Writes a new key, and waits until all healthy servers must have stored that it is committed.
    /// Returns the key.
    pub(super) async fn write_marker(&self) -> String {
        let cluster = &*self.cluster;
        let key = format!("marker/{}", cluster.simulation.elapsed().as_millis());
        let write = cluster.retry(async |client: Client| {
            client.with_timeout(client.kv().put(put(&key, ""))).await.ok()
        });
        cluster.report.within(LIVENESS_BOUND, Rule::ServiceResumes, "a write", write).await;
        let_members_meet(cluster).await;
        let running = cluster.servers.iter().filter(|it| it.is_started() && it.is_healthy.get());
        let holders = running.map(|it| (it.clone(), it.directory_replacements.get())).collect();
        self.markers.borrow_mut().push(Marker { key: key.clone(), holders });
        key
    }

    pub(super) fn check(&self) {
        let Cluster { servers, report, .. } = &*self.cluster;
        for Marker { key, holders } in &*self.markers.borrow() {
            let is_untouched = |(server, count): &&(Rc<Server>, u32)| {
                server.directory_replacements.get() == *count
            };
            if let Some((holder, _)) = holders.iter().find(is_untouched) {
                let is_kept = servers.iter().any(|server| self.has_any_copy(server, key));
                report.require(is_kept, Rule::CommittedDataKept, || {
                    format!("{} had committed {key}, which is now on no disk", holder.name())
                });
            }
        }
    }

    pub(super) fn forget(&self) {
        self.markers.take();
    }

    /// Whether the current member of `server` has `key` in its checkpoint or its log.
    pub(super) fn member_has(&self, server: &Server, key: &str) -> bool {
        self.read_member(server).is_some_and(|state| has_key(&state, key))
    }

    /// Returns the state at the end of the log of the current member of `server`.
    pub(super) fn read_member(&self, server: &Server) -> Option<State> {
        self.read(server, &Path::new(DATA_DIR).join("member"))
    }

    fn has_any_copy(&self, server: &Server, key: &str) -> bool {
        let directories = server.machine.directories();
        let members = directories.iter().filter(|(_, disk)| disk.content("identity").is_some());
        members.filter_map(|(path, _)| self.read(server, path)).any(|state| has_key(&state, key))
    }

    /// Reads a copy of a member's directory on the operator's own machine.
    fn read(&self, server: &Server, path: &Path) -> Option<State> {
        let machine = self.cluster.simulation.machine([10, 0, 3, 1]);
        let copy = server.machine.copy_directory(path);
        machine.replace_directory(Path::new(DATA_DIR).join("member"), &copy);
        let mut options = Options::new("copy", DATA_DIR, "").host(Host::simulated(&machine));
        options.imitates_next_release = true;
        let stopped = read_stopped(&options, Kv::default().salvaging().into()).ok()?;
        Some(stopped.state)
    }
}

fn has_key(state: &State, key: &str) -> bool {
    let state = state.machine::<Kv>().salvaged().state;
    state.records().any(|(_, event)| event.kv.key == key.as_bytes())
}
