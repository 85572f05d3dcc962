//! Tests of the delays and refusals of writes at a rate.

use futures_util::future::join_all;
use tenure_store::{DeleteRangeRequest, PutRequest, QuotaCommand, Store, Work};
use tokio::time::{Duration, Instant, timeout};

use super::*;

const ANN: Payer<'_> = Payer { name: "ann", secret: 0 };

fn rates(count: Option<u64>, bytes: Option<u64>) -> WriteRates {
    let mut store = Store::new();
    let rate = QuotaCommand::SetRate("ann".into(), QuotaLimits { count, bytes });
    let quota = QuotaCommand::SetQuota("/app/".into(), QuotaLimits { count: Some(9), bytes: None });
    for (index, command) in [(1, rate), (2, quota)] {
        store.apply(index, &Command::Quotas(command)).result.expect("it is valid");
    }
    let rates = WriteRates::default();
    rates.set(store.quotas());
    rates
}

fn put(key: &'static str, bytes: usize) -> Command {
    let value = vec![0; bytes].into();
    Command::put(PutRequest { key: key.into(), value, ..PutRequest::default() })
}

fn delete(key_bytes: usize) -> Command {
    let key = vec![1; key_bytes].into();
    Command::delete_range(DeleteRangeRequest { key, ..DeleteRangeRequest::default() })
}

/// Pays for a write, and returns its delay in whole seconds; `None` if it was rejected.
async fn delay_s(rates: &WriteRates, payer: Payer<'_>, command: &Command) -> Option<u64> {
    let began = Instant::now();
    if let Some(mut bill) = rates.bill(Some(payer), command) {
        rates.pay(&mut bill, Cost::estimate(command, None)).await.ok()?;
    }
    Some(began.elapsed().as_secs_f64().round() as u64)
}

#[tokio::test(start_paused = true)]
async fn writes_above_the_rate_wait_and_then_are_rejected() {
    let rates = rates(Some(1), None);
    let command = put("k", 1);
    let delays = join_all([(); 5].map(|()| delay_s(&rates, ANN, &command))).await;
    assert_eq!(delays, [Some(0), Some(1), Some(2), None, None]);
    assert_eq!(rates.refusals().1, 2);
}

#[tokio::test(start_paused = true)]
async fn large_deletes_wait_for_the_rate_and_small_ones_pass_in_debt() {
    let rates = rates(None, Some(1_000_000));
    let large = delete(1_000_000);
    let delays = join_all([(); 5].map(|()| delay_s(&rates, ANN, &large))).await;
    assert_eq!(delays, [0, 1, 2, 3, 4].map(Some));
    delay_s(&rates, ANN, &put("k", 30_000_000)).await;
    let small = delete(10);
    let delays = join_all([(); 22].map(|()| delay_s(&rates, ANN, &small))).await;
    assert_eq!(delays[19..], [Some(0), Some(30), Some(30)]);
}

#[tokio::test(start_paused = true)]
async fn a_low_estimate_becomes_a_debt_and_a_high_one_is_refunded() {
    let rates = rates(None, Some(1000));
    for (estimated, counted, expected_s) in [(0, 5000, 5), (50_000, 2000, 2)] {
        let command = put("k", 0);
        let estimate = Cost::estimate(&command, None);
        let with = |added_bytes| estimate.settled(Work { added_bytes, ..Work::default() });
        let mut bill = rates.bill(Some(ANN), &command).expect("there is a rate");
        rates.pay(&mut bill, with(estimated)).await.expect("nobody waits");
        bill.is_proposed = true;
        bill.settle(with(counted));
        assert_eq!(delay_s(&rates, ANN, &command).await, Some(expected_s));
    }
}

#[tokio::test(start_paused = true)]
async fn neither_an_impostor_nor_a_cancelled_write_uses_up_the_rate() {
    let rates = rates(None, Some(10_000));
    let large = put("k", 1_000_000);
    assert_eq!(delay_s(&rates, Payer { secret: 7, ..ANN }, &large).await, Some(0));
    assert_eq!(delay_s(&rates, ANN, &put("k", 20_000)).await, Some(0));
    assert!(timeout(Duration::from_secs(1), delay_s(&rates, ANN, &large)).await.is_err());
    assert_eq!(delay_s(&rates, ANN, &put("k", 1)).await, Some(1));
}

#[tokio::test(start_paused = true)]
async fn a_growth_rate_limits_only_its_prefix_and_a_higher_one_shortens_the_debt() {
    let rates = rates(Some(1000), None);
    let bob = Payer { name: "bob", secret: 0 };
    rates.set_growth_rates(|_| Some(1000));
    assert_eq!(delay_s(&rates, bob, &put("/app/k", 50_000)).await, Some(0));
    assert_eq!(delay_s(&rates, bob, &put("/apq/k", 50_000)).await, Some(0));
    rates.set_growth_rates(|_| Some(10_000));
    assert_eq!(delay_s(&rates, bob, &put("/app/k", 1)).await, Some(5));
}

#[tokio::test(start_paused = true)]
async fn a_write_that_is_never_proposed_keeps_only_its_first_estimate() {
    let rates = rates(None, Some(1000));
    let command = put("k", 1840);
    let first = Cost::estimate(&command, None);
    let mut bill = rates.bill(Some(ANN), &command).expect("there is a rate");
    for cost in [first, first.settled(Work { added_bytes: 1 << 20, ..Work::default() })] {
        rates.pay(&mut bill, cost).await.expect("nobody else waits");
    }
    drop(bill);
    assert_eq!(delay_s(&rates, ANN, &command).await, Some(0));
}

#[tokio::test(start_paused = true)]
async fn a_free_delete_is_not_refunded() {
    let rates = rates(None, Some(1000));
    delay_s(&rates, ANN, &put("k", 9840)).await;
    let command = delete(3000);
    for _ in 0..10 {
        let mut bill = rates.bill(Some(ANN), &command).expect("there is a rate");
        rates.pay(&mut bill, Cost::estimate(&command, None)).await.expect("it is a delete");
        bill.is_proposed = true;
        bill.settle(Cost::default());
    }
    assert_eq!(delay_s(&rates, ANN, &put("k", 1)).await, Some(10));
}
