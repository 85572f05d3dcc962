//! The configuration that a member started with, stored beside its identity.
//!
//! The first configuration of a new cluster is not in the log, and flags change over the years. A server that joined a
//! cluster started with an empty configuration: it learns the members from the log, and must not take its flags for a
//! configuration.
//!
//! The file `first` is a [`SmallFile`]; its body is the configuration, encoded as in the log.

use std::io;

use tenure_disk::{Disk, SmallFile, replace_file};
use tenure_raft::Configuration;

use crate::data_dir::names::FIRST_CONFIGURATION_FILE as FILE;
use crate::log::record::{decode_configuration, encode_configuration};

const FORMAT: SmallFile = SmallFile { magic: b"TENUREFC", version: 2 };

/// Writes the file durably, unless it exists already; to be called before the directory has an identity.
pub fn keep<D: Disk>(disk: &D, configuration: &Configuration) -> io::Result<()> {
    if load(disk)?.as_ref() == Some(configuration) {
        // It may be left from a start that crashed before this sync.
        return disk.sync_directory();
    }
    replace_file(disk, FILE, &FORMAT.encode(&encode_configuration(configuration)))
}

/// Reads the file; none if the directory has no such file.
pub fn load<D: Disk>(disk: &D) -> io::Result<Option<Configuration>> {
    let body = FORMAT.load(disk, FILE)?;
    let configuration = body.map(|body| decode_configuration(&body)).transpose();
    configuration.map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
}

#[cfg(test)]
mod tests {
    use tenure_disk::{DiskFile, MemoryDisk};
    use tenure_raft::NodeId;

    use super::*;

    #[test]
    fn it_comes_back_and_damage_is_noticed() {
        let id = |number| NodeId::new(number).expect("not zero");
        for configuration in [Configuration::default(), Configuration::of_voters((1..=3).map(id))] {
            let disk = MemoryDisk::default();
            assert_eq!(load(&disk).expect("a disk"), None);
            keep(&disk, &configuration).expect("a disk");
            assert_eq!(load(&disk).expect("a disk").as_ref(), Some(&configuration));
            disk.set_capacity_bytes(Some(0));
            keep(&disk, &configuration).expect("a full disk is no reason to stop: it is there");
            disk.set_capacity_bytes(None);
            let mut file = disk.open(FILE).expect("the file");
            let mut byte = [0];
            file.read_at(13, &mut byte).expect("a byte");
            file.write_at(13, &[byte[0] ^ 1]).expect("a byte");
            assert!(load(&disk).is_err());
        }
    }
}
