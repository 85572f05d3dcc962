//! The migration of a running ensemble with its sessions.
//!
//! The tree is imported ahead while ZooKeeper serves. Once ZooKeeper has stopped, only the end of
//! its log is read, and only the znodes that differ are sent. All of it is one import, so a failure
//! at any point undoes it. ZooKeeper's files are only read.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use tenure_store::znodes::{BUILT_IN, ImportStep, Record};
use tokio::time::Instant;

use super::probes::Probes;
use super::quorum::{self, Position, ServerFiles};
use super::upload::{check_session_count, record_bytes, send, send_chunks, send_sessions};
use super::{Database, ImportError, error_at, list, read, replay_logs, seen_zxid};
use crate::client::Client;
use crate::site::Ensemble;

/// The interval at which ZooKeeper's servers are asked for their zxids while they are being
/// stopped.
const WATCH_INTERVAL: Duration = Duration::from_millis(200);
/// The time that a killed server gets to close its ports. The kernel frees its heap first.
const EXIT_TIMEOUT: Duration = Duration::from_secs(2);

/// A migration in progress. Call its methods in the order in which they are listed.
pub struct Migration {
    ensemble: Ensemble,
    probes: Probes,
    servers: Vec<ServerFiles>,
    database: Database,
    /// The znodes as they were when the files were first read.
    ahead: BTreeMap<Bytes, Record>,
    /// The highest zxid that a running server has reported as applied.
    applied_zxid: i64,
}

/// The differences between the tree that was imported ahead and the final one.
struct Changes<'a> {
    /// The paths of the removed znodes, children first.
    removed: Vec<&'a Bytes>,
    /// The new and the changed znodes, parents first, and then the built-in ones.
    updated: Vec<&'a Record>,
}

/// Whether a znode exists in every tree. Undoing an import does not restore the ACLs of these, so
/// they are sent last.
fn is_built_in(record: &Record) -> bool {
    BUILT_IN.contains(&&record.path[..])
}

impl Migration {
    /// Reads the files of the first of `servers`, which may be running.
    ///
    /// # Errors
    ///
    /// Fails if `servers` are no quorum of `ensemble`, or as [`read`] does.
    pub fn new(ensemble: Ensemble, servers: Vec<ServerFiles>) -> Result<Migration, ImportError> {
        quorum::check_quorum(&ensemble, &servers)?;
        let mut database = read(&servers[0].data_dir, &servers[0].log_dir)?;
        // What would fail after ZooKeeper has stopped should fail now.
        quorum::newest(&servers)?;
        quorum::check_voters(&ensemble, &database)?;
        check_session_count(database.session_count())?;
        if database.nodes.values().all(is_built_in) {
            let why = "there are no znodes: start the members without an import URL instead";
            return Err(error_at(&servers[0].data_dir, &why));
        }
        let (probes, unknown) = Probes::resolve(&ensemble);
        let warning = |name| format!("cannot resolve {name}, nor check that this server stops");
        database.warnings.extend(unknown.iter().map(warning));
        let ahead = database.nodes.clone();
        Ok(Migration { ensemble, probes, servers, database, ahead, applied_zxid: 0 })
    }

    /// The state of ZooKeeper, as far as its files have been read.
    pub fn database(&self) -> &Database {
        &self.database
    }

    /// Looks at the servers, which should be running. Returns a warning if it will not be possible
    /// to notice that one has not stopped, or that the files were copied too early.
    pub async fn check_probes(&self) -> Option<&'static str> {
        if self.probes.find_running().await.is_none() {
            Some("no server of zoo.cfg accepts a connection, so none that keeps running is noticed")
        } else if self.probes.applied_zxid().await.is_none() {
            Some("no server responds to `srvr` without TLS, so stale copies are not noticed")
        } else {
            None
        }
    }

    /// Begins the import, and sends the znodes.
    ///
    /// # Errors
    ///
    /// Fails as [`load`](super::load) does.
    pub async fn import_ahead(&self, client: &mut Client) -> Result<(), ImportError> {
        send(client, &ImportStep::Begin { last_zxid: self.database.highest_zxid() }).await?;
        self.update(client, self.ahead.values().filter(|record| !is_built_in(record))).await
    }

    /// Runs `stop`, which must stop ZooKeeper and bring the files up to date, and returns its
    /// output. Meanwhile notes how far ZooKeeper gets, to recognize files that were copied earlier.
    pub async fn stop_zookeeper<T>(&mut self, stop: impl Future<Output = T>) -> T {
        self.applied_zxid = self.probes.applied_zxid().await.unwrap_or(0);
        let watch = async {
            loop {
                tokio::time::sleep(WATCH_INTERVAL).await;
                let zxid = self.probes.applied_zxid().await.unwrap_or(0);
                self.applied_zxid = self.applied_zxid.max(zxid);
            }
        };
        tokio::select! {
            output = stop => output,
            never = watch => never,
        }
    }

    /// Checks that ZooKeeper no longer runs.
    ///
    /// # Errors
    ///
    /// Fails if one of its servers accepts a connection.
    pub async fn check_stopped(&self) -> Result<(), ImportError> {
        let deadline = Instant::now() + EXIT_TIMEOUT;
        while let Some(address) = self.probes.find_running().await {
            if Instant::now() >= deadline {
                return Err(ImportError::Unproven(format!(
                    "ZooKeeper still listens at {address}: the cutover command must stop all its \
                     servers"
                )));
            }
            tokio::time::sleep(EXIT_TIMEOUT / 100).await;
        }
        Ok(())
    }

    /// Reads the rest of the newest history among the servers' files.
    ///
    /// # Errors
    ///
    /// Fails if the files do not prove that this history has every committed transaction, or as
    /// [`read`] does.
    pub fn catch_up(&mut self) -> Result<(), ImportError> {
        quorum::check_quorum(&self.ensemble, &self.servers)?;
        let (files, position) = quorum::newest(&self.servers)?;
        if position.zxid < self.applied_zxid {
            return Err(ImportError::Unproven(format!(
                "the files end at zxid {:#x}, but ZooKeeper has reached {:#x}: the cutover command \
                 must copy them after it has stopped the servers",
                position.zxid, self.applied_zxid
            )));
        }
        if !continue_replay(&mut self.database, files, position) {
            self.database = read(&files.data_dir, &files.log_dir)?;
        }
        if self.database.last_zxid < position.zxid {
            return Err(error_at(&files.data_dir, &"the newest snapshot or log is unusable"));
        }
        let epochs = self.servers.iter().map(|files| seen_zxid(&files.data_dir));
        self.database.seen_zxid = epochs.max().unwrap_or(0);
        quorum::check_voters(&self.ensemble, &self.database)
    }

    /// Returns the number of znodes that have changed since the files were first read.
    pub fn change_count(&self) -> usize {
        let Changes { removed, updated } = self.changes();
        removed.len() + updated.iter().filter(|record| !is_built_in(record)).count()
    }

    /// Sends the changed znodes and the sessions, and completes the import.
    ///
    /// # Errors
    ///
    /// Fails as [`load`](super::load) does.
    pub async fn hand_over(&self, client: &mut Client) -> Result<(), ImportError> {
        let Changes { removed, updated } = self.changes();
        let timeouts_ms = self.database.timeouts_ms.iter();
        let sessions: Vec<_> = timeouts_ms.map(|(&id, &timeout_ms)| (id, timeout_ms)).collect();
        check_session_count(sessions.len())?;
        send_sessions(client, &sessions).await?;
        send_chunks(client, removed, |path| 8 + path.len(), ImportStep::Remove).await?;
        self.update(client, updated).await?;
        let last = ImportStep::HandOver { timeout_ms: self.database.max_timeout_ms };
        send(client, &last).await.map_err(|error| {
            ImportError::Cluster(format!(
                "{error}. The import may have completed: start ZooKeeper again only if no member \
                 has opened its ZooKeeper port after a minute"
            ))
        })
    }

    async fn update(
        &self,
        client: &mut Client,
        records: impl IntoIterator<Item = &Record>,
    ) -> Result<(), ImportError> {
        let last_zxid = self.database.highest_zxid();
        let step = |records| ImportStep::Update { last_zxid, records };
        send_chunks(client, records, record_bytes, step).await
    }

    fn changes(&self) -> Changes<'_> {
        let mut removed = Vec::new();
        let mut updated = Vec::new();
        let mut ahead = self.ahead.values().peekable();
        for record in self.database.nodes.values() {
            while let Some(gone) = ahead.next_if(|it| it.path < record.path) {
                removed.push(gone);
            }
            if ahead.next_if(|it| it.path == record.path) != Some(record) && !is_built_in(record) {
                updated.push(record);
            }
        }
        let removed = removed.into_iter().chain(ahead).filter(|record| !is_built_in(record));
        // A path sorts before all paths that begin with it.
        let mut removed: Vec<_> = removed.map(|record| &record.path).collect();
        removed.reverse();
        updated.extend(BUILT_IN.iter().filter_map(|path| self.database.nodes.get(*path)));
        Changes { removed, updated }
    }
}

/// Applies the transactions of `files` that `database` lacks, and returns whether that has led to a
/// verified state at `position`. Otherwise `database` is unusable.
fn continue_replay(database: &mut Database, files: &ServerFiles, position: Position) -> bool {
    // An epoch has one history without gaps. A later leader may have discarded some of it.
    if database.last_zxid >> 32 != position.zxid >> 32 || database.last_zxid > position.zxid {
        return false;
    }
    database.warnings.clear();
    list(&files.log_dir, "log.").and_then(|logs| replay_logs(database, &logs)).is_ok()
        && database.last_zxid >= position.zxid
        && database.verify().is_ok()
}
