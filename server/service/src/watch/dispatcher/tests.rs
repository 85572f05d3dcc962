//! Tests of the watch dispatcher.

use std::task::{Context, Wake, Waker};

use tenure_runtime::unstable::first_panic;
use tenure_store::watch::{WatchFilter, WatchRequest};
use tenure_store::{Caller, Command, Permission, Proof, PutRequest, Store, UserCommand};

use super::*;
use crate::RequestContext;
use crate::admission::memory_budget::MemoryBudget;
use crate::admission::memory_budget::tests::client;

fn no_users() -> watch::Receiver<Users> {
    watch::Sender::new(Users::default()).subscribe()
}

#[tokio::test(start_paused = true)]
async fn the_third_progress_request_is_followed_by_eager_notifications_for_a_second() {
    let mut store = Store::new();
    let stopping = watch::Sender::new(false);
    let long = Duration::from_mins(10);
    let mut tasks = JoinSet::new();
    let (dispatcher, hub, slot) = Dispatcher::new(
        store.changes(),
        no_users(),
        long,
        stopping.subscribe(),
        WatchGauges::default(),
        &mut tasks,
    );
    tokio::spawn(dispatcher.run());
    let (mut requests, mut responses) = hub.open(&RequestContext::default());
    for progress_notify in [false, true] {
        requests.ready().await.expect("it is open");
        requests.create(
            WatchRequest { key: "k".into(), progress_notify, ..WatchRequest::default() },
            0,
        );
        assert_eq!(responses.next().await.expect("a response").body, WatchBody::Created);
    }
    for (round, pause_ms) in [10, 10, 10, 1, 1, 100, 1000].into_iter().enumerate() {
        if round < 3 {
            requests.ready().await.expect("it is open");
            requests.request_progress();
        }
        tokio::time::sleep(Duration::from_millis(pause_ms)).await;
        let put = Command::put(PutRequest { key: "other".into(), ..PutRequest::default() });
        store.apply(store.applied_index() + 1, &put).result.expect("a put");
        slot.publish(store.changes());
        tokio::task::yield_now().await;
    }
    let mut seen = Vec::new();
    while let Ok(Ok(response)) = tokio::time::timeout(long / 2, responses.next()).await {
        seen.push((response.watch_id, response.revision.expect("progress has a revision")));
    }
    // The revisions 5 and 6 share a notification, and 8 comes too late.
    assert_eq!(seen, [(-1, 1), (-1, 2), (-1, 3), (1, 4), (1, 6), (1, 7)]);
}

#[tokio::test]
async fn synced_watches_receive_events_that_are_compacted_immediately() {
    const WATCHES: usize = 200;
    let mut store = Store::new();
    let stopping = watch::Sender::new(false);
    let long = Duration::from_mins(10);
    let (ends, _ended) = mpsc::unbounded_channel();
    let counted = WatchGauges::default();
    let mut tasks = JoinSet::new();
    let (dispatcher, hub, slot) = Dispatcher::new(
        store.changes(),
        no_users(),
        long,
        stopping.subscribe(),
        counted.clone(),
        &mut tasks,
    );
    dispatcher.spawn(&Host::default(), ends).expect("a thread");
    let request = WatchRequest { key: "k".into(), ..WatchRequest::default() };
    let mut responses = hub.watch(&RequestContext::default(), vec![request; WATCHES]);
    for _ in 0..WATCHES {
        assert_eq!(responses.next().await.expect("a response").body, WatchBody::Created);
    }
    let mut told = vec![1; WATCHES];
    for revision in 2..20 {
        let put = PutRequest { key: "k".into(), ..PutRequest::default() };
        store.apply(store.applied_index() + 1, &Command::put(put)).result.expect("a put");
        slot.keep(store.snapshot().history());
        store
            .apply(store.applied_index() + 1, &Command::compact(revision))
            .result
            .expect("compacted");
        if revision % 2 == 0 {
            continue;
        }
        // Publish only now, when both puts have already been compacted.
        slot.publish(store.changes());
        while told.iter().any(|&last| last < revision) {
            let response = responses.next().await.expect("a response");
            let WatchBody::Events { events, .. } = response.body else { panic!("{response:?}") };
            for event in events.iter() {
                let last = &mut told[response.watch_id as usize];
                assert_eq!(event.kv.mod_revision, *last + 1);
                *last += 1;
            }
        }
    }
    assert_eq!(counted.watches.get(), WATCHES as i64);
}

fn apply(store: &mut Store, command: impl Into<Command>) {
    store.apply(store.applied_index() + 1, &command.into()).result.expect("it is valid");
}

fn put(store: &mut Store, key: &'static str) {
    apply(store, PutRequest { key: key.into(), ..PutRequest::default() });
}

/// Runs one iteration of the dispatcher's loop, and returns whether it has more to do.
fn step(dispatcher: &mut Dispatcher) -> bool {
    let mut commands = std::iter::from_fn(|| dispatcher.commands.try_recv().ok()).collect();
    dispatcher.run_round(&mut commands)
}

#[tokio::test]
async fn watches_that_receive_nothing_do_not_delay_the_events_of_another_client() {
    let filtered = WatchRequest {
        filter: WatchFilter { no_put: true, no_delete: false },
        ..WatchRequest::default()
    };
    let in_future = WatchRequest { start_revision: 1 << 40, ..WatchRequest::default() };
    for request in [filtered, in_future] {
        let mut store = Store::new();
        let stopping = watch::Sender::new(false);
        let long = Duration::from_mins(10);
        let gauges = WatchGauges::default();
        let mut tasks = JoinSet::new();
        let (mut dispatcher, hub, slot) = Dispatcher::new(
            store.changes(),
            no_users(),
            long,
            stopping.subscribe(),
            gauges,
            &mut tasks,
        );
        let clients = Arc::new(MemoryBudget::new(512 << 20));
        let noisy = vec![WatchRequest { key: "noisy".into(), ..request }; 5000];
        let mut noisy = hub.watch(&RequestContext::new(client(&clients, 1)), noisy);
        let quiet = vec![WatchRequest { key: "quiet".into(), ..WatchRequest::default() }];
        let mut quiet = hub.watch(&RequestContext::new(client(&clients, 2)), quiet);
        let confirmed = async {
            for _ in 0..5000 {
                noisy.next().await.expect("a confirmation");
            }
            quiet.next().await.expect("a confirmation");
        };
        let serve = async {
            loop {
                step(&mut dispatcher);
                tokio::task::yield_now().await;
            }
        };
        tokio::select! {
            () = confirmed => {}
            () = serve => {}
        }
        // These changes and the watches form five million pairs.
        (0..1000).for_each(|_| put(&mut store, "noisy"));
        put(&mut store, "quiet");
        slot.publish(store.changes());
        let before = dispatcher.watches.work();
        step(&mut dispatcher);
        assert!(matches!(quiet.next().await.expect("an event").body, WatchBody::Events { .. }));
        assert!(dispatcher.watches.work() - before < 300_000);
    }
}

#[tokio::test]
async fn a_stream_ends_when_its_user_loses_the_permission_or_is_disconnected() {
    let mut store = Store::new();
    for name in ["root", "ann", "bob", "eve"] {
        apply(&mut store, UserCommand::AddUser { name: name.into(), password: None });
    }
    apply(&mut store, UserCommand::AddRole { name: "reader".into() });
    let permission =
        Permission { reads: true, writes: false, key: "k".into(), range_end: "".into() };
    apply(&mut store, UserCommand::GrantPermission { role: "reader".into(), permission });
    for (user, role) in [("root", "root"), ("ann", "reader"), ("bob", "reader"), ("eve", "reader")]
    {
        apply(&mut store, UserCommand::GrantRole { user: user.into(), role: role.into() });
    }
    apply(&mut store, UserCommand::Enable { secret: vec![1; 32].into() });
    let users = watch::Sender::new(store.users().clone());
    let stopping = watch::Sender::new(false);
    let long = Duration::from_mins(10);
    let gauges = WatchGauges::default();
    let mut tasks = JoinSet::new();
    let (dispatcher, hub, slot) = Dispatcher::new(
        store.changes(),
        users.subscribe(),
        long,
        stopping.subscribe(),
        gauges,
        &mut tasks,
    );
    tokio::spawn(dispatcher.run());
    let mut streams = ["ann", "bob", "eve"].map(|name| {
        let caller = Caller::User { name: name.into(), proof: Proof::Certificate };
        let mut context = RequestContext::default();
        context.set_caller(Some(caller));
        hub.watch(&context, vec![WatchRequest { key: "k".into(), ..WatchRequest::default() }])
    });
    for stream in &mut streams {
        assert_eq!(stream.next().await.expect("a response").body, WatchBody::Created);
    }
    let as_member = |command: Command| {
        let command = Box::new(command);
        Command::AsUser(tenure_store::CallerCommand { caller: Caller::Member, command })
    };
    let revoke = UserCommand::RevokeRole { user: "ann".into(), role: "reader".into() };
    apply(&mut store, as_member(revoke.into()));
    apply(&mut store, as_member(PutRequest { key: "k".into(), ..PutRequest::default() }.into()));
    users.send_replace(store.users().clone());
    slot.publish(store.changes());
    let [ann, bob, eve] = &mut streams;
    assert_eq!(ann.next().await, Err(Error::Revoked));
    assert!(bob.next().await.is_ok() && eve.next().await.is_ok());
    let streams = hub.streams_of("eve");
    assert_eq!(streams.len(), 1);
    hub.end_streams(&streams);
    assert_eq!(eve.next().await, Err(Error::Revoked));
}

#[tokio::test(start_paused = true)]
async fn a_panic_of_the_delivery_task_is_reported() {
    struct Panicking;

    impl Wake for Panicking {
        fn wake(self: Arc<Self>) {
            panic!("a broken stream");
        }
    }

    let stopping = watch::Sender::new(false);
    let long = Duration::from_mins(10);
    let changes = Store::new().changes();
    let gauges = WatchGauges::default();
    let mut tasks = JoinSet::new();
    let (dispatcher, hub, _slot) =
        Dispatcher::new(changes, no_users(), long, stopping.subscribe(), gauges, &mut tasks);
    tokio::spawn(dispatcher.run());
    let (mut requests, mut responses) = hub.open(&RequestContext::default());
    let mut response = std::pin::pin!(responses.next());
    let waker = Waker::from(Arc::new(Panicking));
    assert!(response.as_mut().poll(&mut Context::from_waker(&waker)).is_pending());
    requests.ready().await.expect("it is open");
    requests.create(WatchRequest { key: "k".into(), ..WatchRequest::default() }, 0);
    let fault = tokio::time::timeout(long, first_panic(&mut tasks)).await.expect("a fault");
    assert!(fault.contains("a broken stream"), "{fault}");
}
