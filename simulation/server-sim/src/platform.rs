//! The stand-in for Kubernetes in the runs of a declared cluster.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::Seek;
use std::rc::Rc;
use std::time::Duration;

use tenure_server::{Config, RestoreOptions};
use tenure_supervisor::{Declaration, LocalFuture, Platform, Recovery};
use tokio::time::{Instant, sleep};

/// The declaration and the snapshot file that the operator provides to all supervisors.
#[derive(Default)]
pub(crate) struct ControlPlane {
    /// Whether the servers start with `--declared-cluster`.
    pub(crate) is_used: Cell<bool>,
    pub(crate) declaration: RefCell<Option<Declaration>>,
    /// The copies of the declaration that are out of date, by the index of their server.
    pub(crate) stale: RefCell<BTreeMap<usize, StaleCopy>>,
    /// The indexes of the servers whose members the cluster has had a reason to replace, since it
    /// last matched its declaration.
    pub(crate) replaceable: RefCell<BTreeSet<usize>>,
    /// The indexes of the servers that the operator has started, and not stopped.
    pub(crate) started: RefCell<BTreeSet<usize>>,
    /// Whether half of the reads of the declaration fail.
    pub(crate) is_flaky: Cell<bool>,
    /// Whether a recovery or a resize may have removed the last member with the old release.
    pub(crate) may_raise_level_early: Cell<bool>,
    /// The file from which a restore reads. Without one, the restore fails.
    pub(crate) snapshot: RefCell<Option<File>>,
}

/// A declaration that one server reads instead of the current one.
pub(crate) struct StaleCopy {
    pub(crate) declaration: Option<Declaration>,
    /// The time at which the copy is updated; `None` if the operator has forgotten it.
    pub(crate) until: Option<Instant>,
}

impl ControlPlane {
    /// Returns the declaration that the server with this index reads now.
    pub(crate) fn declaration_at(&self, index: usize) -> Option<Declaration> {
        match self.stale.borrow().get(&index) {
            Some(copy) if copy.until.is_none_or(|until| Instant::now() < until) => {
                copy.declaration.clone()
            }
            _ => self.declaration.borrow().clone(),
        }
    }
}

/// One supervisor's access to the [`ControlPlane`].
pub(crate) struct SimulatedPlatform {
    pub(crate) index: usize,
    pub(crate) control_plane: Rc<ControlPlane>,
    pub(crate) host: tenure_server::Host,
}

impl SimulatedPlatform {
    async fn delay(&self, max_ms: u64) {
        sleep(Duration::from_millis(1 + self.host.random() % max_ms)).await;
    }
}

impl Platform for SimulatedPlatform {
    fn read_declaration(&self) -> LocalFuture<'_, Result<Declaration, String>> {
        Box::pin(async {
            // The declaration may change while the response is in flight.
            let declaration = self.control_plane.declaration_at(self.index);
            let is_flaky = self.control_plane.is_flaky.get();
            self.delay(if is_flaky { 1500 } else { 30 }).await;
            match declaration {
                Some(declaration) if !is_flaky || self.host.random().is_multiple_of(2) => {
                    Ok(declaration)
                }
                _ => Err("the control plane is down".to_owned()),
            }
        })
    }

    fn restore<'a>(
        &'a self,
        _: &'a Recovery,
        config: &'a Config,
    ) -> LocalFuture<'a, Result<(), String>> {
        Box::pin(async {
            self.delay(8000).await;
            let file = self.control_plane.snapshot.borrow().as_ref().map(File::try_clone);
            let mut file = file.ok_or("there is no snapshot")?.expect("a descriptor");
            file.rewind().expect("a file");
            let result = tenure_server::restore(config, file, RestoreOptions::default()).await;
            self.delay(1000).await;
            result.map_err(|error| error.to_string())
        })
    }
}
