//! Replays the requests that `tests/etcd/record` recorded from etcd 3.7.3, and checks that every
//! response is the same.

use std::path::Path;

use tenure_store::Limits;

use crate::common::{Machine, parse};

/// The limits with which etcd was recorded: `MAX_TXN_OPS` in `tests/etcd/vectors.py`.
const LIMITS: Limits = Limits { max_txn_ops: 8 };

/// Replays a file and counts the responses that were compared.
fn replay(path: &Path) -> usize {
    let text = std::fs::read_to_string(path).expect("the file was just listed");
    let mut machine = Machine::new(LIMITS);
    let mut response = None;
    let mut compared = 0;
    for (number, line) in text.lines().enumerate() {
        if let Some(expected) = line.strip_prefix("> ") {
            let response: String =
                response.take().expect("an operation stands before its response");
            assert_eq!(response, expected, "{}:{}", path.display(), number + 1);
            compared += 1;
        } else if !line.is_empty() && !line.starts_with('#') {
            response = Some(machine.run(&parse::operation(line)));
        }
    }
    compared
}

#[test]
fn responses_and_hashes_are_those_that_etcd_gave() {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/vectors");
    let mut compared = 0;
    for entry in directory.read_dir().expect("the vectors are checked in") {
        compared += replay(&entry.expect("a directory entry").path());
    }
    assert!(compared > 3000, "only {compared} answers were compared");
}
