//! `Client::sync`: after it, a serializable read on one member sees earlier writes on another.
//!
//! Start `tenure dev`, then run this example in two shells. Each process writes to one member, and
//! reads from a different member.

use std::time::Duration;

use tenure_client::{Client, ClientError, Session};

#[tokio::main]
async fn main() -> Result<(), ClientError> {
    let client = Client::from_environment()?;
    let session = Session::begin(&client, Duration::from_secs(5)).await?;
    let other = Client::new(["127.0.0.1:22383"])?;
    let mut behind = 0;
    for round in 0..1000 {
        let key = format!("examples/sync/{}", std::process::id());
        session.put(key.clone(), round.to_string()).await?;
        let local = other.get_local(key.clone()).await?.map(|pair| pair.value);
        behind += u32::from(local != Some(round.to_string().into()));
        other.sync().await?;
        let synced = other.get_local(key).await?.map(|pair| pair.value);
        assert_eq!(synced, Some(round.to_string().into()), "after a sync the member is not behind");
    }
    println!("1000 writes: the member was behind {behind} times, and never after a sync");
    session.end().await
}
