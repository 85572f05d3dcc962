//! Tests of the wall-clock time and the seed that each command gets.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tenure_runtime::testing::Cluster;
use tenure_runtime::{Context, StateMachine, WallTime};
use tokio::time::sleep;

use crate::cluster::{eventually, leader, propose, read};

const HOUR: Duration = Duration::from_hours(1);

/// An alarm clock. Each command returns its wall-clock time.
#[derive(Clone, Default, PartialEq, Debug, Serialize, Deserialize)]
struct Alarm {
    due: Option<WallTime>,
    rang: Vec<WallTime>,
    seeds: Vec<u64>,
}

#[derive(Clone, Serialize, Deserialize)]
enum Command {
    Set(Duration),
    Ring,
}

impl StateMachine for Alarm {
    type Command = Command;
    type Output = WallTime;
    type Event = ();

    fn apply(&mut self, context: &mut Context, command: &Command) -> WallTime {
        let now = context.wall_time;
        self.seeds.push(context.seed);
        match command {
            Command::Set(delay) => self.due = Some(now.after(*delay)),
            Command::Ring => self.rang.extend(self.due.take_if(|due| *due <= now).map(|_| now)),
        }
        now
    }

    fn next_wall_timer(&self) -> Option<WallTime> {
        self.due
    }

    fn on_wall_timer(&self, _: WallTime) -> Option<Command> {
        Some(Command::Ring)
    }

    tenure_runtime::serde_snapshots!();
}

#[tokio::test(start_paused = true)]
async fn a_wall_clock_timer_keeps_running_while_all_members_are_down() {
    let cluster = Cluster::new(1, 3);
    let members = cluster.start_all(Alarm::default).await.unwrap();
    let set = propose(&members[0], Command::Set(HOUR)).await;
    assert!(set.0 > 1_500_000_000_000_000, "the first command has no time: {set:?}");
    (0..3).for_each(|number| cluster.crash(number));
    sleep(Duration::from_secs(3570)).await;
    let members = cluster.start_all(Alarm::default).await.unwrap();
    let rang = eventually(async || read(&members[1], |it| it.rang.first().copied()).await).await;
    assert!((set.after(HOUR)..set.after(HOUR + Duration::from_secs(2))).contains(&rang));

    let alarm = read(&members[0], Alarm::clone).await;
    assert_eq!(alarm.rang.len(), 1);
    assert!(alarm.seeds.windows(2).all(|pair| pair[0] != pair[1]), "{alarm:?}");
    for member in &members {
        assert_eq!(read(member, Alarm::clone).await, alarm);
    }
}

#[tokio::test(start_paused = true)]
async fn the_wall_clock_time_does_not_go_back_with_a_new_leader() {
    let cluster = Cluster::new(2, 3);
    let members = cluster.start_all(Alarm::default).await.unwrap();
    let first = leader(&members).await;
    cluster.machine(first as u8).set_clock_ahead(HOUR);
    let ahead = propose(&members[first], Command::Ring).await;
    cluster.crash(first as u8);
    sleep(Duration::from_secs(10)).await;
    assert_eq!(propose(&members[(first + 1) % 3], Command::Ring).await, ahead);
}
