//! Follows the files of a running ensemble, and proves that they have its tree.
//!
//! The proof is made while ZooKeeper serves. Once it has stopped, only the end of its log is read.
//! ZooKeeper's files are never changed.

use std::collections::VecDeque;
use std::time::Duration;

use tenure_store::znodes::Record;
use tokio::time::{Instant, sleep};

use super::ahead::is_built_in;
use super::probes::Probes;
use super::quorum::{self, Position, ServerFiles};
use super::upload::check_session_count;
use super::walk::{Observation, Walk, walk};
use super::{Database, ImportError, Risks, error_at, list, read_unproven, replay_logs, seen_zxid};
use crate::client::Client;
use crate::site::Ensemble;

/// The time within which a running server's own files must show a new transaction.
const LOG_TIMEOUT: Duration = Duration::from_secs(5);
const LOG_INTERVAL: Duration = Duration::from_millis(200);

/// ZooKeeper's side of a migration. Call its methods in the order in which they are listed.
pub struct Migration {
    ensemble: Ensemble,
    probes: Probes,
    risks: Risks,
    servers: Vec<ServerFiles>,
    database: Database,
    /// The ends of the servers' histories when their files were last examined.
    positions: Vec<Position>,
    /// Whether ZooKeeper's tree was read through its client port, or the reason why not.
    walked: Result<(), String>,
    /// The responses of that walk that differ from the tree until more of the log is replayed.
    observations: VecDeque<Observation>,
}

impl Migration {
    /// Reads the files of the first of `servers`, which may be running.
    ///
    /// # Errors
    ///
    /// Fails if `servers` are no quorum of `ensemble`, or if a file is missing or damaged.
    pub fn new(
        ensemble: Ensemble,
        servers: Vec<ServerFiles>,
        risks: Risks,
    ) -> Result<Migration, ImportError> {
        quorum::check_quorum(&ensemble, &servers)?;
        let positions = servers.iter().map(ServerFiles::position).collect::<Result<_, _>>()?;
        let files = quorum::newest(&servers)?.0;
        let (database, _) = read_unproven(&files.data_dir, &files.log_dir)?;
        // What would fail after ZooKeeper has stopped should fail now.
        quorum::check_voters(&ensemble, &database)?;
        check_session_count(database.session_count())?;
        if database.nodes.values().all(is_built_in) {
            let why = "there are no znodes: start the members without an import URL instead";
            return Err(error_at(&files.data_dir, &why));
        }
        Ok(Migration {
            probes: Probes::resolve(&ensemble, &risks.stopped_servers)?,
            ensemble,
            risks,
            servers,
            database,
            positions,
            walked: Err("ZooKeeper does not run".to_owned()),
            observations: VecDeque::new(),
        })
    }

    /// The state of ZooKeeper, as far as its files have been read.
    pub fn database(&self) -> &Database {
        &self.database
    }

    /// Checks that the stop of the running ensemble can be observed.
    ///
    /// # Errors
    ///
    /// Fails if a server is silent, or if no quorum accepts connections.
    pub async fn check_running(&self) -> Result<(), ImportError> {
        self.probes.check_running().await
    }

    /// Collects evidence through a session with the running ZooKeeper, and ends that session. It
    /// has ZooKeeper log a transaction, and walks through the tree unless a digest confirms that.
    pub async fn examine(&mut self, mut zookeeper: Client) {
        self.database.witness = (zookeeper.session(), false);
        // ZooKeeper logs even a rejected write, whereas it does not log a local session.
        let _ = zookeeper.delete("/", -1).await;
        self.walked = Err("its digest was to confirm the tree".to_owned());
        if !self.database.is_verified {
            self.walked = match walk(&self.database, &mut zookeeper).await {
                Walk::Complete(observations) => {
                    self.observations = observations.into();
                    Ok(())
                }
                Walk::Incomplete(why) => Err(why),
            };
        }
        zookeeper.close().await;
    }

    /// Waits until each server's files have grown since [`Self::examine`]. Only then will they be
    /// current after the stop too.
    ///
    /// # Errors
    ///
    /// Fails if the files of a server stay as they were.
    pub async fn await_growth(&mut self) -> Result<(), ImportError> {
        let deadline = Instant::now() + LOG_TIMEOUT;
        let observed_zxid = self.observations.back().map_or(0, |it| it.zxid);
        for (files, before) in self.servers.iter().zip(&mut self.positions) {
            *before = loop {
                let position = files.position()?;
                // The first zxid of an epoch belongs to no transaction.
                if position.zxid > before.zxid
                    && (position.zxid >= observed_zxid || observed_zxid as u32 == 0)
                {
                    break position;
                }
                if Instant::now() >= deadline {
                    let why = "the files do not follow the running ZooKeeper. If they are a copy, \
                               pass the command that updates it as --copy-command";
                    return Err(error_at(&files.log_dir, &why));
                }
                sleep(LOG_INTERVAL).await;
            };
        }
        Ok(())
    }

    /// Reads the rest of the log, and checks that the tree is proved equal to ZooKeeper's. Returns
    /// a description of the proof.
    ///
    /// # Errors
    ///
    /// Fails if the tree differs, or if nothing proves it and the operator has not accepted that.
    pub fn prove(&mut self) -> Result<&'static str, ImportError> {
        self.catch_up()?;
        let Database { is_verified, witness: (session, is_witnessed), .. } = self.database;
        // A digest confirms the files, and the session's transaction that they are this ensemble's.
        let has_digest = is_verified && (session == 0 || is_witnessed);
        let remedy = match &self.walked {
            Err(why) if session != 0 => format!(
                "ZooKeeper's tree cannot be read either ({why}): pass a super user with --digest"
            ),
            _ => "Start ZooKeeper, and pass a --cutover-command".to_owned(),
        };
        let is_proved = has_digest || self.walked.is_ok();
        let proof = self.database.require_proof(is_proved, self.risks.skips_verification, &remedy);
        proof.map_err(ImportError::Unproven)?;
        Ok(match (has_digest, &self.walked) {
            (true, _) => "ZooKeeper's digest matches",
            (false, Ok(())) => "each znode equals the one that ZooKeeper serves",
            (false, Err(_)) => "not verified",
        })
    }

    /// Checks that ZooKeeper no longer runs.
    ///
    /// # Errors
    ///
    /// Fails unless each of its servers refuses a connection.
    pub async fn check_stopped(&self) -> Result<(), ImportError> {
        self.probes.check_stopped().await
    }

    /// Continues the tree with the newest history among the servers' files.
    ///
    /// # Errors
    ///
    /// Fails unless that history continues the tree without a gap, up to its end.
    pub fn catch_up(&mut self) -> Result<(), ImportError> {
        quorum::check_quorum(&self.ensemble, &self.servers)?;
        for (files, before) in self.servers.iter().zip(&self.positions) {
            if files.position()? < *before {
                return Err(error_at(&files.log_dir, &"the files are older than they were before"));
            }
        }
        let (files, position) = quorum::newest(&self.servers)?;
        let Migration { database, observations, .. } = self;
        let mut check_before = |database: &Database, zxid| {
            while let Some(observation) = observations.pop_front_if(|it| it.zxid < zxid) {
                observation.check(database)?;
            }
            Ok(())
        };
        let start = database.last_zxid;
        replay_logs(database, &list(&files.log_dir, "log.")?, &mut check_before)?;
        check_before(database, i64::MAX).map_err(|why| error_at(&files.data_dir, &why))?;
        // A snapshot after an election is named after a zxid that no transaction has.
        // The log of a running server may have grown since its end was found.
        if !(start..=database.last_zxid).contains(&position.zxid) && position.zxid as u32 != 0 {
            let why = format!("the log does not lead from zxid {start:#x} to {:#x}", position.zxid);
            return Err(error_at(&files.log_dir, &why));
        }
        database.verify().map_err(|why| error_at(&files.data_dir, &why))?;
        if start >> 32 != position.zxid >> 32 {
            // Zxids show neither a gap at the end of an epoch, nor a discarded transaction.
            let (fresh, _) = read_unproven(&files.data_dir, &files.log_dir)?;
            if !has_same_state(database, &fresh) {
                let why = "an election has changed the history that was read: try again";
                return Err(error_at(&files.log_dir, &why));
            }
        }
        let epochs = self.servers.iter().map(|files| seen_zxid(&files.data_dir));
        self.database.seen_zxid = epochs.max().unwrap_or(0);
        quorum::check_voters(&self.ensemble, &self.database)
    }
}

/// Whether two databases have the same sessions and znodes. ZooKeeper changes its own znodes
/// without transactions.
fn has_same_state(first: &Database, second: &Database) -> bool {
    fn znodes(database: &Database) -> impl Iterator<Item = &Record> {
        database.nodes.values().filter(|record| !record.path.starts_with(b"/zookeeper/"))
    }
    first.timeouts_ms == second.timeouts_ms && znodes(first).eq(znodes(second))
}
