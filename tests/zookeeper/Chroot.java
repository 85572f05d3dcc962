import java.util.concurrent.*;
import org.apache.curator.framework.*;
import org.apache.curator.framework.recipes.leader.LeaderLatch;
import org.apache.curator.retry.RetryForever;

/**
 * Checks that a Curator client stays below its chroot after its session expires, so that only one
 * of two latches leads.
 *
 * <p>Usage: Chroot SERVERS ROOT
 */
public class Chroot {
    static CuratorFramework connect(String servers) throws Exception {
        var client = CuratorFrameworkFactory.newClient(servers, 10_000, 10_000, new RetryForever(100));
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
            run(arguments[0], arguments[1]);
            System.exit(0);
        } catch (Throwable error) {
            error.printStackTrace();
            System.exit(1);
        }
    }

    static void run(String servers, String root) throws Exception {
        var observer = connect(servers);
        observer.create().forPath(root);
        CuratorFramework one = connect(servers + root), other = connect(servers + root);
        LeaderLatch first = new LeaderLatch(one, "/latch"), second = new LeaderLatch(other, "/latch");
        first.start();
        eventually("the first latch leads", first::hasLeadership);
        second.start();
        eventually("the second one waits", () -> first.getParticipants().size() == 2);

        var expired = one.getZookeeperClient().getZooKeeper();
        expired.getTestable().injectSessionExpiration();
        eventually("there is a new session", () -> one.getZookeeperClient().getZooKeeper() != expired);
        one.create().forPath("/after");
        if (observer.checkExists().forPath("/after") != null) throw new AssertionError("the new session has lost the chroot");
        eventually("the second latch takes over", second::hasLeadership);
        eventually("the first one takes part again", () -> second.getParticipants().size() == 2);
        if (first.hasLeadership()) throw new AssertionError("both latches lead");
    }
}
