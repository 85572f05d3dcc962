//! Divides the rows of the table of load among users and hosts.
//!
//! Each level of precision has a capacity, of which a verified user gets a quarter, and a host an
//! eighth. If many others have filled a level, a client gets its first rows there from a reserve.
//! Refused requests have a small capacity of their own, and no reserve.

use std::hash::BuildHasher;

use hashbrown::HashMap;

use super::origin::{Address, Origin};

/// The size of the reserve for verified users, and of that for all other clients.
const RESERVE_ROWS: usize = 2048;
/// The number of rows of one level up to which a client may use the reserve.
const GUARANTEED_ROWS: usize = 4;
/// The ratio of a level's capacity to its capacity for refused requests.
const REFUSED_DIVISOR: usize = 16;

/// The precision of a row, from the highest to the lowest.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) enum Level {
    /// A connection, and up to three directories.
    Precise,
    /// A connection, and up to two directories.
    Connection,
    /// A host and user, and one directory.
    HostDirectory,
    /// A host and user, without a prefix.
    Host,
    /// A verified user, and one directory.
    UserDirectory,
    /// A verified user, without a prefix.
    User,
    /// Any client, and one directory.
    Directory,
    /// Any client, without a prefix. There is one such row for each protocol.
    Rest,
}

/// A set of rows that has a limit.
#[derive(Hash)]
enum Account<'a> {
    Level,
    User(&'a str),
    Host(Option<&'a str>, Address),
}

/// The number of rows that each user and host has created.
#[derive(Default)]
pub(super) struct Shares {
    /// The counts, by the hash of their level, their account, and whether they are for refusals.
    rows: HashMap<u64, usize>,
    verified_reserve: usize,
    unverified_reserve: usize,
}

impl Shares {
    /// Charges a new row to `client`, and returns whether it may have one.
    pub(super) fn take(&mut self, level: Level, client: &Origin, is_refused: bool) -> bool {
        let user = client.verified_user();
        let capacity = match level {
            Level::Precise | Level::Connection => 4096,
            Level::HostDirectory => 2048,
            Level::Host => 1024,
            Level::UserDirectory | Level::User if user.is_none() => return false,
            Level::UserDirectory | Level::User | Level::Directory => 512,
            Level::Rest => return true,
        };
        let capacity = if is_refused { capacity / REFUSED_DIVISOR } else { capacity };
        let key = |account| self.rows.hasher().hash_one((level, is_refused, account));
        let all = key(Account::Level);
        let host = key(Account::Host(user, client.address.host()));
        let owner = user.map_or(host, |user| key(Account::User(user)));
        let [all_rows, owner_rows, host_rows] =
            [all, owner, host].map(|key| self.rows.get(&key).copied().unwrap_or(0));
        if owner_rows >= capacity / 4 || host_rows >= capacity / 8 {
            return false;
        }
        if all_rows >= capacity {
            let reserve = if user.is_some() {
                &mut self.verified_reserve
            } else {
                &mut self.unverified_reserve
            };
            if is_refused || owner_rows >= GUARANTEED_ROWS || *reserve >= RESERVE_ROWS {
                return false;
            }
            *reserve += 1;
        }
        self.rows.extend([(all, all_rows + 1), (owner, owner_rows + 1), (host, host_rows + 1)]);
        true
    }
}
