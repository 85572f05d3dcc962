//! All scenes, one per file, and the order in which the page lists them.

mod arbiter;
mod aurora;
mod bench;
mod bully;
mod bully_majority;
mod bully_split;
mod chain;
mod chain_split;
mod counter;
mod counterexamples;
mod craq;
mod deaf_leader;
mod disk_first;
mod early_commit;
mod failover;
mod fast_backup;
mod fencing_token;
mod figure_7;
mod figure_8;
mod figure_8_e;
mod first_election;
mod frangipani;
mod gfs_stale;
mod gfs_twice;
mod half_kept;
mod half_sent;
mod hand_over;
mod herd;
mod impatience;
mod joint_split;
mod lease_clocks;
mod lease_failover;
mod log_behind;
mod lone_master;
mod lossy;
mod lost_memory;
mod majority_gone;
mod new_members;
mod old_leader;
mod output_rule;
mod paper_election;
mod paper_figure_7;
mod paper_figure_8;
mod paper_figure_8_e;
mod paper_persistence;
mod paper_replication;
mod paper_sandbox;
mod paper_snapshots;
mod paxos_accepted;
mod paxos_commit;
mod paxos_duel;
mod quorum_split;
mod quorums;
mod raft_one_dies;
mod raft_remembers;
mod raft_split;
mod raft_two_writers;
mod read_replicas;
mod ready_flag;
mod ready_znode;
mod relay;
mod sent_again;
mod session_expiry;
mod shared_flag;
mod slow_leader;
mod slow_members;
mod small_quorum;
mod snapshot;
mod split_votes;
mod stale_read;
mod timeline_read;
mod two_minds;
mod two_phase;
mod viewstamped;
mod zab_newest;
mod zookeeper_sync;

use crate::scene::Scene;
pub(crate) use counterexamples::counterexample;

/// A group of scenes on one subject, with a title and a subtitle.
#[derive(Clone, Copy)]
pub(crate) struct Chapter {
    pub(crate) title: &'static str,
    pub(crate) about: &'static str,
    pub(crate) scenes: &'static [Scene],
}

const PAPER: Chapter = Chapter {
    title: "Raft as in the paper",
    about: "Start here: the algorithm of figure 2, with the paper's names and numbers",
    scenes: &[
        paper_election::SCENE,
        paper_replication::SCENE,
        paper_figure_7::SCENE,
        paper_figure_8::SCENE,
        paper_figure_8_e::SCENE,
        paper_persistence::SCENE,
        paper_snapshots::SCENE,
        paper_sandbox::SCENE,
    ],
};

/// The chapters about the server's code, in the order of the Raft paper, and about other protocols.
const CHAPTERS: &[Chapter] = &[
    Chapter {
        title: "Leader election",
        about: "The server's code; Raft paper §5.2",
        scenes: &[
            first_election::SCENE,
            split_votes::SCENE,
            raft_one_dies::SCENE,
            raft_split::SCENE,
            impatience::SCENE,
            deaf_leader::SCENE,
            hand_over::SCENE,
            slow_leader::SCENE,
        ],
    },
    Chapter {
        title: "Log replication",
        about: "The server's code; Raft paper §5.3",
        scenes: &[
            raft_two_writers::SCENE,
            slow_members::SCENE,
            half_sent::SCENE,
            half_kept::SCENE,
            figure_7::SCENE,
            fast_backup::SCENE,
            lossy::SCENE,
            relay::SCENE,
        ],
    },
    Chapter {
        title: "Safety and persistence",
        about: "The server's code; Raft paper §5.4, §5.5",
        scenes: &[
            failover::SCENE,
            log_behind::SCENE,
            figure_8::SCENE,
            figure_8_e::SCENE,
            old_leader::SCENE,
            majority_gone::SCENE,
            disk_first::SCENE,
            raft_remembers::SCENE,
            small_quorum::SCENE,
        ],
    },
    Chapter {
        title: "Membership changes and log compaction",
        about: "The server's code; Raft paper §6, §7",
        scenes: &[
            new_members::SCENE,
            joint_split::SCENE,
            quorum_split::SCENE,
            read_replicas::SCENE,
            snapshot::SCENE,
        ],
    },
    Chapter {
        title: "Clients",
        about: "The server's code; Raft paper §8; ZooKeeper's recipes",
        scenes: &[
            stale_read::SCENE,
            early_commit::SCENE,
            timeline_read::SCENE,
            sent_again::SCENE,
            counter::SCENE,
            ready_flag::SCENE,
            herd::SCENE,
            fencing_token::SCENE,
            lease_failover::SCENE,
            bench::SCENE,
        ],
    },
    Chapter {
        title: "ZooKeeper's sessions and watches",
        about: "The server's code for ZooKeeper's protocol",
        scenes: &[session_expiry::SCENE, ready_znode::SCENE, zookeeper_sync::SCENE],
    },
    Chapter {
        title: "Other election and consensus protocols",
        about: "Small models under the same faults, with their known mistakes",
        scenes: &[
            bully::SCENE,
            bully_split::SCENE,
            bully_majority::SCENE,
            zab_newest::SCENE,
            paxos_duel::SCENE,
            paxos_accepted::SCENE,
            viewstamped::SCENE,
            lost_memory::SCENE,
        ],
    },
    Chapter {
        title: "Primary-backup and chain replication",
        about: "Small models",
        scenes: &[
            arbiter::SCENE,
            two_minds::SCENE,
            output_rule::SCENE,
            shared_flag::SCENE,
            lone_master::SCENE,
            chain::SCENE,
            chain_split::SCENE,
            craq::SCENE,
        ],
    },
    Chapter {
        title: "Transactions, quorums and storage systems",
        about: "Small models",
        scenes: &[
            two_phase::SCENE,
            paxos_commit::SCENE,
            quorums::SCENE,
            aurora::SCENE,
            lease_clocks::SCENE,
            frangipani::SCENE,
            gfs_stale::SCENE,
            gfs_twice::SCENE,
        ],
    },
];

/// Returns all chapters, in display order.
pub(crate) fn chapters() -> impl Iterator<Item = Chapter> {
    let mistakes = Chapter {
        title: "What if Raft lacked a rule?",
        about: "Switch on a mistake, and see the shortest known run in which it does harm",
        scenes: &counterexamples::SCENES,
    };
    [PAPER, mistakes].into_iter().chain(CHAPTERS.iter().copied())
}

/// Returns all scenes, in the order in which the page lists them.
pub fn scenes() -> impl Iterator<Item = &'static Scene> {
    chapters().flat_map(|chapter| chapter.scenes)
}
