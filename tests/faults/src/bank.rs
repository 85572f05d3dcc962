//! The clients of the SQLite example, and their checks.
//!
//! Each client has an account, into which it deposits 1 again and again. It repeats a deposit with
//! the same idempotency key, at any member, until it gets a response. So the balance must always be
//! the number of deposits: a lost one makes it lower, and a repeated one higher.

use std::cell::Cell;
use std::time::Duration;

use http_body_util::BodyExt;
use hyper::{Request, StatusCode};
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use tenure_workload::{RETRY_DELAY, Random, Recorder, Report, Rule, TIMEOUT};
use tokio::time::{sleep, timeout};

use crate::client::connect_tcp;

/// The token of the admin routes.
pub(crate) const TOKEN: &str = "faults";
pub(crate) const ACCOUNTS: usize = 8;
/// The pause between two requests of one client.
const PACE: Duration = Duration::from_millis(25);
/// Maximum time for all attempts of one deposit. No round of faults lasts as long.
const DEPOSIT_BOUND: Duration = Duration::from_mins(2);

/// The state that all clients share.
pub(crate) struct Bank<'a> {
    pub(crate) ports: Vec<u16>,
    pub(crate) recorder: &'a Recorder,
    pub(crate) report: Report,
    /// The number of acknowledged deposits into each account.
    pub(crate) acknowledged: [Cell<i64>; ACCOUNTS],
    pub(crate) is_over: Cell<bool>,
}

impl Bank<'_> {
    /// Runs the client of `account`. It stops only when it has no deposit in flight.
    pub(crate) async fn run_client(&self, account: usize, mut random: Random) {
        while !self.is_over.get() {
            let deposit = self.deposit(account, &mut random);
            self.report
                .within(DEPOSIT_BOUND, Rule::WaitingEnds, "a deposit succeeds", deposit)
                .await;
            if random.percent(30) {
                self.check_balances(random.pick(&self.ports), 1).await;
            }
            sleep(PACE).await;
        }
    }

    async fn deposit(&self, account: usize, random: &mut Random) {
        let expected = self.acknowledged[account].get() + 1;
        let command = if expected == 1 {
            json!({"Open": {"id": account, "name": account.to_string(), "balance": 1}})
        } else {
            json!({"Deposit": {"account": account, "amount": 1}})
        };
        let key = format!("{account}-{expected}");
        // Some acknowledged deposits are repeated too, as if the response had been lost.
        loop {
            let called_us = self.recorder.now_us();
            let request = Request::post("/commands").header("Idempotency-Key", &key);
            match send(random.pick(&self.ports), request, command.to_string()).await {
                None | Some((StatusCode::SERVICE_UNAVAILABLE, _)) => sleep(RETRY_DELAY).await,
                Some((status, body)) => {
                    let what = || format!("the deposit {key} has the response {status}, {body}");
                    self.report.require(
                        body["balance"] == expected,
                        Rule::ExecutedAtMostOnce,
                        what,
                    );
                    self.acknowledged[account].set(expected);
                    self.recorder.on_write(called_us);
                    if !random.percent(10) {
                        return;
                    }
                }
            }
        }
    }

    /// Checks that a read has all acknowledged deposits, and at most `in_flight` more for each
    /// account. Returns `None` if the read fails.
    pub(crate) async fn check_balances(&self, port: u16, in_flight: i64) -> Option<()> {
        let before = self.acknowledged.each_ref().map(Cell::get);
        let found = balances(port).await?;
        for account in 0..ACCOUNTS {
            let allowed = before[account]..=self.acknowledged[account].get() + in_flight;
            let balance = found[account];
            let what = || format!("the account {account} has {balance}, instead of {allowed:?}");
            self.report.require(allowed.contains(&balance), Rule::ReadSeesWrites, what);
        }
        Some(())
    }
}

/// Reads all balances linearizably. An account that is not open has 0.
pub(crate) async fn balances(port: u16) -> Option<[i64; ACCOUNTS]> {
    let mut balances = [0; ACCOUNTS];
    for row in get(port, "/balances").await?.as_array()? {
        *balances.get_mut(row["account"].as_u64()? as usize)? = row["balance"].as_i64()?;
    }
    Some(balances)
}

/// Returns the term in which the member `name` leads, if it does.
pub(crate) async fn led_term(port: u16, name: &str) -> Option<u64> {
    let response = get(port, "/admin/leader").await?;
    if response["leader"]["name"] == name { response["term"].as_u64() } else { None }
}

/// Returns the ids of all members.
pub(crate) async fn member_ids(port: u16) -> Option<Vec<Value>> {
    let response = get(port, "/admin/members").await?;
    Some(response["members"].as_array()?.iter().map(|member| member["id"].clone()).collect())
}

async fn get(port: u16, path: &str) -> Option<Value> {
    let (status, body) = send(port, Request::get(path), String::new()).await?;
    status.is_success().then_some(body)
}

/// Sends a request on a new connection. Returns `None` if no complete response arrives in time.
async fn send(
    port: u16,
    request: hyper::http::request::Builder,
    body: String,
) -> Option<(StatusCode, Value)> {
    let request = request
        .header("Host", "bank")
        .header("Authorization", format!("Bearer {TOKEN}"))
        .header("Content-Type", "application/json");
    let exchange = async {
        let stream = TokioIo::new(connect_tcp(port).await?);
        let (mut sender, connection) = hyper::client::conn::http1::handshake(stream).await.ok()?;
        tokio::spawn(connection);
        let response = sender.send_request(request.body(body).ok()?).await.ok()?;
        let status = response.status();
        let bytes = response.into_body().collect().await.ok()?.to_bytes();
        Some((status, serde_json::from_slice(&bytes).unwrap_or_default()))
    };
    timeout(TIMEOUT, exchange).await.ok()?
}
