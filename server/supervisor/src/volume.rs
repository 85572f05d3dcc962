//! The supervisor's use of the data directory.
//!
//! ```text
//! member/                    the member's data
//! member/supervisor/state    the supervisor's `DurableState`, which moves with that data
//! supervisor/state           the `Recoveries` that the process has witnessed or refused
//! staging/member/            a new member, while it is created
//! member.removed/            redundant data, while it is deleted
//! member.kept-N/             the data of former members, which only the operator deletes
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
use tenure_replica::identity::{History, HistoryId};
use tenure_runtime::Host;
use tenure_server::Config;

use crate::error::SupervisorError;
use crate::status::{Data, DurableState, Recoveries};

const FORMAT: SmallFile = SmallFile { magic: b"TENURESV", version: 1 };
const STATE_DIR: &str = "supervisor";
const STATE_FILE: &str = "state";

/// The fate of a member's data when a new member takes its place.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum OldData {
    /// The new member's cluster provably has every entry, so the data is deleted.
    Redundant,
    /// The data, if there is any, is moved aside.
    Kept,
}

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
        if self.read_state::<DurableState>(&staged)?.is_some() {
            if self.exists(&self.member)? {
                self.move_aside()?;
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

    /// Gives the founder in the staging directory a new history, which replaces `replaced`.
    pub(crate) fn begin_history(&self, replaced: &History) -> Result<(), SupervisorError> {
        let staged = self.staging.join(MEMBER_DIR);
        let mut record = self.read_record(&staged)?;
        assert!(record.history.id.is_none(), "a founder that has never run has no history id");
        record.history.id = Some(HistoryId::from_random(self.host.random()));
        record.history.replace(replaced);
        let disk = self.host.open_disk(&staged, false).map_err(at(&staged))?;
        record.save(&disk).map_err(at(&staged))
    }

    /// Makes the member in the staging directory this process's member.
    pub(crate) fn install(
        &self,
        state: &DurableState,
        old: OldData,
    ) -> Result<Option<Data>, SupervisorError> {
        let staged = self.staging.join(MEMBER_DIR);
        self.read_record(&staged)?;
        self.write_state(&staged, state)?;
        if old == OldData::Redundant {
            tracing::info!("deleting the former member's data, all of which the cluster has");
            // The rename makes the deletion atomic.
            let removed = self.member.with_extension("removed");
            self.host.rename_directory(&self.member, &removed).map_err(at(&removed))?;
        }
        self.load()
    }

    /// Replaces the current member's state file, atomically and durably.
    pub(crate) fn save(&self, state: &DurableState) -> Result<(), SupervisorError> {
        self.write_state(&self.member, state)
    }

    pub(crate) fn recoveries(&self) -> Result<Recoveries, SupervisorError> {
        Ok(self.read_state(&self.root)?.unwrap_or_default())
    }

    pub(crate) fn save_recoveries(&self, recoveries: Recoveries) -> Result<(), SupervisorError> {
        self.write_state(&self.root, &recoveries)
    }

    /// Reads the identity file of the member, which must not be running.
    pub(crate) fn record(&self) -> Result<MemberRecord, SupervisorError> {
        self.read_record(&self.member)
    }

    fn delete_removed(&self) -> Result<(), SupervisorError> {
        let path = self.member.with_extension("removed");
        self.host.remove_directory(&path).map_err(at(&path))
    }

    fn move_aside(&self) -> Result<(), SupervisorError> {
        let path = |number: u64| self.member.with_extension(format!("kept-{number}"));
        let mut number = 1;
        while self.exists(&path(number))? {
            number += 1;
        }
        let aside = path(number);
        self.host.rename_directory(&self.member, &aside).map_err(at(&aside))?;
        tracing::warn!(
            path = %aside.display(),
            "kept the former member's data, because it may have writes that the cluster lacks. \
             Delete it when you no longer need it. If the volume has no room for both, the new \
             member waits until you do"
        );
        Ok(())
    }

    fn read_data(&self) -> Result<Option<Data>, SupervisorError> {
        if !self.exists(&self.member)? {
            return Ok(None);
        }
        let MemberRecord { identity, history, .. } = self.record()?;
        let mut state: DurableState = self.read_state(&self.member)?.unwrap_or_default();
        // The record alone says whether this member has forced the recovery for which it paused.
        if state.pause.as_ref().is_some_and(|pause| pause.recovery <= history.recovery) {
            state = DurableState { is_founding: true, ..DurableState::default() };
        }
        let member_id = identity.member_id.as_u64();
        Ok(Some(Data { member_id, history, state, is_rejected: false, log: None }))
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
            return Err(at(&directory)("the list of members is too long"));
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

#[cfg(test)]
mod tests {
    use tenure_format_samples::assert_unchanged;

    use super::*;
    use crate::status::Pause;

    #[test]
    fn the_bytes_of_the_state_files_change_only_with_their_version() {
        let state = DurableState {
            is_founding: true,
            pause: Some(Pause { recovery: 1, creators: ["creator".to_owned()].into() }),
            member_urls: ["url".to_owned()].into(),
            removed: vec![2],
        };
        let recoveries = Recoveries { witnessed: Some(3), refused: 4 };
        let bodies = [serde_json::to_vec(&state), serde_json::to_vec(&recoveries)];
        let files = bodies.map(|json| FORMAT.encode(&json.expect("a state is valid JSON")));
        assert_unchanged("declared-cluster", FORMAT.version, files);
    }
}
