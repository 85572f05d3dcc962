//! Tests of the controller, with a log that executes writes at a given speed.

use std::collections::VecDeque;

use proptest::collection::vec;
use proptest::prelude::*;
use tenure_net::DelaySample;
use tenure_store::{DeleteRangeRequest, PutRequest, QuotaCommand, Store};

use super::window::{MAX_BYTES, share_bytes};
use super::*;

const ANN: Payer<'_> = Payer { name: "ann", secret: 0 };
const SECOND: Duration = Duration::from_secs(1);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(7);
const MB: usize = 1_000_000;

/// A write, and what becomes of it if it is admitted.
#[derive(Clone)]
struct Request {
    client: ClientId,
    payer: Option<Payer<'static>>,
    command: Command,
    estimate: Cost,
    outcome: Outcome,
    timeout: Option<Duration>,
}

impl Request {
    fn new(command: Command, added_bytes: usize) -> Request {
        let estimate = Cost::estimate(&command, None);
        let outcome = Outcome::Executed(work(added_bytes));
        Request { client: from(1, 1), payer: None, command, estimate, outcome, timeout: None }
    }

    fn by(self, client: ClientId) -> Request {
        Request { client, ..self }
    }

    fn of_ann(self) -> Request {
        Request { payer: Some(ANN), ..self }
    }

    fn estimated(self, added_bytes: usize) -> Request {
        Request { estimate: self.estimate.settled(work(added_bytes)), ..self }
    }
}

fn work(added_bytes: usize) -> Work {
    Work { added_bytes: added_bytes as u64, ..Work::default() }
}

fn from(host: u8, connection: u64) -> ClientId {
    ClientId { user: None, host: Some([10, 0, 0, host].into()), connection }
}

fn put_to(key: &'static str, bytes: usize) -> Request {
    static VALUE: [u8; MB] = [0; MB];
    let value = Bytes::from_static(&VALUE[..bytes]);
    Request::new(Command::put(PutRequest { key: key.into(), value, ..Default::default() }), bytes)
}

fn put(bytes: usize) -> Request {
    put_to("k", bytes)
}

fn delete(key_bytes: usize) -> Request {
    let key = vec![1; key_bytes].into();
    Request::new(Command::delete_range(DeleteRangeRequest { key, ..Default::default() }), 0)
}

/// A controller, and a log that completes each write after the previous one.
struct Member {
    controller: Controller,
    now: Instant,
    /// The time that the log takes for one byte of a write's counted cost.
    byte_time: Duration,
    waiting: BTreeMap<WriteId, (usize, Outcome, Cost)>,
    log: VecDeque<(Instant, usize, Admitted, Outcome)>,
    applied: u64,
    /// The time at which each write has ended, with the limit that has refused it.
    ends: Vec<Option<(Instant, Option<Limit>)>>,
}

impl Member {
    fn new(bytes_per_s: u32) -> Member {
        let now = Instant::now();
        Member {
            controller: Controller::new(now, SECOND, REQUEST_TIMEOUT),
            now,
            byte_time: SECOND / bytes_per_s,
            waiting: BTreeMap::new(),
            log: VecDeque::new(),
            applied: 0,
            ends: Vec::new(),
        }
    }

    /// Creates a fast member with a rate for Ann, and a quota for `/app/`.
    fn with_rate(count: Option<u64>, bytes: Option<u64>) -> Member {
        let mut store = Store::new();
        let rate = QuotaCommand::SetRate(ANN.name.into(), QuotaLimits { count, bytes });
        let keys = QuotaLimits { count: Some(9), bytes: None };
        for (index, command) in [(1, rate), (2, QuotaCommand::SetQuota("/app/".into(), keys))] {
            store.apply(index, &Command::Quotas(command)).result.expect("it is valid");
        }
        let mut member = Member::new(1_000_000_000);
        member.controller.set_rates(member.now, RateTable::default().with_quotas(store.quotas()));
        member
    }

    fn set_growth(&mut self, bytes_per_s: u64) {
        let table = self.controller.rates().with_growth(|_| Some(bytes_per_s));
        self.controller.set_rates(self.now, table);
        self.decide();
    }

    /// Returns the number of the write.
    fn send(&mut self, request: &Request) -> usize {
        let Request { client, payer, ref command, estimate, outcome, timeout } = *request;
        let bill = self.controller.rates().bill(payer, command, Cost::estimate(command, None));
        let number = self.ends.len();
        self.ends.push(None);
        let write = Write::new(client, estimate, bill.as_ref(), timeout.map(|it| self.now + it));
        match self.controller.arrive(self.now, write) {
            Ok(admitted) => self.propose(admitted, number, outcome, estimate),
            Err(id) => drop(self.waiting.insert(id, (number, outcome, estimate))),
        }
        self.decide();
        number
    }

    fn cancel_newest(&mut self) {
        if let Some((id, (number, ..))) = self.waiting.pop_last() {
            self.controller.cancel(self.now, id);
            self.ends[number] = Some((self.now, None));
            self.decide();
        }
    }

    fn propose(&mut self, admitted: Admitted, number: usize, outcome: Outcome, estimate: Cost) {
        let begins = self.log.back().map_or(self.now, |&(ends, ..)| ends);
        let ends = match outcome {
            Outcome::Executed(work) => {
                begins + self.byte_time * share_bytes(&estimate.settled(work)) as u32
            }
            Outcome::NotExecuted => begins,
            Outcome::Unknown => begins.max(self.now + REQUEST_TIMEOUT),
        };
        self.log.push_back((ends, number, admitted, outcome));
    }

    fn decide(&mut self) {
        while let Some((id, decision)) = self.controller.poll(self.now) {
            let (number, outcome, estimate) = self.waiting.remove(&id).expect("it waits");
            match decision {
                Ok(admitted) => self.propose(admitted, number, outcome, estimate),
                Err(limit) => self.ends[number] = Some((self.now, Some(limit))),
            }
        }
    }

    /// Advances to the next completion or deadline, and returns whether there is one.
    fn step(&mut self) -> bool {
        let completes = self.log.front().map(|&(ends, ..)| ends);
        let next = completes.into_iter().chain(self.controller.next_deadline()).min();
        let Some(next) = next else { return false };
        self.now = self.now.max(next);
        if completes == Some(next) {
            let (_, number, admitted, outcome) = self.log.pop_front().expect("it is there");
            self.applied += 1;
            self.controller.complete(
                self.now,
                &admitted,
                outcome,
                Measured { applied: self.applied, ..Measured::default() },
            );
            self.ends[number] = Some((self.now, None));
        }
        self.decide();
        true
    }

    /// Sends writes at once, and returns the latency of each, or the limit that has refused it.
    fn run(&mut self, request: &Request, count: usize) -> Vec<Result<Duration, Limit>> {
        let began = self.now;
        let numbers: Vec<_> = (0..count).map(|_| self.send(request)).collect();
        let await_end = |number: usize| {
            while self.ends[number].is_none() {
                assert!(self.step(), "a write waits for nothing");
            }
            let (ended, limit) = self.ends[number].expect("it has ended");
            limit.map_or(Ok(ended - began), Err)
        };
        numbers.into_iter().map(await_end).collect()
    }

    /// Like [`Self::run`], in whole seconds.
    fn delays_s(&mut self, request: &Request, count: usize) -> Vec<Result<u64, Limit>> {
        let rounded = |latency: Duration| latency.as_secs_f64().round() as u64;
        self.run(request, count).into_iter().map(|latency| latency.map(rounded)).collect()
    }

    fn delay_s(&mut self, request: &Request) -> u64 {
        self.delays_s(request, 1)[0].expect("it is not refused")
    }
}

#[test]
fn a_burst_of_any_length_is_served_at_the_speed_of_the_log() {
    let latencies = Member::new(10_000_000).run(&put(MB), 600);
    assert!(latencies.iter().all(Result::is_ok));
    assert_eq!(latencies[599].map(|latency| latency.as_secs()), Ok(60));
}

#[test]
fn under_a_lasting_overload_the_log_works_for_clients_that_still_wait() {
    // The log takes five writes a second, and the client sends ten.
    let mut member = Member::new(5 * share_bytes(&put(4000).estimate) as u32);
    let request = Request { timeout: Some(3 * SECOND), ..put(4000) };
    let began = member.now;
    let sent_at = |number: usize| began + SECOND * number as u32 / 10;
    for number in 0..600 {
        while member.log.front().is_some_and(|&(ends, ..)| ends <= sent_at(number)) {
            member.step();
        }
        member.now = sent_at(number);
        member.send(&request);
    }
    let is_in_time = |number: &usize| {
        member.ends[*number].is_some_and(|(ended, _)| ended <= sent_at(*number) + 3 * SECOND)
    };
    let in_time = (300..500).filter(is_in_time).count();
    assert!(in_time >= 50, "{in_time} of 200");
    while member.step() {}
    assert!(member.ends.iter().all(|end| matches!(end, Some((_, None)))), "none is refused");
}

#[test]
fn a_slow_disk_under_load_does_not_enlarge_the_window() {
    let mut window = window::Window::new(SECOND);
    let latency = SECOND / 5;
    let mut settle = |idle| {
        for _ in 0..100 {
            let bytes = window.bytes();
            let delay = Duration::ZERO;
            let sample = DelaySample { bytes, in_flight_bytes: bytes, delay, base_delay: latency };
            window.on_completed(sample, latency, idle);
        }
        window.bytes()
    };
    assert_eq!(settle(SECOND / 1000) >> 20, 1);
    assert_eq!(settle(latency), MAX_BYTES, "distance does");
}

#[test]
fn worst_case_estimates_never_leave_the_log_idle() {
    let mut member = Member::new(100_000_000);
    member.send(&put(100).by(from(2, 2)));
    let latencies = member.run(&put(100).estimated(500 * MB), 20);
    assert!(latencies[19].is_ok_and(|latency| latency < Duration::from_millis(1)));
}

#[test]
fn long_writes_leave_gaps_only_while_others_write() {
    let long = Request { outcome: Outcome::Executed(work(10 * MB)), ..put(1).estimated(10 * MB) };
    let mut member = Member::new(100_000_000);
    assert_eq!(member.delays_s(&long, 10)[9], Ok(1));

    let began = member.now;
    (0..10).for_each(|_| _ = member.send(&long));
    let mut delayed = 0;
    while !member.waiting.is_empty() {
        let latency = member.run(&put(100), 1)[0].expect("it is served");
        delayed += usize::from(latency > Duration::from_millis(1));
    }
    assert!(delayed <= 10);
    assert!((2..4).contains(&(member.now - began).as_secs()));
}

#[test]
fn writes_that_are_longer_than_their_estimates_do_not_starve_the_long_ones() {
    let mut member = Member::new(100_000_000);
    let underrated = Request { outcome: Outcome::Executed(work(3 * MB)), ..put(MB) };
    for _ in 0..500 {
        member.send(&underrated);
        member.send(&put(100));
    }
    member.run(&put(100).by(from(2, 2)), 1);
    assert_eq!(member.delays_s(&put(1).estimated(10 * MB).by(from(2, 2)), 3)[2], Ok(0));
}

#[test]
fn a_light_client_waits_for_one_window_whatever_the_backlog_and_the_link() {
    // On the slow link, the window may overshoot its delay of 750 ms while it first grows.
    for (bytes_per_s, size, limit_ms) in [(100_000_000, MB, 45), (100_000, 4000, 1100)] {
        for (connections, light) in [(1, from(1, 999)), (300, from(1, 999)), (300, from(2, 999))] {
            let mut member = Member::new(bytes_per_s);
            for number in 0..3000 {
                member.send(&put(size).by(from(1, number % connections)));
            }
            for _ in 0..50 {
                let latency = member.run(&put(100).by(light), 1)[0].expect("it is served");
                assert!(latency.as_millis() < limit_ms, "{latency:?} at {bytes_per_s} B/s");
            }
            assert!(!member.waiting.is_empty());
        }
    }
}

#[test]
fn a_light_tenant_is_admitted_while_others_hold_the_window() {
    let mut member = Member::new(1000);
    for _ in 0..10 {
        member.send(&put(MB));
    }
    member.send(&put(100).by(from(1, 2)));
    assert_eq!(member.waiting.len(), 10);
    member.send(&put(100).by(from(2, 3)));
    assert_eq!(member.waiting.len(), 10);
}

#[test]
fn hosts_get_equal_shares_whatever_their_connections() {
    let mut member = Member::new(100_000_000);
    for connection in 0..300 {
        member.send(&put(MB).by(from(1, connection)));
    }
    member.run(&put(MB).by(from(2, 999)), 50);
    assert!((95..=105).contains(&member.ends.iter().flatten().count()));
}

#[test]
fn waiting_writes_fail_only_when_none_was_executed_for_the_request_timeout() {
    let mut member = Member::new(1_000_000);
    let delays = member.delays_s(&Request { outcome: Outcome::Unknown, ..put(MB) }, 4);
    assert_eq!(delays[2..], [Err(Limit::Writes), Err(Limit::Writes)]);
    assert_eq!(member.delay_s(&put(100)), 0);
}

#[test]
fn writes_above_the_rate_wait_and_then_are_rejected() {
    let delays = Member::with_rate(Some(1), None).delays_s(&put(1).of_ann(), 5);
    assert_eq!(delays, [Ok(0), Ok(1), Ok(2), Err(Limit::WriteRate), Err(Limit::WriteRate)]);
}

#[test]
fn large_deletes_wait_for_the_rate_and_small_ones_pass_in_debt() {
    let mut member = Member::with_rate(None, Some(MB as u64));
    assert_eq!(member.delays_s(&delete(MB).of_ann(), 5), [0, 1, 2, 3, 4].map(Ok));
    member.delay_s(&Request { outcome: Outcome::Executed(work(30 * MB)), ..put(1).of_ann() });
    assert_eq!(member.delays_s(&delete(10).of_ann(), 22)[19..], [0, 30, 30].map(Ok));
}

#[test]
fn only_counted_work_is_owed_whatever_the_estimate_and_the_outcome() {
    for estimate in [2000, 80 * MB] {
        for (outcome, debt_s) in
            [(Outcome::Executed(work(5000)), 5), (Outcome::Unknown, 0), (Outcome::NotExecuted, 0)]
        {
            let mut member = Member::with_rate(None, Some(1000));
            member.delay_s(&Request { outcome, ..put(2000).of_ann().estimated(estimate) });
            assert_eq!(member.delay_s(&put(1).of_ann()), debt_s);
        }
    }
}

#[test]
fn writes_that_cost_more_than_their_size_do_not_pass_the_rate_together() {
    let copy = Request { outcome: Outcome::Executed(work(MB)), ..put(1).of_ann().estimated(MB) };
    let delays = Member::with_rate(None, Some(MB as u64)).delays_s(&copy, 4);
    assert_eq!(delays, [0, 1, 2, 3].map(Ok));
}

#[test]
fn neither_an_impostor_nor_a_cancelled_write_uses_up_the_rate() {
    let mut member = Member::with_rate(None, Some(10_000));
    let impostor = Request { payer: Some(Payer { secret: 7, ..ANN }), ..put(MB) };
    assert_eq!(member.delay_s(&impostor), 0);
    assert_eq!(member.delay_s(&put(20_000).of_ann()), 0);
    member.send(&put(MB).of_ann());
    member.cancel_newest();
    assert_eq!(member.delay_s(&put(1).of_ann()), 2);
}

#[test]
fn a_growth_rate_limits_only_its_prefix_and_a_higher_one_shortens_the_debt() {
    let mut member = Member::with_rate(Some(1000), None);
    member.set_growth(1000);
    assert_eq!(member.delay_s(&put_to("/app/k", 50_000)), 0);
    assert_eq!(member.delay_s(&put_to("/apq/k", 50_000)), 0);
    member.set_growth(10_000);
    assert_eq!(member.delay_s(&put_to("/app/k", 1)), 5);
}

#[test]
fn a_put_with_an_unknown_outcome_counts_towards_the_growth_of_its_prefix() {
    let mut member = Member::with_rate(Some(1000), None);
    member.set_growth(1000);
    assert_eq!(
        member.delay_s(&Request { outcome: Outcome::Unknown, ..put_to("/app/k", 50_000) }),
        7
    );
    assert_eq!(member.delay_s(&put_to("/app/k", 1)), 43);
}

#[test]
fn a_free_delete_is_not_refunded() {
    let mut member = Member::with_rate(None, Some(1000));
    member.delay_s(&put(10_000).of_ann());
    member.run(&Request { outcome: Outcome::NotExecuted, ..delete(3000).of_ann() }, 10);
    assert_eq!(member.delay_s(&put(1).of_ann()), 10);
}

#[tokio::test(start_paused = true)]
async fn a_task_is_woken_at_its_rate_and_a_cancelled_one_leaves_nothing_behind() {
    let admission = Arc::new(WriteAdmission::new(SECOND, REQUEST_TIMEOUT));
    let rates = Member::with_rate(Some(1), None).controller.rates().clone();
    admission.set_rates(|_| rates.with_growth(|_| None));
    tokio::spawn(admission.clone().keep_time());
    let Request { client, command, estimate, .. } = put(1);
    let bill = admission.bill(Some(ANN), &command, estimate);
    let admit = || admission.admit(client, estimate, bill.as_deref(), None);
    let began = Instant::now();
    admit().await.expect("nobody waits").complete(Ok(work(1)));
    assert!(timeout_at(began + SECOND / 2, admit()).await.is_err());
    let refused = admit().await.expect("it is the next");
    assert_eq!(began.elapsed().as_millis(), 900);
    refused.complete(Err(Failure::NoLeader));
    drop(admit().await.expect("the refused write was refunded"));
    assert_eq!((began.elapsed().as_millis(), admission.usage().used), (900, 0));
}

#[derive(Clone, Debug)]
enum Step {
    Send { host: u8, has_rate: bool, size: usize, estimate: usize, outcome: u8, count: usize },
    Cancel,
    SetGrowth(u64),
    Advance(usize),
}

fn step() -> impl Strategy<Value = Step> {
    let size = || prop_oneof![1..200_usize, 1..MB];
    let send = (0..12_u8, any::<bool>(), size(), size(), 0..12_u8, 1..20_usize);
    let send = send.prop_map(|(host, has_rate, size, estimate, outcome, count)| Step::Send {
        host,
        has_rate,
        size,
        estimate: estimate * 3,
        outcome,
        count,
    });
    prop_oneof![
        4 => send,
        2 => Just(Step::Cancel),
        1 => (1000..100_000_000_u64).prop_map(Step::SetGrowth),
        3 => (1..30_usize).prop_map(Step::Advance),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]

    #[test]
    fn little_is_in_flight_and_every_write_ends_and_leaves_nothing_behind(
        steps in vec(step(), 1..60),
    ) {
        let mut member = Member::with_rate(Some(500), Some(MB as u64));
        for step in steps {
            match step {
                Step::Send { host, has_rate, size, estimate, outcome, count } => {
                    let put = if host % 2 == 0 { put(size) } else { put_to("/app/k", size) };
                    let mut request = put.by(from(host, host.into())).estimated(estimate);
                    request.payer = has_rate.then_some(ANN);
                    request.outcome = match outcome {
                        0 => Outcome::Unknown,
                        1 => Outcome::NotExecuted,
                        _ => request.outcome,
                    };
                    (0..count).for_each(|_| _ = member.send(&request));
                }
                Step::Cancel => member.cancel_newest(),
                Step::SetGrowth(bytes_per_s) => member.set_growth(bytes_per_s),
                Step::Advance(count) => (0..count).for_each(|_| _ = member.step()),
            }
            prop_assert!(member.controller.in_flight_bytes() < 3 * MAX_BYTES);
        }
        while member.step() {}
        prop_assert!(member.ends.iter().all(Option::is_some));
        prop_assert_eq!(member.controller.in_flight_bytes(), 0);
        prop_assert_eq!(member.delay_s(&put_to("/app/k", 1).of_ann()), 0);
    }
}
