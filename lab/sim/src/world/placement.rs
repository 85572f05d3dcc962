//! Tests leader placement at the end of a run, with whatever state the faults have left behind.
//!
//! Among random faults, nobody can say which member should lead. So the healed cluster is taken
//! through a few situations in which that is clear.

use tenure_raft::{Term, Time};
use tenure_replica::{LeaderPlacement, MemberChange};
use tenure_sim_cluster::{Random, Slowdown};

use super::{World, healing, quiescence};
use crate::coverage::Mark;
use crate::observation::Goal;

/// The duration of each stage, in steps of half an election timeout.
const STEPS: u64 = 24;

/// A situation in which leadership must move, or must stay.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stage {
    /// Fresh measurements replace those from the time of the faults. Nothing is expected yet.
    WarmUp,
    /// A follower, the *favourite*, gets the highest priority, and must become the leader.
    Priority,
    /// All members are equally slow.
    AllSlow,
    /// Only the favourite is slow, and must lose its leadership in spite of its priority.
    FavouriteSlow,
    /// An operator makes the slow favourite the leader again.
    SlowChosen,
    /// The favourite recovers, and an operator makes another member the leader.
    OtherChosen,
    /// The leader, now the favourite, reaches nobody with its entries, and must be replaced.
    BlackHole,
}

/// The progress of the test of leader placement.
#[derive(Clone, Debug)]
pub(crate) struct PlacementTest {
    stage: Stage,
    steps: u64,
    favourite: usize,
    /// The counts at the beginning of the stage.
    before: Counts,
}

#[derive(Clone, Copy, Debug)]
struct Counts {
    term: Term,
    transfers: u64,
    automatic_transfers: u64,
}

impl Counts {
    fn from_world(world: &World) -> Counts {
        let members = world.committed_members();
        let views = members.iter().filter_map(|&at| world.members[at].view(world.now_us));
        let coverage = world.workload.observers.coverage();
        Counts {
            term: views.map(|it| it.node().current_term()).max().unwrap_or_default(),
            transfers: coverage.count(Mark::TransferStarted),
            automatic_transfers: coverage.count(Mark::AutomaticTransfer),
        }
    }
}

impl PlacementTest {
    /// Returns the test, or `None` if placement is off or the cluster has too few voters for it.
    /// The test is skipped if a slowdown would not stand out, or a quorum would need the slow
    /// member.
    pub(crate) fn new(world: &mut World) -> Option<PlacementTest> {
        let plan = &world.workload.plan.cluster;
        let is_fast = plan.network.mean_extra_delay_us <= 1_000
            && plan.network.bandwidth_bytes_per_s >= 1_000_000
            && plan.disks.mean_sync_us <= 2_000
            && plan.mean_apply_us <= 1_000
            && plan.replica.raft.election_timeout_us >= 1_000_000;
        let configured = &world.history.configuration().voters;
        let count = voters(world).len();
        let has_plain_quorums =
            configured.quorums().is_none() && configured.total_votes() == count as u64;
        let is_on = plan.replica.leader_placement == LeaderPlacement::On;
        if !world.workload.plan.tests_placement || !is_on || count < 3 {
            return None;
        }
        if !is_fast {
            return skip(world, "the hardware is slow, or the election timeout is short");
        }
        if !has_plain_quorums {
            return skip(world, "votes or quorums are configured");
        }
        Some(PlacementTest {
            stage: Stage::WarmUp,
            steps: 0,
            favourite: 0,
            before: Counts::from_world(world),
        })
    }

    /// Takes the next step. Returns the time until the following one in microseconds, or `None` if
    /// the test is over.
    pub(crate) fn step(&mut self, world: &mut World) -> Option<u64> {
        self.steps += 1;
        if self.steps.is_multiple_of(STEPS) && self.next_stage(world).is_none() {
            slow_down_all(world, None, None);
            return None;
        }
        // Disks are measured only while they are written to.
        let writer = if self.stage == Stage::BlackHole { self.favourite } else { voters(world)[0] };
        healing::send_probes(world, &[writer]);
        Some(world.workload.plan.cluster.replica.raft.election_timeout_us / 2)
    }

    /// Checks the stage that has ended, and begins the next one, if any.
    fn next_stage(&mut self, world: &mut World) -> Option<()> {
        let Some(leader) = quiescence::agreed_leader(world) else {
            return skip(world, "the members agree on no leader");
        };
        // A transfer in progress has no term yet, so it would hide an election from the test below.
        let node = world.members[leader].process.as_ref()?.replica.node();
        let is_transferring = node.transfer_duration_us(Time(u64::MAX)) > 0;
        if is_transferring {
            return skip(world, "a transfer is in progress");
        }
        let now = Counts::from_world(world);
        let before = std::mem::replace(&mut self.before, now);
        let has_elected = now.term.0 != before.term.0 + now.transfers - before.transfers;
        // Behind a black hole, the leader may be replaced by either means.
        if has_elected && self.stage != Stage::BlackHole {
            return skip(world, "there was an election, or a transfer has failed");
        }
        self.check(world, leader, now.automatic_transfers - before.automatic_transfers);

        let follower = voters(world).into_iter().find(|&voter| voter != leader)?;
        let seed = world.workload.plan.cluster.seed;
        let slowdown = Random::stream(seed, "placement test").pick(&Slowdown::OF_LATENCY);
        self.stage = match self.stage {
            Stage::WarmUp => {
                self.favourite = follower;
                let id = world.members[follower].id;
                world.ask(leader, &MemberChange::SetPriority { id, priority: u32::MAX }, false);
                Stage::Priority
            }
            Stage::Priority => {
                slow_down_all(world, Some(slowdown), None);
                Stage::AllSlow
            }
            // All messages wait for a slow relay, so no other member would be a better leader.
            Stage::AllSlow if slowdown == Slowdown::Cpu && is_relay(world, self.favourite) => {
                return skip(world, "the slow leader is the only relay");
            }
            Stage::AllSlow => {
                slow_down_all(world, None, Some(self.favourite));
                Stage::FavouriteSlow
            }
            Stage::FavouriteSlow => {
                world.hand_over(leader, Some(world.members[self.favourite].id));
                Stage::SlowChosen
            }
            Stage::SlowChosen => {
                world.slow_down(leader, None);
                world.resume(leader);
                world.hand_over(leader, Some(world.members[follower].id));
                Stage::OtherChosen
            }
            // Entries cannot pass a relay behind a black hole either.
            Stage::OtherChosen if is_relay(world, leader) => {
                return skip(world, "the leader behind the black hole is the only relay");
            }
            Stage::OtherChosen => {
                self.favourite = leader;
                world.slow_down(leader, Some(Slowdown::BlackHole { max_bytes: 0 }));
                Stage::BlackHole
            }
            Stage::BlackHole => return None,
        };
        Some(())
    }

    fn check(&self, world: &mut World, leader: usize, transfers: u64) {
        let favourite_leads = leader == self.favourite;
        let (has_moved, max_transfers) = match self.stage {
            Stage::WarmUp => return,
            // A transfer for an earlier priority may just have been due.
            Stage::Priority => (favourite_leads, 2),
            // The first successor may not have the highest of the remaining priorities.
            Stage::FavouriteSlow | Stage::BlackHole => (!favourite_leads, 2),
            Stage::AllSlow | Stage::SlowChosen | Stage::OtherChosen => (true, 0),
        };
        let stage_us = STEPS * world.workload.plan.cluster.replica.raft.election_timeout_us / 2;
        if transfers > max_transfers {
            return quiescence::show_stuck(world, Goal::LeaderStays, stage_us);
        }
        quiescence::show_reached(world, Goal::LeaderStays);
        if !has_moved {
            quiescence::show_stuck(world, Goal::LeaderMoves, stage_us);
        } else if max_transfers > 0 {
            quiescence::show_reached(world, Goal::LeaderMoves);
        }
    }
}

/// Reports that the rest of the test is skipped for `reason`, and returns `None`.
fn skip<T>(world: &mut World, reason: &'static str) -> Option<T> {
    quiescence::show_untested(world, Goal::LeaderMoves, reason);
    quiescence::show_untested(world, Goal::LeaderStays, reason);
    None
}

fn voters(world: &World) -> Vec<usize> {
    let mut members = world.committed_members();
    members.retain(|&at| world.history.configuration().is_voter(world.members[at].id));
    members
}

/// Whether some voters are cut off from each other, while `machine` reaches all of them.
fn is_relay(world: &World, machine: usize) -> bool {
    let voters = voters(world);
    let has_cut = |from| voters.iter().any(|&to| world.network.is_cut(from, to));
    !has_cut(machine) && voters.iter().any(|&voter| has_cut(voter))
}

fn slow_down_all(world: &mut World, how: Option<Slowdown>, except: Option<usize>) {
    for machine in (0..world.members.len()).filter(|&machine| Some(machine) != except) {
        world.slow_down(machine, how);
    }
}
