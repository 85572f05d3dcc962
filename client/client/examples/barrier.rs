//! A barrier: two processes enter together, and leave together.
//!
//! Start `tenure dev`, then run this example in two shells, a few seconds apart.

use std::time::Duration;

use tenure_client::{Barrier, Client, ClientError, Session};

#[tokio::main]
async fn main() -> Result<(), ClientError> {
    let client = Client::from_environment()?;
    let session = Session::begin(&client, Duration::from_secs(5)).await?;
    let barrier = Barrier::new("examples/barrier", 2);
    println!("waiting for the other one");
    barrier.enter(&session).await?;
    println!("both are here");
    tokio::time::sleep(Duration::from_secs(u64::from(std::process::id() % 5))).await;
    println!("done, waiting for the other one");
    barrier.leave(&session).await?;
    println!("both are done");
    session.end().await
}
