//! Establishes which server's files have every transaction that ZooKeeper has committed.
//!
//! The rule is that of ZooKeeper's own elections: among a quorum of voters, the one with the newest
//! epoch, and then the highest zxid. It holds for files that no longer change, so the servers must
//! have stopped, and the files must have been copied after that.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::PathBuf;

use tenure_store::znodes::CONFIG_PATH;

use super::log::last_zxid_in;
use super::{Database, ImportError, error_at, list, read_epoch};
use crate::site::{Ensemble, read_myid};

/// The directories of one ZooKeeper server, or a copy of them.
#[derive(Clone, Debug)]
pub struct ServerFiles {
    /// The server's `dataDir`.
    pub data_dir: PathBuf,
    /// The server's `dataLogDir`, or its `dataDir` if it has none.
    pub log_dir: PathBuf,
}

/// The end of a server's history. A greater position is newer.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Position {
    epoch: i64,
    pub(super) zxid: i64,
}

impl ServerFiles {
    pub(super) fn position(&self) -> Result<Position, ImportError> {
        let logs = list(&self.log_dir, "log.")?;
        if logs.is_empty() {
            let why = "there is no log.ZXID: if ZooKeeper has a dataLogDir, pass it as --log-dir";
            return Err(error_at(&self.log_dir, &why));
        }
        // A server that was sent a snapshot lacks the log before it.
        let mut zxid = list(&self.data_dir, "snapshot.")?.last().map_or(0, |(zxid, _)| *zxid);
        for (_, path) in logs.iter().rev() {
            let bytes = fs::read(path).map_err(|error| error_at(path, &error))?;
            let logged = last_zxid_in(bytes.into()).map_err(|why| error_at(path, &why))?;
            zxid = zxid.max(logged);
            if logged != 0 {
                break;
            }
        }
        Ok(Position { epoch: read_epoch(&self.data_dir, "currentEpoch").max(zxid >> 32), zxid })
    }
}

/// Checks that `servers` are the directories of a quorum of different voters.
pub(super) fn check_quorum(
    ensemble: &Ensemble,
    servers: &[ServerFiles],
) -> Result<(), ImportError> {
    let voters = ensemble.voters();
    if voters.len() <= 1 && ensemble.servers.len() <= 1 && servers.len() == 1 {
        return Ok(());
    }
    let mut ids = BTreeSet::new();
    for ServerFiles { data_dir, .. } in servers {
        let id = read_myid(data_dir).map_err(|error| ImportError::Unproven(error.to_string()))?;
        if !voters.contains(&id) {
            return Err(error_at(data_dir, &format!("server {id} is no voter in zoo.cfg")));
        }
        if !ids.insert(id) {
            return Err(error_at(data_dir, &format!("another directory is of server {id} too")));
        }
    }
    let needed = ensemble.needed_voters();
    if ids.len() < needed {
        return Err(ImportError::Unproven(format!(
            "the files of {} of {} voters may lack committed writes: pass the directories of at \
             least {needed}",
            ids.len(),
            voters.len()
        )));
    }
    Ok(())
}

/// Checks that no `reconfig` in `database` has chosen other voters than `ensemble` has.
pub(super) fn check_voters(ensemble: &Ensemble, database: &Database) -> Result<(), ImportError> {
    let config = database.nodes.get(CONFIG_PATH).filter(|record| record.meta.mzxid > 0);
    let Some(data) = config.and_then(|record| record.data.as_deref()) else { return Ok(()) };
    let text = String::from_utf8_lossy(data);
    let pairs = text.lines().filter_map(|line| line.split_once('='));
    let entries: BTreeMap<_, _> = pairs.map(|(key, value)| (key.into(), value.into())).collect();
    let voters = Ensemble::of(&entries).map_err(ImportError::Unproven)?.voters();
    if voters.is_empty() || voters == ensemble.voters() {
        return Ok(());
    }
    Err(ImportError::Unproven(format!(
        "a reconfig has made {voters:?} the voters, but zoo.cfg has {:?}: pass the current one",
        ensemble.voters()
    )))
}

/// Returns the files with the newest history, and the end of that history.
pub(super) fn newest(servers: &[ServerFiles]) -> Result<(&ServerFiles, Position), ImportError> {
    let mut newest = (&servers[0], servers[0].position()?);
    for files in &servers[1..] {
        let position = files.position()?;
        if position > newest.1 {
            newest = (files, position);
        }
    }
    Ok(newest)
}
