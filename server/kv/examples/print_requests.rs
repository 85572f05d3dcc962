//! Prints the requests in the most up-to-date log of the given data directories, for etcd's
//! robustness suite (tests/upstream/README.md). Each line is one request, as etcd's
//! `InternalRaftRequest` in hexadecimal.
//!
//! Only the fields that the suite reads are written. The members may be running: their logs are
//! copied first.

use std::error::Error;
use std::fs;
use std::path::Path;

use tenure_disk::RealDisk;
use tenure_raft::{Entry, Payload};
use tenure_replica::command_bytes;
use tenure_replica::data_dir::{LOG_DIR, MEMBER_DIR};
use tenure_replica::record::from_record;
use tenure_store::{Command, Compare, KeyCommand, LeaseCommand, Operand, PutRequest, RequestOp};
use tenure_wal::{Options, Wal};

fn main() -> Result<(), Box<dyn Error>> {
    let logs = std::env::args().skip(1).map(|directory| read(Path::new(&directory)));
    let logs = logs.collect::<Result<Vec<_>, _>>()?;
    let whole =
        logs.into_iter().filter(|log| log.first().is_some_and(|first| first.id.index.0 == 1));
    let log =
        whole.max_by_key(|log| log.last().map(|last| last.id)).ok_or("no log begins at index 1")?;
    for entry in log {
        let Payload::Command(bytes) = &entry.payload else { continue };
        let Some(command) = command_bytes(bytes) else { continue };
        let command = Command::decode(&command)?;
        for request in requests(command.without_caller()) {
            for byte in request {
                print!("{byte:02x}");
            }
            println!();
        }
    }
    Ok(())
}

fn read(data_directory: &Path) -> Result<Vec<Entry>, Box<dyn Error>> {
    let copy = std::env::temp_dir().join(format!(
        "tenure-log-{}-{}",
        std::process::id(),
        data_directory.file_name().unwrap_or_default().display()
    ));
    fs::create_dir(&copy)?;
    for file in fs::read_dir(data_directory.join(MEMBER_DIR).join(LOG_DIR))? {
        let file = file?;
        fs::copy(file.path(), copy.join(file.file_name()))?;
    }
    let opened =
        Wal::open(RealDisk::open(&copy)?, Options::default()).map(|(_, recovered)| recovered);
    fs::remove_dir_all(&copy)?;
    Ok(opened?.entries.into_iter().map(from_record).collect::<Result<_, _>>()?)
}

/// Encodes a command as the requests that etcd's log would contain. etcd has one entry for each
/// expired lease, and no entry for renewals.
fn requests(command: &Command) -> Vec<Vec<u8>> {
    let revoke = |id: &i64| nested(9, &number(1, *id));
    match command {
        Command::Keys(KeyCommand::Put(request)) => vec![nested(4, &put(request))],
        Command::Keys(KeyCommand::DeleteRange(request)) => {
            vec![nested(5, &nested(1, &request.key))]
        }
        Command::Keys(KeyCommand::Txn(txn)) => {
            let compares = txn.compare.iter().map(|it| nested(1, &compare(it)));
            let success = txn.success.iter().map(|it| nested(2, &operation(it)));
            let failure = txn.failure.iter().map(|it| nested(3, &operation(it)));
            vec![nested(6, &compares.chain(success).chain(failure).flatten().collect::<Vec<_>>())]
        }
        Command::Keys(KeyCommand::Compact { revision, .. }) => {
            vec![nested(7, &number(1, *revision))]
        }
        Command::Leases(LeaseCommand::Grant { id, .. }) => vec![nested(8, &number(2, *id))],
        Command::Leases(LeaseCommand::Revoke { id }) => vec![revoke(id)],
        Command::Leases(LeaseCommand::Expire { ids }) => ids.iter().map(revoke).collect(),
        _ => Vec::new(),
    }
}

fn put(request: &PutRequest) -> Vec<u8> {
    [nested(1, &request.key), nested(2, &request.value), number(3, request.lease)].concat()
}

fn compare(compare: &Compare) -> Vec<u8> {
    let operand = match compare.operand {
        Operand::Version(version) => number(4, version),
        Operand::ModRevision(revision) => [number(2, 2), number(6, revision)].concat(),
        _ => panic!("the suite does not send {compare:?}"),
    };
    [nested(3, &compare.key), operand].concat()
}

fn operation(operation: &RequestOp) -> Vec<u8> {
    match operation {
        RequestOp::Range(range) => {
            let keys = [nested(1, &range.key), nested(2, &range.range_end)].concat();
            nested(1, &[keys, number(3, range.limit), number(8, range.keys_only.into())].concat())
        }
        RequestOp::Put(request) => nested(2, &put(request)),
        RequestOp::DeleteRange(request) => nested(3, &nested(1, &request.key)),
        _ => panic!("the suite does not send {operation:?}"),
    }
}

/// Encodes an integer as a protobuf varint field.
fn number(field: u8, value: i64) -> Vec<u8> {
    let mut encoded = vec![field << 3];
    let mut rest = value as u64;
    while rest > 0x7f {
        encoded.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    encoded.push(rest as u8);
    encoded
}

/// Encodes bytes or a nested message as a length-delimited protobuf field.
fn nested(field: u8, bytes: &[u8]) -> Vec<u8> {
    let mut encoded = number(field, bytes.len() as i64);
    encoded[0] |= 2;
    encoded.extend_from_slice(bytes);
    encoded
}
