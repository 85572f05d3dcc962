import static java.nio.charset.StandardCharsets.UTF_8;

import io.etcd.jetcd.ByteSequence;
import io.etcd.jetcd.Client;
import io.etcd.jetcd.op.Cmp;
import io.etcd.jetcd.op.CmpTarget;
import io.etcd.jetcd.op.Op;
import io.etcd.jetcd.options.PutOption;
import java.time.Duration;
import java.time.temporal.ChronoUnit;
import java.util.concurrent.Callable;
import java.util.concurrent.Future;

/** A counter, a lock and an election, on a client that {@link Once#configure} has prepared. */
record Recipes(Client client) {
    private static final String LOST = "the lock or the leadership was lost";
    private static final Duration FOREVER = ChronoUnit.FOREVER.getDuration();

    /** The key of a lock's holder or of a leader, with its fencing token. */
    record Fence(ByteSequence key, long token) {}

    /** Adds one to a counter, which is the version of a key, and returns the new count. */
    long increment(String key) throws Exception {
        var option = PutOption.builder().withPrevKV().build();
        var response = Once.write(() -> client.getKVClient().put(bytes(key), bytes(""), option));
        return response.getPrevKv().getVersion() + 1;
    }

    /** Waits for a lock, which is held until the lease ends. */
    Fence lock(String name, long lease) throws Exception {
        var key = await(() -> client.getLockClient().lock(bytes(name), lease)).getKey();
        // The token is the key's create revision. The lock's response may have a later revision.
        var found = await(() -> client.getKVClient().get(key)).getKvs();
        if (found.isEmpty()) {
            throw new IllegalStateException(LOST);
        }
        return new Fence(key, found.get(0).getCreateRevision());
    }

    /** Waits until this candidate is the leader, which it remains until the lease ends. */
    Fence campaign(String name, long lease, String me) throws Exception {
        var election = client.getElectionClient();
        var leader = await(() -> election.campaign(bytes(name), lease, bytes(me))).getLeader();
        return new Fence(leader.getKey(), leader.getRevision());
    }

    /** Writes a key, unless the lock or the leadership was lost. */
    void guardedPut(Fence held, String key, String value) throws Exception {
        var isHeld = new Cmp(held.key(), Cmp.Op.EQUAL, CmpTarget.createRevision(held.token()));
        var put = Op.put(bytes(key), bytes(value), PutOption.DEFAULT);
        var response = Once.write(() -> client.getKVClient().txn().If(isHeld).Then(put).commit());
        if (!response.isSucceeded()) {
            throw new IllegalStateException(LOST);
        }
    }

    /** Waits for a call that is safe to repeat without an idempotency key. */
    static <T> T await(Callable<Future<T>> call) throws Exception {
        return Once.retry(FOREVER, () -> call.call().get());
    }

    static ByteSequence bytes(String text) {
        return ByteSequence.from(text, UTF_8);
    }
}
