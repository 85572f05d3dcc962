//! Raft groups that share their connections and spread their leaders, under faults that are drawn
//! from a seed. `ALL_SEEDS=1` plays more seeds.

use std::num::NonZeroU64;
use std::time::Duration;

use tenure_random::Random;
use tenure_runtime::simulation::{Crash, Filter, LinkFault, LinkLimits};
use tenure_runtime::testing::Cluster;
use tenure_runtime::{Member, SessionId};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout_at};

use crate::cluster::{Counter, read};
use crate::shared_links::Process;

const GROUPS: usize = 3;
const FAULTS: usize = 16;
/// The time within which a cluster without faults must serve, or have spread its leaders.
const RECOVERY_TIME: Duration = Duration::from_secs(20);

/// The only client of one group. Each group has another increment, so that an entry that reaches
/// the wrong group shows in the sum.
struct Client {
    group: usize,
    session: SessionId,
    acknowledged: u64,
}

impl Client {
    fn increment(&self) -> u64 {
        1 << (16 * self.group)
    }

    /// Writes until `end`. The next call retries a write that is in flight then.
    async fn write_until(mut self, member: Member<Counter>, end: Instant) -> Client {
        loop {
            let sequence = self.acknowledged + 1;
            let write = member.propose_once(self.session, sequence, self.increment());
            let Ok(sum) = timeout_at(end, write).await else { return self };
            assert_eq!(sum, Ok(sequence * self.increment()), "group {}", self.group);
            self.acknowledged = sequence;
            if timeout_at(end, sleep(Duration::from_millis(200))).await.is_err() {
                return self;
            }
        }
    }
}

/// Lets all clients write at one process for `duration`.
async fn write(clients: &mut Vec<Client>, process: &Process, duration: Duration) {
    let end = Instant::now() + duration;
    let mut writers = JoinSet::new();
    for client in clients.drain(..) {
        let member = process.members[client.group].clone();
        writers.spawn(client.write_until(member, end));
    }
    *clients = writers.join_all().await;
    clients.sort_by_key(|client| client.group);
}

/// Adds a fault to those in effect, or ends them all.
async fn inject(cluster: &Cluster, processes: &mut [Process; 3], random: &mut Random) {
    let number = random.below(3) as u8;
    let machine = cluster.machine(number);
    let peer = cluster.machine((number + random.between(1, 2) as u8) % 3);
    let world = cluster.simulation();
    match random.below(11) {
        0 | 1 => {
            machine.crash(random.pick(&[Crash::Process, Crash::Power]));
            machine.set_disk_stalled(false);
            sleep(Duration::from_millis(random.below(3000))).await;
            processes[usize::from(number)] = Process::start(cluster, number, GROUPS).await;
        }
        2 => cluster.isolate(number),
        3 => machine.reset_connections(),
        4 => machine.set_disk_stalled(true),
        5 => machine.set_max_delay(Duration::from_millis(random.below(400))),
        6 => {
            world.set_firewall(&machine, &peer, Some(random.pick(&[Filter::Drop, Filter::Reject])));
        }
        7 => {
            let faults = [LinkFault::Refused, LinkFault::Dropped, LinkFault::Stalled];
            world.set_link_fault(&machine, &peer, Some(random.pick(&faults)));
        }
        8 => {
            let bytes_per_s = NonZeroU64::new(random.between(1000, 20_000));
            let limits = LinkLimits { bytes_per_s, max_packet_bytes: None };
            world.set_link_limits(&machine, &peer, limits);
        }
        _ => end_faults(cluster),
    }
}

fn end_faults(cluster: &Cluster) {
    let world = cluster.simulation();
    let machines = [0, 1, 2].map(|number| cluster.machine(number));
    world.heal();
    world.clear_link_limits();
    for machine in &machines {
        machine.set_disk_stalled(false);
        machine.set_max_delay(Duration::ZERO);
        for peer in &machines {
            world.set_firewall(machine, peer, None);
            world.set_link_fault(machine, peer, None);
        }
    }
}

async fn play(seed: u64) {
    let mut random = Random::stream(seed, "group faults");
    let cluster = Cluster::new(seed, 3);
    let mut processes = Process::start_all(&cluster, GROUPS).await;
    let spread = processes.each_ref().map(Process::led_groups);
    let mut clients = Vec::new();
    for (group, member) in processes[0].members.iter().enumerate() {
        let session = member.open_session().await.unwrap();
        clients.push(Client { group, session, acknowledged: 0 });
    }
    for _ in 0..FAULTS {
        inject(&cluster, &mut processes, &mut random).await;
        let duration = Duration::from_millis(random.between(50, 4000));
        write(&mut clients, &processes[random.below(3) as usize], duration).await;
    }

    end_faults(&cluster);
    sleep(RECOVERY_TIME).await;
    // A leader that has stalled is no candidate for an hour, unless a priority changes.
    for member in &processes[0].members {
        for priority in [1, 0] {
            member.set_election_priority(member.id(), priority).await.unwrap();
        }
    }
    // A disk that has stalled counts as slow until new writes have measured it.
    write(&mut clients, &processes[0], RECOVERY_TIME / 2).await;
    for process in &processes {
        let before: Vec<_> = clients.iter().map(|client| client.acknowledged).collect();
        write(&mut clients, process, Duration::from_millis(100)).await;
        for (client, member) in clients.iter().zip(&process.members) {
            assert!(client.acknowledged > before[client.group], "group {} serves", client.group);
            assert_eq!(read(member, |it| it.0).await, client.acknowledged * client.increment());
        }
        assert_eq!(processes.each_ref().map(Process::led_groups), spread);
    }
}

#[test]
fn groups_lose_no_write_and_spread_their_leaders_again() {
    let seeds = if std::env::var_os("ALL_SEEDS").is_some() { 50 } else { 1 };
    for seed in 0..seeds {
        println!("seed {seed}");
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        runtime.enable_time().start_paused(true).build().unwrap().block_on(play(seed));
    }
}
