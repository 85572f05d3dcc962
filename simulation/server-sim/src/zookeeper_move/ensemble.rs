//! A model of the ZooKeeper ensemble that is replaced: a small tree that changes while it runs.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;

use tenure_random::Random;
use tenure_store::znodes::{Kind, Meta, Record};
use tenure_zookeeper::import::Database;
use tokio::time::Instant;

/// The parent of the znodes that change.
pub(super) const PARENT: &str = "/moved";
/// The ids of ZooKeeper's sessions, each of which owns one [ephemeral znode](owned_path).
pub(super) const SESSIONS: [i64; 2] = [1 << 56 | 1, 2 << 56 | 1];
pub(super) const SESSION_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_CHILDREN: u64 = 8;
const EPOCH: i64 = 1 << 32;

pub(super) fn owned_path(session: i64) -> String {
    format!("/owned-{session:x}")
}

pub(super) struct Ensemble {
    /// The time at which ZooKeeper was stopped; `None` while it runs.
    pub(super) stopped_at: Cell<Option<Instant>>,
    /// Whether the operator has learnt that the cluster has taken over.
    pub(super) is_replaced: Cell<bool>,
    /// Whether the faults have ended.
    pub(super) is_calm: Cell<bool>,
    pub(super) zxid: Cell<i64>,
    /// The zxid of the last change of each child of [`PARENT`], by name. It is the data too.
    pub(super) children: RefCell<BTreeMap<String, i64>>,
    random: RefCell<Random>,
}

impl Ensemble {
    pub(super) fn new(random: Random) -> Ensemble {
        Ensemble {
            stopped_at: None.into(),
            is_replaced: false.into(),
            is_calm: false.into(),
            zxid: EPOCH.into(),
            children: RefCell::default(),
            random: random.into(),
        }
    }

    pub(super) fn is_running(&self) -> bool {
        self.stopped_at.get().is_none()
    }

    pub(super) fn start(&self) {
        if self.stopped_at.take().is_some() {
            tracing::info!("operator: starts ZooKeeper");
            self.zxid.update(|zxid| (zxid / EPOCH + 1) * EPOCH);
        }
    }

    pub(super) fn stop(&self) {
        tracing::info!("operator: stops ZooKeeper");
        self.write();
        self.stopped_at.set(Some(Instant::now()));
    }

    /// Creates, changes and deletes some znodes, if ZooKeeper runs.
    pub(super) fn write(&self) {
        if !self.is_running() {
            return;
        }
        let mut random = self.random.borrow_mut();
        for _ in 0..MAX_CHILDREN {
            self.zxid.update(|zxid| zxid + 1);
            let name = random.below(MAX_CHILDREN).to_string();
            if random.percent(30) {
                self.children.borrow_mut().remove(&name);
            } else {
                self.children.borrow_mut().insert(name, self.zxid.get());
            }
        }
    }

    /// Returns what ZooKeeper's files have now.
    pub(super) fn read(&self) -> Database {
        let record = |path: String, kind, mzxid: i64| Record {
            path: path.into(),
            data: Some(mzxid.to_string().into()),
            meta: Meta { kind, mzxid, ..Meta::default() },
            ..Record::default()
        };
        let mut records = Vec::from(["/", PARENT].map(|it| record(it.into(), Kind::Persistent, 0)));
        records.extend(SESSIONS.map(|id| record(owned_path(id), Kind::Ephemeral(id), 0)));
        for (name, &mzxid) in &*self.children.borrow() {
            records.push(record(format!("{PARENT}/{name}"), Kind::Persistent, mzxid));
        }
        let sessions = SESSIONS.map(|id| (id, SESSION_TIMEOUT.as_millis() as i32));
        Database::new(self.zxid.get(), records, sessions)
    }
}
