//! Situations in which the simulator once failed, each with a scenario that provokes it and a check
//! that it has occurred.
//!
//! The unit tests of the checkers cover their own false alarms, and `swarm/tests.rs` the pairs of
//! options that must not be drawn.

use std::cell::Cell;
use std::rc::Rc;

use tenure_replica::{Failure, MemberChange, PeerMessage};
use tenure_sim::{
    Action, Activity, FaultPlan, Goal, Intervention, Mark, MemberView, Observation, Plan, Report,
    Response, Run, Verdict, Weights, machine_of,
};

use crate::search::{finish, search};

const MILLISECOND_US: u64 = 1_000;
const SECOND_US: u64 = 1_000_000;

/// Returns a plan with three members and no faults.
fn plain(seed: u64) -> Plan {
    let mut plan = Plan::typical(seed);
    plan.faults_us = 3 * SECOND_US;
    plan.cluster.faults = FaultPlan::default();
    plan
}

/// Plays `plan`, and returns its report and the number of observations for which `counts` is true.
fn count(
    plan: Plan,
    mut counts: impl FnMut(u64, &Observation<'_>) -> bool + 'static,
) -> (Report, u64) {
    let count = Rc::new(Cell::new(0));
    let listener = Rc::clone(&count);
    let mut run = Run::new(plan);
    run.listen(Box::new(move |at_us, observation| {
        listener.update(|count| count + u64::from(counts(at_us, observation)));
    }));
    (finish(run), count.get())
}

fn is_log_check(observation: &Observation<'_>) -> bool {
    matches!(observation, Observation::Sent { message: PeerMessage::LogMatch(_), .. })
}

/// The clients' deletes are never all committed, and a probe's put needs all of the leader's limit
/// on uncommitted entries.
#[test]
fn small_writes_do_not_starve_a_large_one() {
    search("a load that reaches the limit", |seed| {
        let mut plan = plain(seed);
        plan.cluster.members = 1;
        plan.progress_within_us = SECOND_US;
        plan.cluster.disks.mean_sync_us = 20 * MILLISECOND_US;
        plan.cluster.replica.raft.max_uncommitted_bytes = 1_000;
        plan.clients.count = 10;
        plan.clients.think_us = 5 * MILLISECOND_US;
        plan.clients.value_bytes = 1_000;
        plan.clients.weights = Weights { delete: 1, ..Weights::default() };
        let (_, rejections) = count(plan, |_, observation| {
            let Observation::Workload(Activity::Responded { response, .. }) = observation else {
                return false;
            };
            matches!(response, Response::Failed(Failure::TooManyRequests))
        });
        rejections > 0
    });
}

/// A run once waited for a moment without any message in flight before its last membership change.
#[test]
fn a_run_ends_although_periodic_messages_keep_the_network_busy() {
    const DELAY_US: u64 = 150 * MILLISECOND_US;
    search("a message in flight until the change is requested", |seed| {
        let mut plan = plain(seed);
        plan.clients.count = 0;
        plan.faults_us = 20 * SECOND_US;
        plan.cluster.network.min_delay_us = DELAY_US;
        plan.cluster.network.relay_after_us = None;
        plan.cluster.replica.acknowledged_us = 20 * MILLISECOND_US;
        plan.convergence_within_us = 5 * SECOND_US;
        let mut sent_us = plan.faults_us;
        let mut is_asked = false;
        let (report, gaps) = count(plan, move |at_us, observation| {
            is_asked |= matches!(observation, Observation::ChangeAsked { .. });
            if is_asked || !matches!(observation, Observation::Sent { .. }) {
                return false;
            }
            let is_gap = at_us > sent_us + DELAY_US;
            sent_us = sent_us.max(at_us);
            is_gap
        });
        assert_eq!(report.verdicts["change-completes"], Verdict::Passed);
        gaps == 0
    });
}

/// The message budget of a run without faults once had a term for each kind of periodic message.
#[test]
fn more_periodic_messages_do_not_exceed_the_budget_of_a_calm_run() {
    search("a calm run with followers", |seed| {
        let mut plan = Plan { faults_us: 10 * SECOND_US, ..Plan::calm(seed) };
        plan.clients.count = 0;
        plan.cluster.replica.acknowledged_us = plan.cluster.replica.raft.heartbeat_interval_us;
        let (report, log_checks) = count(plan, |_, observation| is_log_check(observation));
        log_checks > 100 && report.verdicts["calm"] == Verdict::Passed
    });
}

/// A member responds to a membership change when it has applied it, which may take a slow snapshot.
#[test]
fn a_change_whose_response_waits_for_a_snapshot_may_time_out() {
    let skipped = Verdict::Skipped("the response waits for a slow snapshot");
    search("such a response", |seed| {
        let mut plan = plain(seed);
        plan.clients.count = 0;
        plan.cluster.network.relay_after_us = None;
        plan.cluster.disks.checkpoint_bytes_per_s = 100;
        plan.cluster.replica.checkpoint_entries = 1;
        plan.cluster.replica.catch_up_entries = 0;
        plan.cluster.other_catch_up_entries = 0;
        plan.cluster.replica.max_held_log_bytes = 0;
        let mut run = Run::new(plan);
        let Some(requester) = play_until_last_change_is_sent(&mut run) else { return false };
        // The requester misses the change's entry.
        let others = (0..3).filter(|&other| other != requester);
        let links: Vec<_> = others.map(|other| (other, requester)).collect();
        run.intervene(0, Intervention::Cut { links: links.clone() });
        run.intervene(run.now_us() + 30 * SECOND_US, Intervention::Heal { links });
        let report = finish(run);
        report.verdicts.get("change-completes") == Some(&skipped)
            && report.coverage.count(Mark::SnapshotInstalled) > 0
    });
}

/// The network may deliver a client's write after the members have become idle. Its execution once
/// took longer than the request timeout of the last membership change, which had to wait for it.
#[test]
fn late_writes_do_not_make_the_last_change_time_out() {
    const WRITES: u64 = 30;
    let executions = Rc::new(Cell::new(0));
    search("enough executions that several would be slow", |seed| {
        let mut plan = plain(seed);
        plan.clients.count = 0;
        plan.max_inline_keys = 0;
        plan.cluster.mean_apply_us = 4 * plan.cluster.replica.request_timeout_us;
        plan.cluster.network.min_delay_us = 100 * MILLISECOND_US;
        plan.cluster.network.relay_after_us = None;
        plan.progress_within_us = 100 * SECOND_US;
        plan.convergence_within_us = 100 * SECOND_US;
        let mut run = Run::new(plan);
        play_until_members_are_idle(&mut run);
        for write in 0..WRITES {
            let request = Intervention::Request {
                machine: write as usize % 3,
                action: Action::PutTwo { first: 0, second: 1 },
            };
            run.intervene(run.now_us() + write * 3 * MILLISECOND_US, request);
        }
        let listener = Rc::clone(&executions);
        run.listen(Box::new(move |_, observation| {
            let is_execution = matches!(observation, Observation::ApplyBegun { .. });
            listener.update(|count| count + u64::from(is_execution));
        }));
        assert_eq!(finish(run).verdicts["change-completes"], Verdict::Passed);
        executions.get() >= 100
    });
}

/// Plays `run` until all members have served their probes after the faults, and are idle.
fn play_until_members_are_idle(run: &mut Run) {
    // The members first converge on a configuration, and then on a state.
    let convergences = Rc::new(Cell::new(0));
    let listener = Rc::clone(&convergences);
    run.listen(Box::new(move |_, observation| {
        if let Observation::Workload(Activity::Reached { goal: Goal::Convergence }) = observation {
            listener.update(|count| count + 1);
        }
    }));
    while convergences.get() < 2 {
        assert!(run.step().unwrap(), "the run has ended");
    }
}

/// Plays `run` until a follower has sent a change of its peer URL to a leader that will make it,
/// and returns the follower's machine. Returns `None` if the run ends first.
fn play_until_last_change_is_sent(run: &mut Run) -> Option<usize> {
    let request = Rc::new(Cell::new(None));
    let listener = Rc::clone(&request);
    run.listen(Box::new(move |_, observation| {
        if let Observation::Sent { member, to, message: PeerMessage::ChangeMembers(sent), .. } =
            observation
            && matches!(sent.change, MemberChange::Update { .. })
        {
            listener.set(Some((member.id(), *to)));
        }
    }));
    while run.step().unwrap() {
        let Some((from, to)) = request.take() else { continue };
        let will_make_it = |member: &MemberView<'_>| {
            member.id() == to && member.node().leader_id() == Some(to) && !member.is_transferring
        };
        if run.members().iter().any(will_make_it) {
            return Some(machine_of(from));
        }
    }
    None
}
