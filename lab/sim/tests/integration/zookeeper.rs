//! Tests of ZooKeeper sessions while disks stall or a member is cut off.

use std::cell::RefCell;
use std::rc::Rc;

use tenure_kv::zookeeper::Output;
use tenure_sim::{Activity, Intervention, Observation, Plan, Run, Traffic, ZooKeeperAction};

use crate::recorded::seeds;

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
    plan.rules_off.push("calm");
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
    for seed in seeds(&[1], 1..4) {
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
