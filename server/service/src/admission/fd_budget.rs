//! How many files and sockets this process may open, and how they are shared out.
//!
//! A member that cannot open a segment of its log has to stop, so clients and unknown peers must
//! not be able to take the last descriptor: each use has its share of the limit, and connections
//! above it wait in the backlog.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// For checkpoints, the directory, listeners, the runtime, standard streams, name lookups, clients
/// that wait for a place.
const OWN: u64 = 64;
/// For value files and the segments of the log, which are all open: several hundred gibibytes.
const MOST_DATA_FILES: u64 = 16_384;
/// With fewer than this nothing is left for clients.
const LEAST: u64 = 192;
/// Twice as many as members ever need: two lanes from every member to every other.
const MOST_PEERS: u64 = 256;
/// How many connections may be open at the peer port that have not completed the handshake.
const MOST_UNKNOWN_PEERS: u64 = 128;
/// How many connections to the others there may be.
const MOST_OUTGOING: u64 = 128;
/// The number used if there is no limit.
const ENOUGH: u64 = 1 << 20;

/// The limit is too low.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error(
    "this process may open {limit} files and sockets, and a member needs at least {LEAST}: raise the limit \
     (`ulimit -n`, LimitNOFILE= in a systemd unit)"
)]
pub struct TooFewDescriptors {
    limit: u64,
}

/// How many descriptors this process has open, and may have. None on a system without `/dev/fd`.
pub fn descriptors() -> Option<(usize, u64)> {
    Some((
        std::fs::read_dir("/dev/fd").ok()?.count(),
        getrlimit(Resource::Nofile).current.unwrap_or(ENOUGH),
    ))
}

/// The shares of the limit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FdBudget {
    /// Connections of clients.
    pub clients: usize,
    /// Connections that members have opened.
    pub peers: usize,
    /// Connections at the peer port that have not completed the handshake.
    pub unknown_peers: usize,
    /// Value files. As many again are left for the log, and for deleted files that are still read.
    pub value_files: usize,
}

impl FdBudget {
    /// Raises the limit as far as this process may, and divides it.
    pub fn raise() -> Result<FdBudget, TooFewDescriptors> {
        let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
        let wanted = maximum.unwrap_or(ENOUGH);
        // If it cannot be raised, it stays as it was.
        if current.is_some_and(|current| current < wanted) {
            let _ = setrlimit(Resource::Nofile, Rlimit { current: Some(wanted), maximum });
        }
        let shares = Self::share(getrlimit(Resource::Nofile).current.unwrap_or(ENOUGH))?;
        tracing::debug!(?shares, "descriptors");
        Ok(shares)
    }

    /// Divides a limit.
    pub fn share(limit: u64) -> Result<FdBudget, TooFewDescriptors> {
        if limit < LEAST {
            return Err(TooFewDescriptors { limit });
        }
        let peers = (limit / 8).min(MOST_PEERS);
        let unknown_peers = (limit / 16).min(MOST_UNKNOWN_PEERS);
        let outgoing = (limit / 16).min(MOST_OUTGOING);
        let data_files = (limit / 8).min(MOST_DATA_FILES);
        let clients = limit - OWN - data_files - peers - unknown_peers - outgoing;
        // The largest number that a semaphore can count.
        let clients = clients.min(ENOUGH);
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
        for limit in LEAST..5000 {
            let FdBudget { clients, peers, unknown_peers, .. } =
                FdBudget::share(limit).expect("enough");
            assert!(
                clients >= 48 && peers >= 24 && unknown_peers >= 12,
                "{limit}: {clients} {peers} {unknown_peers}"
            );
            assert!((clients + peers + unknown_peers) as u64 + OWN + limit / 8 < limit);
        }
        let few = FdBudget::share(LEAST - 1).expect_err("too few");
        assert!(
            few.to_string().starts_with("this process may open 191 files and sockets"),
            "{few}"
        );
        let many = FdBudget::share(u64::MAX).expect("enough");
        assert_eq!((many.clients, many.peers, many.unknown_peers), (1 << 20, 256, 128));
    }

    #[test]
    fn soft_fd_limit_is_raised_to_the_hard_limit() {
        FdBudget::raise().expect("the tests run with enough");
        let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
        assert!(current == maximum || maximum.is_none(), "{current:?} of {maximum:?}");
    }
}
