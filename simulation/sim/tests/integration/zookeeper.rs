//! Tests of ZooKeeper sessions while disks stall or a member is cut off, and of quotas.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;

use tenure_kv::zookeeper::{Output, Request, Response};
use tenure_sim::{Activity, Intervention, Observation, Plan, Rule, Run, Traffic, ZooKeeperAction};
use tenure_store::znodes::Code;

use crate::search::{finish, search, seeds};

const START_US: u64 = 5_000_000;
const LASTS_US: u64 = 20_000_000;
const TIMEOUT_MS: u32 = 4_000;

/// Runs three members under `faults`, each with one client that only sends pings. Returns, for each
/// client, whether it would have dropped its connection because it got no response for two thirds
/// of its session timeout.
fn disconnected(seed: u64, faults: &[Intervention]) -> [bool; 3] {
    let mut plan = Plan::calm(seed);
    (plan.cluster.members, plan.faults_us, plan.clients.count, plan.zookeeper_clients) =
        (3, 2 * LASTS_US, 0, 0);
    plan.rules_off.push(Rule::Calm);
    // An operator's transfer to a stalled member delays renewals by an election timeout
    // (`docs/internals/design/zookeeper.md`).
    plan.cluster.faults.transfer_us = None;
    // Some calm plans take two seconds to apply a command, which alone can delay a ping too long.
    plan.cluster.mean_apply_us = 0;
    // A ping may wait for an election when the stall ends, so the timeouts are the server's.
    plan.cluster.replica.raft.election_timeout_us = 750_000;
    plan.cluster.replica.raft.election_spread_us = 250_000;
    let mut run = Run::new(plan);
    for client in 0..3 {
        let action = ZooKeeperAction::Connect(TIMEOUT_MS);
        let at_us = 2_000_000 + u64::from(client) * 400_000;
        run.intervene(at_us, Intervention::ZooKeeper { machine: client.into(), client, action });
    }
    for fault in faults {
        run.intervene(START_US, fault.clone());
    }
    let end_us = START_US + LASTS_US + 5_000_000;
    let heard_us = Rc::new(RefCell::new([(); 3].map(|()| vec![end_us])));
    let listener = Rc::clone(&heard_us);
    run.listen(Box::new(move |at_us, observation| {
        if let Observation::Workload(Activity::ZooKeeper {
            client,
            traffic: Traffic::Received(Output::Response { .. }),
            ..
        }) = observation
        {
            listener.borrow_mut()[*client].push(at_us);
        }
    }));
    run.play_until(end_us).unwrap();
    heard_us.take().map(|mut times| {
        times.sort_unstable();
        times.len() == 1
            || times.windows(2).any(|pair| pair[1] - pair[0] > u64::from(TIMEOUT_MS) * 2_000 / 3)
    })
}

fn stall(machine: usize) -> Intervention {
    Intervention::StallDisk { machine, lasts_us: LASTS_US }
}

#[test]
fn pings_get_a_response_while_the_disks_of_a_quorum_stall() {
    for seed in seeds(1) {
        for machines in [&[0, 1, 2][..], &[0, 1], &[1, 2], &[0, 2]] {
            let faults: Vec<_> = machines.iter().copied().map(stall).collect();
            assert_eq!(disconnected(seed, &faults), [false; 3], "seed {seed}, {machines:?}");
        }
    }
}

#[test]
fn a_member_stops_responding_if_it_is_cut_off_or_only_its_own_disk_stalls() {
    for machine in 0..3 {
        let expected = [0, 1, 2].map(|client| client == machine);
        let links = (0..3)
            .filter(|&other| other != machine)
            .flat_map(|other| [(machine, other), (other, machine)]);
        assert_eq!(disconnected(1, &[Intervention::Cut { links: links.collect() }]), expected);
        assert_eq!(disconnected(1, &[stall(machine)]), expected);
    }
}

#[test]
fn quotas_reject_writes_and_report_their_usage_under_faults() {
    let seen = Rc::new(RefCell::new(BTreeSet::new()));
    search("a rejected write, a rejected multi, and a quota's usage", |seed| {
        let plan = Plan { zookeeper_clients: 8, has_znode_quotas: true, ..Plan::typical(seed) };
        let mut run = Run::new(plan);
        let listener = Rc::clone(&seen);
        run.listen(Box::new(move |_, observation| {
            let Observation::Workload(Activity::ZooKeeper { traffic, .. }) = observation else {
                return;
            };
            let Traffic::Received(Output::Response { result, .. }) = traffic else { return };
            let situation = match result {
                Err(Code::QuotaExceeded) => "rejected write",
                Ok(Response::Aborted(_, Code::QuotaExceeded)) => "rejected multi",
                Ok(Response::Node(node)) if node.data() == Some(b"count=2,bytes=6") => "usage",
                _ => return,
            };
            listener.borrow_mut().insert(situation);
        }));
        finish(run);
        seen.borrow().len() == 3
    });
}

#[test]
fn read_only_sessions_read_and_are_handed_back_under_faults() {
    search("a read-only client that reads, is refused a write, and writes later", |seed| {
        let mut run = Run::new(Plan { zookeeper_clients: 8, ..Plan::typical(seed) });
        // The drawn faults rarely leave a member without a quorum for long enough.
        let links = vec![(0, 1), (0, 2), (1, 0), (1, 2), (2, 0), (2, 1)];
        run.intervene(START_US, Intervention::Cut { links: links.clone() });
        run.intervene(START_US + LASTS_US / 2, Intervention::Heal { links });
        // The number of these three steps that each client has taken.
        let steps = Rc::new(RefCell::new([0; 8]));
        let listener = Rc::clone(&steps);
        let mut read_only = BTreeSet::new();
        run.listen(Box::new(move |_, observation| {
            let &Observation::Workload(Activity::ZooKeeper { client, connection, traffic, .. }) =
                observation
            else {
                return;
            };
            let Traffic::Received(Output::Response { tag, result, .. }) = traffic else { return };
            let step = &mut listener.borrow_mut()[client];
            match (*step, tag, result) {
                (0 | 1, _, Err(Code::NotReadOnly)) => {
                    read_only.insert(connection);
                    *step = 1;
                }
                (1, _, Ok(Response::Node(_))) if read_only.contains(&connection) => *step = 2,
                (2, Request::Write(_), Ok(Response::Node(_))) => *step = 3,
                _ => {}
            }
        }));
        finish(run);
        steps.borrow().contains(&3)
    });
}
