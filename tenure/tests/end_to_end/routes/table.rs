//! The table of routes in the documentation, and the routes that the code has.

use std::collections::BTreeSet;

use tenure_zookeeper::{WORDS, decode_for_fuzzing};

const PAGE: &str = include_str!("../../../../docs/operate/security.md");
/// The sources of the ports that match paths in their code, and so have no list of them: the peer
/// port and the status port.
const SOURCES: [&str; 2] = [
    include_str!("../../../../server/migrate/src/peers/handler.rs"),
    include_str!("../../../../server/supervisor/src/ports.rs"),
];
/// The paths in [`SOURCES`] that only get an error.
const REFUSED_PATHS: [&str; 2] = ["/leases", "/members/promote"];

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
    let named = etcd.chain(WORDS).chain(["/commands"]).chain(member_paths()).map(str::to_owned);
    named.chain(opcodes().iter().map(i32::to_string)).collect()
}

/// Returns the string literals of [`SOURCES`] that are paths. `/raft` stands for its streams too.
fn member_paths() -> impl Iterator<Item = &'static str> {
    let starts =
        |source: &'static str| source.match_indices("\"/").map(|(at, _)| &source[at + 1..]);
    let paths = SOURCES.into_iter().flat_map(starts).filter_map(|rest| rest.split('"').next());
    paths.filter(|path| !REFUSED_PATHS.contains(path) && !path.starts_with("/raft/stream/"))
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
