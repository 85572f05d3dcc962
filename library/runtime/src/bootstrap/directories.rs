//! Access to a member's three directories during startup.

use std::path::PathBuf;

use tenure_disk::{AnyDisk, DiskError, is_full};
use tenure_replica::data_dir::{CHECKPOINT_DIR, IDENTITY_FILE, LOG_DIR, MEMBER_DIR};
use tenure_replica::{CheckpointWorker, IdentityError, OptionNames, RecoveryError, prepare_log};
use tenure_wal::{Wal, WalError};

use crate::error::StartError;
use crate::host::Host;
use crate::options::Options;

/// The paths of the directories that hold the member's metadata (`MemberRecord`), its log and its
/// checkpoints.
pub(crate) struct Directories {
    pub(crate) member: PathBuf,
    pub(crate) log: PathBuf,
    pub(crate) checkpoints: PathBuf,
    host: Host,
    /// The names (such as command-line flags) by which error messages refer to options.
    names: &'static OptionNames,
}

impl Directories {
    pub(crate) fn new(options: &Options) -> Directories {
        let member = options.data_dir.join(MEMBER_DIR);
        let log = options.log_dir.clone().unwrap_or_else(|| member.join(LOG_DIR));
        Directories {
            log,
            checkpoints: member.join(CHECKPOINT_DIR),
            member,
            host: options.host.clone(),
            names: options.option_names,
        }
    }

    pub(crate) fn identity_file(&self) -> PathBuf {
        self.member.join(IDENTITY_FILE)
    }

    pub(crate) fn member_disk(&self) -> Result<AnyDisk, DiskError> {
        self.host.open_disk(&self.member, false)
    }

    pub(crate) fn log_disk(&self) -> Result<AnyDisk, DiskError> {
        self.host.open_disk(&self.log, true)
    }

    pub(crate) fn checkpoint_disk(&self) -> Result<AnyDisk, DiskError> {
        self.host.open_disk(&self.checkpoints, false)
    }

    /// Creates the log of a new member, or checks that an existing member still has its log: see
    /// [`prepare_log`]. `has_record` says whether the member's metadata file exists.
    pub(crate) fn prepare_log(
        &self,
        has_record: bool,
        log_options: tenure_wal::Options,
    ) -> Result<(), StartError> {
        let mut result = prepare_log(has_record, self.log_disk()?, log_options);
        if let Err(RecoveryError::LogMissing { names, .. }) = &mut result {
            *names = self.names;
        }
        Ok(result?)
    }

    /// Whether there is a log, but no checkpoint, vote or entry.
    pub(crate) fn hold_nothing(
        &self,
        log_options: tenure_wal::Options,
    ) -> Result<bool, StartError> {
        let has_checkpoint = CheckpointWorker::has_checkpoint(&self.checkpoint_disk()?)
            .map_err(RecoveryError::from)?;
        // `prepare_log` fails for a new record if the log contains a vote or an entry.
        Ok(!has_checkpoint
            && Wal::exists(&self.log_disk()?)?
            && self.prepare_log(false, log_options).is_ok())
    }

    /// Runs one step of startup. If the step fails because the disk is full, releases reserved
    /// space and retries: first the space for the next checkpoint, then the log's spare segments.
    /// The caller must not hold the log or checkpoint directory open.
    pub(crate) fn with_space<T>(
        &self,
        mut step: impl FnMut() -> Result<T, StartError>,
    ) -> Result<T, StartError> {
        let reserves: [&dyn Fn() -> Result<bool, StartError>; 2] = [
            &|| {
                Ok(CheckpointWorker::remove_reserve(&self.checkpoint_disk()?)
                    .map_err(RecoveryError::from)?)
            },
            &|| Ok(Wal::remove_spares(&self.log_disk()?)?),
        ];
        let mut result = step();
        for release in reserves {
            match result {
                Err(error) if is_disk_full(&error) => {
                    result = if release()? { step() } else { Err(error) };
                }
                done => return done,
            }
        }
        result.map_err(|error| {
            if is_disk_full(&error) {
                StartError::DiskFull { why: error.to_string(), names: self.names }
            } else {
                error
            }
        })
    }
}

/// Returns the settings of the member's log.
pub(super) fn log_options(options: &Options) -> tenure_wal::Options {
    let usual = tenure_wal::Options::default();
    let segment_bytes = options.log_segment_bytes;
    let first_segment_bytes = usual.first_segment_bytes.min(segment_bytes);
    let defaults = tenure_wal::Options {
        first_segment_bytes,
        segment_bytes,
        salt: options.host.random(),
        ..usual
    };
    if !options.host.is_simulated() {
        return defaults;
    }
    // Simulations use small segments: each crash copies the disk, and a short run should fill
    // several segments.
    tenure_wal::Options { first_segment_bytes: 32 << 10, segment_bytes: 128 << 10, ..defaults }
}

/// Whether a startup error was caused by a full disk.
fn is_disk_full(error: &StartError) -> bool {
    let cause = match error {
        StartError::File { source, .. }
        | StartError::Identity(IdentityError::Io { source, .. })
        | StartError::Disk(DiskError::Io { source, .. })
        | StartError::Log(WalError::Io { source, .. } | WalError::NoSpace { source, .. }) => {
            Some(source)
        }
        StartError::Recovery(error) => error.io_error(),
        _ => None,
    };
    cause.is_some_and(is_full)
}
