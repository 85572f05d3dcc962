//! Membership for chain replication: each process joins the chain at the tail, and all processes
//! agree on the order.
//!
//! Start `tenure dev`, run this example in three shells, and then stop the processes one by one.

use std::time::Duration;

use tenure_client::{Chain, Client, ClientError, Session};

#[tokio::main]
async fn main() -> Result<(), ClientError> {
    let client = Client::from_environment()?;
    let session = Session::begin(&client, Duration::from_secs(5)).await?;
    let chain = Chain::new("examples/chain");
    chain.join(&session, std::process::id().to_string()).await?;
    let mut replicas = chain.read(&client).await?;
    loop {
        let addresses: Vec<_> = replicas.replicas.iter().map(|replica| &replica.address).collect();
        println!("epoch {}: {addresses:?}, from the head to the tail", replicas.epoch);
        replicas = chain.changed(&client, &replicas).await?;
    }
}
