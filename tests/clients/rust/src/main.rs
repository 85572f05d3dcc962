//! Tests the crate `etcd-client` against a cluster whose leader is killed repeatedly.
//! `tests/clients/driver.py` runs this program.
//!
//! The crate uses etcd's Lock and Election services, so the waiting is done in the server. It
//! leaves two tasks to its users, which this program implements: resuming a watch after an error,
//! and renewing a lease periodically.

use std::cell::Cell;
use std::error::Error as _;
use std::rc::Rc;
use std::time::{Duration, Instant};

use etcd_client::{
    Certificate, Client, Compare, CompareOp, ConnectOptions, DeleteOptions, Error, EventType,
    GetOptions, LockOptions, ProclaimOptions, PutOptions, TlsOptions, Txn, TxnOp, TxnOpResponse,
    WatchOptions,
};
use tokio::io::{AsyncBufReadExt, BufReader, Lines, Stdin, stdin};
use tokio::sync::{Mutex, mpsc};
use tokio::task::{JoinHandle, JoinSet, LocalSet, spawn_local};
use tonic::Code;

const WRITERS: usize = 8;
/// The number of writes per writer, and of lock acquisitions per contender, before the leader is
/// killed and again afterwards.
const ROUNDS: usize = 50;
/// The TTL of leases, in seconds.
const TTL: i64 = 5;

/// A handle to `tests/clients/driver.py`, which kills the leader on request. Requests are
/// written to standard output, and the driver's confirmations are read from standard input.
#[derive(Clone)]
struct Killer(Rc<Mutex<Lines<BufReader<Stdin>>>>);

impl Killer {
    /// Has the driver kill and restart the leader, and waits until that is done. The restarted
    /// member may not serve requests yet.
    async fn kill_leader(&self) {
        println!("kill");
        let response = self.0.lock().await.next_line().await.expect("standard input can be read");
        assert_eq!(response.as_deref(), Some("killed"));
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() {
    // A panic in any task must end the program, because other tasks may be waiting for that task.
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        report(panic);
        std::process::exit(1);
    }));

    LocalSet::new().run_until(check_all()).await;
    // Returning could block: the runtime's shutdown waits for a thread that reads standard input.
    std::process::exit(0);
}

async fn check_all() {
    let endpoints: Vec<String> =
        std::env::args().nth(1).expect("endpoints").split(',').map(str::to_owned).collect();
    let killer = Killer(Rc::new(Mutex::new(BufReader::new(stdin()).lines())));
    let client = connect(&endpoints).await;
    if std::env::var_os("SUITE_EXPIRY").is_some() {
        return check_expiry(client, &killer).await;
    }
    if std::env::var_os("CUT_OFF").is_some() {
        return check_cut_off(client, &killer).await;
    }
    check_keys(client.clone()).await;
    let changes = check_watches(&client, &endpoints, &killer).await;
    check_leases(client.clone(), &killer).await;
    let turns = check_lock(&client, &killer).await;
    check_election(client, &killer).await;
    let watchers = endpoints.len() + 1;
    println!(
        "keys, {changes} changes seen by {watchers} watchers, leases, a lock held {turns} times, \
         an election: passed"
    );
}

async fn connect(endpoints: &[String]) -> Client {
    let options = std::env::var_os("SUITE_CA").map(|ca| {
        let ca = Certificate::from_pem(std::fs::read(ca).expect("the certificate can be read"));
        let password = std::env::var("SUITE_PASSWORD").expect("a password");
        let user = std::env::var("SUITE_USER").expect("a user");
        let options = ConnectOptions::new().with_tls(TlsOptions::new().ca_certificate(ca));
        options.with_user(user, password).with_auto_token_refresh(true)
    });
    Client::connect(endpoints, options).await.expect("the members serve")
}

fn is_about_token(message: &str) -> bool {
    ["invalid auth token", "revision of auth store is old"]
        .iter()
        .any(|text| message.contains(text))
}

/// Sleeps briefly before a retry. Panics unless the error is explained by a killed leader or, in
/// the token expiry test, by an invalid token.
async fn pause_after(error: Error) {
    let explained = match &error {
        // The crate does not authenticate again for a stream, nor after a change of roles. Such
        // errors last until `check_expiry` refreshes the token.
        Error::GRpcStatus(status)
            if std::env::var_os("SUITE_EXPIRY").is_some() && is_about_token(status.message()) =>
        {
            true
        }
        // A status with a source does not come from a server: tonic creates it, with one of several
        // codes, when a connection breaks.
        Error::GRpcStatus(status) => {
            status.code() == Code::Unavailable || status.source().is_some()
        }
        _ => false,
    };
    assert!(explained, "an error that a killed leader does not explain: {error:?}");
    tokio::time::sleep(Duration::from_millis(10)).await;
}

/// Repeats an operation for as long as it fails because the leader was killed or is still
/// restarting. The operation must be safe to repeat.
async fn retry<T>(mut operation: impl AsyncFnMut() -> Result<T, Error>) -> T {
    loop {
        match operation().await {
            Ok(response) => return response,
            Err(error) => pause_after(error).await,
        }
    }
}

async fn check_keys(mut client: Client) {
    let first = client.put("keys/a", "1", None).await.unwrap().header().unwrap().revision();
    let second = client.put("keys/a", "2", Some(PutOptions::new().with_prev_key())).await.unwrap();
    assert_eq!(second.prev_key().unwrap().value(), b"1");
    assert_eq!(second.header().unwrap().revision(), first + 1);

    let txn = Txn::new()
        .when([
            Compare::value("keys/a", CompareOp::Equal, "2"),
            Compare::version("keys/b", CompareOp::Equal, 0),
        ])
        .and_then([TxnOp::put("keys/b", "3", None), TxnOp::get("keys/b", None)])
        .or_else([TxnOp::get("keys/a", None)]);
    let response = client.txn(txn).await.unwrap();
    assert!(response.succeeded());
    let get = &response.op_responses()[1];
    assert!(matches!(get, TxnOpResponse::Get(found) if found.kvs()[0].value() == b"3"));

    let all = client.get("keys/", Some(GetOptions::new().with_prefix())).await.unwrap();
    assert_eq!(all.kvs().iter().map(|each| each.value()).collect::<Vec<_>>(), [b"2", b"3"]);
    let past = client.get("keys/a", Some(GetOptions::new().with_revision(first))).await.unwrap();
    assert_eq!(past.kvs()[0].value(), b"1");
    let deleted = client.delete("keys/", Some(DeleteOptions::new().with_prefix())).await.unwrap();
    assert_eq!(deleted.deleted(), 2);
    assert_eq!(client.get("keys/a", None).await.unwrap().count(), 0);
}

/// Creates a key, with retries. The put is conditional, so a retry changes nothing if an earlier
/// attempt was executed but its response was lost.
async fn write_once(client: &mut Client, key: String) {
    let txn = Txn::new()
        .when([Compare::create_revision(key.clone(), CompareOp::Equal, 0)])
        .and_then([TxnOp::put(key, "", None)]);
    retry(async || client.txn(txn.clone()).await).await;
}

/// A watch event: its type, its key, and its revision.
type Change = (EventType, String, i64);

/// Spawns a task that watches `prefix` for changes after `revision`, and returns a channel of those
/// changes. After an error, the task resumes the watch from the last event received.
fn watch(
    mut client: Client,
    prefix: &'static str,
    mut revision: i64,
) -> mpsc::UnboundedReceiver<Change> {
    let (sender, receiver) = mpsc::unbounded_channel();
    spawn_local(async move {
        loop {
            let options = WatchOptions::new().with_prefix().with_start_revision(revision + 1);
            let mut responses = match client.watch(prefix, Some(options)).await {
                Ok(responses) => responses,
                Err(error) => {
                    pause_after(error).await;
                    continue;
                }
            };
            loop {
                match responses.message().await {
                    Ok(response) => {
                        let response = response.expect("a watch does not end without an error");
                        if is_about_token(response.cancel_reason()) {
                            tokio::time::sleep(Duration::from_millis(100)).await;
                            break;
                        }
                        assert!(!response.canceled(), "{response:?}");
                        for event in response.events() {
                            let pair = event.kv().expect("an event has a key");
                            revision = pair.mod_revision();
                            let change =
                                (event.event_type(), pair.key_str().unwrap().to_owned(), revision);
                            if sender.send(change).is_err() {
                                return;
                            }
                        }
                    }
                    Err(error) => {
                        pause_after(error).await;
                        break;
                    }
                }
            }
        }
    });
    receiver
}

/// Reads changes up to the key `watch/end` and checks their order. Returns the number of changes
/// seen from each writer.
async fn watch_to_end(mut changes: mpsc::UnboundedReceiver<Change>) -> [usize; WRITERS] {
    let mut seen = [0; WRITERS];
    let mut last = 0;
    loop {
        let (_, key, revision) = changes.recv().await.unwrap();
        assert!(revision > last, "revision {revision} after {last}");
        last = revision;
        let mut path = key.split('/').skip(1);
        let writer = path.next().unwrap();
        if writer == "end" {
            return seen;
        }
        let due = &mut seen[writer.parse::<usize>().unwrap()];
        assert_eq!(path.next().unwrap(), due.to_string(), "{key} came when another one was due");
        *due += 1;
    }
}

/// Checks that watchers see every change exactly once and in order while the leader is killed.
/// There is one watcher per member, and one that may use any member. Returns the number of changes.
async fn check_watches(client: &Client, endpoints: &[String], killer: &Killer) -> usize {
    let mut client = client.clone();
    let revision = client.put("start", "", None).await.unwrap().header().unwrap().revision();
    let mut watchers = vec![watch(client.clone(), "watch/", revision)];
    for endpoint in endpoints {
        watchers.push(watch(connect(std::slice::from_ref(endpoint)).await, "watch/", revision));
    }

    let killed = Rc::new(Cell::new(false));
    let mut writing = JoinSet::new();
    for writer in 0..WRITERS {
        let mut client = client.clone();
        let killer = killer.clone();
        let killed = killed.clone();
        writing.spawn_local(async move {
            let mut written = 0;
            let mut after = 0;
            while after < ROUNDS {
                write_once(&mut client, format!("watch/{writer}/{written}")).await;
                written += 1;
                after += usize::from(killed.get());
                if writer == 0 && written == ROUNDS {
                    let killer = killer.clone();
                    let killed = killed.clone();
                    spawn_local(async move {
                        killer.kill_leader().await;
                        killed.set(true);
                    });
                }
            }
            (writer, written)
        });
    }
    let mut written = [0; WRITERS];
    for (writer, count) in writing.join_all().await {
        written[writer] = count;
    }
    write_once(&mut client, "watch/end".to_owned()).await;
    for watcher in watchers {
        assert_eq!(watch_to_end(watcher).await, written);
    }
    written.iter().sum()
}

async fn grant(client: &mut Client) -> i64 {
    retry(async || client.lease_grant(TTL, None).await).await.id()
}

async fn put_with_lease(client: &mut Client, key: &str, lease: i64) -> i64 {
    let options = PutOptions::new().with_lease(lease);
    retry(async || client.put(key, "", Some(options.clone())).await)
        .await
        .header()
        .unwrap()
        .revision()
}

/// Spawns a task that renews a lease every second until the task is aborted.
fn keep_alive(mut client: Client, lease: i64) -> JoinHandle<()> {
    spawn_local(async move {
        loop {
            let renewed: Result<(), Error> = async {
                let (mut keeper, mut responses) = client.lease_keep_alive(lease).await?;
                loop {
                    // If the stream is broken, reading the response reports the cause.
                    let _ = keeper.keep_alive().await;
                    let response = responses
                        .message()
                        .await?
                        .expect("a stream of renewals does not end without an error");
                    assert!(response.ttl() > 0, "a lease that was kept alive has ended");
                    tokio::time::sleep(Duration::from_secs(1)).await;
                }
            }
            .await;
            pause_after(renewed.expect_err("only an error ends the renewals")).await;
        }
    })
}

/// Checks that, across a leader kill, a renewed lease survives and an unrenewed one expires, but
/// not before its TTL. The renewed lease is the older one, so without its renewals it would expire
/// first.
async fn check_leases(mut client: Client, killer: &Killer) {
    let kept = grant(&mut client).await;
    let began = Instant::now();
    let left = grant(&mut client).await;
    put_with_lease(&mut client, "lease/kept", kept).await;
    let revision = put_with_lease(&mut client, "lease/left", left).await;
    let mut changes = watch(client.clone(), "lease/", revision);
    let renewals = keep_alive(client.clone(), kept);

    killer.kill_leader().await;
    let (kind, key, _) = changes.recv().await.unwrap();
    assert_eq!((kind, key.as_str()), (EventType::Delete, "lease/left"));
    assert!(
        began.elapsed() >= Duration::from_secs(TTL as u64),
        "a lease ended after {:?}",
        began.elapsed()
    );
    assert!(retry(async || client.lease_time_to_live(kept, None).await).await.ttl() > 0);
    renewals.abort();
    retry(async || client.lease_revoke(kept).await).await;
    assert_eq!(changes.recv().await.unwrap().1, "lease/kept");
}

/// Checks mutual exclusion between two contenders for a lock, one of which holds it while the
/// cluster's leader is killed. Returns the number of acquisitions.
async fn check_lock(client: &Client, killer: &Killer) -> usize {
    let holders = Rc::new(Cell::new(0));
    let mut contenders = JoinSet::new();
    for contender in 0..2 {
        let mut client = client.clone();
        let killer = killer.clone();
        let holders = holders.clone();
        contenders.spawn_local(async move {
            let lease = grant(&mut client).await;
            let renewals = keep_alive(client.clone(), lease);
            for round in 0..2 * ROUNDS {
                let options = LockOptions::new().with_lease(lease);
                let lock = retry(async || client.lock("lock", Some(options.clone())).await).await;
                assert_eq!(holders.replace(1), 0, "two hold the lock");
                assert_eq!(retry(async || client.get(lock.key(), None).await).await.count(), 1);
                if contender == 0 && round == ROUNDS {
                    killer.kill_leader().await;
                }
                holders.set(0);
                retry(async || client.unlock(lock.key()).await).await;
            }
            renewals.abort();
            2 * ROUNDS
        });
    }
    contenders.join_all().await.iter().sum()
}

/// Checks an election whose winner stops renewing its lease. The second candidate must take over
/// when the lease expires, and not earlier.
async fn check_election(mut client: Client, killer: &Killer) {
    let first = grant(&mut client).await;
    let second = grant(&mut client).await;
    let renewals = keep_alive(client.clone(), first);
    keep_alive(client.clone(), second);
    let mut won = retry(async || client.campaign("election", "first", first).await).await;
    let leader = won.take_leader().unwrap();

    let mut candidate = client.clone();
    let elected = spawn_local(async move {
        retry(async || candidate.campaign("election", "second", second).await).await;
    });
    killer.kill_leader().await;
    let options = ProclaimOptions::new().with_leader(leader);
    retry(async || client.proclaim("still first", Some(options.clone())).await).await;
    let leads = retry(async || client.leader("election").await).await;
    assert_eq!(leads.kv().unwrap().value(), b"still first");
    assert!(!elected.is_finished(), "there are two leaders");
    renewals.abort();
    elected.await.unwrap();
    let leads = retry(async || client.leader("election").await).await;
    assert_eq!(leads.kv().unwrap().lease(), second);
}

/// Checks that a watch and a lease survive each event that invalidates an auth token: its expiry, a
/// restart of all members, and a change of the user's roles. In this mode, each call of
/// `kill_leader` triggers the next of these events.
async fn check_expiry(mut client: Client, killer: &Killer) {
    let lease = grant(&mut client).await;
    let revision = put_with_lease(&mut client, "expiry/leased", lease).await;
    keep_alive(client.clone(), lease);
    let signer = client.clone();
    spawn_local(async move {
        loop {
            tokio::time::sleep(Duration::from_secs(1)).await;
            let _ = signer.refresh_token().await;
        }
    });
    let mut changes = watch(client.clone(), "expiry/", revision);
    for key in ["expiry/0", "expiry/1", "expiry/2"] {
        killer.kill_leader().await;
        write_once(&mut client, key.to_owned()).await;
        assert_eq!(changes.recv().await.unwrap().1, key);
    }
    tokio::time::sleep(Duration::from_secs(TTL as u64 + 1)).await;
    assert_eq!(retry(async || client.get("expiry/leased", None).await).await.count(), 1);
    println!("a watch and a lease through expiry, restarts and a new role: passed");
}

/// Checks that writes and a watch continue while each member in turn is cut off.
async fn check_cut_off(mut client: Client, killer: &Killer) {
    let mut changes = watch(client.clone(), "cut/", 0);
    let mut attempts = 0;
    let mut longest_ms = 0;
    for number in 0..150 {
        if number % 50 == 0 {
            killer.kill_leader().await;
            assert_eq!(changes.recv().await.unwrap().1, "cut/first");
        }
        let key = format!("cut/{number}");
        let began = Instant::now();
        retry(async || {
            attempts += 1;
            client.put(key.clone(), "", None).await
        })
        .await;
        longest_ms = longest_ms.max(began.elapsed().as_millis());
        assert_eq!(changes.recv().await.unwrap().1, key);
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    assert!(longest_ms < 3000, "a put took {longest_ms} ms");
    println!(
        "150 puts in {attempts} attempts, the longest of {longest_ms} ms, and a watch: passed"
    );
}
