import java.util.*;
import java.util.concurrent.*;
import java.util.concurrent.atomic.*;
import org.apache.curator.framework.*;
import org.apache.curator.framework.recipes.atomic.DistributedAtomicLong;
import org.apache.curator.framework.recipes.barriers.DistributedDoubleBarrier;
import org.apache.curator.framework.recipes.cache.CuratorCache;
import org.apache.curator.framework.recipes.leader.LeaderLatch;
import org.apache.curator.framework.recipes.locks.*;
import org.apache.curator.framework.recipes.nodes.PersistentTtlNode;
import org.apache.curator.retry.RetryForever;

/**
 * Runs Curator's recipes in four threads, with a CuratorCache, and kills the leader meanwhile.
 *
 * <p>Usage: Recipes SERVERS LEADER_PID
 */
public class Recipes {
    static final int WORKERS = 4, ROUNDS = 20;

    static CuratorFramework connect(String servers) throws Exception {
        var client = CuratorFrameworkFactory.newClient(servers, 20_000, 20_000, new RetryForever(100));
        client.start();
        client.blockUntilConnected();
        return client;
    }

    static void eventually(String what, Callable<Boolean> holds) throws Exception {
        for (long end = System.nanoTime() + 60_000_000_000L; !holds.call(); Thread.sleep(20)) {
            if (System.nanoTime() > end) throw new AssertionError(what);
        }
    }

    public static void main(String[] arguments) {
        try {
            run(arguments[0], ProcessHandle.of(Long.parseLong(arguments[1])).orElseThrow());
            System.out.println("ok: Curator's locks, latch, barrier, counter, TTL node and cache");
            System.exit(0);
        } catch (Throwable error) {
            error.printStackTrace();
            System.exit(1);
        }
    }

    static void run(String servers, ProcessHandle leader) throws Exception {
        var observer = connect(servers);
        observer.create().creatingParentsIfNeeded().forPath("/c/total", "0".getBytes());
        var cache = CuratorCache.build(observer, "/c");
        cache.start();
        var inside = new AtomicBoolean();
        var latches = new ConcurrentLinkedQueue<LeaderLatch>();
        Callable<CuratorFramework> work = () -> {
            var client = connect(servers);
            var latch = new LeaderLatch(client, "/c/latch");
            latch.start();
            latches.add(latch);
            new DistributedDoubleBarrier(client, "/c/barrier", WORKERS).enter();
            var lock = new InterProcessMutex(client, "/c/lock");
            for (int round = 0; round < ROUNDS; round++) {
                lock.acquire();
                if (inside.getAndSet(true)) throw new AssertionError("two clients have the lock");
                int total = Integer.parseInt(new String(client.getData().forPath("/c/total")));
                if (total == WORKERS * ROUNDS / 2) leader.destroyForcibly();
                client.setData().forPath("/c/total", Integer.toString(total + 1).getBytes());
                inside.set(false);
                lock.release();
            }
            var counter = new DistributedAtomicLong(client, "/c/counter", new RetryForever(10));
            if (!counter.increment().succeeded()) throw new AssertionError("the counter");
            var semaphore = new InterProcessSemaphoreV2(client, "/c/semaphore", 2);
            semaphore.returnLease(semaphore.acquire());
            var reader = new InterProcessReadWriteLock(client, "/c/shared").readLock();
            reader.acquire();
            reader.release();
            return client;
        };
        for (var done : Executors.newCachedThreadPool().invokeAll(Collections.nCopies(WORKERS, work))) done.get();

        var last = Integer.toString(WORKERS * ROUNDS).getBytes();
        eventually("the cache has the total", () -> Arrays.equals(cache.get("/c/total").orElseThrow().getData(), last));
        eventually("the counter", () -> new DistributedAtomicLong(observer, "/c/counter", new RetryForever(10)).get().postValue() == WORKERS);
        while (!latches.isEmpty()) {
            eventually("one latch leads", () -> latches.stream().filter(LeaderLatch::hasLeadership).count() == 1);
            var first = latches.stream().filter(LeaderLatch::hasLeadership).findAny().orElseThrow();
            latches.remove(first);
            first.close();
        }
        var node = new PersistentTtlNode(observer, "/c/ttl", 1_000, new byte[0]);
        node.start();
        eventually("the TTL node is kept", () -> cache.get("/c/ttl/touch").isPresent());
        node.close();
        eventually("and its child expires", () -> cache.get("/c/ttl/touch").isEmpty());
    }
}
