//! A counter: several processes add to it, and no addition is lost or applied twice, even if
//! members fail.
//!
//! Start `tenure dev`, then run this example in two shells at once. Together they add 200.

use std::time::Duration;

use tenure_client::{Client, ClientError, Counter, Session};

#[tokio::main]
async fn main() -> Result<(), ClientError> {
    let client = Client::from_environment()?;
    let session = Session::begin(&client, Duration::from_secs(5)).await?;
    let counter = Counter::new("examples/counter");
    for _ in 0..100 {
        print!("{} ", counter.add(&session, 1).await?);
    }
    println!("\nthe counter is at {}", counter.get(&client).await?);
    session.end().await
}
