import io.microraft.executor.RaftNodeExecutor;
import java.time.Clock;
import java.time.Instant;
import java.time.ZoneId;
import java.time.ZoneOffset;
import java.util.ArrayDeque;
import java.util.Queue;
import java.util.TreeMap;
import java.util.concurrent.TimeUnit;

/** MicroRaft's clock and executor, on the tester's time and without a thread. */
final class Scheduler extends Clock implements RaftNodeExecutor {
    /** MicroRaft takes a time near 0 for a recent heartbeat. */
    private static final long EPOCH_MS = 1_000_000;

    private final TreeMap<Long, Queue<Runnable>> tasks = new TreeMap<>();
    long nowMs;

    /** Runs the tasks that are due, and returns the time of the next one, or null. */
    Long runDueTasks() {
        while (!tasks.isEmpty() && tasks.firstKey() <= nowMs) {
            tasks.pollFirstEntry().getValue().forEach(Runnable::run);
        }
        return tasks.isEmpty() ? null : tasks.firstKey();
    }

    @Override
    public void execute(Runnable task) {
        schedule(task, 0, TimeUnit.MILLISECONDS);
    }

    @Override
    public void submit(Runnable task) {
        execute(task);
    }

    @Override
    public void schedule(Runnable task, long delay, TimeUnit unit) {
        tasks.computeIfAbsent(nowMs + unit.toMillis(delay), time -> new ArrayDeque<>()).add(task);
    }

    @Override
    public Instant instant() {
        return Instant.ofEpochMilli(EPOCH_MS + nowMs);
    }

    @Override
    public ZoneId getZone() {
        return ZoneOffset.UTC;
    }

    @Override
    public Clock withZone(ZoneId zone) {
        return this;
    }
}
