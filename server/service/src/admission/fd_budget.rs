//! Divides the process's limit on open file descriptors among its uses.
//!
//! A member that cannot open a log segment has to stop, so clients and unknown peers must not be
//! able to take the last descriptor. Each use has its share of the limit, and connections beyond
//! their share wait in the backlog.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Descriptors reserved for the member itself: checkpoints, the data directory, listeners, the
/// async runtime, standard streams, DNS lookups, and new client connections that wait at the
/// connection limit.
const RESERVED: u64 = 64;
/// Maximum descriptors for value files and log segments, which are all kept open. This is enough
/// for several hundred gibibytes.
const MAX_DATA_FILES: u64 = 16_384;
/// Minimum descriptor limit with which a member starts. A lower limit would leave too few
/// descriptors for clients.
const MIN_LIMIT: u64 = 192;
/// Maximum descriptors for incoming peer connections. This is twice what a cluster ever needs, with
/// two connections (urgent and bulk) from each other member.
const MAX_PEERS: u64 = 256;
/// Maximum descriptors for connections at the peer port that have not completed the handshake.
const MAX_UNKNOWN_PEERS: u64 = 128;
/// Maximum descriptors for outgoing connections to peers.
const MAX_OUTGOING: u64 = 128;
/// The descriptor limit that is assumed if the system sets none, and the maximum number of client
/// connections.
const MAX_LIMIT: u64 = 1 << 20;

/// The error when the process's limit on open files is too low to run a member.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error(
    "this process may open {limit} files and sockets, and a member needs at least {MIN_LIMIT}: \
     raise the limit (`ulimit -n`, LimitNOFILE= in a systemd unit)"
)]
pub struct TooFewDescriptors {
    limit: u64,
}

/// Returns the number of descriptors that this process has open, and its limit. Returns `None` on a
/// system without `/dev/fd`.
pub fn descriptors() -> Option<(usize, u64)> {
    Some((
        std::fs::read_dir("/dev/fd").ok()?.count(),
        getrlimit(Resource::Nofile).current.unwrap_or(MAX_LIMIT),
    ))
}

/// The division of the process's file descriptors among client connections, peer connections and
/// value files.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FdBudget {
    /// Maximum client connections.
    pub clients: usize,
    /// Maximum incoming connections from other members.
    pub peers: usize,
    /// Maximum connections at the peer port that have not completed the handshake.
    pub unknown_peers: usize,
    /// Maximum number of value files. An equal number of descriptors is reserved for log segments
    /// and for deleted files that are still being read.
    pub value_files: usize,
}

impl FdBudget {
    /// Raises the process's soft limit on open files to the hard limit, and divides it.
    ///
    /// # Errors
    ///
    /// If the resulting limit is too low to run a member.
    pub fn raise() -> Result<FdBudget, TooFewDescriptors> {
        let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
        let wanted = maximum.unwrap_or(MAX_LIMIT);
        // Best effort: if the limit cannot be raised, the current limit is divided.
        if current.is_some_and(|current| current < wanted) {
            let _ = setrlimit(Resource::Nofile, Rlimit { current: Some(wanted), maximum });
        }
        let shares = Self::from_limit(getrlimit(Resource::Nofile).current.unwrap_or(MAX_LIMIT))?;
        tracing::debug!(?shares, "descriptors");
        Ok(shares)
    }

    /// Divides `limit` descriptors among their uses.
    ///
    /// # Errors
    ///
    /// If `limit` is too low to run a member.
    pub fn from_limit(limit: u64) -> Result<FdBudget, TooFewDescriptors> {
        if limit < MIN_LIMIT {
            return Err(TooFewDescriptors { limit });
        }
        let peers = (limit / 8).min(MAX_PEERS);
        let unknown_peers = (limit / 16).min(MAX_UNKNOWN_PEERS);
        let outgoing = (limit / 16).min(MAX_OUTGOING);
        let data_files = (limit / 8).min(MAX_DATA_FILES);
        let clients = limit - RESERVED - data_files - peers - unknown_peers - outgoing;
        // Keep the number within what a semaphore can count.
        let clients = clients.min(MAX_LIMIT);
        Ok(FdBudget {
            clients: clients as usize,
            peers: peers as usize,
            unknown_peers: unknown_peers as usize,
            value_files: data_files as usize / 2,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fd_limit_covers_all_uses_or_is_rejected() {
        for limit in MIN_LIMIT..5000 {
            let FdBudget { clients, peers, unknown_peers, .. } =
                FdBudget::from_limit(limit).expect("enough");
            assert!(
                clients >= 48 && peers >= 24 && unknown_peers >= 12,
                "{limit}: {clients} {peers} {unknown_peers}"
            );
            assert!((clients + peers + unknown_peers) as u64 + RESERVED + limit / 8 < limit);
        }
        let few = FdBudget::from_limit(MIN_LIMIT - 1).expect_err("too few");
        assert!(
            few.to_string().starts_with("this process may open 191 files and sockets"),
            "{few}"
        );
        let many = FdBudget::from_limit(u64::MAX).expect("enough");
        assert_eq!((many.clients, many.peers, many.unknown_peers), (1 << 20, 256, 128));
    }

    #[test]
    fn soft_fd_limit_is_raised_to_the_hard_limit() {
        FdBudget::raise().expect("the tests run with enough");
        let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
        assert!(current == maximum || maximum.is_none(), "{current:?} of {maximum:?}");
    }
}
