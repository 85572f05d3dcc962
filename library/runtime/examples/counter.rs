//! A replicated counter. Run `cargo run -p tenure-runtime --example counter a` in one terminal, and
//! the same with `b` and `c` in two others. Type a number to add it, or an empty line to read the
//! sum. Kill any of the processes, and start it again.

use serde::{Deserialize, Serialize};
use tenure_runtime::{Context, Member, Options, StateMachine};

const CLUSTER: &str = "a=http://127.0.0.1:27001,b=http://127.0.0.1:27002,c=http://127.0.0.1:27003";

#[derive(Default, Serialize, Deserialize)]
struct Counter(i64);

impl StateMachine for Counter {
    type Command = i64;
    type Output = i64;
    type Event = ();

    fn apply(&mut self, _: &mut Context, amount: &i64) -> i64 {
        self.0 = self.0.saturating_add(*amount);
        self.0
    }

    tenure_runtime::serde_snapshots!();
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let name = std::env::args().nth(1).ok_or("usage: counter NAME [CLUSTER]")?;
    let cluster = std::env::args().nth(2).unwrap_or(CLUSTER.to_owned());
    let options = Options::new(&name, format!("{name}.counter"), &cluster);
    let member = Member::start(options, Counter::default()).await?;

    for line in std::io::stdin().lines() {
        let sum = match line?.trim().parse() {
            Ok(amount) => member.propose(amount).await.map_err(|error| error.to_string()),
            Err(_) => member.read(|counter| counter.0).await.map_err(|error| error.to_string()),
        };
        println!("{}", sum.map_or_else(|error| error, |sum| sum.to_string()));
    }
    Ok(member.shutdown().await?)
}
