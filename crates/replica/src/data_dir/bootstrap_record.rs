//! What a member was told when it was created: the flags that count only then, and the members of the cluster that it
//! joins.
//!
//! Flags change over the years. Those that describe the cluster are read once, when a member is created. Later starts
//! compare them with this file, so that differences can be logged.
//!
//! The file `beginning` is a [`SmallFile`]. Its body is a list of texts, each after its length (4 bytes): the token,
//! `--initial-cluster`, `--initial-advertise-peer-urls`, the name of the state machine, and for each member its
//! id (8 bytes) and its [`MemberInfo`].

use std::collections::BTreeMap;
use std::io;

use bytes::Bytes;
use tenure_disk::{Disk, FrameError, SmallFile, SmallFileError, replace_file};
use tenure_raft::NodeId;

use crate::MemberInfo;
use crate::data_dir::names::BOOTSTRAP_RECORD_FILE as FILE;

const FORMAT: SmallFile = SmallFile { magic: b"TENUREBG", version: 3 };
/// The number of texts before the members.
const SETTINGS: usize = 4;

/// What a member was told when it was created.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct BootstrapRecord {
    /// `--initial-cluster-token`.
    pub token: String,
    /// `--initial-cluster`; empty if there was none.
    pub cluster: String,
    /// `--initial-advertise-peer-urls`.
    pub peer_urls: String,
    /// [`StateMachine::name`](crate::StateMachine::name).
    pub state_machine: String,
    /// The members of the cluster that this one joins, as they describe themselves. Needed until the log contains the
    /// members. Empty at a member of a new cluster.
    pub contacts: BTreeMap<NodeId, MemberInfo>,
}

impl BootstrapRecord {
    /// Writes the file durably; to be called before the directory has an identity.
    pub fn keep<D: Disk>(&self, disk: &D) -> io::Result<()> {
        let mut content = Vec::new();
        let settings = [&self.token, &self.cluster, &self.peer_urls, &self.state_machine]
            .map(|text| Bytes::from(text.clone()));
        let contacts = self
            .contacts
            .iter()
            .map(|(id, info)| Bytes::from([&id.as_u64().to_le_bytes()[..], &info.encode()].concat()));
        for text in settings.into_iter().chain(contacts) {
            content.extend_from_slice(&(text.len() as u32).to_le_bytes());
            content.extend_from_slice(&text);
        }
        if content.len() > SmallFile::MAX_BODY_BYTES {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, "--initial-cluster is too long"));
        }
        replace_file(disk, FILE, &FORMAT.encode(&content))
    }

    /// Reads the file; none if the directory has no such file.
    pub fn load<D: Disk>(disk: &D) -> io::Result<Option<BootstrapRecord>> {
        let damaged = || SmallFileError::from(FrameError::Damaged).into();
        let content = FORMAT.load(disk, FILE)?;
        content.map(|content| decode(&content).ok_or_else(damaged)).transpose()
    }
}

fn decode(content: &[u8]) -> Option<BootstrapRecord> {
    let mut rest = content;
    let mut texts = Vec::new();
    while let Some((len, after)) = rest.split_first_chunk() {
        let (text, after) = after.split_at_checked(u32::from_le_bytes(*len) as usize)?;
        texts.push(text);
        rest = after;
    }
    if !rest.is_empty() || texts.len() < SETTINGS {
        return None;
    }
    let (settings, contacts) = texts.split_at(SETTINGS);
    let text = |at: usize| String::from_utf8(settings[at].to_vec()).ok();
    let contact = |text: &&[u8]| {
        let (id, info) = text.split_first_chunk()?;
        Some((NodeId::new(u64::from_le_bytes(*id))?, MemberInfo::decode(info)?))
    };
    let contacts = contacts.iter().map(contact).collect::<Option<_>>()?;
    Some(BootstrapRecord {
        token: text(0)?,
        cluster: text(1)?,
        peer_urls: text(2)?,
        state_machine: text(3)?,
        contacts,
    })
}

#[cfg(test)]
mod tests {
    use tenure_disk::MemoryDisk;

    use super::*;

    #[test]
    fn it_comes_back_and_any_damage_is_noticed() {
        let contact = |id| {
            let info = MemberInfo { name: format!("n{id}"), ..MemberInfo::default() };
            (NodeId::new(id).expect("not zero"), info)
        };
        let beginning = BootstrapRecord {
            token: "t".into(),
            cluster: "n1=http://h:1".into(),
            peer_urls: String::new(),
            state_machine: "Text".into(),
            contacts: BTreeMap::from([contact(1), contact(2)]),
        };
        for beginning in [beginning, BootstrapRecord::default()] {
            let disk = MemoryDisk::new();
            assert_eq!(BootstrapRecord::load(&disk).expect("a disk"), None);
            beginning.keep(&disk).expect("a disk");
            assert_eq!(BootstrapRecord::load(&disk).expect("a disk"), Some(beginning));
            let content = disk.content(FILE).expect("the file");
            for offset in 0..content.len() {
                let damaged = disk.fork();
                damaged.flip(FILE, offset, 1);
                assert!(BootstrapRecord::load(&damaged).is_err(), "byte {offset}");
                let short = MemoryDisk::new();
                short.place(FILE, &content[..offset]);
                assert!(BootstrapRecord::load(&short).is_err(), "{offset} bytes");
            }
        }
    }
}
