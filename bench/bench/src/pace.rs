//! Decides when a client sends its next request: in a closed loop as soon as it has the previous
//! response, and in an open loop when the next request is due.
//!
//! In an open loop, requests become due at a fixed rate, regardless of the servers' speed. The next
//! idle client takes the oldest due request. If all clients are waiting for responses, the request
//! is sent late, but its latency still counts from the moment when it was due. So if the servers
//! pause for a second, all requests of that second are measured as late, not just one per client.
//! (Leaving them out is known as coordinated omission.)

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use tenure_proxy::Timer;
use tokio::sync::Semaphore;
use tokio::task::AbortHandle;

/// The resolution of an open-loop load's schedule: requests become due at multiples of this. It
/// bounds how often the load generator wakes up.
const TICK: Duration = Duration::from_micros(100);
const TICKS_PER_SECOND: u64 = 10_000;

/// The pacer that all clients of a load share. It tells each client when to send its next request.
pub(crate) struct Pace {
    is_over: Cell<bool>,
    /// The schedule of an open loop, or `None` in a closed loop.
    schedule: Option<Schedule>,
}

struct Schedule {
    arrivals: Arrivals,
    /// One permit for each request that is due and has not been taken by a client. When the load
    /// ends, enough permits are added to wake all clients.
    due: Rc<Semaphore>,
    /// The number of requests that have become due so far.
    announced: Rc<Cell<u64>>,
    /// The number of due requests that clients have taken so far.
    taken: Cell<u64>,
    /// The delays between a request becoming due and a client taking it, in microseconds.
    late_us: RefCell<Histogram<u64>>,
    /// The background task that adds a permit to the semaphore `due` whenever a request becomes
    /// due.
    task: AbortHandle,
}

impl Drop for Schedule {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Pace {
    /// Starts an open loop with a total rate of `per_second` requests per second, or a closed loop
    /// if it is `None`.
    pub(crate) fn start(per_second: Option<u32>) -> Result<Pace, String> {
        let schedule = per_second.map(Schedule::start).transpose()?;
        Ok(Pace { is_over: Cell::new(false), schedule })
    }

    /// Waits until the calling client must send a request. Returns the instant from which the
    /// request's latency counts, or `None` if the load is over.
    pub(crate) async fn turn(&self) -> Option<Instant> {
        match &self.schedule {
            Some(schedule) => schedule.turn(&self.is_over).await,
            None => (!self.is_over.get()).then(Instant::now),
        }
    }

    /// Clears the histogram of how late requests were sent relative to their schedule. Called when
    /// the warm-up ends and the measurement begins.
    pub(crate) fn reset_delays(&self) {
        if let Some(schedule) = &self.schedule {
            schedule.late_us.borrow_mut().reset();
        }
    }

    /// Ends the load, so that no further request becomes due. Requests that are already due are
    /// still handed out, so that their latencies are measured.
    pub(crate) fn end(&self) {
        self.is_over.set(true);
        if let Some(schedule) = &self.schedule {
            schedule.end();
        }
    }

    /// Returns the due times of the requests that no client has taken yet.
    pub(crate) fn unsent(&self) -> Vec<Instant> {
        let schedule = self.schedule.as_ref();
        schedule.map_or_else(Vec::new, |schedule| {
            (schedule.taken.get()..schedule.announced.get())
                .map(|number| schedule.arrivals.at(number))
                .collect()
        })
    }

    /// The histogram of the delays between a request becoming due and a client taking it, in
    /// microseconds. `None` in a closed loop.
    pub(crate) fn late_us(&self) -> Option<Histogram<u64>> {
        self.schedule.as_ref().map(|schedule| schedule.late_us.borrow().clone())
    }
}

impl Schedule {
    fn start(per_second: u32) -> Result<Schedule, String> {
        let timer = Timer::new().map_err(|error| format!("cannot create a timer: {error}"))?;
        let arrivals = Arrivals { began: Instant::now(), per_second: per_second.into() };
        let due = Rc::new(Semaphore::new(0));
        let announced = Rc::new(Cell::new(0));
        let task = announce(arrivals, timer, due.clone(), announced.clone());
        let task = tokio::task::spawn_local(task).abort_handle();
        let late_us = RefCell::new(Histogram::new(3).expect("three digits are allowed"));
        Ok(Schedule { arrivals, due, announced, taken: Cell::new(0), late_us, task })
    }

    async fn turn(&self, is_over: &Cell<bool>) -> Option<Instant> {
        self.due.acquire().await.ok()?.forget();
        let number = self.taken.get();
        if is_over.get() && number >= self.announced.get() {
            return None;
        }
        self.taken.set(number + 1);
        let due = self.arrivals.at(number);
        let late_us = due.elapsed().as_micros() as u64;
        self.late_us.borrow_mut().record(late_us).expect("the histogram grows");
        Some(due)
    }

    fn end(&self) {
        self.task.abort();
        // Count all requests that are due by now, even if the task got no CPU time to announce
        // them.
        self.announced.set(self.arrivals.until(Instant::now()));
        // Wake all clients. Each finds that the load is over once no due request is left.
        self.due.add_permits(Semaphore::MAX_PERMITS / 2);
    }
}

/// Adds one permit to `due` for each request as it becomes due, and counts the requests in
/// `announced`.
async fn announce(
    arrivals: Arrivals,
    mut timer: Timer,
    due: Rc<Semaphore>,
    announced: Rc<Cell<u64>>,
) {
    // An error needs no handling: a timer that was created successfully is not expected to fail.
    while timer.at(arrivals.at(announced.get())).await.is_ok() {
        let now_due = arrivals.until(Instant::now());
        due.add_permits((now_due - announced.get()) as usize);
        announced.set(now_due);
    }
}

/// The due times of the requests of an open loop, at a constant rate.
#[derive(Clone, Copy, Debug)]
struct Arrivals {
    began: Instant,
    per_second: u64,
}

impl Arrivals {
    /// Returns the time at which the request with the given number is due. Numbers start at 0.
    fn at(self, number: u64) -> Instant {
        let ticks = (number * TICKS_PER_SECOND).div_ceil(self.per_second);
        self.began + Duration::from_micros(ticks * TICK.as_micros() as u64)
    }

    /// Returns the number of requests that are due at or before `moment`.
    fn until(self, moment: Instant) -> u64 {
        let elapsed = moment.saturating_duration_since(self.began);
        let ticks = (elapsed.as_micros() / TICK.as_micros()) as u64;
        ticks * self.per_second / TICKS_PER_SECOND + 1
    }
}

#[cfg(test)]
mod tests {
    use tokio::task::{LocalSet, yield_now};

    use super::*;

    #[test]
    fn arrivals_follow_the_configured_rate() {
        for per_second in [1, 3, 999, 10_000, 12_345, 1_000_000] {
            let arrivals = Arrivals { began: Instant::now(), per_second };
            assert_eq!(arrivals.at(0), arrivals.began);
            assert_eq!(arrivals.at(7 * per_second), arrivals.began + Duration::from_secs(7));
            for number in (0..3 * per_second).step_by(1 + per_second as usize / 100) {
                let due = arrivals.at(number);
                assert!(
                    arrivals.until(due) > number,
                    "{per_second}: number {number} is due when it is due"
                );
                let before = due.checked_sub(Duration::from_nanos(1)).expect("no clock begins now");
                assert!(
                    number == 0 || arrivals.until(before) <= number,
                    "{per_second}: and not before"
                );
            }
        }
    }

    #[tokio::test]
    async fn stalled_client_skips_no_scheduled_request() {
        let load = async {
            let pace = Pace::start(Some(1000)).expect("the system has timers");
            let first = pace.turn().await.expect("the load goes on");
            // Block the whole thread, so that no client takes a request, as if the server had
            // stalled.
            while first.elapsed() < Duration::from_millis(50) {
                std::hint::spin_loop();
            }
            for number in 1..=50 {
                let due = pace.turn().await.expect("the load goes on");
                assert_eq!(due, first + Duration::from_millis(number));
            }
            let late_us = pace.late_us().expect("an open loop");
            assert_eq!(late_us.len(), 51);
            assert!(
                late_us.max() >= 49_000,
                "the second one was due after a millisecond: {}",
                late_us.max()
            );
        };
        LocalSet::new().run_until(load).await;
    }

    #[tokio::test]
    async fn overdue_requests_are_still_sent_after_the_end() {
        let load = async {
            let pace = Pace::start(Some(1000)).expect("the system has timers");
            let first = pace.turn().await.expect("the load goes on");
            while first.elapsed() < Duration::from_millis(20) {
                yield_now().await;
            }
            pace.end();
            let unsent = pace.unsent();
            assert!(unsent.len() >= 19, "{}", unsent.len());
            for due in unsent {
                assert_eq!(pace.turn().await, Some(due));
            }
            assert_eq!(pace.turn().await, None, "the load is over");
            assert!(pace.unsent().is_empty());
        };
        LocalSet::new().run_until(load).await;
    }

    #[tokio::test]
    async fn a_closed_loop_is_always_ready_until_its_end() {
        let pace = Pace::start(None).expect("it needs no timer");
        assert!(pace.turn().await.is_some());
        pace.end();
        assert_eq!(pace.turn().await, None);
    }
}
