//! Settings that change atomically: a reader sees all values of one publication, never a mix of
//! two.
//!
//! Start `tenure dev`, then run this example with the argument `write` in one shell, and without
//! arguments in another.

use std::time::Duration;

use tenure_client::{Client, ClientError, Session, Settings};

#[tokio::main]
async fn main() -> Result<(), ClientError> {
    let client = Client::from_environment()?;
    let session = Session::begin(&client, Duration::from_secs(5)).await?;
    let settings = Settings::new("examples/settings");
    for round in 1..=100 {
        if std::env::args().any(|argument| argument == "write") {
            let values = (0..200)
                .map(|name| (format!("{name}").into(), format!("{round}").into()))
                .collect();
            println!(
                "round {round} is published at revision {}",
                settings.publish(&session, &values).await?
            );
        } else if let Some(values) = settings.read(&client).await? {
            let first = values.values().next();
            let are_equal = values.values().all(|value| Some(value) == first);
            println!("{} values, all of round {first:?}: {are_equal}", values.len());
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    session.end().await
}
