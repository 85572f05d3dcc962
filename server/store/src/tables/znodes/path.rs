//! The paths of znodes, and their order in the tree.

/// The path of the znode that holds ZooKeeper's own data.
pub(super) const SYSTEM_PATH: &[u8] = b"/zookeeper";
/// The path of the znode that lists the servers.
pub const CONFIG_PATH: &[u8] = b"/zookeeper/config";
/// The path of the znode below which ZooKeeper keeps quotas.
pub const QUOTA_PATH: &[u8] = b"/zookeeper/quota";

/// The paths of the built-in znodes, which every tree has and which cannot be deleted.
pub const BUILT_IN: [&[u8]; 4] = [b"/", SYSTEM_PATH, CONFIG_PATH, QUOTA_PATH];

/// The size of the depth field that precedes the path in a sort key, in bytes.
pub(super) const DEPTH_BYTES: usize = 4;

/// Whether a znode may have this path, by ZooKeeper's rules.
pub fn is_valid_path(path: &[u8]) -> bool {
    let Some(names) = std::str::from_utf8(path).ok().and_then(|path| path.strip_prefix('/')) else {
        return false;
    };
    // ZooKeeper refuses UTF-16 surrogates, and so everything above U+FFFF.
    let is_allowed =
        |c: char| !c.is_control() && !matches!(c, '\u{e000}'..='\u{f8ff}' | '\u{fff0}'..);
    names.is_empty()
        || names.chars().all(is_allowed)
            && names.split('/').all(|name| !["", ".", ".."].contains(&name))
}

/// Returns the parent's path: the part before the last slash, or `/`. Returns `None` if there is no
/// slash.
pub fn parent_path(path: &[u8]) -> Option<&[u8]> {
    path.iter().rposition(|&byte| byte == b'/').map(|at| &path[..at.max(1)])
}

/// Returns the number of components in a path; 0 for the root.
pub(super) fn depth(path: &[u8]) -> u32 {
    if path == b"/" { 0 } else { path.split(|&byte| byte == b'/').count() as u32 - 1 }
}

/// Returns the sort key of a path: its depth, then the path. In this order parents precede their
/// children, and siblings are adjacent.
pub(super) fn key(path: &[u8]) -> Vec<u8> {
    [&depth(path).to_be_bytes(), path].concat()
}

/// Returns the common prefix of the sort keys of all descendants of `path` at `depth`.
pub(super) fn prefix_below(path: &[u8], depth: u32) -> Vec<u8> {
    [&depth.to_be_bytes()[..], path, if path == b"/" { b"" } else { b"/" }].concat()
}
