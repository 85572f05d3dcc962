//! Measures the latency of small puts while another client runs a large operation.

use std::time::{Duration, Instant};

use etcd_client::{Client, DeleteOptions, GetOptions};
use tokio::sync::watch;
use tokio::time::sleep;

use crate::{PREFIX, Result, bulk, connect, random_value};

const LISTS: usize = 8;
/// Time for which the measurement continues after a compaction or a delete, to include the server's
/// background work.
const AFTERMATH: Duration = Duration::from_secs(2);

/// Compacts, lists and deletes `keys` keys, while another client sends small puts.
///
/// Prints four latencies in ms: the longest put overall, and the longest put during the compaction,
/// the lists and the delete.
pub async fn run(clients: &[Client], endpoints: &str, keys: usize) -> Result<()> {
    for _ in 0..2 {
        bulk::fill(clients, keys, || random_value(256)).await?;
    }
    sleep(AFTERMATH).await;
    // The writer has its own thread, because decoding a list blocks this thread for a long time.
    let (step, steps) = watch::channel(0);
    let endpoints = endpoints.to_owned();
    let writer = std::thread::spawn(move || put_until_closed(&endpoints, steps));
    sleep(AFTERMATH / 4).await;

    let mut kv = clients[0].kv_client().max_decoding_message_size(usize::MAX);
    let revision = kv.get("small", None).await?.header().ok_or("no header")?.revision();
    kv.compact(revision, None).await?;
    sleep(AFTERMATH).await;
    step.send(1)?;
    for _ in 0..LISTS {
        kv.get(PREFIX, Some(GetOptions::new().with_prefix())).await?;
    }
    step.send(2)?;
    kv.delete(PREFIX, Some(DeleteOptions::new().with_prefix())).await?;
    sleep(AFTERMATH).await;
    drop(step);
    let [compact, list, delete] =
        writer.join().expect("it does not panic")?.map(|it| it.as_millis());
    println!("{} {compact} {list} {delete}", compact.max(list).max(delete));
    Ok(())
}

/// Sends small puts to the members in turn, until the sender of `steps` is dropped. Returns, for
/// each phase of the benchmark (compaction, lists, delete), the longest latency of a put that
/// completed during it.
#[tokio::main(flavor = "current_thread")]
async fn put_until_closed(endpoints: &str, steps: watch::Receiver<usize>) -> Result<[Duration; 3]> {
    let mut longest = [Duration::ZERO; 3];
    let mut clients = Vec::new();
    for endpoint in endpoints.split(',') {
        clients.push(connect(endpoint).await?);
    }
    for turn in (0..clients.len()).cycle().take_while(|_| steps.has_changed().is_ok()) {
        let sent = Instant::now();
        clients[turn].put("small", "value", None).await?;
        let step = *steps.borrow();
        longest[step] = longest[step].max(sent.elapsed());
        sleep(Duration::from_millis(2)).await;
    }
    Ok(longest)
}
