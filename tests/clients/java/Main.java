// Tests jetcd, etcd's Java client, against a cluster whose leader is killed repeatedly.
// tests/clients/driver.py runs this program.
//
// jetcd uses etcd's Lock and Election services, so the waiting is done in the server.

import io.etcd.jetcd.ByteSequence;
import io.etcd.jetcd.Client;
import io.etcd.jetcd.ClientBuilder;
import io.etcd.jetcd.Election;
import io.etcd.jetcd.KeyValue;
import io.etcd.jetcd.common.exception.ErrorCode;
import io.etcd.jetcd.common.exception.EtcdException;
import io.etcd.jetcd.election.LeaderResponse;
import io.etcd.jetcd.kv.TxnResponse;
import io.etcd.jetcd.op.Cmp;
import io.etcd.jetcd.op.CmpTarget;
import io.etcd.jetcd.op.Op;
import io.etcd.jetcd.options.DeleteOption;
import io.etcd.jetcd.options.GetOption;
import io.etcd.jetcd.options.LeaseOption;
import io.etcd.jetcd.options.PutOption;
import io.etcd.jetcd.options.WatchOption;
import io.etcd.jetcd.support.CloseableClient;
import io.etcd.jetcd.support.Observers;
import io.etcd.jetcd.watch.WatchEvent;
import io.grpc.Status;
import java.io.BufferedReader;
import java.io.File;
import java.io.IOException;
import java.io.InputStreamReader;
import java.nio.channels.ClosedChannelException;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.ExecutorCompletionService;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.Supplier;
import javax.net.ssl.SSLException;

public class Main {
    static final int WRITERS = 8;
    /**
     * The number of writes per writer, and of lock acquisitions per contender, before the leader is
     * killed and again afterwards.
     */
    static final int ROUNDS = 50;
    static final int TTL = 5;

    static final BufferedReader answers = new BufferedReader(new InputStreamReader(System.in));
    static final ExecutorService threads = Executors.newCachedThreadPool();
    static String[] endpoints;
    static Client client;

    public static void main(String[] arguments) {
        try {
            endpoints = arguments[0].split(",");
            client = connect(endpoints);
            if (System.getenv("SUITE_EXPIRY") != null) {
                checkExpiry();
                System.exit(0);
            }
            if (System.getenv("CUT_OFF") != null) {
                checkCutOff();
                System.exit(0);
            }
            checkKeys();
            int changes = checkWatches();
            checkLeases();
            int turns = checkLock();
            checkElection();
            System.out.printf(
                    "keys, %d changes seen by %d watchers, leases, a lock held %d times, an election: passed%n",
                    changes, endpoints.length + 1, turns);
            System.exit(0);
        } catch (Throwable error) {
            error.printStackTrace();
            System.exit(1);
        }
    }

    static Client connect(String... endpoints) throws SSLException {
        String ca = System.getenv("SUITE_CA");
        String scheme = ca == null ? "http://" : "https://";
        ClientBuilder builder = Client.builder()
                .endpoints(Arrays.stream(endpoints).map(each -> scheme + each).toArray(String[]::new))
                .loadBalancerPolicy("round_robin");
        if (ca != null) {
            builder.sslContext(context -> context.trustManager(new File(ca)))
                    .user(bytes(System.getenv("SUITE_USER")))
                    .password(bytes(System.getenv("SUITE_PASSWORD")));
        }
        return builder.build();
    }

    static ByteSequence bytes(String text) {
        return ByteSequence.from(text.getBytes());
    }

    static void expect(boolean holds, Object otherwise) {
        if (!holds) {
            throw new AssertionError(otherwise);
        }
    }

    /**
     * Has the driver kill and restart the leader, and waits until that is done. The
     * restarted member may not serve requests yet.
     */
    static void killLeader() throws IOException {
        System.out.println("kill");
        expect("killed".equals(answers.readLine()), "no leader was killed");
    }

    /**
     * Returns whether an error means that a member is unavailable. jetcd throws both gRPC's
     * exceptions and its own.
     */
    static boolean isUnavailable(Throwable error) {
        // gRPC for Java does not report UNAVAILABLE if the connection is lost during a send, so the
        // cause is checked too.
        if (error instanceof EtcdException own) {
            return own.getErrorCode() == ErrorCode.UNAVAILABLE || own.getCause() instanceof ClosedChannelException;
        }
        Status status = Status.fromThrowable(error);
        return status.getCode() == Status.Code.UNAVAILABLE || status.getCause() instanceof ClosedChannelException;
    }

    /**
     * Repeats an operation for as long as it fails because a member is unavailable. The operation
     * must be safe to repeat.
     */
    static <T> T retry(Supplier<CompletableFuture<T>> operation) throws Exception {
        while (true) {
            try {
                return operation.get().get();
            } catch (ExecutionException error) {
                if (!isUnavailable(error.getCause())) {
                    throw error;
                }
                Thread.sleep(10);
            }
        }
    }

    static void checkKeys() throws Exception {
        var keys = client.getKVClient();
        ByteSequence a = bytes("keys/a");
        ByteSequence b = bytes("keys/b");
        long first = keys.put(a, bytes("1")).get().getHeader().getRevision();
        var second = keys.put(a, bytes("2"), PutOption.builder().withPrevKV().build()).get();
        expect(second.getPrevKv().getValue().equals(bytes("1")), second);
        expect(second.getHeader().getRevision() == first + 1, second);

        TxnResponse txn = keys.txn()
                .If(new Cmp(a, Cmp.Op.EQUAL, CmpTarget.value(bytes("2"))),
                        new Cmp(b, Cmp.Op.EQUAL, CmpTarget.version(0)))
                .Then(Op.put(b, bytes("3"), PutOption.DEFAULT), Op.get(b, GetOption.DEFAULT))
                .Else(Op.get(a, GetOption.DEFAULT))
                .commit()
                .get();
        expect(txn.isSucceeded() && txn.getGetResponses().get(0).getKvs().get(0).getValue().equals(bytes("3")), txn);

        var all = keys.get(bytes("keys/"), GetOption.builder().isPrefix(true).build()).get();
        expect(all.getCount() == 2 && all.getKvs().get(1).getKey().equals(b), all);
        var past = keys.get(a, GetOption.builder().withRevision(first).build()).get();
        expect(past.getKvs().get(0).getValue().equals(bytes("1")), past);
        var deleted = keys.delete(bytes("keys/"), DeleteOption.builder().isPrefix(true).build()).get();
        expect(deleted.getDeleted() == 2, deleted);
        expect(keys.get(a).get().getCount() == 0, "a deleted key exists");
    }

    /**
     * Creates a key, with retries. The put is conditional, so a retry changes nothing if an earlier
     * attempt was executed but its response was lost.
     */
    static void writeOnce(String key) throws Exception {
        retry(() -> client.getKVClient().txn()
                .If(new Cmp(bytes(key), Cmp.Op.EQUAL, CmpTarget.createRevision(0)))
                .Then(Op.put(bytes(key), ByteSequence.EMPTY, PutOption.DEFAULT))
                .commit());
    }

    /**
     * Watches a prefix from the current revision. Returns a queue that receives the events, and any
     * error that ends the watch.
     */
    static BlockingQueue<Object> watch(Client client, String prefix) throws InterruptedException {
        var events = new LinkedBlockingQueue<Object>();
        var created = new CountDownLatch(1);
        watchFrom(client, prefix, 0, events, created);
        created.await();
        return events;
    }

    static void watchFrom(
            Client client, String prefix, long revision, BlockingQueue<Object> events, CountDownLatch created) {
        var option = WatchOption.builder().isPrefix(true).withCreateNotify(true).withRevision(revision).build();
        var next = new AtomicLong(revision);
        client.getWatchClient().watch(bytes(prefix), option, response -> {
            for (WatchEvent event : response.getEvents()) {
                next.set(event.getKeyValue().getModRevision() + 1);
                events.add(event);
            }
            next.compareAndSet(0, response.getHeader().getRevision() + 1);
            created.countDown();
        }, error -> {
            // jetcd resumes the watch by itself after the errors below. Any other error ends the
            // watch.
            String message = String.valueOf(error.getMessage());
            boolean isExpired = message.equals("rpc error: code = Unauthenticated desc = etcdserver: invalid auth token");
            boolean isControl = !System.getenv().getOrDefault("ETCD", "").isEmpty();
            boolean hasEtcdStopped = isControl && message.startsWith("Received unexpected EOS");
            if (!isUnavailable(error) && !isExpired && !hasEtcdStopped) {
                events.add(error);
                created.countDown();
            }
        }, () -> watchFrom(client, prefix, next.get(), events, created));
    }

    static WatchEvent next(BlockingQueue<Object> events) throws InterruptedException {
        Object event = events.take();
        expect(event instanceof WatchEvent, event);
        return (WatchEvent) event;
    }

    /**
     * Reads events up to the key watch/end and checks their order. Returns the number of changes
     * seen from each writer.
     */
    static int[] watchToEnd(BlockingQueue<Object> events) throws InterruptedException {
        int[] seen = new int[WRITERS];
        long revision = 0;
        while (true) {
            KeyValue change = next(events).getKeyValue();
            expect(change.getModRevision() > revision, "revision " + change.getModRevision() + " after " + revision);
            revision = change.getModRevision();
            String[] path = change.getKey().toString().split("/");
            if (path[1].equals("end")) {
                return seen;
            }
            int writer = Integer.parseInt(path[1]);
            int number = Integer.parseInt(path[2]);
            expect(number == seen[writer], change.getKey() + " came when " + seen[writer] + " was due");
            seen[writer]++;
        }
    }

    /**
     * Checks that watchers see every change exactly once and in order while the leader is killed.
     * There is one watcher per member, and one that may use any member. Returns the number of
     * changes.
     */
    static int checkWatches() throws Exception {
        var watchers = new ArrayList<BlockingQueue<Object>>();
        for (String endpoint : endpoints) {
            watchers.add(watch(connect(endpoint), "watch/"));
        }
        watchers.add(watch(client, "watch/"));

        int[] written = new int[WRITERS];
        var killing = new CompletableFuture<Void>();
        var writing = new ArrayList<Callable<Void>>();
        for (int each = 0; each < WRITERS; each++) {
            int writer = each;
            writing.add(() -> {
                for (int after = 0; after < ROUNDS; after += killing.isDone() ? 1 : 0) {
                    writeOnce("watch/" + writer + "/" + written[writer]);
                    written[writer]++;
                    if (writer == 0 && written[0] == ROUNDS) {
                        threads.submit(() -> {
                            killLeader();
                            return killing.complete(null);
                        });
                    }
                }
                return null;
            });
        }
        awaitAll(writing);
        writeOnce("watch/end");
        for (var watcher : watchers) {
            int[] seen = watchToEnd(watcher);
            expect(Arrays.equals(seen, written), Arrays.toString(seen) + " of " + Arrays.toString(written));
        }
        return Arrays.stream(written).sum();
    }

    /**
     * Runs the tasks concurrently and waits for all of them. Throws as soon as one task fails,
     * since the remaining tasks may be waiting for it.
     */
    static void awaitAll(List<Callable<Void>> tasks) throws Exception {
        var done = new ExecutorCompletionService<Void>(threads);
        tasks.forEach(done::submit);
        for (int count = 0; count < tasks.size(); count++) {
            done.take().get();
        }
    }

    static long grant() throws Exception {
        return retry(() -> client.getLeaseClient().grant(TTL)).getID();
    }

    static CloseableClient keepAlive(long lease) {
        // Errors are ignored, because the observer also receives those that jetcd is about to
        // retry.
        return client.getLeaseClient().keepAlive(lease, Observers.observer(response -> {}));
    }

    /**
     * Checks that, across a leader kill, a renewed lease survives and an unrenewed one expires, but
     * not before its TTL. The renewed lease is the older one, so without its renewals it would
     * expire first.
     */
    static void checkLeases() throws Exception {
        long kept = grant();
        long began = System.nanoTime();
        long left = grant();
        var events = watch(client, "lease/");
        var keys = client.getKVClient();
        keys.put(bytes("lease/kept"), ByteSequence.EMPTY, PutOption.builder().withLeaseId(kept).build()).get();
        keys.put(bytes("lease/left"), ByteSequence.EMPTY, PutOption.builder().withLeaseId(left).build()).get();
        next(events);
        next(events);
        keepAlive(kept);

        killLeader();
        WatchEvent end = next(events);
        expect(end.getEventType() == WatchEvent.EventType.DELETE, end);
        expect(end.getKeyValue().getKey().equals(bytes("lease/left")), end);
        expect(System.nanoTime() - began >= TTL * 1_000_000_000L, "a lease ended too early");
        var option = LeaseOption.builder().withAttachedKeys().build();
        var rest = retry(() -> client.getLeaseClient().timeToLive(kept, option));
        expect(rest.getTTL() > 0 && rest.getKeys().get(0).equals(bytes("lease/kept")), rest);
        retry(() -> client.getLeaseClient().revoke(kept));
        expect(next(events).getKeyValue().getKey().equals(bytes("lease/kept")), "another lease ended");
    }

    /**
     * Checks that a watch and a lease survive each event that invalidates an auth token: its
     * expiry, a restart of all members, and a change of the user's roles. In this mode, each call
     * of killLeader triggers the next of these events.
     */
    static void checkExpiry() throws Exception {
        long lease = grant();
        var events = watch(client, "expiry/");
        var keys = client.getKVClient();
        keys.put(bytes("expiry/leased"), ByteSequence.EMPTY, PutOption.builder().withLeaseId(lease).build()).get();
        next(events);
        keepAlive(lease);
        // jetcd keeps sending renewals with an expired JWT until the lease is lost, with etcd too.
        // Only a unary call makes it authenticate again, so make one periodically.
        Executors.newSingleThreadScheduledExecutor()
                .scheduleAtFixedRate(() -> keys.get(bytes("expiry/leased")), 0, 500, TimeUnit.MILLISECONDS);
        // This client opens a watch after its token has expired.
        Client idle = connect(endpoints);
        idle.getKVClient().get(bytes("expiry/leased")).get();
        for (String key : List.of("expiry/0", "expiry/1", "expiry/2")) {
            killLeader();
            var watches = key.equals("expiry/0") ? List.of(events, watch(idle, key)) : List.of(events);
            writeOnce(key);
            for (var each : watches) {
                WatchEvent event = next(each);
                expect(event.getKeyValue().getKey().equals(bytes(key)), event);
            }
        }
        Thread.sleep((TTL + 1) * 1000);
        expect(retry(() -> keys.get(bytes("expiry/leased"))).getCount() == 1, "a lease that was kept alive has ended");
        System.out.println("a watch and a lease through expiry, restarts and a new role: passed");
    }

    /** Checks that writes and a watch continue while each member in turn is cut off. */
    static void checkCutOff() throws Exception {
        var events = watch(client, "cut/");
        long longest = 0;
        for (int number = 0; number < 150; number++) {
            if (number % 50 == 0) {
                killLeader();
                expect(next(events).getKeyValue().getKey().equals(bytes("cut/first")), number);
            }
            long began = System.currentTimeMillis();
            client.getKVClient().put(bytes("cut/" + number), ByteSequence.EMPTY).get();
            longest = Math.max(longest, System.currentTimeMillis() - began);
            expect(next(events).getKeyValue().getKey().equals(bytes("cut/" + number)), number);
            Thread.sleep(100);
        }
        expect(longest < 3000, "a put took " + longest + " ms");
        System.out.printf("150 puts without an error, the longest of %d ms, and a watch: passed%n", longest);
    }

    /**
     * Checks mutual exclusion between two contenders for a lock, one of which holds it while the
     * cluster's leader is killed. Returns the number of acquisitions.
     */
    static int checkLock() throws Exception {
        var holders = new AtomicInteger();
        var turns = new AtomicInteger();
        var contenders = new ArrayList<Callable<Void>>();
        for (int each = 0; each < 2; each++) {
            int contender = each;
            contenders.add(() -> {
                long lease = grant();
                keepAlive(lease);
                for (int round = 0; round < 2 * ROUNDS; round++) {
                    ByteSequence key = retry(() -> client.getLockClient().lock(bytes("lock"), lease)).getKey();
                    expect(holders.incrementAndGet() == 1, "two hold the lock");
                    turns.incrementAndGet();
                    if (contender == 0 && round == ROUNDS) {
                        killLeader();
                    }
                    expect(holders.decrementAndGet() == 0, "two hold the lock");
                    retry(() -> client.getLockClient().unlock(key));
                }
                retry(() -> client.getLeaseClient().revoke(lease));
                return null;
            });
        }
        awaitAll(contenders);
        expect(turns.get() == 4 * ROUNDS, turns);
        return turns.get();
    }

    /**
     * Adds the value of each observed leader of the election to the queue. Observes again whenever
     * the stream ends, which jetcd leaves to its users.
     */
    static void observe(BlockingQueue<String> leaders) {
        client.getElectionClient().observe(bytes("election"), new Election.Listener() {
            @Override
            public void onNext(LeaderResponse response) {
                leaders.add(response.getKv().getValue().toString());
            }

            @Override
            public void onError(Throwable error) {
                observe(leaders);
            }

            @Override
            public void onCompleted() {
                observe(leaders);
            }
        });
    }

    static void awaitLeader(BlockingQueue<String> leaders, String expected) throws InterruptedException {
        String leader = leaders.take();
        while (!leader.equals(expected)) {
            // The previous leader may be reported again.
            expect(!leader.equals("second"), leader);
            leader = leaders.take();
        }
    }

    /**
     * Checks an election whose winner stops renewing its lease. The second candidate must take over
     * when the lease expires, and not earlier.
     */
    static void checkElection() throws Exception {
        var election = client.getElectionClient();
        ByteSequence name = bytes("election");
        long first = grant();
        long second = grant();
        CloseableClient renewals = keepAlive(first);
        keepAlive(second);
        var leader = election.campaign(name, first, bytes("first")).get().getLeader();
        var leaders = new LinkedBlockingQueue<String>();
        observe(leaders);
        awaitLeader(leaders, "first");

        var elected = threads.submit(() -> retry(() -> election.campaign(name, second, bytes("second"))));
        killLeader();
        retry(() -> election.proclaim(leader, bytes("still first")));
        awaitLeader(leaders, "still first");
        expect(!elected.isDone(), "there are two leaders");
        renewals.close();
        elected.get();
        awaitLeader(leaders, "second");
        expect(retry(() -> election.leader(name)).getKv().getLease() == second, "another one leads");
    }
}
