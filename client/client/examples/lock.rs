//! A lock with a fencing token: one process at a time holds the lock, and the next process acquires
//! it when the holder releases it or the holder's session expires.
//!
//! Start `tenure dev`, then run this example in two shells. Stop the holder (Ctrl-C), or suspend it
//! (Ctrl-Z) for longer than its session's TTL: when it resumes, its write is rejected.

use std::time::Duration;

use tenure_client::{Client, ClientError, Lock, Session};

#[tokio::main]
async fn main() -> Result<(), ClientError> {
    let client = Client::from_environment()?;
    let session = Session::begin(&client, Duration::from_secs(5)).await?;
    println!("waiting for the lock");
    let held = Lock::new("examples/lock").acquire(&session).await?;
    for step in 1..=20 {
        held.put("examples/progress", step.to_string()).await?;
        println!("step {step} of 20, with the token {}", held.token());
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
    held.release().await?;
    session.end().await
}
