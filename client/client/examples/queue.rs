//! A queue: each value that the producer pushes is popped by exactly one consumer.
//!
//! Start `tenure dev`, then run this example in two shells (the consumers), and with the argument
//! `push` in a third (the producer).

use std::time::Duration;

use tenure_client::{Client, ClientError, Queue, Session};

#[tokio::main]
async fn main() -> Result<(), ClientError> {
    let client = Client::from_environment()?;
    let session = Session::begin(&client, Duration::from_secs(5)).await?;
    let queue = Queue::new("examples/queue");
    if std::env::args().any(|argument| argument == "push") {
        for task in 0..100 {
            queue.push(&session, format!("task {task}")).await?;
        }
        return Ok(());
    }
    loop {
        println!("{:?}", queue.pop(&session).await?);
    }
}
