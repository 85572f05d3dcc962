//! The names by which errors and log lines refer to a member's options.

use std::fmt;

/// The names by which errors and log lines refer to the options of `tenure-runtime`.
///
/// Many messages tell the operator which option to change. A program that has flags or
/// configuration keys for these options supplies its own names for them.
///
/// This struct is deliberately exhaustive: when messages begin to mention another option, a program
/// that lists all fields does not compile until it names that option too.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct OptionNames {
    /// The option for the member's name.
    pub name: &'static str,
    /// The option for the data directory.
    pub data_dir: &'static str,
    /// The option for a separate log directory.
    pub log_dir: &'static str,
    /// The option that lists the members of the cluster.
    pub initial_cluster: &'static str,
    /// The option for the cluster token.
    pub initial_cluster_token: &'static str,
    /// The option for the URLs at which peers reach the member.
    pub initial_advertise_peer_urls: &'static str,
    /// The option for the URLs at which the member listens for peers.
    pub listen_peer_urls: &'static str,
    /// The option that makes a member join an existing cluster.
    pub join_existing: &'static str,
    /// The option that lets a majority of the initial members begin a cluster.
    pub bootstrap_with_majority: &'static str,
    /// The option that makes a member the only member of its cluster.
    pub force_new_cluster: &'static str,
}

impl OptionNames {
    /// The names of the fields of `Options` in `tenure-runtime`.
    pub const DEFAULT: OptionNames = OptionNames {
        name: "Options::name",
        data_dir: "Options::data_dir",
        log_dir: "Options::log_dir",
        initial_cluster: "Options::initial_cluster",
        initial_cluster_token: "Options::initial_cluster_token",
        initial_advertise_peer_urls: "Options::initial_advertise_peer_urls",
        listen_peer_urls: "Options::listen_peer_urls",
        join_existing: "Options::join_existing",
        bootstrap_with_majority: "Options::bootstrap_with_majority",
        force_new_cluster: "Options::force_new_cluster",
    };
}

// The names are omitted, because they would bury the other fields of an error that holds them.
impl fmt::Debug for OptionNames {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OptionNames").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use tenure_raft::NodeId;

    use super::*;
    use crate::Halt;
    use crate::identity::{IdentityFault, Mismatch};

    const FLAGS: OptionNames = OptionNames {
        join_existing: "--join",
        force_new_cluster: "--force",
        ..OptionNames::DEFAULT
    };

    fn peer() -> NodeId {
        NodeId::new(0xab).expect("not zero")
    }

    /// Returns the fatal errors whose messages advise the operator to force a new cluster.
    fn halts() -> [Halt; 5] {
        [
            Halt::Identity(IdentityFault::Wiped(peer())),
            Halt::Identity(IdentityFault::RolledBack(peer())),
            Halt::Identity(IdentityFault::OtherLog(peer())),
            Halt::Identity(IdentityFault::SecondCluster(peer())),
            Halt::Disagreement,
        ]
    }

    #[test]
    fn messages_name_the_fields_of_the_options_by_default() {
        for halt in halts() {
            assert!(halt.to_string().contains(" with Options::force_new_cluster"), "{halt}");
        }
        assert!(Mismatch::History.to_string().ends_with(" with Options::force_new_cluster"));
        let removed = IdentityFault::Removed(peer()).to_string();
        assert!(removed.contains("start it with Options::join_existing. If"), "{removed}");
    }

    #[test]
    fn messages_use_the_given_names() {
        for halt in halts() {
            let message = halt.message(&FLAGS);
            assert!(message.contains(" with --force"), "{message}");
            assert!(!message.contains("Options::"), "{message}");
        }
        assert!(Mismatch::History.message(&FLAGS).ends_with(" with --force"));
        let removed = IdentityFault::Removed(peer()).message(&FLAGS);
        assert!(removed.contains("start it with --join. If"), "{removed}");
    }
}
