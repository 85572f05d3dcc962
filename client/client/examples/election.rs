//! A leader election: one process leads, and another takes over when the leader stops.
//!
//! Start `tenure dev`, run this example in two shells, and then stop the leader.

use std::time::Duration;

use tenure_client::{Client, ClientError, Election, Session};

#[tokio::main]
async fn main() -> Result<(), ClientError> {
    let client = Client::from_environment()?;
    let session = Session::begin(&client, Duration::from_secs(5)).await?;
    let election = Election::new("examples/election");
    if let Some(leader) = election.leader(&client).await? {
        println!("process {:?} leads since revision {}", leader.value, leader.create_revision);
    }
    let leads = election.campaign(&session, std::process::id().to_string()).await?;
    println!("this process leads, with the token {}", leads.token());
    session.ended().await;
    println!("the session has ended: somebody else may lead now");
    session.end().await
}
