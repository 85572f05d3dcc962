//! Checks that a log belongs to its data directory. The two may be on different disks, so either
//! can be replaced or rolled back without the other.
//!
//! The log directory contains an empty marker file, whose name consists of the directory id and the
//! incarnation number of the last start. Renaming the marker needs no space, so a member still
//! starts on a full disk.

use std::io;

use tenure_disk::Disk;
use tenure_replica::data_dir::LOG_OWNER_PREFIX;
use tenure_replica::{Identity, OptionNames, RecoveryError};

use crate::error::StartError;

/// Fails if the log belongs to another data directory, or is a copy from before this member's last
/// start.
pub(super) fn check(
    log: &impl Disk,
    identity: Identity,
    names: &OptionNames,
) -> Result<(), StartError> {
    let path = log.path_of("").display().to_string();
    let why = match find(log).map_err(failed(log))?.as_deref().and_then(parse) {
        Some((directory_id, _)) if directory_id != identity.directory_id => format!(
            "the log in {path} belongs to another data directory. Give this member's own {}; \
             after a restore, the one that it was restored with",
            names.log_dir
        ),
        Some((_, incarnation)) if incarnation < identity.incarnation => format!(
            "the log in {path} is an old copy: this member has run with another one since. Give \
             the {} of its last start",
            names.log_dir
        ),
        _ => return Ok(()),
    };
    Err(RecoveryError::Mismatch(why).into())
}

/// Durably marks the log directory as belonging to `identity`, with an empty file whose name has
/// the data directory's id and the member's start count. Must be called before the new start count
/// is saved in the member's metadata, or a crash in between would make the log look like an old
/// copy.
pub(super) fn record(log: &impl Disk, identity: Identity) -> Result<(), StartError> {
    let Identity { directory_id, incarnation, .. } = identity;
    let name = format!("{LOG_OWNER_PREFIX}{directory_id:016x}-{incarnation}");
    let recorded = find(log).and_then(|former| match former {
        Some(former) if former == name => Ok(()),
        Some(former) => log.rename(&former, &name),
        None => log.create(&name).map(drop),
    });
    recorded.and_then(|()| log.sync_directory()).map_err(failed(log))
}

fn find(log: &impl Disk) -> io::Result<Option<String>> {
    Ok(log.list()?.into_iter().find(|name| name.starts_with(LOG_OWNER_PREFIX)))
}

fn parse(name: &str) -> Option<(u64, u64)> {
    let (directory_id, incarnation) = name.strip_prefix(LOG_OWNER_PREFIX)?.split_once('-')?;
    Some((u64::from_str_radix(directory_id, 16).ok()?, incarnation.parse().ok()?))
}

fn failed(log: &impl Disk) -> impl FnOnce(io::Error) -> StartError {
    let path = log.path_of("");
    |source| StartError::File { op: "record the start in", path, source }
}
