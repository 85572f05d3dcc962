//! The supervisor's use of the data directory.
//!
//! ```text
//! member/                    the member's data
//! member/supervisor/state    the supervisor's `DurableState`, which moves with that data
//! supervisor/state           the recovery number that was witnessed while there was no member
//! staging/member/            a new member, while it is created
//! member.removed/            the data of a removed member, while it is deleted
//! member.diverged/           the data of a member whose log contradicted the cluster's
//! member.before-recovery-N/  the data that recovery N has replaced
//! ```
//!
//! A new member is complete once its state file exists. Only then is the old data moved away, and a
//! start after a crash finishes that move. So a failed restore or join changes nothing.

use std::fmt::Display;
use std::path::{Path, PathBuf};

use serde::Serialize;
use serde::de::DeserializeOwned;
use tenure_disk::{Disk, SmallFile, replace_file};
use tenure_replica::MemberRecord;
use tenure_replica::data_dir::{IDENTITY_FILE, MEMBER_DIR};
use tenure_runtime::{Host, IdentityFault};
use tenure_server::Config;

use crate::error::SupervisorError;
use crate::status::{Data, DurableState, Lineage};

const FORMAT: SmallFile = SmallFile { magic: b"TENURESV", version: 1 };
const STATE_DIR: &str = "supervisor";
const STATE_FILE: &str = "state";

/// A data directory that a supervisor manages.
pub(crate) struct Volume {
    host: Host,
    root: PathBuf,
    member: PathBuf,
    staging: PathBuf,
}

impl Volume {
    pub(crate) fn new(config: &Config) -> Volume {
        Volume {
            host: config.host.clone(),
            root: config.data_dir.clone(),
            member: config.data_dir.join(MEMBER_DIR),
            staging: config.data_dir.join("staging"),
        }
    }

    /// Completes or discards an interrupted installation, and returns the directory's content. The
    /// member must not be running.
    pub(crate) fn load(&self) -> Result<Option<Data>, SupervisorError> {
        // A directory in another format must be refused before anything in it is deleted.
        self.read_data()?;
        let staged = self.staging.join(MEMBER_DIR);
        if let Some(new) = self.read_state::<DurableState>(&staged)? {
            if let Some(old) = self.read_data()? {
                self.move_aside(&old.state.lineage, &new.lineage)?;
            }
            self.host.rename_directory(&staged, &self.member).map_err(at(&staged))?;
        }
        self.clear_staging()?;
        self.delete_removed()?;
        self.read_data()
    }

    /// Empties the data directory in which a new member is created, and returns its path.
    pub(crate) fn clear_staging(&self) -> Result<PathBuf, SupervisorError> {
        self.host.remove_directory(&self.staging).map_err(at(&self.staging))?;
        Ok(self.staging.clone())
    }

    /// Makes the member in the staging directory this process's member.
    pub(crate) fn install(&self, state: &DurableState) -> Result<Option<Data>, SupervisorError> {
        let staged = self.staging.join(MEMBER_DIR);
        self.read_record(&staged)?;
        self.write_state(&staged, state)?;
        self.load()
    }

    /// Replaces the current member's state file, atomically and durably.
    pub(crate) fn save(&self, state: &DurableState) -> Result<(), SupervisorError> {
        self.write_state(&self.member, state)
    }

    /// Returns the number that was last passed to [`Self::witness`].
    pub(crate) fn witnessed(&self) -> Result<Option<u64>, SupervisorError> {
        self.read_state(&self.root)
    }

    /// Records durably that a peer has data with this recovery number.
    pub(crate) fn witness(&self, recovery: u64) -> Result<(), SupervisorError> {
        self.write_state(&self.root, &recovery)
    }

    /// Reads the identity file of the member, which must not be running.
    pub(crate) fn record(&self) -> Result<MemberRecord, SupervisorError> {
        self.read_record(&self.member)
    }

    fn delete_removed(&self) -> Result<(), SupervisorError> {
        let path = self.member.with_extension("removed");
        self.host.remove_directory(&path).map_err(at(&path))
    }

    fn move_aside(&self, old: &Lineage, new: &Lineage) -> Result<(), SupervisorError> {
        let has_diverged = matches!(
            self.record()?.fault,
            Some(IdentityFault::OtherLog(_) | IdentityFault::SecondCluster(_))
        );
        let mut aside = self.member.with_extension("removed");
        if old.id != new.id {
            aside.set_extension(format!("before-recovery-{}", new.recovery));
        } else if has_diverged {
            aside.set_extension("diverged");
        } else {
            // The cluster has all committed data of a removed member, and its successor needs the
            // space. The rename makes the deletion atomic.
            tracing::info!("deleting the data of the member that the cluster has removed");
            self.delete_removed()?;
            return self.host.rename_directory(&self.member, &aside).map_err(at(&aside));
        }
        while self.exists(&aside)? {
            aside.as_mut_os_string().push("-again");
        }
        self.host.rename_directory(&self.member, &aside).map_err(at(&aside))?;
        tracing::warn!(path = %aside.display(), "moved the former member's data aside");
        Ok(())
    }

    fn read_data(&self) -> Result<Option<Data>, SupervisorError> {
        if !self.exists(&self.member)? {
            return Ok(None);
        }
        let identity = self.record()?.identity;
        let adopted = Lineage { id: identity.cluster_id, recovery: 0, replaces: Vec::new() };
        Ok(Some(Data {
            member_id: identity.member_id.as_u64(),
            state: self.read_state(&self.member)?.unwrap_or(DurableState::new(adopted)),
            is_rejected: false,
            log_end: None,
        }))
    }

    fn read_record(&self, member: &Path) -> Result<MemberRecord, SupervisorError> {
        let missing = "it has no Tenure member. If it has etcd's data, complete the migration \
            without --declared-cluster first. Otherwise delete it";
        if !self.exists(&member.join(IDENTITY_FILE))? {
            return Err(at(member)(missing));
        }
        let disk = self.host.open_disk(member, false).map_err(at(member))?;
        MemberRecord::load(&disk).map_err(at(member))?.ok_or_else(|| at(member)(missing))
    }

    fn read_state<T: DeserializeOwned>(&self, parent: &Path) -> Result<Option<T>, SupervisorError> {
        let directory = parent.join(STATE_DIR);
        let path = directory.join(STATE_FILE);
        if !self.exists(&path)? {
            return Ok(None);
        }
        let disk = self.host.open_disk(&directory, false).map_err(at(&path))?;
        // The previous process may have been killed before it made the file durable.
        disk.sync_directory().map_err(at(&path))?;
        let json = FORMAT.read(&disk, STATE_FILE).map_err(at(&path))?;
        serde_json::from_slice(&json).map(Some).map_err(at(&path))
    }

    fn write_state(&self, parent: &Path, state: &impl Serialize) -> Result<(), SupervisorError> {
        let directory = parent.join(STATE_DIR);
        let json = serde_json::to_vec(state).expect("a state is valid JSON");
        if json.len() > SmallFile::MAX_BODY_BYTES {
            return Err(at(&directory)("the list of replaced clusters is too long"));
        }
        let disk = self.host.open_disk(&directory, false).map_err(at(&directory))?;
        replace_file(&disk, STATE_FILE, &FORMAT.encode(&json)).map_err(at(&directory))
    }

    /// Whether `path` exists. An inaccessible directory is an error: it must not count as empty.
    fn exists(&self, path: &Path) -> Result<bool, SupervisorError> {
        self.host.exists(path).ok_or_else(|| at(path)("it is not accessible"))
    }
}

fn at<E: Display>(path: &Path) -> impl FnOnce(E) -> SupervisorError {
    move |error| SupervisorError::Volume { path: path.to_owned(), why: error.to_string() }
}
