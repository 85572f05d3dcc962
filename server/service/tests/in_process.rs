//! Tests of the service in one process, with an in-memory disk and a paused clock, so that hours
//! pass in milliseconds.

use std::time::Duration;

use bytes::Bytes;
use tenure_kv::{Kv, lock};
use tenure_replica::Failure;
use tenure_runtime::Host;
use tenure_runtime::simulation::SimulatedWorld;
use tenure_runtime::unstable::RecoveredMember;
use tenure_service::admission::memory_budget::Reservation;
use tenure_service::{
    AuthError, AutoCompaction, Error, HeldLock, Limit, Options, Running, Service,
};
use tenure_store::watch::{WatchBody, WatchRequest};
use tenure_store::{
    Caller, LeaseCommand, Proof, PutRequest, QuotaCommand, QuotaLimits, ROOT, RangeRequest,
    Rejection, UserCommand, UserRejection,
};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

const SECOND: Duration = Duration::from_secs(1);
const LOCK: Bytes = Bytes::from_static(b"lock");

fn run(options: Options, test: impl AsyncFnOnce(&Service)) {
    run_owner(options, async |running| test(running.service()).await);
}

fn run_owner(options: Options, test: impl AsyncFnOnce(Running)) {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    runtime.unwrap().block_on(async {
        let host = Host::simulated(&SimulatedWorld::new(1).machine([10, 0, 0, 1]));
        let member = tenure_runtime::Options::new("a", "/data", "a=http://10.0.0.1:2380");
        let recovered =
            RecoveredMember::open(member.host(host), Kv::default().into()).await.unwrap();
        let running = Running::start(Options { bcrypt_cost: 4, ..options }, recovered).unwrap();
        running.service().read().await.unwrap();
        test(running).await;
    });
}

fn put(key: &'static str, lease: i64) -> PutRequest {
    PutRequest { key: key.into(), lease, ..PutRequest::default() }
}

async fn count(service: &Service, prefix: &'static str) -> usize {
    let range_end = format!("{prefix}~").into();
    let request = RangeRequest { key: prefix.into(), range_end, ..RangeRequest::default() };
    service.read().await.unwrap().state.range(&request).unwrap().kvs.len()
}

async fn grant(service: &Service, ttl_s: i64) -> i64 {
    service.grant(0, ttl_s, None).await.unwrap().response.0
}

/// Spawns a call of `lock` with this lease, and waits until the call has joined the lock's queue.
async fn contend(service: &Service, lease: i64) -> JoinHandle<Result<HeldLock, Error>> {
    let service = service.clone();
    let call = tokio::spawn(async move { service.lock(LOCK, lease, Bytes::new()).await });
    sleep(SECOND / 10).await;
    call
}

#[test]
fn the_panic_of_a_background_task_is_a_fault_and_its_return_is_not() {
    run_owner(Options::default(), async |mut running| {
        running.spawn(Box::pin(async {}));
        assert!(timeout(SECOND, running.fault()).await.is_err());
        running.spawn(Box::pin(async { panic!("a broken invariant") }));
        let why = timeout(SECOND, running.fault()).await.unwrap();
        assert!(why.ends_with("a background task panicked: a broken invariant"), "{why}");
    });
}

#[test]
fn a_lease_lasts_exactly_its_ttl_after_the_last_renewal() {
    run(Options::default(), async |service| {
        let lease = grant(service, 60).await;
        service.execute(put("k", lease), 0).await.unwrap();
        for _ in 0..3 {
            sleep(59 * SECOND).await;
            let renewed = service.keep_alive(lease, false).await.unwrap().await.unwrap();
            assert_eq!(renewed.unwrap().ttl_s, 60);
        }
        sleep(Duration::from_millis(59_990)).await;
        assert_eq!(count(service, "k").await, 1);
        sleep(SECOND / 50).await;
        assert_eq!(count(service, "k").await, 0);
    });
}

#[test]
fn a_lock_passes_on_in_order_and_skips_cancelled_and_expired_waiters() {
    run(Options::default(), async |service| {
        let first = contend(service, grant(service, 600).await).await.await.unwrap().unwrap();
        let cancelled = contend(service, grant(service, 600).await).await;
        let expires = contend(service, grant(service, 5).await).await;
        // This call has no lease, so it is granted one for a minute, which is renewed while it
        // waits.
        let last = contend(service, 0).await;
        assert_eq!(count(service, "lock/").await, 4);
        cancelled.abort();
        sleep(300 * SECOND).await;
        assert_eq!(expires.await.unwrap().err(), Some(Error::LockExpired));
        assert_eq!((count(service, "lock/").await, last.is_finished()), (2, false));

        let released = service
            .execute_for_lock(lock::release(first.claim.key, first.claim.fencing_token))
            .await;
        let last = last.await.unwrap().unwrap();
        assert_eq!(last.revision, released.unwrap().revision);
        assert_eq!(last.claim.fencing_token, first.claim.fencing_token + 3);
    });
}

#[test]
fn a_lock_that_is_cancelled_before_its_admission_is_never_written() {
    run(Options::default(), async |service| {
        let lease = grant(service, 600).await;
        let limits = QuotaLimits { count: None, bytes: Some(1000) };
        service.execute(QuotaCommand::SetRate("ann".into(), limits), 0).await.unwrap();
        let ann = service
            .with_caller(Some(Caller::User { name: "ann".into(), proof: Proof::Certificate }));
        let debt = PutRequest { value: vec![0; 30_000].into(), ..put("k", 0) };
        let revision = ann.execute(debt, 0).await.unwrap().revision;
        assert!(timeout(SECOND, ann.lock(LOCK, lease, Bytes::new())).await.is_err());
        sleep(60 * SECOND).await;
        assert_eq!(service.status().await.unwrap().revision, revision);
    });
}

#[test]
fn a_token_expires_only_when_it_is_idle() {
    run(Options::default(), async |service| {
        let login = async |password: &str| service.authenticate(ROOT.into(), password.into()).await;
        assert_eq!(login("secret").await.err(), Some(AuthError::NotEnabled.into()));
        let password = Some(service.hash_password("secret".into()).await.unwrap());
        service.execute(UserCommand::AddUser { name: ROOT.into(), password }, 0).await.unwrap();
        service
            .execute(UserCommand::GrantRole { user: ROOT.into(), role: ROOT.into() }, 0)
            .await
            .unwrap();
        service.enable_auth().await.unwrap();
        assert_eq!(login("guess").await.err(), Some(AuthError::WrongPassword.into()));
        let anonymous = service.execute(put("k", 0), 0).await;
        assert_eq!(anonymous.err(), Some(Rejection::User(UserRejection::NoUser).into()));

        let token = login("secret").await.unwrap().response;
        for _ in 0..3 {
            let root = service.with_caller(service.caller_of_token(&token).await.unwrap());
            root.execute(put("k", 0), 0).await.unwrap();
            sleep(299 * SECOND).await;
        }
        sleep(2 * SECOND).await;
        assert_eq!(service.caller_of_token(&token).await, Err(Error::INVALID_TOKEN));
    });
}

#[test]
fn an_idle_watch_gets_progress_notifications_and_then_its_event() {
    run(Options::default(), async |service| {
        let (mut requests, mut responses) = service.watches().open(service.context());
        let started = Instant::now();
        requests.ready().await.unwrap();
        requests.create(
            WatchRequest { key: "k".into(), progress_notify: true, ..WatchRequest::default() },
            0,
        );
        assert_eq!(responses.next().await.unwrap().body, WatchBody::Created);
        assert_eq!(responses.next().await.unwrap().body, WatchBody::Progress);
        assert!((590..=600).contains(&started.elapsed().as_secs()), "{:?}", started.elapsed());
        let revision = service.execute(put("k", 0), 0).await.unwrap().revision;
        let WatchBody::Events { events, .. } = responses.next().await.unwrap().body else {
            panic!("no events")
        };
        assert_eq!(
            events.iter().map(|event| event.kv.mod_revision).collect::<Vec<_>>(),
            [revision]
        );
    });
}

#[test]
fn auto_compaction_keeps_the_configured_revisions() {
    run(
        Options { auto_compaction: AutoCompaction::Revisions(3), ..Options::default() },
        async |service| {
            for _ in 0..9 {
                service.execute(put("k", 0), 0).await.unwrap();
            }
            for (wait_s, compact_revision) in [(290, -1), (20, 7)] {
                sleep(wait_s * SECOND).await;
                assert_eq!(service.state().await.unwrap().0.compact_revision(), compact_revision);
            }
        },
    );
}

#[test]
fn a_write_of_a_session_is_executed_once_until_its_lease_ends() {
    run(Options::default(), async |service| {
        let session = grant(service, 60).await;
        let write = async || {
            service
                .execute_once(
                    put("k", 0),
                    0,
                    Some(tenure_kv::Once::Serial { session, serial: 1, window: 1 }),
                )
                .await
        };
        assert_eq!(write().await.unwrap().response, write().await.unwrap().response);
        assert_eq!(service.status().await.unwrap().revision, 2);
        service.execute(LeaseCommand::Revoke { id: session }, 0).await.unwrap();
        assert_eq!(write().await.err(), Some(Rejection::SessionNotFound.into()));
    });
}

#[test]
fn a_refusal_names_its_limit_and_is_counted_under_it() {
    run(Options::default(), async |service| {
        let too_large = service.execute(put("k", 0), service.max_request_bytes() + 1).await;
        assert_eq!(too_large.err(), Some(Failure::TooLarge.into()));
        let reserved = Reservation::new(service.memory().client(None));
        let limit_bytes = service.memory().usage().limit;
        assert_eq!(reserved.take(limit_bytes), Err(Error::Overloaded(Limit::ClientMemory)));
        let refused: Vec<_> =
            service.refusals().into_iter().filter(|&(_, count)| count > 0).collect();
        assert_eq!(refused, [(Limit::ClientMemory, 1)]);
    });
}
