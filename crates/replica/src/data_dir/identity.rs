//! Which member a data directory belongs to.
//!
//! The file `identity` names the member that is started from the directory. It is written once, and trusted at every
//! start. A directory of a later format is refused here. The random `directory_id` distinguishes a member that comes
//! back from one that lost its disk: peers pin it, and ignore votes and acknowledgements from a known member id with
//! another directory (see [`crate::data_dir::peer_identities`]).
//!
//! It is a [`SmallFile`], whose body is four numbers of 8 bytes, little endian: the cluster's id, the member's, the
//! directory's, and the boot.

use std::io;
use std::path::PathBuf;

use bytes::Buf;
use tenure_disk::{Disk, FrameError, SmallFile, SmallFileError, replace_file};
use tenure_raft::NodeId;

use crate::data_dir::names::{IDENTITY_FILE as FILE, is_before_identity};

const FORMAT: SmallFile = SmallFile { magic: b"TENUREID", version: 1 };

/// The identity in a data directory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Identity {
    /// The cluster it belongs to.
    pub cluster_id: u64,
    /// The member it belongs to.
    pub member_id: NodeId,
    /// Drawn at random when the directory was made.
    pub directory_id: u64,
    /// Counts the starts from this directory, so that messages of one start are never taken for those of another.
    pub boot: u64,
}

/// Why a data directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// It was written by a later version of the program.
    #[error(
        "{path} has format version {found}; this program knows version {}: use a newer one", FORMAT.version
    )]
    Version {
        /// The file.
        path: PathBuf,
        /// The version found.
        found: u32,
    },
    /// It is damaged.
    #[error(
        "{path} is damaged: this member no longer knows who it is. Remove it from the cluster, empty its data \
         directory and add it again"
    )]
    Damaged {
        /// The file.
        path: PathBuf,
    },
    /// There is data, but no identity.
    #[error("{path} is missing, but the data directory is not empty: it is not a data directory of Tenure")]
    Missing {
        /// The file.
        path: PathBuf,
    },
    /// The disk failed.
    #[error("cannot read or write {path}: {source}")]
    Io {
        /// The file.
        path: PathBuf,
        /// The system's error.
        r#source: io::Error,
    },
}

/// Claims a directory for a member and counts the start. An empty directory becomes that of `member_id` of
/// `cluster_id`, with `new_directory_id`. Any other directory keeps its identity, whatever the arguments say: flags may
/// have changed since it was created. Durable when it returns.
pub fn claim<D: Disk>(
    disk: &D,
    cluster_id: u64,
    member_id: NodeId,
    new_directory_id: u64,
) -> Result<Identity, IdentityError> {
    let path = disk.path_of(FILE);
    let io = |source| IdentityError::Io { path: disk.path_of(FILE), source };
    let names = disk.list().map_err(io)?;
    let identity = if exists(&names) {
        let found = read(disk)?;
        Identity { boot: found.boot + 1, ..found }
    } else if names.iter().all(|name| is_before_identity(name)) {
        Identity { cluster_id, member_id, directory_id: new_directory_id, boot: 1 }
    } else {
        return Err(IdentityError::Missing { path });
    };
    write(disk, &identity).map_err(io)?;
    Ok(identity)
}

/// Whether one of these files is an identity.
pub fn exists(names: &[String]) -> bool {
    names.iter().any(|name| name == FILE)
}

/// Reads the identity of a directory that has one.
pub fn read<D: Disk>(disk: &D) -> Result<Identity, IdentityError> {
    let path = disk.path_of(FILE);
    match FORMAT.read(disk, FILE) {
        Ok(body) => decode(&body).ok_or(IdentityError::Damaged { path }),
        Err(SmallFileError::Frame(FrameError::Damaged)) => Err(IdentityError::Damaged { path }),
        Err(SmallFileError::Frame(FrameError::UnknownVersion { found, .. })) => {
            Err(IdentityError::Version { path, found })
        }
        Err(SmallFileError::Io(source)) => Err(IdentityError::Io { path, source }),
    }
}

/// The identity in the content of its file, for a tool that must not lock the directory. None if it is damaged.
pub fn parse(bytes: &[u8]) -> Option<Identity> {
    decode(FORMAT.decode(bytes).ok()?)
}

fn decode(mut body: &[u8]) -> Option<Identity> {
    let input = &mut body;
    let cluster_id = input.try_get_u64_le().ok()?;
    let member_id = NodeId::new(input.try_get_u64_le().ok()?)?;
    let directory_id = input.try_get_u64_le().ok()?;
    let boot = input.try_get_u64_le().ok()?;
    body.is_empty().then_some(Identity { cluster_id, member_id, directory_id, boot })
}

/// Written to another file and renamed, so that a crash leaves the old identity or the new one.
fn write<D: Disk>(disk: &D, identity: &Identity) -> io::Result<()> {
    let Identity { cluster_id, member_id, directory_id, boot } = *identity;
    let body = [cluster_id, member_id.as_u64(), directory_id, boot].map(u64::to_le_bytes).concat();
    replace_file(disk, FILE, &FORMAT.encode(&body))
}

#[cfg(test)]
mod tests;
