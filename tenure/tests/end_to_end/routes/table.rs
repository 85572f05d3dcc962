//! The table of routes in the documentation, and the routes that the code has.

use std::collections::BTreeSet;

use tenure_zookeeper::{WORDS, decode_for_fuzzing};

const PAGE: &str = include_str!("../../../../docs/operate/security.md");
/// The paths of the AdminServer, the peer port and the status port, which have no list of their
/// own.
const OTHER_PATHS: [&str; 7] = [
    "/commands",
    "/downgrade/enabled",
    "/members",
    "/members/hashkv",
    "/raft",
    "/raft/probing",
    "/status",
];

/// Returns the quoted names in the first column of the table.
pub(super) fn listed() -> BTreeSet<String> {
    let section = PAGE.split("\n## ").find(|it| it.starts_with("What each route reveals"));
    let rows = section.expect("the section").lines().filter_map(|line| line.strip_prefix('|'));
    let cells = rows.filter_map(|row| row.split('|').next());
    cells.flat_map(|cell| cell.split('`').skip(1).step_by(2)).map(str::to_owned).collect()
}

/// Returns the routes that the code has, except for the commands of the AdminServer.
pub(super) fn served() -> BTreeSet<String> {
    let etcd = tenure_server::etcd_routes().into_iter().map(|(path, _)| short_name(path));
    let named = etcd.chain(WORDS).chain(OTHER_PATHS).map(str::to_owned);
    named.chain(opcodes().iter().map(i32::to_string)).collect()
}

/// Removes the package from the path of a gRPC method.
pub(super) fn short_name(path: &str) -> &str {
    path.rsplit_once('.').map_or(path, |(_, name)| name)
}

/// Returns the ZooKeeper opcodes that the server implements.
pub(super) fn opcodes() -> Vec<i32> {
    let is_implemented = |opcode: &i32| {
        let frame = [[0; 4], opcode.to_be_bytes()].concat().into();
        !format!("{:?}", decode_for_fuzzing(&frame)).contains("Unimplemented")
    };
    (i16::MIN..=i16::MAX).map(i32::from).filter(is_implemented).collect()
}
