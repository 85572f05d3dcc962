//! Helpers for the fuzz targets, mainly to corrupt an otherwise valid file. Nearly all random
//! inputs would fail at the first checksum, and would test nothing else.

use bytes::Bytes;
use tenure_store::{Command, LeaseCommand, PutRequest, Store, UserCommand};

/// Returns a copy of `file` with the encoded `edits` applied.
///
/// Each edit consists of an offset (3 bytes), a kind (1 byte: overwrite, insert or delete), a
/// length (1 byte), and the bytes to write.
pub fn edited(file: &[u8], mut edits: &[u8]) -> Vec<u8> {
    let mut file = file.to_vec();
    while let [low, middle, high, kind, length, rest @ ..] = edits {
        let place = u32::from_le_bytes([*low, *middle, *high, 0]) as usize % (file.len() + 1);
        let (new, rest) = rest.split_at(rest.len().min(usize::from(length % 32)));
        let end = file.len().min(place + usize::from(*length));
        match kind % 4 {
            0 | 1 => {
                let end = file.len().min(place + new.len());
                file[place..end].copy_from_slice(&new[..end - place]);
            }
            2 => drop(file.splice(place..place, new.iter().copied())),
            _ => drop(file.drain(place..end)),
        }
        edits = rest;
    }
    file
}

/// Returns a small store with keys, a lease, a user and a role.
pub fn store() -> Store {
    let put = |key: &str, lease| {
        let key = Bytes::copy_from_slice(key.as_bytes());
        let value = Bytes::from_static(b"value");
        Command::put(PutRequest { key, value, lease, ..PutRequest::default() })
    };
    let name = || "root".to_owned();
    let mut store = Store::new();
    for (at, command) in [
        Command::Leases(LeaseCommand::Grant { id: 7, ttl_s: 60 }),
        put("a", 0),
        put("b", 7),
        put("a", 7),
        Command::compact(3),
        put("a", 0),
        Command::Users(UserCommand::AddRole { name: name() }),
        Command::Users(UserCommand::AddUser {
            name: name(),
            password: Some(Bytes::from_static(b"hash")),
        }),
        Command::Users(UserCommand::GrantRole { user: name(), role: name() }),
    ]
    .iter()
    .enumerate()
    {
        assert!(store.apply(at as u64 + 1, command).result.is_ok());
    }
    store
}
