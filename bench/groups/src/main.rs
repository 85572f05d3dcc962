//! One of three processes that run many replicated counters: see `bench/run groups`.
//!
//! ```text
//! groups ID FIRST_PORT GROUPS
//! ```
//!
//! Each line of the standard input is a command, and gets one line in response. `write` increments
//! every counter. `leaders` prints the number of groups that this process leads.

use std::error::Error;
use std::time::Duration;

use tenure_runtime::{Context, Groups, Host, Member, Options, StateMachine};
use tokio::task::JoinSet;

#[derive(Default, serde::Serialize, serde::Deserialize)]
struct Counter(u64);

impl StateMachine for Counter {
    type Command = ();
    type Output = u64;
    type Event = ();

    fn apply(&mut self, _: &mut Context, _: &()) -> u64 {
        self.0 += 1;
        self.0
    }

    tenure_runtime::serde_snapshots!();
}

async fn write(member: Member<Counter>) {
    while member.propose(()).await.is_err() {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

#[tokio::main(worker_threads = 1)]
async fn main() -> Result<(), Box<dyn Error>> {
    tracing_subscriber::fmt().with_writer(std::io::stderr).init();
    let arguments: Result<Vec<u16>, _> = std::env::args().skip(1).map(|it| it.parse()).collect();
    let [id, port, count] = arguments?[..] else {
        return Err("usage: groups ID FIRST_PORT GROUPS".into());
    };
    let cluster = [0, 1, 2].map(|n| format!("{n}=http://127.0.0.1:{}", port + n)).join(",");
    let groups = Groups::new(Host::default())?;
    let mut members = Vec::new();
    for number in 0..count {
        let options = Options::new(&id.to_string(), format!("data/{number}"), &cluster)
            .in_group(&groups, &format!("shard-{number}"));
        members.push(Member::start(options, Counter::default()).await?);
    }
    for line in std::io::stdin().lines() {
        let count = match line?.as_str() {
            "write" => {
                let writes: JoinSet<()> = members.iter().cloned().map(write).collect();
                writes.join_all().await.len()
            }
            "leaders" => members.iter().filter(|it| it.leadership().borrow().is_leader).count(),
            other => return Err(format!("unknown command {other:?}").into()),
        };
        println!("{count}");
    }
    Ok(())
}
