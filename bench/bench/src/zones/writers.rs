//! Clients that put in a closed loop, and count the outcomes.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::{Duration, Instant};

use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::cluster::client::{Client, Endpoint, Request};

/// The pause after a failed put.
const BACKOFF: Duration = Duration::from_millis(100);

/// A group of writing clients. Dropping it stops them.
pub(super) struct Writers {
    counts: Rc<RefCell<Counts>>,
    _tasks: JoinSet<()>,
}

#[derive(Default)]
struct Counts {
    acknowledged: u64,
    errors: BTreeMap<String, u32>,
}

impl Writers {
    /// Starts `clients` clients at each endpoint. After each put, a client pauses for a random
    /// time of up to `max_pause`.
    pub(super) fn start(endpoints: &[Endpoint], clients: u32, max_pause: Duration) -> Writers {
        let counts = Rc::<RefCell<Counts>>::default();
        let mut tasks = JoinSet::new();
        for endpoint in endpoints {
            for number in 0..clients {
                let client = Client::new(endpoint, &number.to_string());
                let random = fastrand::Rng::with_seed(tasks.len() as u64);
                tasks.spawn_local(write(client, counts.clone(), max_pause, random));
            }
        }
        Writers { counts, _tasks: tasks }
    }

    /// Waits for `seconds`, and returns the rate of acknowledged puts in each of them.
    pub(super) async fn rates(&self, seconds: u32) -> Vec<f64> {
        let mut rates = Vec::new();
        for _ in 0..seconds {
            let began = Instant::now();
            self.counts.borrow_mut().acknowledged = 0;
            sleep(Duration::from_secs(1)).await;
            rates.push(self.counts.borrow().acknowledged as f64 / began.elapsed().as_secs_f64());
        }
        rates
    }

    /// Returns how often each error has occurred since the previous call.
    pub(super) fn take_errors(&self) -> BTreeMap<String, u32> {
        std::mem::take(&mut self.counts.borrow_mut().errors)
    }
}

async fn write(
    mut client: Client,
    counts: Rc<RefCell<Counts>>,
    max_pause: Duration,
    mut random: fastrand::Rng,
) {
    loop {
        if let Err(error) = client.send(Request::Put).await {
            *counts.borrow_mut().errors.entry(error).or_default() += 1;
            sleep(BACKOFF).await;
            continue;
        }
        counts.borrow_mut().acknowledged += 1;
        if !max_pause.is_zero() {
            sleep(max_pause.mul_f64(random.f64())).await;
        }
    }
}
