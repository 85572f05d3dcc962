//! Finds the process that has dialed a loopback connection, without looking at its traffic, which
//! may be encrypted. `/proc/net/tcp` has the inode of each socket, and `/proc/PID/fd` has the
//! inodes of a process's sockets.

use std::fs;
use std::net::SocketAddr;

/// The kernel does not list its sockets atomically, so one reading can miss a socket.
const ATTEMPTS: usize = 3;

/// Returns the position in `pids` of the process that has connected from `source` to `target`.
/// Returns `None` if it is another process, or if it has closed its socket already.
pub(crate) fn find(source: SocketAddr, target: SocketAddr, pids: &[u32]) -> Option<usize> {
    let ends = format!("{} {}", notation(source)?, notation(target)?);
    let socket = (0..ATTEMPTS).find_map(|_| {
        let table = fs::read_to_string("/proc/net/tcp").ok()?;
        let line = table.lines().find(|line| line.contains(&ends))?;
        let inode = line.split_whitespace().nth(9)?;
        Some(format!("socket:[{inode}]"))
    })?;
    pids.iter().position(|pid| {
        let descriptors = fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten();
        let mut files = descriptors.filter_map(|entry| fs::read_link(entry.path()).ok());
        files.any(|file| file.as_os_str() == socket.as_str())
    })
}

/// Formats an IPv4 address as `/proc/net/tcp` does.
fn notation(address: SocketAddr) -> Option<String> {
    let SocketAddr::V4(address) = address else { return None };
    Some(format!("{:08X}:{:04X}", u32::from_ne_bytes(address.ip().octets()), address.port()))
}
