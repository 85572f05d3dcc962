//! All scenes, a file each, in the order in which the page lists them.

mod arbiter;
mod aurora;
mod bench;
mod bully;
mod bully_majority;
mod bully_split;
mod chain;
mod chain_split;
mod counter;
mod craq;
mod deaf_leader;
mod disk_first;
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
mod paxos_accepted;
mod paxos_commit;
mod paxos_duel;
mod quorums;
mod raft_one_dies;
mod raft_remembers;
mod raft_split;
mod raft_two_writers;
mod ready_flag;
mod sent_again;
mod shared_flag;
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

use crate::scene::Scene;

/// All scenes.
pub fn scenes() -> &'static [Scene] {
    &[
        first_election::SCENE,
        split_votes::SCENE,
        failover::SCENE,
        old_leader::SCENE,
        raft_split::SCENE,
        deaf_leader::SCENE,
        stale_read::SCENE,
        timeline_read::SCENE,
        log_behind::SCENE,
        half_sent::SCENE,
        half_kept::SCENE,
        figure_7::SCENE,
        fast_backup::SCENE,
        figure_8::SCENE,
        figure_8_e::SCENE,
        disk_first::SCENE,
        slow_members::SCENE,
        raft_one_dies::SCENE,
        raft_two_writers::SCENE,
        raft_remembers::SCENE,
        majority_gone::SCENE,
        small_quorum::SCENE,
        impatience::SCENE,
        hand_over::SCENE,
        new_members::SCENE,
        joint_split::SCENE,
        snapshot::SCENE,
        lossy::SCENE,
        sent_again::SCENE,
        counter::SCENE,
        ready_flag::SCENE,
        herd::SCENE,
        fencing_token::SCENE,
        lease_failover::SCENE,
        bench::SCENE,
        bully::SCENE,
        bully_split::SCENE,
        bully_majority::SCENE,
        zab_newest::SCENE,
        paxos_duel::SCENE,
        paxos_accepted::SCENE,
        viewstamped::SCENE,
        lost_memory::SCENE,
        arbiter::SCENE,
        two_minds::SCENE,
        output_rule::SCENE,
        shared_flag::SCENE,
        lone_master::SCENE,
        chain::SCENE,
        chain_split::SCENE,
        craq::SCENE,
        two_phase::SCENE,
        paxos_commit::SCENE,
        quorums::SCENE,
        aurora::SCENE,
        lease_clocks::SCENE,
        frangipani::SCENE,
        gfs_stale::SCENE,
        gfs_twice::SCENE,
    ]
}
