//! Test-and-set: of several processes that race to set a value, exactly one succeeds.
//!
//! Start `tenure dev`, then run this example in two shells at once.

use std::time::Duration;

use tenure_client::{Client, ClientError, Register, Session};

#[tokio::main]
async fn main() -> Result<(), ClientError> {
    let client = Client::from_environment()?;
    let session = Session::begin(&client, Duration::from_secs(5)).await?;
    let register = Register::new("examples/first");
    let me = std::process::id().to_string();
    if register.test_and_set(&session, None, me.clone()).await? {
        println!("{me} is the first. To play again: tenure del examples/first");
    } else {
        println!("{me} is too late: {:?} was the first", register.get(&client).await?);
    }
    session.end().await
}
